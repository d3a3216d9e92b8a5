/**
 * The tables `ip lbd-dead-nodes` and `ip6 lbd-dead-nodes`, which exist only while a dead node has ready pods. Their NAT chains run
 * just before kube-proxy's and do the same, but with live pods only (ADR 20). Packets that they do not match go on to kube-proxy.
 */

import { BOTH_FAMILIES, type Family, familyOf, ipToBytes, type Prefix } from '../../../lib/ip.ts';
import {
  NF_ACCEPT,
  NFT_CMP_EQ,
  NFT_CT_DST_IP,
  NFT_CT_DST_IP6,
  NFT_META_L4PROTO,
  NFT_META_MARK,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_3,
  NFT_REG_4,
  NFT_REG32_09,
} from '../../../nft/constants.ts';
import { asMark } from '../../../nft/mark-keys.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import {
  bitwise,
  compare,
  counter,
  destinationNat,
  hasBits,
  jumpByMap,
  lookup,
  masquerade,
  meta,
  originalConntrack,
  payload,
  randomBelow,
  setMeta,
  u32Host,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable, type SetElement } from '../../../nft/nft-table.ts';
import { destination, FAMILIES, keyRegister, source } from '../../../nft/passing-rules.ts';
import { chainKey, type Redirect, targetCount } from './redirects.ts';

const TABLE = 'lbd-dead-nodes';
const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };

/** The DNAT hooks run just before kube-proxy's, because the first NAT chain wins. The SNAT hook runs just after kube-proxy's. */
const HOOKS = {
  prerouting: { number: 0, priority: -101, type: 'nat' },
  output: { number: 3, priority: -101, type: 'nat' },
  postrouting: { number: 4, priority: 101, type: 'nat' },
} as const;

/** kube-proxy's default `masqueradeBit`. kube-proxy masquerades marked packets, and accepts them in a default-drop FORWARD chain. */
const MASQUERADE_MARK = 0x4000;

/** Replaces both tables. The table of a family without redirects is removed. */
export function* replaceTables(redirects: readonly Redirect[]): Iterable<NetfilterRequest> {
  for (const family of BOTH_FAMILIES) {
    const ofFamily = redirects.filter(({ vip }) => familyOf(vip) === family);
    yield* ofFamily.length === 0 ? TABLES[family].remove() : replaceTable(family, ofFamily);
  }
}

function* replaceTable(family: Family, redirects: readonly Redirect[]): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const { type, bytes } = FAMILIES[family];
  const port = [type, NFT_TYPE.protocol, NFT_TYPE.port];
  yield* table.replace();
  yield table.set('vips', { id: 1, key: [type], keyBytes: bytes });
  yield table.set('ports', { id: 2, key: port, keyBytes: bytes + 8, value: 'verdict' });
  const value = { type: [type, NFT_TYPE.port], bytes: bytes + 4 };
  yield table.set('pods', { id: 3, key: [...port, NFT_TYPE.mark], keyBytes: bytes + 12, value });
  // nftables cannot compare two fields of a packet, so "source equals destination" is a lookup in a set of (VIP, VIP) pairs.
  yield table.set('own-source', { id: 4, key: [type, type], keyBytes: 2 * bytes });

  const chains = new Map<string, string>();
  const chainByRedirect: string[] = [];
  for (const redirect of redirects) {
    const key = chainKey(redirect);
    const chain = chains.get(key) ?? `choose-${chains.size + 1}`;
    chainByRedirect.push(chain);
    if (chains.has(key)) continue;
    chains.set(key, chain);
    yield table.chain(chain);
    const conditions = redirect.sources?.map((range) => matchSource(family, range)) ?? [[]];
    if (redirect.allowsVipSource) conditions.push(matchVipAsSource(family));
    for (const condition of conditions)
      yield table.rule(chain, undefined, [...condition, ...choosePod(family, targetCount(redirect))]);
  }

  for (const [chain, hook] of Object.entries(HOOKS)) yield table.chain(chain, hook);
  for (const chain of ['prerouting', 'output'])
    yield table.rule(chain, 'Services with pods on a dead node', [
      ...loadPortKey(family),
      jumpByMap('ports', NFT_REG_1),
    ]);
  yield* exemptLocalPods(family, redirects);
  yield table.rule('postrouting', 'if kube-proxy uses another mark', [
    originalConntrack(family === 'v4' ? NFT_CT_DST_IP : NFT_CT_DST_IP6, NFT_REG_1),
    lookup('vips', NFT_REG_1, undefined),
    meta(NFT_META_MARK, NFT_REG_1),
    ...hasBits(NFT_REG_1, u32Host(MASQUERADE_MARK), true),
    ...setMarkBit(0),
    masquerade(),
  ]);

  const vips = new Set(redirects.map(({ vip }) => vip)).values().map((vip) => ({ key: ipToBytes(vip) }));
  yield* table.add('vips', vips);
  const ownSources = new Set(
    redirects.flatMap(({ vip, allowsVipSource }) => (allowsVipSource ? [vip] : [])),
  ).values();
  yield* table.add(
    'own-source',
    ownSources.map((vip) => ({ key: Uint8Array.of(...ipToBytes(vip), ...ipToBytes(vip)) })),
  );
  const ports = redirects
    .values()
    .map((each, at) => ({ key: keyOf(each), value: chainByRedirect[at] ?? '' }));
  yield* table.add('ports', ports);
  yield* table.add('pods', redirects.values().flatMap(podElements));
}

