/**
 * The tables `ip lbd-dead-nodes` and `ip6 lbd-dead-nodes`, which exist only while a ready pod is avoided. Their NAT chains run just before
 * kube-proxy's and do the same, but with live pods only (ADR 20). Packets that they do not match go on to kube-proxy.
 *
 * With session affinity, only kube-proxy knows a client's pod, so it chooses first. If that pod is avoided, the packet is dropped, and
 * the client is noted in the port's set `moved-…`. A dropped first packet leaves no conntrack entry, so the next one is redirected.
 */

import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ct, IP_FIELDS, meta, tcp, th, udp } from '../../nft/fields.ts';
import { concat, jhash, type Operand, randomBelow } from '../../nft/operand.ts';
import { NftMap, NftSet, VerdictMap } from '../../nft/sets.ts';
import { accept, counter, dnat, drop, goto, masquerade } from '../../nft/statements.ts';
import { all, type Chain, DSTNAT, rule, SRCNAT, type Table } from '../../nft/table.ts';
import { hashText } from '../../placement/rendezvous.ts';
import { chainKey, targetCount } from './redirect-limits.ts';
import type { Redirect } from './types.ts';

/** kube-proxy's default `masqueradeBit`. kube-proxy masquerades marked packets, and accepts them in a default-drop FORWARD chain. */
const MASQUERADE_MARK = 0x4000;
/** The clients of one port with session affinity. Further ones stay with their dead pod. */
export const MAX_MOVED_CLIENTS = 16_384;
/** A client that returns later loses one packet again, and gets the same pod. */
const MOVED_TIMEOUT_MS = 600_000;
/** The same on all hosts, so that a client keeps its pod when the VIP moves. */
const STICKY_SEED = 0x6c62_6400;

export const REDIRECT_TABLE = new TableDefinition('lbd-dead-nodes', BOTH_FAMILIES, redirectTable);

/** The ports that share a chain. `name` follows from what they share, so a change of other ports does not touch their chain. */
type Group = { readonly name: string; readonly first: Redirect; readonly members: readonly Redirect[] };

function redirectTable(family: Family, allRedirects: readonly Redirect[]): Table | undefined {
  const redirects = allRedirects.filter(({ vip }) => familyOf(vip) === family);
  if (redirects.length === 0) return undefined;
  const ip = IP_FIELDS[family];
  const portKey = [ip.daddr, meta.l4proto, th.dport] as const;
  const vips = new NftSet('vips', ip.originalDaddr);
  const ports = new VerdictMap('ports', concat(...portKey));
  const podKey = (choice: Operand<number>) => concat(choice, ...portKey);
  const pods = new NftMap('pods', podKey(randomBelow(1)), concat(ip.daddr, th.dport));
  // nftables cannot compare two fields of a packet, so "source equals destination" is a lookup in a set of pairs.
  const ownSource = new NftSet('own-source', concat(ip.saddr, ip.daddr));
  // The key includes the VIP, because any tenant's EndpointSlice can claim that a pod is local (safety rule 14).
  const localPods = new NftSet('local-pods', concat(ip.originalDaddr, ip.daddr));
  const hairpins = new NftSet('hairpins', concat(ip.originalDaddr, ip.saddr, ip.daddr));
  const unmasqueraded = pairsOf(redirects, (redirect) => redirect.localPods ?? []);
  const ownPods = pairsOf(redirects, ({ isLocal, targets }) =>
    isLocal ? targets.flatMap(({ ips }) => ips) : [],
  );

  const choosePod = (group: Group): Chain => {
    const { sources, allowsVipSource, isLocal, isSticky } = group.first;
    const count = targetCount(group.first);
    const moved = movedClients(family, group);
    const toPod = all(
      isSticky ? all(moved.has(), moved.update()) : [],
      counter,
      isLocal ? [] : meta.mark.setBits(MASQUERADE_MARK, MASQUERADE_MARK),
      dnat(family, pods.get(podKey(isSticky ? jhash(ip.saddr, count, STICKY_SEED) : randomBelow(count)))),
    );
    return [
      ...(sources?.map((range) => rule(ip.saddr.inPrefix(range), toPod)) ?? [rule(toPod)]),
      allowsVipSource === true && rule(ownSource.has(), toPod),
    ];
  };

  const groups = groupsOf(redirects);
  const sticky = stickyParts(
    family,
    groups.filter(({ first }) => first.isSticky),
  );
  const byPort = rule('Services with a pod to avoid', ports.goto());
  return {
    isEditedInPlace: true,
    sets: [
      vips.with(vipsOf(redirects), (key) => ({ key })),
      ports.with(groups, ({ name, members }) =>
        members.map((each) => ({ key: [each.vip, each.protocol, each.port], value: `choose-${name}` })),
      ),
      pods.with(redirects, ({ vip, protocol, port, targets }) =>
        targets
          .flatMap((target) => target.ips.map((pod) => [pod, target.port] as const))
          .map((value, index) => ({ key: [index, vip, protocol, port], value })),
      ),
      ownSource.with(vipsOf(redirects.filter((each) => each.allowsVipSource)), (vip) => ({
        key: [vip, vip],
      })),
      ...(unmasqueraded.length > 0 ? [localPods.with(unmasqueraded, (key) => ({ key }))] : []),
      ...(ownPods.length > 0 ? [hairpins.with(ownPods, ([vip, pod]) => ({ key: [vip, pod, pod] }))] : []),
      ...(sticky.sets ?? []),
    ],
    chains: {
      ...Object.fromEntries(groups.map((group) => [`choose-${group.name}`, choosePod(group)])),
      // The DNAT hooks run just before kube-proxy's, because the first NAT chain wins. The SNAT hook runs just after kube-proxy's.
      prerouting: [{ hook: 'prerouting', priority: DSTNAT - 1, type: 'nat' }, byPort],
      output: [{ hook: 'output', priority: DSTNAT - 1, type: 'nat' }, byPort],
      postrouting: [
        { hook: 'postrouting', priority: SRCNAT + 1, type: 'nat' },
        unmasqueraded.length > 0 && rule("these pods see the client's IP", localPods.has(), accept),
        ownPods.length > 0 && rule('a pod that reaches itself', hairpins.has(), masquerade),
        rule(
          'if kube-proxy uses another mark',
          vips.has(),
          meta.mark.hasAny(MASQUERADE_MARK),
          meta.mark.setBits(MASQUERADE_MARK, 0),
          masquerade,
        ),
      ],
      ...sticky.chains,
    },
  };
}

