/**
 * The tables `ip lbd-observer` and `ip6 lbd-observer`, which note whether clients are answered: by each pod, and on each port of a VIP.
 * They decide nothing about a packet.
 *
 *   set for pods     set for ports   an element is added by   and removed by
 *   waiting-pods     unanswered      a client's attempt       an answer, so its age is the time for which nobody has had one
 *   accepting-pods   answered        an answer                its timeout
 *   quiet-pods       quiet           an answer                a short timeout, until which the packets change no set
 *                    probed          a probe that reaches NAT its timeout
 *                    forwarded       a datagram to a pod      its timeout
 *
 * An attempt is a SYN, or for a port also a datagram. An answer is a SYN-ACK, or a datagram in reply. The sets for ports
 * do not depend on `ct status dnat`, because IPVS rewrites destinations without setting it.
 *
 * Adding and deleting an element for each connection would cost a third of its CPU time, because a deleted element stays in the kernel
 * until the next collection. Each hook costs every packet about 1 %, unless it is of the type `nat`, which sees only the first.
 */

import type { IfIndex } from '../../iface/types.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { U8 } from '../../nft/data-types.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ACK, ct, fib, IP_FIELDS, isUdp, LOCAL, meta, REPLY, SYN, tcp, th, udp } from '../../nft/fields.ts';
import { concat, type Operand } from '../../nft/operand.ts';
import { NftSet } from '../../nft/sets.ts';
import { accept, goto, jump, returnFromChain } from '../../nft/statements.ts';
import { DSTNAT, RAW, rule, SRCNAT, type Table } from '../../nft/table.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../sys/constants.ts';
import { PORT_TIMEOUTS_MS, type VipPort } from '../common/observer.ts';

export type Watched = {
  readonly podVips: ReadonlySet<Ip>;
  readonly ports: ReadonlyMap<string, VipPort>;
  readonly nics: ReadonlySet<IfIndex>;
  /** Only then does each datagram cost a look into the sets, which on other hosts would include all of a tunnel's. */
  readonly hasIpvs?: boolean | undefined;
};

const POD_TIMEOUTS_MS = { 'waiting-pods': 2_500, 'accepting-pods': 5_000, 'quiet-pods': 200 };

const flags = tcp.flags.and(SYN | ACK);
/** In its upper half, the header's length. Clients send TCP options, but lbd's probes and most scanners do not. */
const dataOffset = th.at(12, U8);
const WITHOUT_OPTIONS = 0x5f;

export const OBSERVER_TABLE = new TableDefinition('lbd-observer', BOTH_FAMILIES, observerTable);

/** The key includes the VIP, which tells the Service without a search. */
export function podSet(family: Family, name: keyof typeof POD_TIMEOUTS_MS) {
  const ip = IP_FIELDS[family];
  return new NftSet(name, concat(ip.originalDaddr, ip.daddr, tcp.dport), {
    flags: ['dynamic', 'timeout'],
    timeoutMs: POD_TIMEOUTS_MS[name],
  });
}

export function portSet(family: Family, name: keyof typeof PORT_TIMEOUTS_MS) {
  return new NftSet(name, concat(IP_FIELDS[family].daddr, meta.l4proto, th.dport), {
    flags: ['dynamic', 'timeout'],
    timeoutMs: PORT_TIMEOUTS_MS[name],
  });
}

function observerTable(family: Family, watched: Watched): Table | undefined {
  const [pods, ports] = [podRules(family, watched), portRules(family, watched)];
  if (pods === undefined && ports === undefined) return undefined;
  return {
    isEditedInPlace: true,
    sets: [...(pods?.sets ?? []), ...(ports?.sets ?? [])],
    chains: {
      ...pods?.chains,
      ...ports?.chains,
      handshake: [
        pods !== undefined && rule(flags.is(SYN), ct.isDnatHandshake, goto('to-pod')),
        ports !== undefined && rule(flags.is(SYN | ACK), jump('tcp-answer')),
        pods !== undefined && rule(flags.is(SYN | ACK), ct.isDnatHandshake, goto('from-pod')),
      ],
      postrouting: [
        // Before SNAT gives a reply the VIP back, so packets of both directions have the pod's address.
        { hook: 'postrouting', priority: SRCNAT - 10 },
        ports?.chains['datagram'] !== undefined &&
          rule(isUdp, watched.hasIpvs ? [] : ct.isDnat, goto('datagram')),
        rule(tcp.flags.hasAny(SYN), goto('handshake')),
      ],
    },
  };
}

