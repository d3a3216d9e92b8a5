import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { hostAddressRecord } from '../../../../../src/daemon/state/hosts/host-address-record.ts';
import {
  FORGET_ADDRESS_AFTER_MS,
  HostAddresses,
  type KnownAddress,
} from '../../../../../src/daemon/state/hosts/host-addresses.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { type Instant, instant } from '../../../../../src/lib/time.ts';
import { StoredTimes } from '../../../../../src/sys/files/stored-times.ts';

const HOUR_MS = 3_600_000;
const AWAY: KnownAddress = {
  ip: '192.0.2.11' as Ip,
  kind: 'node',
  name: 'h1',
  node: 'h1',
  nic: '',
  since: instant(0),
  goneAt: instant(50 * HOUR_MS),
  isMain: true,
  isLate: false,
  isForgotten: false,
};
const PRESENT: KnownAddress = { ...AWAY, ip: '192.0.2.12' as Ip, goneAt: undefined };
const WALL_MS = 1_800_000_000_000;

/** The record as read after a boot, `upMs` after the host’s clock began. */
function recordAt(t: TestContext, directory: string, upMs: number, wallMs: number) {
  const record = hostAddressRecord({
    directory,
    logger: SILENT_LOGGER,
    stateToSave: () => ({ addresses: [AWAY, PRESENT], nodesAnswered: true }),
    now: () => instant(upMs),
    times: new StoredTimes({ wallClock: () => wallMs, boot: String(upMs) }),
  });
  t.after(() => record.close());
  return record;
}

/** Writes the record when the host has been up for 60 h and h1 has been away for 10 h. */
async function written(t: TestContext, wallMs = WALL_MS): Promise<string> {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-host-addresses-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const record = recordAt(t, directory, 60 * HOUR_MS, wallMs);
  record.changed();
  await record.close();
  return directory;
}

test('load() counts the time that the host was off towards how long an address has been gone', async (t) => {
  const directory = await written(t);
  // The host was off for 3 h and has been up again for 1 minute.
  const now = 60_000;
  const known = recordAt(t, directory, now, WALL_MS + 3 * HOUR_MS).load()?.addresses;
  assert.deepEqual(known, [
    { ...AWAY, since: now - 63 * HOUR_MS, goneAt: now - 13 * HOUR_MS },
    { ...PRESENT, since: now - 63 * HOUR_MS },
  ]);
  // The address stays the host’s for the rest of the week, then becomes free.
  const addresses = new HostAddresses(known);
  const ownerAt = (at: number) => {
    addresses.update({ nodes: [], members: [], wasVip: () => false }, at as Instant);
    return addresses.ownerOf(AWAY.ip)?.name;
  };
  assert.equal(ownerAt(now + FORGET_ADDRESS_AFTER_MS - 13 * HOUR_MS - 1), 'h1');
  assert.equal(ownerAt(now + FORGET_ADDRESS_AFTER_MS - 13 * HOUR_MS + 60_000), undefined);
});

test('an address still belongs to its host when the record was written before the clock was set', async (t) => {
  const directory = await written(t, 0);
  const known = recordAt(t, directory, 60_000, WALL_MS).load()?.addresses;
  const addresses = new HostAddresses(known);
  addresses.update({ nodes: [], members: [], wasVip: () => false }, instant(60_000));
  assert.equal(addresses.ownerOf(AWAY.ip)?.name, 'h1');
});

test('load() dates no address later than now when the wall clock was set back', async (t) => {
  const directory = await written(t);
  const known = recordAt(t, directory, 60_000, WALL_MS - 1_000 * HOUR_MS).load();
  const [away, present] = known?.addresses ?? [];
  assert.equal(away?.goneAt, 60_000);
  assert.equal(present?.since, 60_000);
  assert.equal(present?.goneAt, undefined);
});
