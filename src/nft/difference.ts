/** Compares the installed table with the wanted one. What is unchanged is not sent, so it keeps its counters, rates and timeouts. */

import { eachInSteps, type Steps } from '../lib/steps.ts';
import type { Batch, TableRequests } from './requests.ts';
import type { Element, FilledSet, KeyedItems } from './sets.ts';
import type { Table } from './table.ts';

type AnyElement = Element<unknown, unknown>;
type Group = KeyedItems<unknown, unknown, unknown>;

/** The parts of the batch that changes `installed` to `wanted`. There are none if nothing has changed. */
export function* difference(
  requests: TableRequests,
  installed: Table,
  wanted: Table,
): Steps<readonly Batch[]> {
  const oldSets = new Map(installed.sets?.map((set) => [set.name, set]));
  const { sets = [], chains } = wanted;
  const changed = Object.entries(chains).filter(([name, chain]) => !isSame(chain, installed.chains[name]));
  const gone = Object.keys(installed.chains).filter((name) => !(name in chains));
  const names = new Set(sets.map(({ name }) => name));
  const newSets = sets.filter(({ name }) => !oldSets.has(name));
  const goneSets = installed.sets?.filter(({ name }) => !names.has(name)) ?? [];
  const canEdit =
    (installed.parts ?? wanted.parts) === undefined &&
    sets.every((set) => isSame(declarationOf(set), declarationOf(oldSets.get(set.name) ?? set))) &&
    (wanted.isEditedInPlace || changed.length + gone.length + newSets.length + goneSets.length === 0);
  if (!canEdit) return [requests.replace(wanted)];

  // A chain or a set must exist for as long as a rule or an element refers to it.
  const parts: Batch[] = newSets.map((set) => [requests.createSet(set)]);
  for (const [name, chain] of changed)
    parts.push([name in installed.chains ? requests.flushChain(name) : requests.createChain(name, chain)]);
  for (const [name, chain] of changed) parts.push(requests.addRules(name, chain));
  for (const set of sets) {
    const old = oldSets.get(set.name);
    parts.push(...(old ? yield* setDifference(requests, old, set) : [requests.addElements(set)]));
  }
  for (const name of gone) parts.push([requests.flushChain(name)]);
  for (const set of goneSets) parts.push([requests.deleteSet(set)]);
  for (const name of gone) parts.push([requests.deleteChain(name)]);
  return parts;
}

function declarationOf({ keyType, valueType, options: { revision: _, ...options } }: FilledSet) {
  return [keyType.id, typeof valueType === 'object' ? valueType.id : valueType, options];
}

function* setDifference(
  requests: TableRequests,
  installed: FilledSet,
  wanted: FilledSet,
): Steps<readonly Batch[]> {
  const { flags = [], revision } = wanted.options;
  if (revision !== installed.options.revision) return [requests.refill(wanted)];
  if (flags.includes('timeout'))
    return isEmpty(installed) && isEmpty(wanted) ? [] : [requests.refill(wanted)];
  const [before, after] = [yield* groupsOf(installed), yield* groupsOf(wanted)];
  const [removed, added] = [yield* onlyIn(before, after), yield* onlyIn(after, before)];
  if (removed.length + added.length === 0) return [];
  // The kernel does not reliably delete single bounds of intervals.
  if (flags.includes('interval')) return [requests.refill(wanted)];
  // Delete first, because a key may get another value.
  return [requests.deleteElements(wanted, removed), requests.addElements(wanted, added)];
}

function isEmpty(set: FilledSet): boolean {
  return Iterator.from(set.elements()).next().done === true;
}

/** A set that is not keyed becomes one group, in which each element's text is its key. */
function* groupsOf(set: FilledSet): Steps<readonly Group[]> {
  if (set.keyed !== undefined) return set.keyed;
  const items = new Map<string, AnyElement>();
  yield* eachInSteps(set.elements(), (each) => items.set(`${each.key} ${each.value} ${each.isEnd}`, each));
  return [{ items, toElement: (element: AnyElement) => element }];
}

function* onlyIn(groups: readonly Group[], others: readonly Group[]): Steps<readonly AnyElement[]> {
  const otherItems = new Map(others.map(({ id, items }) => [id, items]));
  const elements: AnyElement[] = [];
  for (const { id, items, toElement } of groups) {
    const other = otherItems.get(id);
    yield* eachInSteps(items.entries(), ([key, item]) => {
      if (!other?.has(key)) elements.push(toElement(item));
    });
  }
  return elements;
}

/** Compares plain data by value. */
function isSame(left: unknown, right: unknown): boolean {
  if (left === right) return true;
  if (typeof left !== 'object' || typeof right !== 'object' || left === null || right === null) return false;
  const [lefts, rights] = [Object.values(left), Object.values(right)];
  return lefts.length === rights.length && lefts.every((value, index) => isSame(value, rights[index]));
}
