/**
 * The tables `ip lbd-observer` and `ip6 lbd-observer`, which note whether clients' SYNs are answered. They decide nothing about a packet.
 *
 *   set              an element is added by     and removed by
 *   waiting-pods     a SYN to a pod             a SYN-ACK from it, so its age is the time for which the pod has accepted nobody
 *   accepting-pods   a SYN-ACK from a pod       its timeout
 *   quiet-pods       the same                   a short timeout, until which the pod's packets change no set
 *
 * Adding and deleting an element for each connection would cost a third of its CPU time, because a deleted element stays in the kernel
 * until the next collection. Each hook costs every packet about 1 %, unless it is of the type `nat`, which sees only the first.
 */

import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { ACK, ct, fib, IP_FIELDS, LOCAL, SYN, tcp } from '../../../nft/fields.ts';
import { concat } from '../../../nft/operand.ts';
import { NftSet } from '../../../nft/sets.ts';
import { accept, goto } from '../../../nft/statements.ts';
import { rule, SRCNAT, type Table } from '../../../nft/table.ts';

export type Watched = { readonly podVips: ReadonlySet<Ip> };

const POD_TIMEOUTS_MS = { 'waiting-pods': 2_500, 'accepting-pods': 5_000, 'quiet-pods': 200 };

export const OBSERVER_TABLE = new TableDefinition('lbd-observer', BOTH_FAMILIES, observerTable);

/** The key includes the VIP, which tells the Service without a search. */
export function podSet(family: Family, name: keyof typeof POD_TIMEOUTS_MS) {
  const ip = IP_FIELDS[family];
  return new NftSet(name, concat(ip.originalDaddr, ip.daddr, tcp.dport), {
    flags: ['dynamic', 'timeout'],
    timeoutMs: POD_TIMEOUTS_MS[name],
  });
}

function observerTable(family: Family, { podVips }: Watched): Table | undefined {
  const items = new Set(podVips.values().filter((vip) => familyOf(vip) === family));
  if (items.size === 0) return undefined;
  const ip = IP_FIELDS[family];
  const vips = new NftSet('pod-vips', ip.originalDaddr).withKeyed([{ items, toElement: (key) => ({ key }) }]);
  const waiting = podSet(family, 'waiting-pods');
  const accepting = podSet(family, 'accepting-pods');
  const quiet = podSet(family, 'quiet-pods');
  const sender = concat(ip.originalDaddr, ip.saddr, tcp.sport);
  const flags = tcp.flags.and(SYN | ACK);
  return {
    sets: [vips, waiting, accepting, quiet],
    chains: {
      'to-pod': [
        rule(quiet.has(), accept),
        // The answer to a program on this host does not pass postrouting.
        rule(vips.has(), fib.saddrType.isNot(LOCAL), waiting.add()),
      ],
      'from-pod': [
        rule(quiet.has(sender), accept),
        rule(vips.has(), quiet.update(sender), accepting.update(sender), waiting.delete(sender)),
      ],
      handshake: [rule(flags.is(SYN), goto('to-pod')), rule(flags.is(SYN | ACK), goto('from-pod'))],
      // Before SNAT gives a reply the VIP back, so packets of both directions have the pod's address.
      postrouting: [
        { hook: 'postrouting', priority: SRCNAT - 10 },
        rule(ct.isDnatHandshake, goto('handshake')),
      ],
      input: [
        { hook: 'input', priority: SRCNAT - 10, type: 'nat' },
        rule('a pod on the host network', ct.isDnatHandshake, goto('handshake')),
      ],
    },
  };
}
