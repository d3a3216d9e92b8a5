import assert from 'node:assert/strict';
import { test } from 'node:test';
import { explainAddress } from '../../src/election/explain.ts';
import { FAILBACK_WAIT_MS } from '../../src/election/ownership/failback.ts';
import type { OwnFacts } from '../../src/placement/facts/facts.ts';
import { poolChoice } from './support/node-labels.ts';
import {
  type Cluster,
  type ClusterOptions,
  clusterAtRest,
  disagreement,
  forSeeds,
  longest,
  mostMoves,
  seeds,
  seedsOf,
  vips,
} from './support/scenario.ts';

const CORDONED = { isCordoned: true };
const EXEMPT = { isCordonExempt: true };
const MOVE_MS = 1_000;
/** Longer than the delays of `preempt` and of a failback. */
const REST_MS = 12_000;

type Tools = Cluster & {
  /** Changes what a host gossips, and waits for the moves. */
  readonly set: (host: number, facts: OwnFacts) => void;
  /** The hosts that answer for any VIP. */
  readonly holders: () => string;
};

function scenario(title: string, setup: Partial<ClusterOptions>, run: (tools: Tools) => void): void {
  test(title, () => {
    forSeeds(seeds(50, 3, 1), (seed) => {
      const facts = new Map<number, OwnFacts>();
      const host = { ...setup.host, forwardingFacts: (index: number) => facts.get(index) ?? {} };
      const cluster = clusterAtRest({ seed, hosts: 3, addresses: 20, ...setup, host });
      const { world, ips } = cluster;
      run({
        ...cluster,
        set(index, next) {
          facts.set(index, next);
          world.host(index).process?.hostChanged();
          world.run(MOVE_MS);
        },
        holders: () => [...new Set(ips.map((ip) => world.client.judge.holder(ip)))].sort().join(),
      });
      assert.equal(disagreement(cluster), undefined);
    });
  });
}

scenario('a cordon hands VIPs over without a gap, and an uncordon moves nothing', {}, (cluster) => {
  const { world, ips, set, holders } = cluster;
  const reasons = new Set<string>();
  world.onReport = (_host, report) => {
    if (report.kind === 'moved') for (const { why } of report.moves) reasons.add(why);
  };
  set(0, CORDONED);
  assert.equal(holders(), '1,2');
  for (const host of world.hosts) host.process?.command('rebalance');
  world.run(REST_MS);
  set(0, {});
  world.run(REST_MS);
  assert.equal(holders(), '1,2');
  assert.deepEqual([...reasons], ['cordoned']);
  assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
  assert.equal(mostMoves(cluster, ips), 1);
});

scenario('a VIP stays while its move has a cost, and explain says so', {}, ({ world, ips, set, holders }) => {
  world.followsCordon = false;
  world.want(ips);
  world.run(MOVE_MS);
  set(0, CORDONED);
  const ip = ips.find((each) => world.client.judge.holder(each) === 0) ?? assert.fail();
  const [owner] = explainAddress(
    world.host(1).process?.election.ownership.inspect() ?? assert.fail(),
    ip,
    'flows break',
  );
  assert.match(owner?.reason ?? '', /cordoned, but the VIP stays: after a move, flows break/);
  world.followsCordon = true;
  world.want(ips);
  world.run(MOVE_MS);
  assert.equal(holders(), '1,2');
});

for (const hosts of [1, 2, 3])
  scenario(
    `the last of ${hosts} hosts to be cordoned keeps the VIPs until another can take them`,
    { hosts },
    ({ world, set, holders }) => {
      for (const { index } of world.hosts) set(index, CORDONED);
      world.run(REST_MS);
      assert.equal(holders(), `${hosts - 1}`);
      set(0, {});
      assert.equal(holders(), '0');
    },
  );

for (const preempt of [false, true])
  scenario(
    `an exempt host gets no VIP through a cordon, preempt = ${preempt}`,
    { host: { settings: { preempt } } },
    (cluster) => {
      const { world, ips, set, holders } = cluster;
      const onExempt = () => ips.filter((ip) => world.client.judge.holder(ip) === 1);
      const before = onExempt();
      set(1, EXEMPT);
      set(0, CORDONED);
      world.run(REST_MS);
      assert.deepEqual([holders(), onExempt(), mostMoves(cluster, ips)], ['1,2', before, 1]);
      set(0, {});
      world.run(REST_MS);
      assert.equal(holders(), preempt ? '0,1,2' : '1,2');
    },
  );

scenario(
  'a preferred node keeps its VIPs, unless another is as preferred',
  {},
  ({ world, ips, set, holders }) => {
    world.choiceOf = () => poolChoice(undefined, 'fast');
    world.label({ fast: [0] });
    world.want(ips);
    world.run(REST_MS);
    set(0, CORDONED);
    assert.equal(holders(), '0');
    world.label({ fast: [0, 2] });
    world.run(MOVE_MS);
    assert.equal(holders(), '2');
  },
);

scenario(
  'the VIP of a Local Service waits for an endpoint on an uncordoned node',
  {},
  ({ world, ips, set, holders }) => {
    world.want(ips, () => new Set(['h0']));
    world.run(MOVE_MS);
    set(0, CORDONED);
    assert.equal(holders(), '0');
    world.want(ips, () => new Set(['h0', 'h1']));
    world.run(2 * MOVE_MS);
    assert.equal(holders(), '1');
  },
);

scenario('new VIPs and failovers avoid a cordoned host, also after its restart', {}, ({ world, set }) => {
  set(0, CORDONED);
  world.host(0).stopForRestart();
  world.host(0).start(seedsOf(world));
  world.run(REST_MS);
  const owners = new Set<string>();
  world.onReport = (_host, report) => {
    if (report.kind === 'moved') for (const { from, to } of report.moves) owners.add(from).add(to);
  };
  world.want(vips(40));
  world.run(REST_MS);
  world.host(1).powerOff();
  world.run(MOVE_MS);
  assert.ok(vips(40).every((ip) => world.client.judge.holder(ip) === 2));
  assert.deepEqual([...owners], ['h1', 'h2']);
});

scenario(
  'cordoned hosts take over from the last uncordoned one, and damp the return',
  {},
  ({ world, set, holders }) => {
    set(2, CORDONED);
    set(0, CORDONED);
    world.host(1).powerOff();
    world.run(REST_MS);
    world.host(1).powerOn();
    world.host(1).start(seedsOf(world));
    world.run(FAILBACK_WAIT_MS - MOVE_MS);
    assert.equal(holders(), '0,2');
    world.run(REST_MS);
    assert.equal(holders(), '1');
  },
);

scenario('a cordoned host moves nothing while it has lost the API server', {}, ({ world, set, holders }) => {
  world.host(0).setApi(false);
  set(0, CORDONED);
  assert.equal(holders(), '0,1,2');
  world.host(0).setApi(true);
  world.run(MOVE_MS);
  assert.equal(holders(), '1,2');
});
