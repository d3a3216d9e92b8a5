import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import {
  FormerAddressFile,
  parseFormer,
  serializeFormer,
} from '../../../../../src/daemon/state/hosts/former-address-file.ts';
import { compilePools } from '../../../../../src/ipam/pools.ts';
import type { ServiceKey } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { StoredTimes } from '../../../../../src/sys/files/stored-times.ts';
import { pool, run, service, summary } from '../../../ipam/fixtures.ts';

const NO_POOLS = compilePools([]);
const WEB = 'default/web' as ServiceKey;

describe('FormerAddressFile', () => {
  let directory: string;
  let logged: string[];

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'lbd-former-'));
    logged = [];
  });
  afterEach(() => rmSync(directory, { recursive: true }));

  function open(): FormerAddressFile {
    const note = (_fields: unknown, event: string) => void logged.push(event);
    return new FormerAddressFile(directory, { ...SILENT_LOGGER, warn: note, error: note });
  }

  function path(): string {
    return join(directory, 'former-addresses.json');
  }

  it('records the addresses that Services had for the next run, and writes only changes', async () => {
    const services = [
      service('web', { status: ['192.0.2.5', '2001:db8::5'], ipFamilyPolicy: 'RequireDualStack' }),
    ];
    const byKey = new Map(services.map((each) => [each.key, each]));
    const { allocations } = run([pool('p', ['192.0.2.0/24', '2001:db8::/64'])], services);
    const first = open();
    runAllSteps(first.recordCurrentVips(allocations, byKey, NO_POOLS));
    await first.close();
    const second = open();
    const expected = { service: WEB, uid: 'uid-web', addresses: ['192.0.2.5', '2001:db8::5'] };
    assert.partialDeepStrictEqual(second.addresses.of(WEB), expected);
    rmSync(path());
    runAllSteps(second.recordCurrentVips(allocations, byKey, NO_POOLS));
    await second.close();
    assert.throws(() => readFileSync(path()), { code: 'ENOENT' });
    assert.deepEqual(logged, []);
  });

  it('keeps the time of a release over a restart of the host, whatever its clock said meanwhile', async () => {
    const services = [service('web', { status: ['192.0.2.5'] })];
    const pools = [pool('p', ['192.0.2.0/24'])];
    const clock = { now: instant(1_000), wall: 1_800_000_000_000 };
    const start = (boot: string) =>
      new FormerAddressFile(
        directory,
        SILENT_LOGGER,
        () => clock.now,
        new StoredTimes({ wallClock: () => clock.wall, boot }),
      );
    const first = start('first');
    runAllSteps(
      first.recordCurrentVips(
        run(pools, services).allocations,
        new Map(services.map((each) => [each.key, each])),
        NO_POOLS,
      ),
    );
    clock.now = instant(2_000);
    runAllSteps(first.recordCurrentVips([], new Map(), NO_POOLS));
    clock.now = instant(5_000);
    await first.close();
    clock.now = instant(10);
    clock.wall += 60_000;
    const ago = () => start('second').releaseOf('192.0.2.5' as Ip)?.agoMs;
    assert.equal(ago(), 63_000);
    clock.wall = 0;
    assert.equal(ago(), 0, 'a clock that was set back does not end it early');
  });

  it('keeps a VIP that its Service has replaced from the next Service, over a restart', async () => {
    const pools = [pool('p', ['192.0.2.0/24'])];
    const first = open();
    for (const vip of ['192.0.2.0', '192.0.2.9']) {
      const web = service('web', { status: [vip] });
      runAllSteps(first.recordCurrentVips(run(pools, [web]).allocations, new Map([[WEB, web]]), NO_POOLS));
    }
    await first.close();
    assert.deepEqual(summary(run(pools, [service('new')], open().lookups)), { new: 'assign 192.0.2.1' });
  });

  it('mayBeIncomplete() is true while a Service may have had an address that this host never saw', async () => {
    const pools = [pool('p', ['192.0.2.0/24'])];
    let now = instant(0);
    const start = () => new FormerAddressFile(directory, SILENT_LOGGER, () => now);
    const cluster = (status: readonly string[]) => {
      const services = [service('web', { status }), service('dns', { status: ['192.0.2.9'] })];
      return { ...run(pools, services), services: new Map(services.map((each) => [each.key, each])) };
    };
    const emptied = cluster([]);
    const whole = cluster(['192.0.2.5']);
    const file = start();
    assert.equal(file.mayBeIncomplete(new Map()), true, 'before the Services are known');
    runAllSteps(file.recordCurrentVips(emptied.allocations, emptied.services, NO_POOLS));
    assert.equal(file.mayBeIncomplete(emptied.services), true);
    const later = now;
    now = instant(20 * 60_000);
    assert.equal(
      file.mayBeIncomplete(emptied.services),
      false,
      'an allocator that knew it would have written it back',
    );
    now = later;
    assert.equal(file.mayBeIncomplete(new Map()), false, 'the Service is gone');
    runAllSteps(file.recordCurrentVips(whole.allocations, whole.services, NO_POOLS));
    assert.equal(file.mayBeIncomplete(emptied.services), false, 'it was written back');
    await file.close();
    const again = start();
    runAllSteps(again.recordCurrentVips(emptied.allocations, emptied.services, NO_POOLS));
    assert.equal(again.mayBeIncomplete(emptied.services), false, 'this host has a record');
  });

  it('mayBeIncomplete() is false once this host is the allocator, also after a restart', async () => {
    const services = new Map([['default/web' as ServiceKey, service('web', { status: [] })]]);
    const { allocations } = run([pool('p', ['192.0.2.0/24'])], [...services.values()]);
    const first = open();
    runAllSteps(first.recordCurrentVips(allocations, services, NO_POOLS));
    assert.equal(first.mayBeIncomplete(services), true);
    first.markComplete();
    assert.equal(first.mayBeIncomplete(services), false);
    await first.close();
    const second = open();
    runAllSteps(second.recordCurrentVips(allocations, services, NO_POOLS));
    assert.equal(second.mayBeIncomplete(services), false);
    await second.close();
  });

  it('starts empty when the file is damaged, and logs it', () => {
    assert.equal(open().addresses.of(WEB), undefined);
    assert.deepEqual(logged, []);
    for (const text of ['', 'null', '{"format":2,"services":[]}', '{"format":1,"services":[["default/web"']) {
      writeFileSync(path(), text);
      assert.equal(open().addresses.of(WEB), undefined);
    }
    assert.deepEqual(logged, Array(4).fill('state.ignored'));
  });
});

describe('parseFormer()', () => {
  it('skips invalid entries, and reads back what serializeFormer() wrote', () => {
    const good = {
      service: WEB,
      uid: undefined,
      addresses: ['192.0.2.5'],
      pools: 'a,b',
      releasedAt: instant(-7),
    };
    const bad = [7, [], ['a/b'], ['a/b', 'u'], ['a/b', 7, '192.0.2.1'], ['a/b', null, 'x', 7, '127.0.0.300']];
    const text = serializeFormer([good as never]).replace(
      '[\n',
      `[\n${bad.map((each) => JSON.stringify(each)).join(',')},\n`,
    );
    assert.deepEqual(parseFormer(text), [good]);
    assert.deepEqual(parseFormer(serializeFormer([])), []);
    assert.deepEqual(parseFormer('{"format":1,"services":"none"}'), []);
  });
});
