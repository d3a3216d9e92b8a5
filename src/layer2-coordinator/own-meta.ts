import type { AddressCheckState, MemberMeta, Outage, SegmentKey } from '../election/types.ts';
import { metaBytes } from '../election/wire/codec.ts';
import {
  advertisedUnready,
  BOOT_TEST_FAILED_TAG,
  BOOT_TEST_PASSED_TAG,
  CILIUM_PROXY_TAG,
  checkStateTags,
  type EgressTags,
  STOPPING_TAG,
  withConflicts,
  withOutage,
  withTags,
} from '../election/wire/member-tags.ts';
import { MAX_META_BYTES } from '../election/wire/message.ts';
import { withSilenceTags } from '../election/wire/silence-tags.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import { type OtherAddress, withOthers } from './other-addresses.ts';
import { freeEntries, type OwnNetwork, withNetworks } from './own-networks.ts';
import type { OwnSegment } from './own-segments.ts';

/** The input for this host's gossip metadata, from its configuration and NICs. */
export type OwnMeta = Omit<MemberMeta, 'segments' | 'others' | 'lifetimeMs' | 'unready'> & {
  readonly segments: ReadonlyMap<SegmentKey, OwnSegment>;
  /** The VIP networks of the configuration. `Layer2Coordinator` checks them, and sets `networks` from the result. */
  readonly vipNetworks?: readonly OwnNetwork[];
  /** This host's IPs besides its main one in each gossiped subnet. */
  readonly others: readonly OtherAddress[];
  /** The health check state of each [[address]] that this host may serve. */
  readonly states?: ReadonlyMap<string, AddressCheckState>;
  /** The state of the active-active feature, as hashes for gossip. */
  readonly spread?: readonly number[] | undefined;
  readonly egress?: EgressTags | undefined;
  readonly outage?: Outage | undefined;
  /** Hashes that say which routed VIPs this host serves (`serving-tags.ts`). Gossiped only if they all fit. */
  readonly serving?: readonly number[] | undefined;
  /** Hashes of `lbctl forget` requests (`forget-tags.ts`), the most important first. As many as fit are gossiped. */
  readonly forget?: readonly number[];
  /** The host drains only because lbd is stopping. If the metadata has no room for this flag, other hosts see an ordinary drain. */
  readonly isStopping?: boolean;
  readonly hasCiliumProxy?: boolean;
  /** The host's boot test has recently reached its time limit. Booting hosts do not hand their VIPs over to it. */
  readonly hasFailedBootTest?: boolean;
  readonly hasPassedBootTest?: boolean;
};

/** Builds this host's gossip metadata. Optional parts are added in order of importance, as far as `MAX_META_BYTES` allows. */
export function memberMeta(
  {
    outage,
    serving = [],
    forget = [],
    isStopping,
    hasCiliumProxy,
    hasFailedBootTest,
    hasPassedBootTest,
    ...own
  }: OwnMeta,
  lifetimeMs: number,
  unreadyVips: Iterable<Ip> = [],
  conflicts: readonly Ip[] = [],
  defended: readonly Ip[] = [],
  silenceTags: readonly number[] = [],
): MemberMeta {
  const meta = essentialMeta(own, lifetimeMs, unreadyVips);
  const withIfFits = (advertised: MemberMeta, unready: MemberMeta['unready']): MemberMeta =>
    unready === undefined ||
    unready === advertised.unready ||
    metaBytes({ ...advertised, unready }) > MAX_META_BYTES
      ? advertised
      : { ...advertised, unready };
  const base = withIfFits(meta, withConflicts(meta.unready, conflicts, defended));
  const withProxy = withIfFits(base, withTags(base.unready, hasCiliumProxy ? [CILIUM_PROXY_TAG] : []));
  const advertised = withIfFits(withProxy, withOutage(withProxy.unready, outage));
  const withReports = withIfFits(advertised, withSilenceTags(advertised.unready, silenceTags));
  const withServing = withIfFits(withReports, withTags(withReports.unready, serving));
  const optionalTags = [
    ...(isStopping ? [STOPPING_TAG] : []),
    ...(hasFailedBootTest ? [BOOT_TEST_FAILED_TAG] : []),
    ...forget,
    ...(hasPassedBootTest ? [BOOT_TEST_PASSED_TAG] : []),
  ];
  return optionalTags.reduce(
    (fitting, tag) => withIfFits(fitting, withTags(fitting.unready, [tag])),
    withServing,
  );
}

/** Builds the part of the gossip metadata that decides who owns a VIP. It has priority when space is short. */
function essentialMeta(own: OwnMeta, lifetimeMs: number, unreadyVips: Iterable<Ip>): MemberMeta {
  const {
    segments,
    others,
    states,
    spread,
    egress,
    needed = [],
    networks = [],
    vipNetworks: _,
    ...rest
  } = own;
  const advertised = checkStateTags(states ?? [], spread, egress);
  const unready = advertisedUnready(unreadyVips, advertised);
  const gossiped = Array.from(segments.values(), ({ segment }) => segment);
  const meta = withNetworks({ ...rest, lifetimeMs, segments: gossiped }, networks);
  if (unready === undefined) return withProtected(withOthers(meta, others), needed);
  let withUnready: MemberMeta = { ...meta, unready };
  // The metadata is too large: mark this host unready for all Service VIPs instead of listing them.
  if (metaBytes(withUnready) > MAX_META_BYTES)
    withUnready = { ...meta, unready: advertisedUnready(unreadyVips, advertised, 0) };
  if (metaBytes(withUnready) > MAX_META_BYTES) return { ...meta, unready: 'all' };
  return withProtected(withOthers(withUnready, others), needed);
}

/** Adds the IPs that this host depends on to its gossip metadata, as many as fit. Only families of its own subnets can be encoded. */
function withProtected(meta: MemberMeta, protectedIps: readonly Ip[]): MemberMeta {
  const { segments, others = [] } = meta;
  const ownIps = new Set([...segments, ...others].map(({ ip }) => ip));
  const families = new Set(segments.map(({ ip }) => familyOf(ip)));
  const needed = protectedIps.filter((ip) => families.has(familyOf(ip)) && !ownIps.has(ip));
  for (let count = Math.min(needed.length, freeEntries(meta)); count > 0; count--) {
    const advertised = { ...meta, needed: needed.slice(0, count) };
    if (metaBytes(advertised) <= MAX_META_BYTES) return advertised;
  }
  return meta;
}
