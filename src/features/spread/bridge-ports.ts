import type { IfIndex, Link } from '../../iface/types.ts';
import type { SpreadRules } from './nft/spread-table.ts';

/** Adds the bridge's MAC and ports to each NIC that is a Linux bridge. */
export function withBridgePorts(rules: SpreadRules, links: ReadonlyMap<IfIndex, Link>): SpreadRules {
  const nics = rules.nics.map((nic) => {
    const { kind, mac } = links.get(nic.ifIndex) ?? {};
    if (kind !== 'bridge' || mac === undefined) return nic;
    const ports = [...links.values()].filter(({ master }) => master === nic.ifIndex).map(({ name }) => name);
    return { ...nic, bridge: { mac, ports: ports.sort() } };
  });
  return { ...rules, nics };
}
