/** Shortens this host's metadata to what gossip can carry. The host works with the result too, so all hosts have the same view of it. */

import { FactSet } from '../../placement/facts/fact-set.ts';
import { FACTS_WHEN_FULL, type Facts, SET_RULES, type SetName } from '../../placement/facts/facts.ts';
import type { MemberMeta } from '../types.ts';
import { tryEncodeMeta } from './codec-meta.ts';
import { MAX_SEGMENTS } from './message.ts';

const LISTS = ['networks', 'others', 'needed', 'pools'] as const;
type Part = SetName | (typeof LISTS)[number];
/** How many entries of each set and list are sent. The default is none. */
type Sizes = Readonly<Partial<Record<Part, number>>>;

/** The order in which the parts get room, and how many entries each may have at that point. */
const PRIORITIES: readonly (readonly [Part, number])[] = [
  ['networks', 3 * MAX_SEGMENTS],
  ...SET_RULES.map(([name, { reserved = 0 }]) => [name, reserved] as const),
  ['others', MAX_SEGMENTS],
  ['needed', MAX_SEGMENTS],
  ...SET_RULES.map(([name, { max }]) => [name, max] as const),
  ['pools', 32],
];
const MAX_SIZES: Sizes = Object.fromEntries(PRIORITIES);

export function fitMeta(meta: MemberMeta): MemberMeta {
  const longest = shorten(meta, MAX_SIZES);
  if (tryEncodeMeta(longest) !== undefined) return longest;
  const fits = (sizes: Sizes): boolean => tryEncodeMeta(shorten(meta, sizes)) !== undefined;
  if (!fits({}) && !meta.facts.isFull) return fitMeta({ ...meta, facts: FACTS_WHEN_FULL });
  const parts = { ...meta, ...meta.facts };
  const sizes: Partial<Record<Part, number>> = {};
  for (const [part, max] of PRIORITIES.filter(([name]) => parts[name] !== undefined)) {
    // A binary search for the most entries that fit. It tries all of them first.
    let [low, high] = [sizes[part] ?? 0, max];
    for (let size = high; low < high; size = Math.ceil((low + high) / 2)) {
      if (fits({ ...sizes, [part]: size })) low = size;
      else high = size - 1;
    }
    sizes[part] = low;
  }
  return shorten(meta, sizes);
}

function shorten(meta: MemberMeta, sizes: Sizes): MemberMeta {
  const shortened = { ...meta, facts: shortenSets(meta.facts, sizes) };
  for (const name of LISTS) {
    const items = meta[name]?.slice(0, sizes[name] ?? 0) ?? [];
    if (items.length === 0) delete shortened[name];
    else Object.assign(shortened, { [name]: items });
  }
  return shortened;
}

function shortenSets(facts: Facts, sizes: Sizes): Facts {
  const shortened = { ...facts };
  for (const [name, { overflow }] of SET_RULES) {
    const [subjects = [], size = 0] = [facts[name]?.subjects, sizes[name]];
    const isBlank = overflow === 'blank' || overflow === 'summary';
    if (subjects.length > size) shortened[name] = FactSet.of(isBlank ? [] : subjects.slice(0, size), true);
  }
  if (!shortened.passingChecks?.isPartial) delete shortened.failingChecks;
  return shortened;
}
