import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type Third,
  type TrialOwner,
  wayKey,
} from '../../../../../../src/daemon/features/common/connectivity-test-owners.ts';
import { Trials } from '../../../../../../src/daemon/features/common/io/connectivity-tests.ts';
import type { MemberName } from '../../../../../../src/election/types.ts';
import type { Ip, Prefix } from '../../../../../../src/lib/ip.ts';
import { type Instant, instant } from '../../../../../../src/lib/time.ts';

const OWNER = 'h1' as MemberName;

/** A minute passes at each look. All is in the past, so the timer, which has the real clock, fires at once. */
function fastClock(): () => Instant {
  let now = -3_600_000;
  return () => {
    now += 60_000;
    return instant(now);
  };
}

/** What is known after so many trials to h1, which all end with `failure`. */
async function tried(
  third: Pick<Third, 'isHost'>,
  failure: string | undefined,
  count: number,
  earlier: readonly MemberName[] = [],
): Promise<Pick<Trials, 'triedBy' | 'blockedBy' | 'isUnanswered'>> {
  const { promise, resolve } = Promise.withResolvers<void>();
  let ended = 0;
  const trials: Trials = new Trials({
    run: async () => {
      ended += 1;
      if (ended === count) setImmediate(resolve);
      return failure;
    },
    onChange: () => {},
    onFailure: () => {},
    now: fastClock(),
    earlier,
  });
  const [as, from, to] = ['10.0.0.200', '10.0.0.2', '10.0.0.3'] as [Ip, Ip, Ip];
  const owner = { name: OWNER, as, from, ports: [40_000], thirds: [{ ip: to, port: 7946, ...third }] };
  trials.update(new Map([['subnet h1', owner]]));
  await promise;
  const { triedBy, blockedBy, isUnanswered } = trials;
  trials.close();
  return { triedBy, blockedBy, isUnanswered };
}

test('only a machine that takes connections shows that the network drops answers', async () => {
  assert.deepEqual(await tried({ isHost: true }, 'ETIMEDOUT', 2), {
    triedBy: [],
    blockedBy: [],
    isUnanswered: false,
  });
  assert.deepEqual(await tried({ isHost: true }, 'ETIMEDOUT', 3), {
    triedBy: [],
    blockedBy: [OWNER],
    isUnanswered: false,
  });
  assert.deepEqual(await tried({ isHost: false }, 'ETIMEDOUT', 4), {
    triedBy: [],
    blockedBy: [],
    isUnanswered: true,
  });
  const half = 'only its first packets arrive';
  assert.deepEqual(await tried({ isHost: false }, half, 4), {
    triedBy: [],
    blockedBy: [],
    isUnanswered: true,
  });
  assert.deepEqual(await tried({ isHost: false }, 'ECONNREFUSED', 1), {
    triedBy: [OWNER],
    blockedBy: [],
    isUnanswered: false,
  });
});

test('a trial from before a restart counts until the network drops answers', async () => {
  assert.deepEqual((await tried({ isHost: true }, 'ETIMEDOUT', 2, [OWNER])).triedBy, [OWNER]);
  assert.deepEqual((await tried({ isHost: true }, 'ETIMEDOUT', 3, [OWNER])).triedBy, []);
});

test('the way to one owner may work in one subnet and be blocked in another', async () => {
  const { promise, resolve } = Promise.withResolvers<void>();
  const trials = new Trials({
    run: async ({ as }) => (as === '10.1.0.200' ? 'ETIMEDOUT' : undefined),
    onChange: () => {},
    onFailure: () => resolve(),
    now: fastClock(),
  });
  const [first, second] = ['10.0.0', '10.1.0'].map((net): [string, TrialOwner] => {
    const [as, from, ip] = [`${net}.200`, `${net}.2`, `${net}.3`] as [Ip, Ip, Ip];
    const subnet: Prefix = { network: `${net}.0` as Ip, length: 24 };
    const thirds = [{ ip, port: 7946, isHost: true }];
    return [wayKey(subnet, OWNER), { name: OWNER, as, from, ports: [40_000], thirds }];
  }) as [[string, TrialOwner], [string, TrialOwner]];
  trials.update(new Map([first, second]));
  await promise;
  assert.deepEqual(
    [first, second].map(([key]) => trials.stateOf(key)),
    ['works', 'blocked'],
  );
  assert.deepEqual([trials.triedBy, trials.blockedBy], [[OWNER], [OWNER]], 'gossip names the owner only');
  trials.close();
});

test('a trial that fails at one VIP of the owner passes at the spare, and the way is never blocked', async () => {
  const changed = Promise.withResolvers<void>();
  const [as, spare, from, to] = ['10.0.0.200', '10.0.0.201', '10.0.0.2', '10.0.0.3'] as [Ip, Ip, Ip, Ip];
  const trials = new Trials({
    run: async (trial) => (trial.as === spare ? undefined : 'no answer'),
    onChange: changed.resolve,
    onFailure: () => {},
    now: fastClock(),
  });
  const thirds = [{ ip: to, port: 7946, isHost: true }];
  trials.update(new Map([['subnet h1', { name: OWNER, as, spare, from, ports: [40_000], thirds }]]));
  await changed.promise;
  const state = trials.stateOf('subnet h1');
  trials.close();
  assert.equal(state, 'works');
});
