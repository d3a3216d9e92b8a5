/**
 * Identifies a cluster, to check that a state file belongs to it. The UID decides if known. While the API server is unreachable, the
 * same URL or the same CA is enough, because the URL changes when the server moves behind another address.
 */

import { listOf, recordOf, shortTextOf } from './raw.ts';

export type ClusterIdentity = {
  /** The API server's URL, `https://host:port`. */
  readonly server: string | undefined;
  /** A digest of each CA certificate in the kubeconfig. Empty if it uses the system's CAs. */
  readonly authorities: readonly string[];
  /** The UID of the `default/kubernetes` Service. Undefined until the API server has listed it. */
  readonly uid: string | undefined;
};

export const NO_CLUSTER: ClusterIdentity = { server: undefined, authorities: [], uid: undefined };

/** Every cluster has this Service, so its UID identifies the cluster. */
export const CLUSTER_SERVICE = 'default/kubernetes';
/** A longer list is a bundle of public CAs, which does not identify a cluster. */
export const MAX_AUTHORITIES = 8;

/** Returns the JSON fields that record the cluster's identity in a state file. */
export function identityFields({
  server,
  authorities,
  uid,
}: ClusterIdentity): Readonly<Record<string, unknown>> {
  return {
    server,
    ...(authorities.length === 0 ? {} : { authorities }),
    ...(uid === undefined ? {} : { cluster: uid }),
  };
}

export function parseIdentity(fields: unknown): ClusterIdentity {
  const record = recordOf(fields);
  return {
    server: shortTextOf(record['server'], 2_048),
    authorities: listOf(record['authorities'], MAX_AUTHORITIES).flatMap(
      (each) => shortTextOf(each, 64) ?? [],
    ),
    uid: shortTextOf(record['cluster'], 128),
  };
}

/** Also true if the kubeconfig is missing or unusable, because nothing then contradicts the saved identity. */
export function isSameCluster(saved: ClusterIdentity, current: ClusterIdentity): boolean {
  if (saved.uid !== undefined && current.uid !== undefined) return saved.uid === current.uid;
  if (!current.server) return true;
  return (
    saved.server === current.server || saved.authorities.some((each) => current.authorities.includes(each))
  );
}
