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
  /** This host's IPs. It gossips only some of them, so the election cannot tell that the others lead back to it. */
  readonly ownIps: Pick<ReadonlySet<Ip>, 'has'>;
};

export type Contacts = {
  /** Hosts that should run an lbd of this cluster. */
  readonly endpoints: readonly Seed[];
  /** The other Nodes. They may run no lbd, or one of another cluster. */
  readonly candidates: readonly Seed[];
};

/** The allocator's Node counts as a seed, so that a few hosts among thousands of Nodes find each other at once. */
export function contactsOf(input: DiscoveryInput): Contacts {
  const { config, nodes, allocator, ownIps } = input;
  const { discover, port, allow } = config;
  const configured = input.configured.filter((seed) => seed.port !== port || !ownIps.has(seed.ip));
  if (discover === 'none') return { endpoints: configured, candidates: [] };
  const configuredIps = new Set(configured.flatMap((seed) => (seed.port === port ? seed.ip : [])));
  const isAllowed = (ip: Ip) => allow.length === 0 || allow.some((prefix) => prefixContains(prefix, ip));
  const discovered = [...nodes].flatMap(({ name, internalIps }) =>
    internalIps
      .filter((ip) => isAllowed(ip) && !configuredIps.has(ip) && !ownIps.has(ip))
      .map((ip) => ({ ip, port, node: name })),
  );
  return {
    endpoints: [...configured, ...discovered.filter(({ node }) => node === allocator)],
    candidates: discovered.filter(({ node }) => node !== allocator),
  };
}
