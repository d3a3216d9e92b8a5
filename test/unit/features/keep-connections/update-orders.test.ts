/** Hosts update their rules at different times after a move. These tests follow a packet through every mix of old and new rules. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../../../src/election/types.ts';
import {
  FIRST_HOP_TTL,
  MAX_FORWARDED_TTL,
  MIN_FORWARDED_TTL,
  RETURNED_TTL,
} from '../../../../src/features/common/passing-rules.ts';
import type { MapElement, MapName } from '../../../../src/features/keep-connections/former-host-table.ts';
import { FormerHosts } from '../../../../src/features/keep-connections/former-hosts.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';
import { buildElection, claimOf, segmentAt } from '../../builders/election.ts';

const VIP = '10.0.0.200' as Ip;
const NOW = instant(0);
const MAX_MOVES = 6;
/** Each host is named after its IP. */
const HOSTS = Array.from({ length: 5 }, (_, index) => `10.0.0.${index + 1}`);
const PEERS = buildElection({
  members: HOSTS.map((name) => ({ name, meta: { segments: [segmentAt(name)] } })),
}).peers;

type Table = ReadonlyMap<MapName, MapElement>;
type Packet = { readonly at: string; readonly ttl: number };
/** What happens on every host after each move. */
type Disruption = 'nothing' | 'a late report of the move' | 'a restart' | 'a rebuild of the table';

/** All sequences of owners, up to a renaming of the hosts. */
function* histories(owners = HOSTS.slice(0, 1)): Iterable<readonly string[]> {
  if (owners.length > 1) yield owners;
  if (owners.length > MAX_MOVES) return;
  for (const next of HOSTS.slice(0, new Set(owners).size + 1))
    if (next !== owners.at(-1)) yield* histories([...owners, next]);
}

function subsets(hosts: readonly string[]): readonly (readonly string[])[] {
  return Array.from({ length: 2 ** hosts.length }, (_, bits) =>
    hosts.filter((_, index) => bits & (1 << index)),
  );
}

/** The host's table under each of the owners. */
function tablesOf(host: string, owners: readonly string[], disruption: Disruption): readonly Table[] {
  const start = () => new FormerHosts(host as MemberName, () => 2 as IfIndex);
  let lbd = start();
  const table = new Map<MapName, MapElement>();
  const sync = (owner: string) => {
    lbd.update({ peers: PEERS, claims: [claimOf(VIP, owner)] });
    const { removed, added } = lbd.takeChanges(NOW) ?? assert.fail();
    for (const { map } of removed) table.delete(map);
    for (const element of added) table.set(element.map, element);
    return new Map(table);
  };
  return owners.map((owner, index) => {
    const updated = sync(owner);
    if (disruption === 'nothing') return updated;
    if (disruption === 'a late report of the move') {
      lbd.recordMoves([
        { ip: VIP, from: (owners[index - 1] ?? owner) as MemberName, to: owner as MemberName },
      ]);
      return sync(owner);
    }
    if (disruption === 'a restart') {
      lbd = start();
      lbd.restore([...table.values()], () => owner === host, NOW);
    } else lbd.forgetProgrammed();
    table.clear();
    return sync(owner);
  });
}

/** The chain `unknown-connection`. */
function forward(table: Table, ttl: number): Packet | undefined {
  const rules: readonly (readonly [matches: boolean, MapName, ttl: number])[] = [
    [ttl > FIRST_HOP_TTL, 'new-owner', FIRST_HOP_TTL],
    [ttl > MAX_FORWARDED_TTL, 'last-host', MAX_FORWARDED_TTL - 1],
    [ttl >= MIN_FORWARDED_TTL && ttl <= MAX_FORWARDED_TTL - 2, 'before-return', ttl - 1],
    [ttl >= MIN_FORWARDED_TTL, 'host-before', ttl - 1],
    [ttl > RETURNED_TTL, 'last-host', RETURNED_TTL],
  ];
  for (const [matches, map, nextTtl] of rules) {
    const at = table.get(map)?.host;
    if (matches && at !== undefined) return { at, ttl: nextTtl };
  }
  return undefined;
}

/** Each history, with each set of hosts that has missed its last move, and with a client that has or has not missed it. */
function* cases(disruption: Disruption) {
  for (const owners of histories()) {
    const hosts = [...new Set(owners)];
    const tables = new Map(hosts.map((host) => [host, tablesOf(host, owners, disruption)]));
    for (const behind of subsets(hosts))
      for (const entry of owners.slice(-2)) {
        const reachesAll = () => {
          const missed = new Set(owners.slice(0, -1));
          let packet: Packet | undefined = { at: entry, ttl: 64 };
          while (packet !== undefined) {
            missed.delete(packet.at);
            const table: Table =
              tables.get(packet.at)?.at(behind.includes(packet.at) ? -2 : -1) ?? assert.fail();
            packet = forward(table, packet.ttl);
          }
          return missed.size === 0;
        };
        // The limit in docs/design/moves.md.
        const mayMiss = entry !== owners.at(-1) && hosts.length > 3 && behind.length > 0;
        yield { mayMiss, reachesAll, name: `owners ${owners}, behind ${behind}, client at ${entry}` };
      }
  }
}

for (const disruption of [
  'nothing',
  'a late report of the move',
  'a restart',
  'a rebuild of the table',
] as const)
  test(`a packet reaches all previous owners in any order of updates, with ${disruption} between moves`, () => {
    for (const { mayMiss, reachesAll, name } of cases(disruption)) assert.ok(mayMiss || reachesAll(), name);
  });
