/**
 * The tables `ip lbd-dead-nodes` and `ip6 lbd-dead-nodes`, which exist only while a dead node has ready pods. Their NAT chains run
 * just before kube-proxy's and do the same, but with live pods only (ADR 20). Packets that they do not match go on to kube-proxy.
 */

import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { IP_FIELDS, meta, th } from '../../../nft/fields.ts';
import { concat, randomBelow } from '../../../nft/operand.ts';
import { NftMap, NftSet, VerdictMap } from '../../../nft/sets.ts';
import { accept, counter, dnat, masquerade } from '../../../nft/statements.ts';
import { all, type Chain, DSTNAT, rule, SRCNAT, type Table } from '../../../nft/table.ts';
import { chainKey, type Redirect, targetCount } from './redirects.ts';

/** kube-proxy's default `masqueradeBit`. kube-proxy masquerades marked packets, and accepts them in a default-drop FORWARD chain. */
const MASQUERADE_MARK = 0x4000;

export const REDIRECT_TABLE = new TableDefinition('lbd-dead-nodes', BOTH_FAMILIES, redirectTable);

function redirectTable(family: Family, allRedirects: readonly Redirect[]): Table | undefined {
  const redirects = allRedirects.filter(({ vip }) => familyOf(vip) === family);
  if (redirects.length === 0) return undefined;
  const ip = IP_FIELDS[family];
  const portKey = [ip.daddr, meta.l4proto, th.dport] as const;
  const vips = new NftSet('vips', ip.originalDaddr);
  const ports = new VerdictMap('ports', concat(...portKey));
  const podKey = (podCount: number) => concat(...portKey, randomBelow(podCount));
  const pods = new NftMap('pods', podKey(1), concat(ip.daddr, th.dport));
  // nftables cannot compare two fields of a packet, so "source equals destination" is a lookup in a set of (VIP, VIP) pairs.
  const ownSource = new NftSet('own-source', concat(ip.saddr, ip.daddr));
  // The key includes the VIP, because any tenant's EndpointSlice can claim that a pod is local (safety rule 14).
  const localPods = new NftSet('local-pods', concat(ip.originalDaddr, ip.daddr));
  const hasLocalPods = redirects.some((redirect) => redirect.localPods?.length);

  // Ports with the same allowed sources and the same number of pods share a chain.
  const groups = [...Map.groupBy(redirects, chainKey).values()].map((members, index) => ({
    chain: `choose-${index + 1}`,
    members,
  }));
  const choosePod = (redirect: Redirect): Chain => {
    const toPod = all(
      counter,
      meta.mark.setBits(MASQUERADE_MARK, MASQUERADE_MARK),
      dnat(family, pods.get(podKey(targetCount(redirect)))),
    );
    return [
      ...(redirect.sources?.map((range) => rule(ip.saddr.inPrefix(range), toPod)) ?? [rule(toPod)]),
      redirect.allowsVipSource === true && rule(ownSource.has(), toPod),
    ];
  };

  const byPort = rule('Services with pods on a dead node', ports.goto());
  return {
    sets: [
      vips.with(vipsOf(redirects), (key) => ({ key })),
      ports.with(groups, ({ chain, members }) =>
        members.map((each) => ({ key: [each.vip, each.protocol, each.port], value: chain })),
      ),
      pods.with(redirects, ({ vip, protocol, port, targets }) =>
        targets
          .flatMap((target) => target.ips.map((pod) => [pod, target.port] as const))
          .map((value, index) => ({ key: [vip, protocol, port, index], value })),
      ),
      ownSource.with(vipsOf(redirects.filter((each) => each.allowsVipSource)), (vip) => ({
        key: [vip, vip],
      })),
      ...(hasLocalPods ? [localPods.with(localPodsOf(redirects), (key) => ({ key }))] : []),
    ],
    chains: {
      ...Object.fromEntries(
        groups.map(({ chain, members }) => [chain, members.slice(0, 1).flatMap(choosePod)]),
      ),
      // The DNAT hooks run just before kube-proxy's, because the first NAT chain wins. The SNAT hook runs just after kube-proxy's.
      prerouting: [{ hook: 'prerouting', priority: DSTNAT - 1, type: 'nat' }, byPort],
      output: [{ hook: 'output', priority: DSTNAT - 1, type: 'nat' }, byPort],
      postrouting: [
        { hook: 'postrouting', priority: SRCNAT + 1, type: 'nat' },
        hasLocalPods && rule("these pods see the client's IP", localPods.has(), accept),
        rule(
          'if kube-proxy uses another mark',
          vips.has(),
          meta.mark.hasAny(MASQUERADE_MARK),
          meta.mark.setBits(MASQUERADE_MARK, 0),
          masquerade,
        ),
      ],
    },
  };
}

function vipsOf(redirects: readonly Redirect[]): readonly Ip[] {
  return [...new Set(redirects.map(({ vip }) => vip))];
}

/** Each pair of a VIP and a local pod once, although several ports may have it. */
function localPodsOf(redirects: readonly Redirect[]): readonly (readonly [Ip, Ip])[] {
  const pairs = redirects.flatMap(({ vip, localPods = [] }) => localPods.map((pod) => [vip, pod] as const));
  return [...new Map(pairs.map((pair) => [pair.join(), pair])).values()];
}
