/**
 * Identifies a cluster, to check that a state file belongs to it. The cluster's UID decides if it is known. While the API server is
 * unreachable, either the same URL or the same CA is enough, because the URL changes when the server moves to another address.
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
/** The most CA certificates that identify a cluster. A kubeconfig with more has a bundle of public CAs, which lbd ignores here. */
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

/** Whether a state file's cluster is the current one. Also true without a usable kubeconfig, as nothing then contradicts that. */
export function isSameCluster(saved: ClusterIdentity, current: ClusterIdentity): boolean {
  if (saved.uid !== undefined && current.uid !== undefined) return saved.uid === current.uid;
  if (!current.server) return true;
  return (
    saved.server === current.server || saved.authorities.some((each) => current.authorities.includes(each))
  );
}
