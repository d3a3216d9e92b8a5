import type { ServiceKey } from '../../kube/types.ts';

/** Tells our records from all others. */
export type Mark = {
  readonly owner: string;
  /** Eight digits of the uid of the allocator's Lease: a second cluster with a copied configuration has others. */
  readonly cluster: string;
};

export function markOf(owner: string, leaseUid: string): Mark {
  return { owner, cluster: leaseUid.slice(0, 8) };
}

/** `lbd edge-1 3f2a91c0 shop/web`, or without the Service what all marks of a cluster begin with. */
export function markText({ owner, cluster }: Mark, service: ServiceKey | '' = ''): string {
  return `lbd ${owner} ${cluster} ${service}`;
}

/** The Service in the text; undefined when it is not our mark. */
export function markedService(mark: Mark, text: string): ServiceKey | undefined {
  const start = markText(mark);
  const service = text.startsWith(start) ? text.slice(start.length) : '';
  return /^[^/\s]+\/[^/\s]+$/.test(service) ? (service as ServiceKey) : undefined;
}
