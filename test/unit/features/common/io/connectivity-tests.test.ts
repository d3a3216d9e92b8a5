import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../../../../src/election/types.ts';
import {
  pathKey,
  type TestedOwner,
  type TestTarget,
} from '../../../../../src/features/common/connectivity-test-owners.ts';
import { ConnectivityTests } from '../../../../../src/features/common/io/connectivity-tests.ts';
import type { Ip, Prefix } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { type Instant, instant } from '../../../../../src/lib/time.ts';

const OWNER = 'h1' as MemberName;

/** A minute passes at each look. All is in the past, so the timer, which has the real clock, fires at once. */
function fastClock(): () => Instant {
  let now = -3_600_000;
  return () => {
    now += 60_000;
    return instant(now);
  };
}

/** The state after this many tests of the path through h1, which all end with `failure`. */
async function tried(
  third: Pick<TestTarget, 'runsLbd'>,
  failure: string | undefined,
  count: number,
  verifiedBefore: readonly MemberName[] = [],
): Promise<Pick<ConnectivityTests, 'verifiedOwners' | 'blockedOwners' | 'isInconclusive'>> {
  const { promise, resolve } = Promise.withResolvers<void>();
  let ended = 0;
  const trials: ConnectivityTests = new ConnectivityTests({
    run: async () => {
      ended += 1;
      if (ended === count) setImmediate(resolve);
      return failure;
    },
    onChange: () => {},
    logger: SILENT_LOGGER,
    now: fastClock(),
    verifiedBefore,
  });
  const [vip, localIp, to] = ['10.0.0.200', '10.0.0.2', '10.0.0.3'] as [Ip, Ip, Ip];
  const owner = { name: OWNER, vip, localIp, ports: [40_000], targets: [{ ip: to, port: 7946, ...third }] };
  trials.update(new Map([['subnet h1', owner]]));
  await promise;
  const { verifiedOwners, blockedOwners, isInconclusive } = trials;
  trials.close();
  return { verifiedOwners, blockedOwners, isInconclusive };
}

test('a failed test blocks the path only if its target is known to accept connections', async () => {
  assert.deepEqual(await tried({ runsLbd: true }, 'ETIMEDOUT', 2), {
    verifiedOwners: [],
    blockedOwners: [],
    isInconclusive: false,
  });
  assert.deepEqual(await tried({ runsLbd: true }, 'ETIMEDOUT', 3), {
    verifiedOwners: [],
    blockedOwners: [OWNER],
    isInconclusive: false,
  });
  assert.deepEqual(await tried({ runsLbd: false }, 'ETIMEDOUT', 4), {
    verifiedOwners: [],
    blockedOwners: [],
    isInconclusive: true,
  });
  const half = 'only its first packets arrive';
  assert.deepEqual(await tried({ runsLbd: false }, half, 4), {
    verifiedOwners: [],
    blockedOwners: [],
    isInconclusive: true,
  });
  assert.deepEqual(await tried({ runsLbd: false }, 'ECONNREFUSED', 1), {
    verifiedOwners: [OWNER],
    blockedOwners: [],
    isInconclusive: false,
  });
});

test('a test result from before a restart counts until a new test fails', async () => {
  assert.deepEqual((await tried({ runsLbd: true }, 'ETIMEDOUT', 2, [OWNER])).verifiedOwners, [OWNER]);
  assert.deepEqual((await tried({ runsLbd: true }, 'ETIMEDOUT', 3, [OWNER])).verifiedOwners, []);
});

test('the path through one owner may work in one subnet and be blocked in another', async () => {
  const { promise, resolve } = Promise.withResolvers<void>();
  const trials = new ConnectivityTests({
    run: async ({ vip }) => (vip === '10.1.0.200' ? 'ETIMEDOUT' : undefined),
    onChange: () => {},
    logger: { ...SILENT_LOGGER, info: () => resolve() },
    now: fastClock(),
  });
  const [first, second] = ['10.0.0', '10.1.0'].map((net): [string, TestedOwner] => {
    const [vip, localIp, ip] = [`${net}.200`, `${net}.2`, `${net}.3`] as [Ip, Ip, Ip];
    const subnet: Prefix = { network: `${net}.0` as Ip, length: 24 };
    const targets = [{ ip, port: 7946, runsLbd: true }];
    return [pathKey(subnet, OWNER), { name: OWNER, vip, localIp, ports: [40_000], targets }];
  }) as [[string, TestedOwner], [string, TestedOwner]];
  trials.update(new Map([first, second]));
  await promise;
  assert.deepEqual(
    [first, second].map(([key]) => trials.stateOf(key)),
    ['works', 'blocked'],
  );
  assert.deepEqual(
    [trials.verifiedOwners, trials.blockedOwners],
    [[OWNER], [OWNER]],
    'gossip names the owner only',
  );
  trials.close();
});

test('a test that fails at one VIP of the owner passes at the spare VIP, and the path is never blocked', async () => {
  const changed = Promise.withResolvers<void>();
  const [vip, spareVip, localIp, to] = ['10.0.0.200', '10.0.0.201', '10.0.0.2', '10.0.0.3'] as [
    Ip,
    Ip,
    Ip,
    Ip,
  ];
  const trials = new ConnectivityTests({
    run: async (trial) => (trial.vip === spareVip ? undefined : 'no answer'),
    onChange: changed.resolve,
    logger: SILENT_LOGGER,
    now: fastClock(),
  });
  const targets = [{ ip: to, port: 7946, runsLbd: true }];
  trials.update(new Map([['subnet h1', { name: OWNER, vip, spareVip, localIp, ports: [40_000], targets }]]));
  await changed.promise;
  const state = trials.stateOf('subnet h1');
  trials.close();
  assert.equal(state, 'works');
});

test('failing tests try each of two targets with both VIPs of the owner', async () => {
  const done = Promise.withResolvers<void>();
  const [vip, spareVip, localIp] = ['10.0.0.200', '10.0.0.201', '10.0.0.2'] as [Ip, Ip, Ip];
  const pairs: string[] = [];
  const trials = new ConnectivityTests({
    run: async (trial) => {
      if (pairs.push(`${trial.vip} ${trial.target}`) === 4) done.resolve();
      return 'no answer';
    },
    onChange: () => {},
    logger: SILENT_LOGGER,
    now: fastClock(),
  });
  const targets = (['10.0.0.1', '10.0.0.5'] as Ip[]).map((ip) => ({ ip, port: 53, runsLbd: false }));
  trials.update(new Map([['subnet h1', { name: OWNER, vip, spareVip, localIp, ports: [40_000], targets }]]));
  await done.promise;
  trials.close();
  assert.equal(new Set(pairs.slice(0, 4)).size, 4);
});
