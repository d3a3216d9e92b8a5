/** Planned moves with the timers that users get, while forwarding tests take their time. Labs use patient timers, which hide a lack of progress. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { LABEL_CHANGE_DELAY_MS } from '../../src/election/ownership/failback.ts';
import type { OwnFacts } from '../../src/placement/facts/facts.ts';
import { MAX_TEST_WAIT_MS } from '../../src/placement/move-gate.ts';
import { ForwardingTests } from './support/forwarding-tests.ts';
import type { SimHost } from './support/host.ts';
import { poolChoice } from './support/node-labels.ts';
import {
  byLevel,
  clusterAtRest,
  disagreement,
  forSeeds,
  longest,
  ownedBy,
  ownerOf,
  seeds,
} from './support/scenario.ts';

const DRAIN_LIMIT_MS = 5_000;
/** A target that is cordoned during its test still takes the VIP, and passes it on after another test. */
const CORDON_LIMIT_MS = DRAIN_LIMIT_MS + MAX_TEST_WAIT_MS;
const SIZES = byLevel([2, 3, 4, 5, 7, 10, 14, 20], [2, 3, 7, 10, 20], [2, 7, 20]);
/** A test takes a multiple of 0.9 s if connections time out. `random`: each test has its own duration. */
const TEST_DURATIONS = byLevel<readonly (number | 'random')[]>(
  [0, 350, 450, 900, 1_400, 1_800, 2_700, 3_000, 'random'],
  [0, 450, 900, 1_800, 3_000, 'random'],
  [900, 3_000],
);

type Setup = { readonly hosts: number; readonly addresses: number; readonly testMs: number | 'random' };

function clusterWith(seed: number, { hosts, addresses, testMs }: Setup, handOverTimeoutMs?: number) {
  const tests = new ForwardingTests();
  const facts = new Map<number, OwnFacts>();
  const cluster = clusterAtRest({
    seed,
    hosts,
    addresses,
    host: {
      ...(handOverTimeoutMs && { settings: { handOverTimeoutMs } }),
      forwardingFacts: (index) => ({ ...tests.factsOf(index), ...facts.get(index) }),
      freshTestOf: (host) => tests.request(host),
    },
  });
  const { world, ips, first } = cluster;
  tests.durationMsOf = () => (testMs === 'random' ? MAX_TEST_WAIT_MS * world.random() : testMs);
  const owner = ownerOf(world, first);
  return {
    ...cluster,
    tests,
    owner,
    gossip(host: SimHost, next: OwnFacts) {
      facts.set(host.index, { ...facts.get(host.index), ...next });
      host.process?.hostChanged();
    },
    /** The other hosts in the order in which the owner offers them the first VIP. */
    standbys(): readonly SimHost[] {
      const { eligibility, vipStates } = owner.process?.election.ownership.inspect() ?? assert.fail();
      const { vip } = vipStates.get(first) ?? assert.fail();
      const rankOf = ({ process }: SimHost) =>
        eligibility.rankOf(process?.election.swim.self.name ?? assert.fail(), vip) ?? assert.fail();
      return world.hosts
        .filter((host) => host !== owner)
        .toSorted((one, other) => rankOf(one) - rankOf(other));
    },
    /** Asserts that the VIPs have moved in time, and that clients have noticed nothing. */
    expectDone(isDone: () => boolean, limitMs: number) {
      const tookMs = world.runUntil(isDone, 4 * limitMs, 10);
      assert.ok(tookMs <= limitMs, `the VIPs have moved after ${tookMs} ms`);
      world.run(1_000);
      assert.equal(disagreement(cluster), undefined);
      assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
      assert.ok(longest(cluster, ips, 'longestDoubleMs') <= 50);
    },
  };
}

type TestCluster = ReturnType<typeof clusterWith>;

/** Begins to move all VIPs away from the host, and returns how long that may take. */
type Operation = (cluster: TestCluster, host: SimHost) => number;

const drain: Operation = (_cluster, host) => {
  host.process?.command('drain');
  return DRAIN_LIMIT_MS;
};

const OPERATIONS: Readonly<Record<string, Operation>> = {
  drain,
  stop(cluster, host) {
    const exitIfDone = () => {
      if (!host.process?.election.ownership.isDrainDone()) return cluster.world.queue.in(20, exitIfDone);
      host.process.farewell('leaving');
      host.kill();
    };
    cluster.gossip(host, { isStopping: true, isExiting: true });
    cluster.world.queue.in(20, exitIfDone);
    return drain(cluster, host);
  },
  cordon(cluster, host) {
    cluster.gossip(host, { isCordoned: true });
    return CORDON_LIMIT_MS;
  },
  failback({ world, ips }, host) {
    world.choiceOf = () => poolChoice(undefined, 'fast');
    world.label({ fast: world.hosts.filter((other) => other !== host).map(({ index }) => index) });
    world.want(ips);
    return LABEL_CHANGE_DELAY_MS + DRAIN_LIMIT_MS;
  },
};

