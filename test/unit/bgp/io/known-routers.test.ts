import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  KnownRouters,
  MAX_KNOWN_ROUTERS,
  UNVERIFIED_RESERVATION_MS,
} from '../../../../src/bgp/io/known-routers.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';

test('KnownRouters replaces a damaged file, and the next process knows the newest routers by address and NIC', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-routers-'));
  t.after(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, 'bgp-peers.json'), '{"format":1,"routers":7}');
  const router = (index: number) => ({
    address: 'fe80::1111:2222:3333:4444' as Ip,
    nic: `enp129s0f1.${index}`,
  });
  const first = new KnownRouters(directory, SILENT_LOGGER);
  for (let index = 0; index <= MAX_KNOWN_ROUTERS; index++) first.add(router(index));
  const sources = ['fe80::1', 'fe80::2', 'fe80::3'] as [Ip, Ip, Ip];
  for (const source of sources.slice(1)) first.reserve(router(0), source, 'BIRD');
  first.release({ router: router(0), source: sources[2] });
  await first.close();
  const next = new KnownRouters(directory, SILENT_LOGGER);
  assert.deepEqual(
    sources.map((source) => next.reservedFor(router(0), source)),
    [undefined, 'BIRD', undefined],
  );
  assert.deepEqual(
    [0, 1, MAX_KNOWN_ROUTERS].map((index) => next.has(router(index))),
    [false, true, true],
  );
});

test('an unverified reservation expires for good, unless its program gets the session', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const directory = mkdtempSync(join(tmpdir(), 'lbd-routers-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const reserved = { '10.0.0.1 10.0.0.2': 'BIRD', '10.0.0.1 10.0.0.3': 'FRR' };
  writeFileSync(join(directory, 'bgp-peers.json'), JSON.stringify({ format: 1, routers: [], reserved }));
  const router = { address: '10.0.0.1' as Ip, nic: undefined };
  const programs = (known: KnownRouters) =>
    ['10.0.0.2', '10.0.0.3'].flatMap((source) => known.reservedFor(router, source as Ip) ?? []);
  const first = new KnownRouters(directory, SILENT_LOGGER);
  first.reserve(router, '10.0.0.3' as Ip, 'FRR');
  await first.close();

  const second = new KnownRouters(directory, SILENT_LOGGER);
  t.mock.timers.tick(UNVERIFIED_RESERVATION_MS - 1);
  assert.deepEqual(programs(second), ['BIRD', 'FRR']);
  t.mock.timers.tick(1);
  assert.deepEqual(programs(second), ['FRR']);
  await second.close();
  assert.deepEqual(programs(new KnownRouters(directory, SILENT_LOGGER)), ['FRR']);
});
