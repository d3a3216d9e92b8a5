import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { test } from 'node:test';
import { parseConfig } from '../../../../../src/config/parse.ts';
import { IpamSync } from '../../../../../src/daemon/controllers/allocation/external-ipam-sync.ts';
import type { WantedRecord } from '../../../../../src/ipam/external/types.ts';
import { connectExternalIpam } from '../../../../../src/ipam/io/connect-external-ipam.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { bootTimeMs } from '../../../../../src/sys/clock.ts';
import { ip } from '../../../ipam/fixtures.ts';

const RECORDS = 10_000;

test('lbd reads and compares the records of a large IPAM in time slices', async (t) => {
  const addresses = Array.from(
    { length: RECORDS },
    (_, index) => `10.${64 + (index >> 16)}.${(index >> 8) & 255}.${index & 255}`,
  );
  const body = Buffer.from(
    JSON.stringify(addresses.map((address) => ({ address, owner: 'edge/3f2a91c0', service: 'shop/old' }))),
  );
  const server = createServer((_, response) => void response.end(body)).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await new Promise((resolve) => server.once('listening', resolve));
  const { port } = server.address() as AddressInfo;
  const register = `[[ipam]]\nname = "r"\ntype = "http"\nurl = "http://127.0.0.1:${port}"\nowner = "edge"\n`;
  const parsed = parseConfig(`${register}[[pool]]\nipam = "r"\naddresses = ["10.64.0.0/13"]\n`, 'f', {
    hostName: 'edge',
  });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const [config] = parsed.value.config.externalIpams ?? [];
  assert.ok(config !== undefined);
  const isRead = Promise.withResolvers<void>();
  const loop = new IpamSync({
    config,
    client: connectExternalIpam(config, { owner: 'edge', cluster: '3f2a91c0' }),
    pools: () => parsed.value.config.pools,
    wantedRecords: () => new Map<never, WantedRecord>(),
    serviceExists: () => false,
    keepMs: () => undefined,
    mayWrite: () => true,
    hasUnconfirmedDeletions: () => false,
    onChange: () => isRead.resolve(),
    logger: SILENT_LOGGER,
    now: bootTimeMs,
  });
  t.after(() => loop.close());
  // `runInSlices()` reads the clock after each step.
  const clock = t.mock.method(performance, 'now', () => 0);
  loop.schedule();
  await isRead.promise;
  assert.deepEqual([loop.error, loop.view?.recordedFor('shop/old' as never).length], [undefined, RECORDS]);
  assert.equal(loop.view?.needsRecord(ip(addresses[0] ?? ''), 'shop/old' as never), false);
  const steps = clock.mock.callCount();
  // lbd makes six passes over the records, to convert, compare and index them. Each has a step for each record.
  assert.ok(steps >= 6 * RECORDS, `${steps} steps`);
});
