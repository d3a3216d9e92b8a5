/** Reads elements and counters from the kernel. Each function resolves with undefined if the table or the set does not exist. */

import { counterOfRule, type DumpedElement, elementsOfDump, type RuleCounter } from '../dumps.ts';
import type { TableRequests } from '../requests.ts';
import type { FilledSet } from '../sets.ts';
import type { NetfilterSocket } from './netfilter-socket.ts';

type Socket = Pick<NetfilterSocket, 'query'>;

export async function readElements<Key, Value>(
  socket: Socket,
  table: TableRequests,
  set: FilledSet<Key, Value>,
): Promise<readonly DumpedElement<Key, Value>[] | undefined> {
  const elements: DumpedElement<Key, Value>[] = [];
  const failure = await socket.query(table.dumpElements(set), (part) =>
    elements.push(...elementsOfDump(set, part)),
  );
  return failure === undefined ? elements : undefined;
}

export async function readElement<Key, Value>(
  socket: Socket,
  table: TableRequests,
  set: FilledSet<Key, Value>,
  key: Key,
): Promise<DumpedElement<Key, Value> | undefined> {
  const elements: DumpedElement<Key, Value>[] = [];
  await socket.query(table.getElement(set, key), (part) => elements.push(...elementsOfDump(set, part)));
  return elements[0];
}

export async function readCounters(
  socket: Socket,
  table: TableRequests,
): Promise<readonly RuleCounter[] | undefined> {
  const counters: RuleCounter[] = [];
  const failure = await socket.query(table.dumpRules(), (message) => {
    const counter = counterOfRule(message);
    if (counter !== undefined) counters.push(counter);
  });
  return failure === undefined ? counters : undefined;
}
