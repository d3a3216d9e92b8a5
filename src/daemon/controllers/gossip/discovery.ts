/** Decides whom a host contacts to find the other hosts. Pure. */

import type { GossipConfig } from '../../../config/types.ts';
import type { Seed } from '../../../election/membership/seeds.ts';
import type { Endpoint } from '../../../election/types.ts';
import type { Node } from '../../../kube/types.ts';
import { type Ip, prefixContains } from '../../../lib/ip.ts';

export type DiscoveryInput = {
  readonly config: Pick<GossipConfig, 'discover' | 'port' | 'allow'>;
  /** The resolved `seeds`. */
  readonly configured: readonly Endpoint[];
  readonly nodes: Iterable<Pick<Node, 'name' | 'internalIps'>>;
  /** The name of the host that holds the allocator's Lease, which by default is that of its Node. */
  readonly allocator: string | undefined;
};

export type Contacts = {
  /** Hosts that should run an lbd of this cluster. */
  readonly endpoints: readonly Seed[];
  /** The other Nodes. They may run no lbd, or one of another cluster. */
  readonly candidates: readonly Seed[];
};

/** The allocator's Node counts as a seed, so that a few hosts among thousands of Nodes find each other at once. */
export function contactsOf({ config, configured, nodes, allocator }: DiscoveryInput): Contacts {
  const { discover, port, allow } = config;
  if (discover === 'none') return { endpoints: configured, candidates: [] };
  const configuredIps = new Set(configured.flatMap((seed) => (seed.port === port ? seed.ip : [])));
  const isAllowed = (ip: Ip) => allow.length === 0 || allow.some((prefix) => prefixContains(prefix, ip));
  const discovered = [...nodes].flatMap(({ name, internalIps }) =>
    internalIps
      .filter((ip) => isAllowed(ip) && !configuredIps.has(ip))
      .map((ip) => ({ ip, port, node: name })),
  );
  return {
    endpoints: [...configured, ...discovered.filter(({ node }) => node === allocator)],
    candidates: discovered.filter(({ node }) => node !== allocator),
  };
}