/** The key includes the VIP, because any tenant's EndpointSlice can claim that a pod is local (safety rule 14). */
function* exemptLocalPods(family: Family, redirects: readonly Redirect[]): Iterable<NetfilterRequest> {
  const pairs = new Map(
    redirects.flatMap(({ vip, localPods = [] }) =>
      localPods.map((pod) => [`${vip} ${pod}`, { vip, pod }] as const),
    ),
  );
  if (pairs.size === 0) return;
  const table = TABLES[family];
  const { type, bytes } = FAMILIES[family];
  yield table.set('local-pods', { id: 5, key: [type, type], keyBytes: 2 * bytes });
  yield* table.add(
    'local-pods',
    pairs.values().map(({ vip, pod }) => ({ key: Uint8Array.of(...ipToBytes(vip), ...ipToBytes(pod)) })),
  );
  yield table.rule('postrouting', "these pods see the client's IP", [
    originalConntrack(family === 'v4' ? NFT_CT_DST_IP : NFT_CT_DST_IP6, NFT_REG_1),
    payload(destination(family), keyRegister(family, 0)),
    lookup('local-pods', NFT_REG_1, undefined),
    verdict(NF_ACCEPT),
  ]);
}

function* podElements(redirect: Redirect): Generator<SetElement, undefined> {
  const key = keyOf(redirect);
  let index = 0;
  for (const { ips, port } of redirect.targets)
    for (const ip of ips)
      yield {
        key: Uint8Array.of(...key, ...u32Host(index++)),
        value: Uint8Array.of(...ipToBytes(ip), ...portBytes(port)),
      };
}

/** The set key for a VIP, protocol and port. Each part is padded to whole 32-bit registers. */
function keyOf({ vip, protocol, port }: Redirect): Uint8Array {
  return Uint8Array.of(...ipToBytes(vip), protocol, 0, 0, 0, ...portBytes(port));
}

function portBytes(port: number): readonly number[] {
  return [port >> 8, port & 0xff, 0, 0];
}

/** Loads the packet's destination IP, protocol and port, laid out as in `keyOf()`, into NFT_REG_1 and the following registers. */
function loadPortKey(family: Family): readonly Attribute[] {
  return [
    payload(destination(family), NFT_REG_1),
    meta(NFT_META_L4PROTO, keyRegister(family, 0)),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, keyRegister(family, 1)),
  ];
}

function choosePod(family: Family, count: number): readonly Attribute[] {
  return [
    counter(),
    ...setMarkBit(MASQUERADE_MARK),
    ...loadPortKey(family),
    randomBelow(count, keyRegister(family, 1) + 1),
    ...asMark(keyRegister(family, 1) + 1),
    lookup('pods', NFT_REG_1, NFT_REG_3),
    destinationNat(NFT_REG_3, FAMILIES[family].family, family === 'v4' ? NFT_REG32_09 : NFT_REG_4),
  ];
}

function setMarkBit(value: number): readonly Attribute[] {
  return [
    meta(NFT_META_MARK, NFT_REG_1),
    bitwise(NFT_REG_1, u32Host(~MASQUERADE_MARK), u32Host(value)),
    setMeta(NFT_META_MARK, NFT_REG_1),
  ];
}

function matchVipAsSource(family: Family): readonly Attribute[] {
  return [
    payload(source(family), NFT_REG_1),
    payload(destination(family), keyRegister(family, 0)),
    lookup('own-source', NFT_REG_1, undefined),
  ];
}

function matchSource(family: Family, { network, length }: Prefix): readonly Attribute[] {
  const bytes = ipToBytes(network);
  const mask = bytes.map((_, at) => 0xff00 >> Math.min(8, Math.max(0, length - 8 * at)));
  return [
    payload(source(family), NFT_REG_1),
    bitwise(NFT_REG_1, mask, new Uint8Array(bytes.length)),
    compare(NFT_REG_1, NFT_CMP_EQ, bytes),
  ];
}
