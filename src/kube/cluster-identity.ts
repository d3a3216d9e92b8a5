/**
 * Identifies a cluster, so that lbd can check that a state file belongs to it. lbd compares the cluster's UID if it is known.
 * Otherwise the API server's URL or its CA must match. One is enough, because the URL changes when the server moves.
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
/** The most CA certificates that lbd uses to identify a cluster. A longer list is a bundle of public CAs, and identifies nothing. */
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

/** Whether a state file was saved for the current cluster. Without a usable kubeconfig, lbd assumes that it was. */
export function isSameCluster(saved: ClusterIdentity, current: ClusterIdentity): boolean {
  if (saved.uid !== undefined && current.uid !== undefined) return saved.uid === current.uid;
  if (!current.server) return true;
  return (
    saved.server === current.server || saved.authorities.some((each) => current.authorities.includes(each))
  );
}
