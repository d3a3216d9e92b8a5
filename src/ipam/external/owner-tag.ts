import type { ServiceKey } from '../../kube/types.ts';

/** The ownership tag that distinguishes this cluster's records from all others in external IPAM. */
export type OwnerTag = {
  readonly owner: string;
  /** The first eight characters of the allocator Lease's UID. They differ in a second cluster with a copied configuration. */
  readonly cluster: string;
};

export function ownerTagOf(owner: string, leaseUid: string): OwnerTag {
  return { owner, cluster: leaseUid.slice(0, 8) };
}

/** Formats the tag, such as `lbd edge-1 3f2a91c0 shop/web`. Without `service`, returns the cluster's common prefix. */
export function formatTag({ owner, cluster }: OwnerTag, service: ServiceKey | '' = ''): string {
  return `lbd ${owner} ${cluster} ${service}`;
}

/** Parses the Service key from a tag. Undefined if the text is not this cluster's tag. */
export function taggedService(tag: OwnerTag, text: string): ServiceKey | undefined {
  const start = formatTag(tag);
  const service = text.startsWith(start) ? text.slice(start.length) : '';
  return /^[^/\s]+\/[^/\s]+$/.test(service) ? (service as ServiceKey) : undefined;
}