function podRules(family: Family, { podVips }: Watched): Table | undefined {
  const items = new Set(podVips.values().filter((vip) => familyOf(vip) === family));
  if (items.size === 0) return undefined;
  const ip = IP_FIELDS[family];
  const vips = new NftSet('pod-vips', ip.originalDaddr).withKeyed([{ items, toElement: (key) => ({ key }) }]);
  const waiting = podSet(family, 'waiting-pods');
  const accepting = podSet(family, 'accepting-pods');
  const quiet = podSet(family, 'quiet-pods');
  const sender = concat(ip.originalDaddr, ip.saddr, tcp.sport);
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
      input: [
        { hook: 'input', priority: SRCNAT - 10, type: 'nat' },
        rule('a pod on the host network', ct.isDnat, flags.is(SYN), goto('to-pod')),
      ],
    },
  };
}

function portRules(family: Family, watched: Watched): Table | undefined {
  const items = new Map(watched.ports.entries().filter(([, { ip }]) => familyOf(ip) === family));
  if (items.size === 0) return undefined;
  const ip = IP_FIELDS[family];
  const ports = new NftSet('ports', concat(ip.daddr, meta.l4proto, th.dport)).withKeyed([
    { items, toElement: (each: VipPort) => ({ key: [each.ip, each.protocol, each.port] as const }) },
  ]);
  // nft cannot load a saved set whose key is a NIC alone.
  const nics = new NftSet('nics', concat(meta.iif, meta.l4proto)).with(
    [...watched.nics].flatMap((nic) => [[nic, IPPROTO_TCP] as const, [nic, IPPROTO_UDP] as const]),
    (key) => ({ key }),
  );
  const unanswered = portSet(family, 'unanswered');
  const answered = portSet(family, 'answered');
  const quiet = portSet(family, 'quiet');
  const probed = portSet(family, 'probed');
  const forwarded = portSet(family, 'forwarded');
  const udpPort = concat(ip.originalDaddr, meta.l4proto, udp.originalDport);
  const hasUdp = items.values().some(({ protocol }) => protocol === IPPROTO_UDP);
  const noteAnswer = (originalPort: Operand<number>) => {
    const port = concat(ip.originalDaddr, meta.l4proto, originalPort);
    return [
      rule(quiet.has(port), returnFromChain),
      rule(
        ports.has(port),
        nics.has(concat(meta.oif, meta.l4proto)),
        quiet.update(port),
        answered.update(port),
        unanswered.delete(port),
      ),
    ];
  };
  return {
    sets: [ports, nics, unanswered, answered, quiet, probed, forwarded],
    chains: {
      attempt: [rule(quiet.has(), accept), rule(ports.has(), nics.has(), unanswered.count())],
      prerouting: [
        // Before any firewall, and before conntrack, which drops new connections if its table is full.
        { hook: 'prerouting', priority: RAW - 50 },
        rule(flags.is(SYN), dataOffset.above(WITHOUT_OPTIONS), goto('attempt')),
        hasUdp && rule(isUdp, ports.has(), goto('attempt')),
      ],
      'before-dnat': [
        { hook: 'prerouting', priority: DSTNAT - 10, type: 'nat' },
        rule(flags.is(SYN), dataOffset.atMost(WITHOUT_OPTIONS), ports.has(), probed.update()),
      ],
      'tcp-answer': noteAnswer(tcp.originalDport),
      ...(hasUdp && {
        datagram: [
          rule(ct.direction.is(REPLY), goto('udp-answer')),
          rule('no proxy has chosen a pod', ports.has(), accept),
          rule(ports.has(udpPort), forwarded.update(udpPort)),
        ],
        'udp-answer': noteAnswer(udp.originalDport),
      }),
    },
  };
}
