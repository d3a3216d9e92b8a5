import type { AddressState, MemberMeta, Outage, SegmentKey } from '../election/types.ts';
import { metaBytes } from '../election/wire/codec.ts';
import {
  advertisedStates,
  advertisedUnready,
  CILIUM_PROXY,
  type EgressTags,
  STOPPING,
  withConflicts,
  withOutage,
  withTags,
} from '../election/wire/member-tags.ts';
import { MAX_META_BYTES, MAX_SEGMENTS } from '../election/wire/message.ts';
import { withSilence } from '../election/wire/silence-tags.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import { type OtherAddress, withOthers } from './other-addresses.ts';
import type { OwnSegment } from './own-segments.ts';

/** The input for this host's gossip metadata, from its configuration and NICs. */
export type OwnMeta = Omit<MemberMeta, 'segments' | 'others' | 'lifetimeMs' | 'unready'> & {
  readonly segments: ReadonlyMap<SegmentKey, OwnSegment>;
  /** This host's IPs besides the one in each segment. */
  readonly others: readonly OtherAddress[];
  /** The health check state of each [[address]] that this host may serve. */
  readonly states?: ReadonlyMap<string, AddressState>;
  /** The gossip tags of the active-active and egress IP features. */
  readonly spread?: readonly number[] | undefined;
  readonly egress?: EgressTags | undefined;
  readonly outage?: Outage | undefined;
  /** Tags from `serving-tags.ts`, sent only if they all fit. */
  readonly serving?: readonly number[] | undefined;
  /** Tags from `forget-tags.ts`, the most important first. Those that fit are sent. */
  readonly forget?: readonly number[];
  /** The host drains only because lbd is stopping. If the tag does not fit, the stop is reported as a drain. */
  readonly isStopping?: boolean;
  readonly hasCiliumProxy?: boolean;
};

/** Builds this host's gossip metadata. Adds tags in order of importance, as far as MAX_META_BYTES allows. */
export function memberMeta(
  { outage, serving = [], forget = [], isStopping = false, hasCiliumProxy = false, ...own }: OwnMeta,
  lifetimeMs: number,
  unreadyFor: Iterable<Ip> = [],
  conflicts: readonly Ip[] = [],
  defended: readonly Ip[] = [],
  silence: readonly number[] = [],
): MemberMeta {
  const meta = decisiveMeta(own, lifetimeMs, unreadyFor);
  const withFitting = (advertised: MemberMeta, unready: MemberMeta['unready']): MemberMeta =>
    unready === undefined ||
    unready === advertised.unready ||
    metaBytes({ ...advertised, unready }) > MAX_META_BYTES
      ? advertised
      : { ...advertised, unready };
  const withOwn = withFitting(meta, withConflicts(meta.unready, conflicts, defended));
  const withProxy = withFitting(withOwn, withTags(withOwn.unready, hasCiliumProxy ? [CILIUM_PROXY] : []));
  const advertised = withFitting(withProxy, withOutage(withProxy.unready, outage));
  const reporting = withFitting(advertised, withSilence(advertised.unready, silence));
  const whole = withFitting(reporting, withTags(reporting.unready, serving));
  const last = [...(isStopping ? [STOPPING] : []), ...forget];
  return last.reduce((fitting, tag) => withFitting(fitting, withTags(fitting.unready, [tag])), whole);
}

/** The metadata that decides VIP ownership on other hosts, which gets its room first. */
function decisiveMeta(own: OwnMeta, lifetimeMs: number, unreadyFor: Iterable<Ip>): MemberMeta {
  const { segments, others, states, spread, egress, needed = [], ...rest } = own;
  const advertised = advertisedStates(states ?? [], spread, egress);
  const unready = advertisedUnready(unreadyFor, advertised);
  const meta = { ...rest, lifetimeMs, segments: Array.from(segments.values(), ({ segment }) => segment) };
  if (unready === undefined) return withNeeded(withOthers(meta, others), needed);
  let listed: MemberMeta = { ...meta, unready };
  // Replace the list of unready VIPs by the single tag for all VIPs.
  if (metaBytes(listed) > MAX_META_BYTES)
    listed = { ...meta, unready: advertisedUnready(unreadyFor, advertised, 0) };
  if (metaBytes(listed) > MAX_META_BYTES) return { ...meta, unready: 'all' };
  return withNeeded(withOthers(listed, others), needed);
}

/** Adds as many protected addresses as fit. The codec cannot carry those of a family in which the host has no segment. */
function withNeeded(meta: MemberMeta, requested: readonly Ip[]): MemberMeta {
  const { segments, others = [] } = meta;
  const own = new Set([...segments, ...others].map(({ ip }) => ip));
  const families = new Set(segments.map(({ ip }) => familyOf(ip)));
  const needed = requested.filter((ip) => families.has(familyOf(ip)) && !own.has(ip));
  const room = MAX_SEGMENTS - segments.length - others.length;
  for (let count = Math.min(needed.length, room); count > 0; count--) {
    const advertised = { ...meta, needed: needed.slice(0, count) };
    if (metaBytes(advertised) <= MAX_META_BYTES) return advertised;
  }
  return meta;
}
