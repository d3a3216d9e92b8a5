/** lbd 0.3 sends all facts in one list of tags, which are hashes of fixed texts. None of these texts may change. */

import { FactSet } from '../../facts/fact-set.ts';
import {
  CHOICES,
  type ChoiceName,
  FACTS_WHEN_FULL,
  type Facts,
  type FlagName,
  NO_FACTS,
  type SetName,
} from '../../facts/facts.ts';
import { hashText, mix } from '../rank.ts';

const prefixed = (prefix: string) => (subject: string | number) => hashText(`${prefix}${subject}`);
const waitTag = (exit: string) => (waitMs: string | number) => mix(hashText(exit) + Number(waitMs));
const reachTag = (reach: number) => (scope: string) => mix(hashText(scope) + reach);

const FLAG_TEXTS: Partial<Record<FlagName, string>> = {
  isStopping: 'stopping',
  hasFailedBootTest: 'boot test failed',
  hasPassedBootTest: 'boot test passed',
  hasCiliumProxy: 'cilium proxy',
  isVerificationOff: 'verifies nothing',
  hasBgpPeers: 'has bgp peers',
  hasExternalRouting: 'external routing',
  isStarting: 'routes starting',
  isRetired: 'retired',
  hasEgress: 'egress',
  refusesAllEgress: 'egress not for many',
  spreadsWithoutNode: 'spread not on a node',
  ownsForNodes: 'spread owns for nodes',
};

const CHOICE_TAGS: Partial<Record<ChoiceName, (value: string | number) => number>> = {
  outage: prefixed('outage '),
  restartWaitMs: waitTag('restart'),
  crashWaitMs: waitTag('crash'),
  silenceWaitMs: waitTag('silence'),
  spreadRole: prefixed('spread search '),
  spreadProxy: prefixed('spread not with '),
};

type SetTags = {
  readonly entry: (subject: string) => number;
  /** Without this tag, the set is absent. */
  readonly present?: string;
  /** The same, and a partial set must not be sent. */
  readonly complete?: string;
  readonly partial?: string;
  /** Sent together with `partial` to cancel it: the set is complete, but may name whole namespaces. */
  readonly byNamespace?: string;
};

const SET_TAGS: Partial<Record<SetName, SetTags>> = {
  spreadSettings: { entry: prefixed('spread ') },
  egressAcks: { entry: prefixed('egress knows ') },
  passingChecks: { entry: prefixed('able '), partial: 'all others' },
  failingChecks: { entry: prefixed('unable ') },
  unreadyVips: { entry: prefixed(''), partial: 'all addresses' },
  routesDown: { entry: reachTag(0) },
  routesToNoPeer: { entry: reachTag(1) },
  routesToSomePeers: { entry: reachTag(2) },
  spreadBlockedBy: { entry: prefixed('spread blocked by ') },
  spreadVerifiedBy: { entry: prefixed('spread tried by '), partial: 'spread tried' },
  egressConflicts: {
    entry: prefixed('egress knows taken '),
    partial: 'egress knows many taken',
    byNamespace: 'egress knows taken by namespace',
  },
  lateChecks: { entry: prefixed('late ') },
  unreachableNodes: { entry: prefixed('spread without node ') },
  egressRefusals: {
    entry: (subject) => hashText(`egress not for ${subject.includes('/') ? '' : 'some in '}${subject}`),
    partial: 'egress not for some',
    byNamespace: 'egress not for some by namespace',
  },
  conflictVips: { entry: prefixed('conflict '), present: 'conflicts' },
  defendedVips: { entry: prefixed('defends '), present: 'conflicts' },
  silentOwners: { entry: prefixed('silence of '), present: 'silence' },
  silentSubnets: { entry: prefixed('silence of '), present: 'silence' },
  silentVips: { entry: prefixed('silence of '), present: 'silence' },
  unverifiableSubnets: { entry: prefixed('cannot verify ') },
  wasSilentFor: { entry: prefixed('was silent for '), present: 'was silent' },
  servedPoolSelectors: { entry: prefixed('serves '), complete: 'lists node choices of pools' },
  servedServiceSelectors: { entry: prefixed('serves '), complete: 'lists node choices of services' },
  blockedRoutes: { entry: (scope) => hashText(`blocked ${hashText(scope)}`) },
  forgetRequests: { entry: prefixed('forget '), present: 'forgets' },
};

const entriesOf = Object.entries as <Name extends string, Value>(
  table: Partial<Record<Name, Value>>,
) => [Name, Value][];
const SET_ENTRIES = entriesOf(SET_TAGS);

/** One tag for each flag, and for each value of a choice. */
const VALUE_TAGS = [
  ...entriesOf(FLAG_TEXTS).map(([name, text]) => ({ name, value: true, tag: hashText(text) })),
  ...entriesOf(CHOICE_TAGS).flatMap(([name, tagOf]) =>
    CHOICES[name].values.map((value) => ({ name, value, tag: tagOf(value) })),
  ),
];

/** The ascending tags for this host's facts, or `all` if it has no room for any. */
export function toTags(facts: Facts): readonly number[] | 'all' {
  if (facts.isFull) return 'all';
  const tags = VALUE_TAGS.flatMap(({ name, value, tag }) => (facts[name] === value ? tag : []));
  for (const [name, { entry, present, complete, partial, byNamespace }] of SET_ENTRIES) {
    const set = facts[name];
    if (set === undefined) continue;
    const markers = set.isPartial
      ? [present, partial]
      : [present, complete, byNamespace, byNamespace && partial];
    tags.push(...markers.flatMap((text) => (text ? hashText(text) : [])), ...set.subjects.map(entry));
  }
  return [...new Set(tags)].sort((left, right) => left - right);
}

/** A tag does not show to which set it belongs. So each set gets the whole list, and its own way to hash a subject. */
export function fromTags(list: readonly number[] | 'all'): Facts {
  if (list === 'all') return FACTS_WHEN_FULL;
  if (list.length === 0) return NO_FACTS;
  const tags = new Set(list);
  const has = (text: string | undefined): boolean => text !== undefined && tags.has(hashText(text));
  const facts: Record<string, unknown> = {};
  for (const { name, value, tag } of VALUE_TAGS) if (tags.has(tag)) facts[name] = value;
  for (const [name, { entry, complete, present = complete, partial, byNamespace }] of SET_ENTRIES)
    if (present === undefined || has(present))
      facts[name] = new FactSet(tags, has(partial) && !has(byNamespace), entry);
  return facts;
}