/** The sets and chains that note the clients for which kube-proxy has chosen an avoided pod. */
function stickyParts(family: Family, groups: readonly Group[]): Table {
  if (groups.length === 0) return { chains: {} };
  const ip = IP_FIELDS[family];
  const keyWith = (port: Operand<number>) => concat(ip.originalDaddr, meta.l4proto, port, ip.daddr);
  const avoided = new VerdictMap('avoided', keyWith(tcp.originalDport));
  const afterDnat = rule(ct.isUnconfirmed, ct.isDnat, goto('chosen'));
  return {
    sets: [
      avoided.with(groups, ({ name, first: { vip, protocol, port, deadPods } }) =>
        Array.from(new Set(deadPods.flat().map((pod) => pod.ip)), (pod) => ({
          key: [vip, protocol, port, pod],
          value: `note-${name}`,
        })),
      ),
      ...groups.map((group) => movedClients(family, group)),
    ],
    chains: {
      ...Object.fromEntries(
        groups.map((group) => [
          `note-${group.name}`,
          [rule(movedClients(family, group).update(), counter, drop)],
        ]),
      ),
      chosen: [tcp, udp].map(({ originalDport }) => rule(avoided.goto(keyWith(originalDport)))),
      'chosen-prerouting': [{ hook: 'prerouting', priority: DSTNAT + 5 }, afterDnat],
      'chosen-output': [{ hook: 'output', priority: DSTNAT + 5 }, afterDnat],
    },
  };
}

/** Each port has a set of its own, so its clients cannot crowd out those of others, and are forgotten with its redirect. */
function movedClients(family: Family, { name }: Group): NftSet<Ip> {
  return new NftSet(`moved-${name}`, IP_FIELDS[family].saddr, {
    flags: ['dynamic', 'timeout'],
    timeoutMs: MOVED_TIMEOUT_MS,
    size: MAX_MOVED_CLIENTS,
  });
}

function groupsOf(redirects: readonly Redirect[]): readonly Group[] {
  const byName = new Map<string, Group>();
  for (const [key, members] of Map.groupBy(redirects, chainKey)) {
    let name = hashText(key).toString(16);
    while (byName.has(name)) name += '0';
    if (members[0] !== undefined) byName.set(name, { name, first: members[0], members });
  }
  return [...byName.values()];
}

function vipsOf(redirects: readonly Redirect[]): readonly Ip[] {
  return [...new Set(redirects.map(({ vip }) => vip))];
}

/** Each pair of a VIP and a pod once, although several ports may have it. */
function pairsOf(
  redirects: readonly Redirect[],
  podsOf: (redirect: Redirect) => readonly Ip[],
): readonly (readonly [Ip, Ip])[] {
  const pairs = redirects.flatMap((redirect) => podsOf(redirect).map((pod) => [redirect.vip, pod] as const));
  return [...new Map(pairs.map((pair) => [pair.join(), pair])).values()];
}
