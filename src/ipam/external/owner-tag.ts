import type { ServiceKey } from '../../kube/types.ts';

/** What lbd writes into each of its external IPAM records, to distinguish them from those of other users and clusters. */
export type OwnerTag = {
  readonly owner: string;
  /** The first 8 characters of the UID of lbd's Kubernetes Lease, which distinguish two clusters with the same configuration. */
  readonly cluster: string;
};

export function ownerTagOf(owner: string, leaseUid: string): OwnerTag {
  return { owner, cluster: leaseUid.slice(0, 8) };
}

/** Formats the text that marks an IPAM record as lbd's: `lbd edge-1 3f2a91c0 shop/web`. Omit `service` to get a search prefix. */
export function formatTag({ owner, cluster }: OwnerTag, service: ServiceKey | '' = ''): string {
  return `lbd ${owner} ${cluster} ${service}`;
}

/** Returns the Service that an IPAM record's description names. Undefined if this cluster's lbd did not write the description. */
export function taggedService(tag: OwnerTag, text: string): ServiceKey | undefined {
  const start = formatTag(tag);
  const service = text.startsWith(start) ? text.slice(start.length) : '';
  return /^[^/\s]+\/[^/\s]+$/.test(service) ? (service as ServiceKey) : undefined;
}
