/**
 * The adapter for lbd 0.3, which knows no typed fields and hides their content in the frame. Only `codec-meta.ts` imports this folder,
 * and 0.5 can delete it.
 *
 * - Facts are tags (`tags.ts`).
 * - The version text also has the ConfigMap revision, the pool names and the rest of the digest: `0.3.0@1a2b3c4d=default,public#89abcdef`.
 * - A booting member has the weight 1. Its real weight precedes the tags, or follows a 0 if the tags are `all`.
 * - The isolated subnets are followed by host prefixes: first the addresses that the member needs, each with the member's own IP, and
 *   then its other IPs and its VIP networks (`network-entries.ts`). lbd 0.3 rejects any other order.
 */

import { hostPrefixOf } from '../../../lib/ip.ts';
import type { MemberMeta, Segment } from '../../types.ts';
import { isV6, MAX_VERSION_BYTES } from '../codec-fields.ts';
import { MAX_SEGMENTS } from '../message.ts';
import { DIGEST_BYTES, MAX_WEIGHT, type MetaFrame } from '../meta-frame.ts';
import { isNetworkEntry, networkEntries, networkLinks } from './network-entries.ts';
import { fromTags, toTags } from './tags.ts';

const VERSION_TEXT = /^(.*?)(?:@([0-9a-f]{8}))?(?:=([a-z0-9.,-]+))?#([0-9a-f]{8})$/;
const BOOTING_WEIGHT = 1;

/** The capability of a member that gossips none. */
export function capabilityOf(version: string): number {
  return /^0\.[12]\./.test(version) ? 0 : 1;
}

/** How many more host prefixes would fit, even if the member were isolated in all its subnets. */
export function freeEntries(meta: MemberMeta): number {
  const { segments, isolatedSegments = [], networks = [], others = [], needed = [] } = meta;
  return (
    MAX_SEGMENTS -
    [segments, isolatedSegments, networkEntries(networks, segments), others, needed].flat().length
  );
}

export function toOldForm(meta: MemberMeta): Omit<MetaFrame, 'extensions'> {
  const fixed = { ...meta, version: versionText(meta), isolatedSegments: withHostPrefixes(meta) };
  const tags = toTags(meta.facts);
  if (meta.isBooting !== true) return { fixed, legacy: tags };
  // The list must ascend, so drop tags that are as small as a weight. They are very rare.
  const legacy = tags === 'all' ? [0, meta.weight] : [meta.weight, ...tags.filter((tag) => tag > MAX_WEIGHT)];
  return { fixed: { ...fixed, weight: BOOTING_WEIGHT }, legacy };
}

export function fromOldForm({ fixed, legacy }: MetaFrame): Omit<MemberMeta, 'capability'> {
  const [, version = fixed.version, configMap, pools, digestRest = ''] =
    VERSION_TEXT.exec(fixed.version) ?? [];
  const { isolated = [], needed, others, networks } = Object.groupBy(fixed.isolatedSegments ?? [], meaningOf);
  const booting = fixed.weight === BOOTING_WEIGHT && legacy !== 'all' ? splitWeight(legacy) : undefined;
  return {
    ...fixed,
    version,
    configDigest: fixed.configDigest + digestRest,
    isolatedSegments: isolated,
    facts: fromTags(booting?.tags ?? legacy),
    ...(booting && { isBooting: true, weight: booting.weight }),
    ...(configMap && { configMap }),
    ...(pools && { pools: pools.split(',') }),
    ...(needed && { needed: needed.map(({ subnet }) => subnet.network) }),
    ...(others && { others: others.map(({ ip, mac }) => ({ ip, mac })) }),
    ...(networks && { networks: networkLinks(networks, fixed.segments) }),
  };
}

/** Splits a booting member's list into its real weight and its tags; undefined if the list has no weight. */
function splitWeight(words: readonly number[]): { weight: number; tags: MetaFrame['legacy'] } | undefined {
  const [first = 0, second = MAX_WEIGHT + 1] = words;
  if (first === 0)
    return second <= MAX_WEIGHT && words.length === 2 ? { weight: second, tags: 'all' } : undefined;
  return first <= MAX_WEIGHT && second > MAX_WEIGHT ? { weight: first, tags: words.slice(1) } : undefined;
}

function withHostPrefixes(meta: MemberMeta): readonly Segment[] {
  const { segments, isolatedSegments = [], needed = [], others = [], networks = [] } = meta;
  const ofNeeded = needed.flatMap((ip) => {
    const own = [...segments, ...isolatedSegments].find(
      (each) => isV6(each.ip) === isV6(ip) && each.ip !== ip,
    );
    return own === undefined ? [] : { ...own, subnet: hostPrefixOf(ip) };
  });
  const ownIps = [...others, ...networkEntries(networks, segments)];
  return [
    ...isolatedSegments,
    ...ofNeeded,
    ...ownIps.map((own) => ({ ...own, subnet: hostPrefixOf(own.ip) })),
  ];
}

function meaningOf(entry: Segment): 'isolated' | 'needed' | 'others' | 'networks' {
  if (entry.subnet.length < hostPrefixOf(entry.ip).length) return 'isolated';
  if (entry.subnet.network !== entry.ip) return 'needed';
  return isNetworkEntry(entry) ? 'networks' : 'others';
}

function versionText({ version, configDigest, configMap, pools = [] }: MemberMeta): string {
  const digestRest = configDigest.slice(2 * DIGEST_BYTES);
  if (digestRest === '') return version;
  const [start, end] = [configMap === undefined ? version : `${version}@${configMap}`, `#${digestRest}`];
  let text = start;
  for (const pool of pools)
    if (text.length + 1 + pool.length + end.length <= MAX_VERSION_BYTES)
      text += `${text === start ? '=' : ','}${pool}`;
  return text + end;
}