function isEmpty({ kernel }: SimHost, { ips }: TestCluster): boolean {
  return !ips.some((ip) => kernel.has(ip));
}

/** Runs the scenario with one VIP, for which hosts test one after the other, and with several on each host. */
function forSetups(sizes: readonly number[], scenario: (cluster: TestCluster) => void): void {
  for (const hosts of sizes)
    for (const testMs of TEST_DURATIONS)
      test(`${hosts} hosts, tests of ${testMs} ms`, () => {
        forSeeds(seeds(20, 2, 1), (seed) => {
          for (const addresses of [1, 4 * hosts]) scenario(clusterWith(seed, { hosts, addresses, testMs }));
        });
      });
}

for (const [name, operation] of Object.entries(OPERATIONS))
  describe(`a ${name} ends`, () => {
    forSetups(SIZES, (cluster) => {
      cluster.expectDone(() => isEmpty(cluster.owner, cluster), operation(cluster, cluster.owner));
    });
  });

const PAIRS = Object.keys(OPERATIONS).flatMap((one) =>
  ['drain', 'stop', 'cordon'].map((other) => [one, other] as const),
);

for (const [index, [one, other]] of PAIRS.entries()) {
  // `make test` gives each pair one size.
  const sizes = [3, 7, 12];
  describe(`a ${one} ends beside a ${other} of the host that would get the VIP`, () => {
    forSetups(byLevel(sizes, sizes, sizes.slice(index % 3, 1 + (index % 3))), (cluster) => {
      const { world, owner } = cluster;
      const [standby = assert.fail()] = cluster.standbys();
      const limitMs = OPERATIONS[one]?.(cluster, owner) ?? assert.fail();
      world.run(1_000 * world.random());
      OPERATIONS[other]?.(cluster, standby);
      // A cordon does not override the preference that the failback gives to the standby.
      const mayStay = one === 'failback' && other === 'cordon';
      cluster.expectDone(() => isEmpty(owner, cluster) && (mayStay || isEmpty(standby, cluster)), limitMs);
    });
  });
}

describe('a drain ends when it follows a cordon of the same host', () => {
  forSetups([10], (cluster) => {
    const { world, owner } = cluster;
    cluster.gossip(owner, { isCordoned: true });
    world.run(700);
    cluster.expectDone(() => isEmpty(owner, cluster), drain(cluster, owner));
  });
});

describe('a drain passes over two standbys that fail their tests', () => {
  forSetups([4, 10], (cluster) => {
    const { owner, tests } = cluster;
    const broken = cluster.standbys().slice(0, 2);
    const before = broken.map((host) => ownedBy(cluster, host));
    const passingMsOf = tests.durationMsOf;
    for (const { index } of broken) tests.broken.add(index);
    tests.durationMsOf = (index) => (tests.broken.has(index) ? 1_800 : passingMsOf(index));
    cluster.expectDone(() => isEmpty(owner, cluster), drain(cluster, owner));
    assert.deepEqual(
      broken.map((host) => ownedBy(cluster, host)),
      before,
    );
  });
});

describe('a drain passes over two standbys that never reply', () => {
  forSetups([10], (cluster) => {
    const { world, owner, tests } = cluster;
    for (const { port } of cluster.standbys().slice(0, 2)) world.lan.block(owner.port, port);
    const limitMs = drain(cluster, owner);
    // If the third standby replies at once, each of the two costs one timeout.
    cluster.expectDone(() => isEmpty(owner, cluster), tests.durationMsOf(0) === 0 ? 1_200 : limitMs);
  });
});

for (const timeoutMs of [100, 1_000, 2_000, 3_600])
  test(`a drain among ten hosts ends with a hand-over timeout of ${timeoutMs} ms`, () => {
    for (const testMs of [900, 1_800, 2_950])
      forSeeds(seeds(20, 2, 1), (seed) => {
        const cluster = clusterWith(seed, { hosts: 10, addresses: 1, testMs }, timeoutMs);
        cluster.expectDone(() => isEmpty(cluster.owner, cluster), drain(cluster, cluster.owner));
      });
  });
