import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { KnownRouters, MAX_KNOWN_ROUTERS } from '../../../../src/bgp/io/known-routers.ts';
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
