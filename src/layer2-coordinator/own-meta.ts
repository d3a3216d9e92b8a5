import type { MemberMeta, SegmentKey } from '../election/types.ts';
import { CAPABILITY } from '../election/wire/capability.ts';
import { fitMeta } from '../election/wire/fit-meta.ts';
import { familyOf } from '../lib/ip.ts';
import { factsOf, type OwnFacts } from '../placement/facts/facts.ts';
import type { OwnNetwork } from './own-networks.ts';
import type { OwnSegment } from './own-segments.ts';

/** The input for this host's gossip metadata, from its configuration, its NICs and the daemon's subsystems. */
export type OwnMeta = Omit<MemberMeta, 'segments' | 'lifetimeMs' | 'facts' | 'capability'> & {
  readonly segments: ReadonlyMap<SegmentKey, OwnSegment>;
  /** The VIP networks of the configuration. `Layer2Coordinator` checks them, and sets `networks` from the result. */
  readonly vipNetworks?: readonly OwnNetwork[];
  readonly facts?: OwnFacts;
};

/** Pool names only explain a difference in the configuration, so they get little room. */
const MAX_POOL_NAMES_BYTES = 48;

/** Builds this host's gossip metadata, within the limits of the wire. */
export function memberMeta({ vipNetworks: _, facts = {}, ...own }: OwnMeta, lifetimeMs: number): MemberMeta {
  const segments = Array.from(own.segments.values(), ({ segment }) => segment);
  const ownIps = new Set([...segments, ...(own.others ?? [])].map(({ ip }) => ip));
  const families = new Set(segments.map(({ ip }) => familyOf(ip)));
  const needed = own.needed?.filter((ip) => families.has(familyOf(ip)) && !ownIps.has(ip)) ?? [];
  const pools = fittingNames(own.pools ?? []);
  return fitMeta({
    ...own,
    pools,
    capability: CAPABILITY,
    segments,
    needed,
    lifetimeMs,
    facts: factsOf(facts),
  });
}

function fittingNames(names: readonly string[]): readonly string[] {
  const fitting: string[] = [];
  for (const name of names) if ([...fitting, name].join().length <= MAX_POOL_NAMES_BYTES) fitting.push(name);
  return fitting;
}
