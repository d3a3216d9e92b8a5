/** Adapts the ring to Cilium, whose packets reach the table only through the gate (`features/ebpf`). */

import type { IfIndex } from '../../iface/types.ts';
import type { GateRing } from '../common/gate.ts';
import type { RingRules } from './ring-table.ts';

/**
 * What the gate may pass while the table changes between two sets of rules. The host's TCP stack resets a packet that passes the gate and
 * finds no rule, so that is only what both have rules for. A delay counts in either, so that no reset escapes it.
 */
export function gateRingOf(rules: RingRules, others = rules): GateRing {
  if (!rules.isBehindGate) return { ports: [], nics: [] };
  const delayed = new Set([...rules.delays, ...others.delays].map(({ ifIndex }) => ifIndex));
  return {
    ports: [...rules.ports].flatMap(([key, { ip, port }]) => (others.ports.has(key) ? { ip, port } : [])),
    nics: [...nicsOf(rules).intersection(nicsOf(others))]
      .sort((left, right) => left - right)
      .map((ifIndex) => ({ ifIndex, isDelayed: delayed.has(ifIndex) })),
  };
}

function nicsOf({ rings, delays }: RingRules): ReadonlySet<IfIndex> {
  return new Set([...rings.filter(({ peers }) => peers.length > 0), ...delays].map(({ ifIndex }) => ifIndex));
}
