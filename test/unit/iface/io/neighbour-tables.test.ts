import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { NeighbourTables } from '../../../../src/iface/io/neighbour-tables.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { instant } from '../../../../src/lib/time.ts';

const NAMES = 'entries  allocs   lookups  table_fulls';

/** Writes a /proc file in which two CPUs have rejected this many entries. */
function write(root: string, file: string, refused: readonly [number, number]): void {
  const rows = refused.map((count) => `00000005 00000010 000000a0 ${count.toString(16).padStart(8, '0')}`);
  mkdirSync(join(root, 'net/stat'), { recursive: true });
  writeFileSync(join(root, 'net/stat', file), `${[NAMES, ...rows].join('\n')}\n`);
}

test('fullTables() reports a full neighbour table until a minute after the last refused entry', (t) => {
  const root = mkdtempSync(join(tmpdir(), 'lbd-neighbours-'));
  t.after(() => rmSync(root, { recursive: true }));
  mkdirSync(join(root, 'sys/net/ipv4/neigh/default'), { recursive: true });
  writeFileSync(join(root, 'sys/net/ipv4/neigh/default/gc_thresh3'), '1024\n');
  const logged: unknown[] = [];
  const logger = { ...SILENT_LOGGER, problemsChanged: () => logged.push('problem') };
  let now = 0;
  // Refusals from before the start do not count.
  write(root, 'arp_cache', [7, 9]);
  const tables = new NeighbourTables({ logger, now: () => instant(now), root });
  t.after(() => tables.close());
  const look = (atMs: number) => {
    now = atMs;
    tables.poll();
    return tables.fullTables();
  };
  assert.deepEqual(look(10), []);
  write(root, 'arp_cache', [17, 10]);
  assert.deepEqual(look(1_000), [
    { family: 'IPv4', count: 11, sysctl: 'net.ipv4.neigh.default.gc_thresh3', value: '1024' },
  ]);
  write(root, 'arp_cache', [18, 10]);
  assert.equal(look(30_000)[0]?.count, 12);
  assert.equal(look(89_000).length, 1);
  assert.deepEqual(look(90_000), []);
  assert.deepEqual(logged, ['problem'], 'once');

  write(root, 'ndisc_cache', [0, 0]);
  assert.deepEqual(look(91_000), []);
  write(root, 'ndisc_cache', [1, 0]);
  write(root, 'arp_cache', [20, 10]);
  const both = look(92_000);
  assert.equal(both[0]?.count, 2);
  assert.deepEqual(both[1], {
    family: 'IPv6',
    count: 1,
    sysctl: 'net.ipv6.neigh.default.gc_thresh3',
    value: 'unknown',
  });
});

test('fullTables() is empty when the kernel does not show the table, as in a network namespace', (t) => {
  const logger = SILENT_LOGGER;
  const tables = new NeighbourTables({ logger, now: () => instant(0), root: '/nonexistent' });
  t.after(() => tables.close());
  assert.deepEqual(tables.fullTables(), []);
});
