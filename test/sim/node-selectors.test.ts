import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Move } from '../../src/election/effects.ts';
import { explainAddress, viewAddress } from '../../src/election/explain.ts';
import { FAILBACK_WAIT_MS, LABEL_CHANGE_DELAY_MS } from '../../src/election/ownership/failback.ts';
import { nodeRulesOf } from '../../src/placement/node-rules.ts';
import type { NodeChoice } from '../../src/placement/types.ts';
import type { SimHost } from './support/host.ts';
import { STRICT } from './support/invariants.ts';
import { GATEWAY_MAC } from './support/lan-plan.ts';
import { type Labelling, poolChoice } from './support/node-labels.ts';
import type { SimProcessOptions } from './support/process.ts';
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

/** The promises of docs/node-selectors.md for layer 2 VIPs. */

const SELECT = poolChoice('dmz');
const PREFER = poolChoice(undefined, 'fast', 'medium');
const NEVER = Number.POSITIVE_INFINITY;
/** Enough for a failover or a hand-over. */
const MOVE_MS = 1_000;

type Setup = Partial<ClusterOptions> & {
  readonly choice: NodeChoice | undefined;
  readonly labels: Labelling;
};

const booting = new Set<number>();
const CAN_BOOT = {
  host: { isBooting: (index: number) => booting.has(index) },
  before: () => booting.clear(),
};

/** Runs the scenario with each seed, by default on three hosts with four VIPs. */
function scenario(title: string, setup: Setup, run: (cluster: Cluster) => void): void {
  test(title, () => {
    forSeeds(seeds(50, 3, 1), (seed) => {
      const before: ClusterOptions['before'] = (world) => {
        world.choiceOf = () => setup.choice;
        world.label(setup.labels);
        setup.before?.(world);
      };
      run(clusterAtRest({ seed, hosts: 3, addresses: 4, ...setup, before }));
    });
  });
}

function holders({ world, ips }: Cluster): readonly (number | undefined)[] {
  return ips.map((ip) => world.client.judge.holder(ip));
}

function isOn(cluster: Cluster, hosts: readonly number[]): boolean {
  return holders(cluster).every((holder) => holder !== undefined && hosts.includes(holder));
}

/** After `ms`, each VIP is answered by exactly one host, which is one of these. */
function assertOn(cluster: Cluster, hosts: readonly number[], ms = 0): void {
  cluster.world.run(ms);
  assert.ok(isOn(cluster, hosts), `at ${cluster.world.now} ms on [${holders(cluster)}], not on [${hosts}]`);
}

/** The VIPs get to that host after this wait, and not before. */
function assertArrival(cluster: Cluster, host: number, waitMs: number): void {
  cluster.world.run(waitMs - 100);
  assert.ok(!holders(cluster).includes(host), `on h${host} before ${waitMs} ms`);
  assertOn(cluster, [host], MOVE_MS);
}

/** Clients lost as little as in a drain. */
function assertPlanned(cluster: Cluster, moves: number): void {
  const { ips } = cluster;
  assert.equal(longest(cluster, ips, 'longestGapMs'), 0, 'gap');
  assert.equal(longest(cluster, ips, 'longestStaleMs'), 0, 'stale ARP entry');
  assert.ok(longest(cluster, ips, 'longestDoubleMs') <= STRICT.doubleMs, 'overlap');
  assert.ok(mostMoves(cluster, ips) <= moves, `${mostMoves(cluster, ips)} moves`);
  assert.equal(disagreement(cluster), undefined);
}

function assertWithdrawn({ world, ips }: Cluster): void {
  for (const ip of ips) assert.deepEqual([...world.client.judge.record(ip).answering], [], ip);
}

function boot(host: SimHost): void {
  host.powerOn();
  host.start(seedsOf(host.world));
}

/** The host loses power, and boots after the failover. */
function powerCycle(host: SimHost): void {
  host.powerOff();
  host.world.run(MOVE_MS);
  boot(host);
}

function endpointsOn({ world, ips }: Cluster, ...hosts: number[]): void {
  world.want(ips, () => new Set(hosts.map((index) => `h${index}`)));
}

/** Reports the Nodes of these hosts as not working, so that the hosts yield. */
function yieldOn({ world }: Cluster, ...hosts: number[]): void {
  const plan = world.plan();
  const faults = new Map(hosts.map((index) => [`h${index}`, 'is not ready']));
  for (const host of world.hosts)
    host.planned({
      ...plan,
      electionInput: {
        ...plan.electionInput,
        nodeRules: nodeRulesOf({ faults }),
      },
    });
}

/** The reasons of the moves that hosts report from now on. */
function reasons({ world }: Cluster): ReadonlySet<Move['why']> {
  const found = new Set<Move['why']>();
  world.onReport = (_host, report) => {
    if (report.kind === 'moved') for (const { why } of report.moves) found.add(why);
  };
  return found;
}

function stateOf({ world }: Cluster, host: number) {
  const { process } = world.host(host);
  assert.ok(process !== undefined);
  return process.election.ownership.inspect();
}

/** Where the owner would move the first VIP with `preempt`. */
function preferredTo(cluster: Cluster, owner: number): string | undefined {
  const { name, vipStates, eligibility } = stateOf(cluster, owner);
  const place = vipStates.get(cluster.first)?.vip;
  assert.ok(place !== undefined);
  return eligibility.morePreferredHost(name, place, true);
}

/** Only these hosts learn of a change of labels. The others still believe that their view is fresh. */
function only(...hosts: number[]): (host: SimHost) => number {
  return ({ index }) => (hosts.includes(index) ? 0 : NEVER);
}

describe('node_selector', () => {
  const onFirst = { choice: SELECT, labels: { dmz: [0] } };
  const many = { choice: SELECT, labels: { dmz: [0, 1] }, hosts: 4, addresses: 12 };

  scenario('only selected hosts own VIPs, also after a failover and a rebalance', many, (cluster) => {
    const { world, first } = cluster;
    assert.deepEqual(new Set(holders(cluster)), new Set([0, 1]));
    const excluded = explainAddress(stateOf(cluster, 0), first).find(({ name }) => name === 'h2');
    assert.equal(excluded?.reason, 'its node h2 does not match "dmz" (node_selector of pool sim)');
    for (const ip of vips(20))
      assert.match(world.host(3).process?.election.ownership.firstOwnerOf(ip) ?? '', /^h[01]$/);
    world.host(0).powerOff();
    assertOn(cluster, [1], MOVE_MS);
    for (const { process } of world.hosts) process?.command('rebalance');
    world.host(1).process?.command('drain');
    assertOn(cluster, [1], MOVE_MS);
  });

  scenario(
    'a label change or a new selector is a hand-over, reported as not-selected',
    onFirst,
    (cluster) => {
      const { world, ips } = cluster;
      const why = reasons(cluster);
      world.label({ dmz: [1], edge: [2] });
      assertOn(cluster, [1], 100);
      world.choiceOf = () => poolChoice('edge');
      world.want(ips);
      assertOn(cluster, [2], 100);
      world.run(MOVE_MS);
      assertPlanned(cluster, 2);
      assert.deepEqual([...why], ['not-selected']);
    },
  );

  for (const order of ['add', 'remove'])
    scenario(
      `a label moves with two commands, ${order} first, whichever host learns first`,
      onFirst,
      (cluster) => {
        const { world } = cluster;
        let owner = 0;
        // The turns in which the old owner, the new owner and the third host learn.
        for (const turns of ['012', '021', '102', '120', '201', '210']) {
          const next = (owner + 1) % 3;
          const lateMs = ({ index }: SimHost) => 700 * Number(turns[(index + 3 - owner) % 3]);
          world.measure();
          world.label({ dmz: order === 'add' ? [owner, next] : [] }, lateMs);
          world.run(1_000 * world.random());
          world.label({ dmz: [next] }, lateMs);
          assertOn(cluster, [next], 2_000);
          assertPlanned(cluster, 1);
          owner = next;
        }
      },
    );

  scenario(
    'VIPs are withdrawn 5 s after the last node lost its label, and return with it',
    onFirst,
    (cluster) => {
      const { world, first } = cluster;
      // Each of these ends the wait: its own label, and a host that does not know of its label yet.
      for (const dmz of [[0], [1]]) {
        world.label({});
        world.run(2_000);
        world.label({ dmz }, only(0));
        world.run(100);
      }
      world.label({});
      assertOn(cluster, [0], LABEL_CHANGE_DELAY_MS - 100);
      assert.match(viewAddress(stateOf(cluster, 1), first)?.reason ?? '', /^h0: .*"dmz".* has not released/);
      world.run(200);
      assertWithdrawn(cluster);
      world.label({ dmz: [0] });
      assertOn(cluster, [0], 2 * MOVE_MS);
      world.label({});
      assertOn(cluster, [0], LABEL_CHANGE_DELAY_MS - 100);
    },
  );

  scenario('a VIP without endpoints is withdrawn without that wait', onFirst, (cluster) => {
    endpointsOn(cluster, 1);
    cluster.world.run(100);
    assertWithdrawn(cluster);
  });

  scenario(
    'the owner keeps its VIPs until the new node can forward traffic',
    { ...onFirst, ...CAN_BOOT },
    (cluster) => {
      const { world } = cluster;
      booting.add(1);
      powerCycle(world.host(1));
      world.label({ dmz: [0, 1] });
      for (const lateMs of [only(0), undefined]) {
        world.label({ dmz: [1] }, lateMs);
        assertOn(cluster, [0], LABEL_CHANGE_DELAY_MS + MOVE_MS);
      }
      booting.clear();
      world.host(1).process?.hostChanged();
      assertOn(cluster, [1], MOVE_MS);
      assertPlanned(cluster, 1);
    },
  );

  scenario(
    'a booting node takes VIPs whose owner has no endpoint',
    { ...onFirst, ...CAN_BOOT },
    (cluster) => {
      booting.add(1);
      powerCycle(cluster.world.host(1));
      cluster.world.label({ dmz: [0, 1] });
      assertOn(cluster, [0], 3_000);
      endpointsOn(cluster, 1);
      assertOn(cluster, [1], MOVE_MS);
    },
  );

  scenario('the owner keeps its VIPs until the new node knows of its label', onFirst, (cluster) => {
    cluster.world.label({ dmz: [1] }, only(0, 2));
    assertOn(cluster, [0], 2 * LABEL_CHANGE_DELAY_MS);
    cluster.world.host(1).setApi(true);
    assertOn(cluster, [1], 100);
    assertPlanned(cluster, 1);
  });

  scenario('two hosts that each believe to be the only standby do not both take over', onFirst, (cluster) => {
    const { world, ips } = cluster;
    world.label({ dmz: [0, 1] });
    world.label({ dmz: [0, 2] }, only(2));
    world.host(0).powerOff();
    assertOn(cluster, [1, 2], MOVE_MS);
    assertOn(cluster, [1, 2], 2 * LABEL_CHANGE_DELAY_MS);
    assert.equal(mostMoves(cluster, ips), 1);
    world.host(1).setApi(true);
    assertOn(cluster, [2], MOVE_MS);
  });

  scenario(
    'of two standbys that each rank the other first, one takes over',
    { choice: PREFER, labels: { fast: [0] } },
    (cluster) => {
      const { world } = cluster;
      world.label({ fast: [0], medium: [1] });
      world.label({ fast: [0], medium: [2] }, only(1));
      world.host(0).powerOff();
      assertOn(cluster, [1, 2], 4_000);
    },
  );

  scenario(
    'while the kernel of a hung owner answers, only the first standby keeps probing',
    { choice: PREFER, labels: { fast: [0], medium: [1] } },
    (cluster) => {
      cluster.world.host(0).stopProcess();
      assertOn(cluster, [0], 5_000);
      assert.deepEqual(
        [1, 2].map((host) => stateOf(cluster, host).ownClaims.grants.size),
        [cluster.ips.length, 0],
      );
    },
  );

  scenario(
    'a further selected node moves no VIP, also with preempt',
    { ...onFirst, host: { settings: { preempt: true } } },
    (cluster) => {
      cluster.world.run(LABEL_CHANGE_DELAY_MS);
      cluster.world.label({ dmz: [0, 1, 2] });
      assertOn(cluster, [0], LABEL_CHANGE_DELAY_MS + MOVE_MS);
    },
  );
});

describe('without the API server', () => {
  const onFirst = { choice: SELECT, labels: { dmz: [0] } };

  scenario(
    'failover follows the selector, also after all hosts booted',
    { ...onFirst, hosts: 4 },
    (cluster) => {
      const { world } = cluster;
      world.label({ dmz: [0, 1] });
      for (const host of world.hosts) host.setApi(false);
      world.host(0).powerOff();
      assertOn(cluster, [1], MOVE_MS);
      for (const host of world.hosts) host.powerOff();
      for (const host of world.hosts) boot(host);
      assertOn(cluster, [0, 1], 4_000);
      world.host(1).powerOff();
      assertOn(cluster, [0], MOVE_MS);
    },
  );

  scenario('a host without labels keeps its VIPs and takes none', onFirst, (cluster) => {
    const { world } = cluster;
    world.label({ dmz: [0, 1] });
    for (const host of world.hosts.slice(0, 2)) {
      host.stopForRestart();
      host.setApi(false);
      host.forgetLabels();
      host.start(seedsOf(world));
    }
    assertOn(cluster, [0], 2 * LABEL_CHANGE_DELAY_MS);
    assertPlanned(cluster, 0);
    world.host(0).powerOff();
    world.run(LABEL_CHANGE_DELAY_MS);
    assertWithdrawn(cluster);
    world.host(1).setApi(true);
    assertOn(cluster, [1], MOVE_MS);
  });

  scenario('an owner hands over to a host with newer labels', onFirst, (cluster) => {
    cluster.world.host(0).setApi(false);
    cluster.world.label({ dmz: [1] });
    assertOn(cluster, [1], MOVE_MS);
    assertPlanned(cluster, 1);
  });

  scenario(
    'a new selector moves the VIPs by the saved labels',
    { ...onFirst, labels: { dmz: [0], edge: [1] } },
    (cluster) => {
      const { world, ips } = cluster;
      world.choiceOf = () => poolChoice('edge');
      world.want(ips, undefined, undefined, () => MOVE_MS);
      for (const host of world.hosts) {
        host.plan = world.plan();
        host.setApi(false);
      }
      assertOn(cluster, [1], MOVE_MS);
    },
  );

  scenario(
    "a host accepts on the owner's word, and keeps the VIPs until it knows better",
    onFirst,
    (cluster) => {
      const { world } = cluster;
      const stale = world.host(1);
      stale.setApi(false);
      world.label({ dmz: [1] });
      assertOn(cluster, [1], 100);
      world.lan.setPort(stale.port, { up: false });
      world.run(MOVE_MS);
      world.lan.setPort(stale.port, { up: true });
      assertOn(cluster, [1], 2 * LABEL_CHANGE_DELAY_MS);
      world.label({});
      stale.setApi(true);
      world.run(LABEL_CHANGE_DELAY_MS + 100);
      assertWithdrawn(cluster);
    },
  );

  for (const what of ['labels', 'endpoints'])
    scenario(
      `two hosts whose ${what} each name the other do not pass VIPs back and forth`,
      onFirst,
      (cluster) => {
        const { world } = cluster;
        const place = (host: number) =>
          what === 'labels' ? world.label({ dmz: [host] }) : endpointsOn(cluster, host);
        if (what === 'endpoints') world.choiceOf = () => undefined;
        place(0);
        world.host(1).setApi(false);
        place(1);
        world.host(0).setApi(false);
        assertOn(cluster, [1], 2 * LABEL_CHANGE_DELAY_MS);
        assertPlanned(cluster, 1);
        // The same old view as before, but now it is known to be current.
        place(0);
        world.host(1).setApi(true);
        assertOn(cluster, [0], MOVE_MS);
      },
    );

  scenario("a drain moves VIPs that a host has on the owner's word", onFirst, (cluster) => {
    const { world } = cluster;
    world.host(1).setApi(false);
    world.label({ dmz: [1] });
    assertOn(cluster, [1], MOVE_MS);
    world.label({ dmz: [0, 1] });
    world.host(0).setApi(false);
    world.host(1).process?.command('drain');
    assertOn(cluster, [0], MOVE_MS);
  });

  scenario(
    'a host gives such VIPs up when its kube-proxy is not ready',
    { choice: SELECT, labels: { dmz: [0, 1] } },
    (cluster) => {
      const { world, ips } = cluster;
      const stale = world.host(1);
      endpointsOn(cluster, 0, 1);
      for (const host of world.hosts) host.setApi(false);
      world.host(0).process?.command('drain');
      assertOn(cluster, [1], MOVE_MS);
      world.host(0).process?.command('undrain');
      const view = stale.view();
      const unready = new Map(ips.map((ip) => [ip, 'no answer']));
      stale.process?.planned({ ...view, electionInput: { ...view.electionInput, unready } });
      assertOn(cluster, [0], MOVE_MS);
    },
  );
});

describe('prefer_nodes', () => {
  const ranked = { choice: PREFER, labels: { fast: [0], medium: [1] } };
  const canBoot = { ...ranked, ...CAN_BOOT };

  scenario(
    'VIPs go to hosts in the order of preference, then to any other',
    { ...ranked, hosts: 4 },
    (cluster) => {
      assertOn(cluster, [0]);
      assert.equal(preferredTo(cluster, 0), undefined);
      const [owner] = explainAddress(stateOf(cluster, 2), cluster.first);
      assert.equal(
        owner?.reason,
        'it has the newest claim; it is preferred by "fast" (prefer_nodes of pool sim)',
      );
      cluster.world.host(0).powerOff();
      assertOn(cluster, [1], MOVE_MS);
      cluster.world.host(1).powerOff();
      assertOn(cluster, [2, 3], MOVE_MS);
    },
  );

  scenario(
    'a preference does not widen the selector',
    { choice: poolChoice('dmz', 'fast'), labels: { dmz: [1], fast: [0] } },
    (cluster) => {
      assertOn(cluster, [1], 2 * LABEL_CHANGE_DELAY_MS);
      cluster.world.label({ dmz: [0, 1], fast: [0] });
      assertArrival(cluster, 0, LABEL_CHANGE_DELAY_MS);
      // Losing the label is no failure.
      cluster.world.label({ dmz: [1], fast: [0] });
      assertOn(cluster, [1], MOVE_MS);
      cluster.world.label({ dmz: [0, 1], fast: [0] });
      assertArrival(cluster, 0, LABEL_CHANGE_DELAY_MS);
    },
  );

  scenario(
    'a node that becomes preferred gets the VIPs after 5 s, reported as not-preferred',
    ranked,
    (cluster) => {
      const { world, first } = cluster;
      const why = reasons(cluster);
      for (const labels of [{ fast: [0, 1, 2] }, { medium: [0, 1, 2] }, {}]) {
        world.label(labels);
        assertOn(cluster, [0], LABEL_CHANGE_DELAY_MS + MOVE_MS);
      }
      world.label({ fast: [1] });
      world.run(2_000);
      world.label({ fast: [2] });
      assert.match(viewAddress(stateOf(cluster, 1), first)?.reason ?? '', /moves to the preferred host h2/);
      assertArrival(cluster, 2, LABEL_CHANGE_DELAY_MS);
      world.label({ fast: [0] });
      assertArrival(cluster, 0, LABEL_CHANGE_DELAY_MS);
      assertPlanned(cluster, 2);
      assert.deepEqual([...why], ['not-preferred']);
    },
  );

  const HANDICAPS: Record<string, readonly [(cluster: Cluster, has: boolean) => void, waitMs: number]> = {
    'is drained': [
      ({ world }, has) => world.host(0).process?.command(has ? 'drain' : 'undrain'),
      LABEL_CHANGE_DELAY_MS,
    ],
    yields: [(cluster, has) => (has ? yieldOn(cluster, 0) : yieldOn(cluster)), FAILBACK_WAIT_MS],
    'has no endpoint': [(cluster, has) => endpointsOn(cluster, 1, has ? 2 : 0), FAILBACK_WAIT_MS],
    'is booting': [
      ({ world }, has) => {
        booting[has ? 'add' : 'delete'](0);
        if (has) powerCycle(world.host(0));
        else world.host(0).process?.hostChanged();
      },
      FAILBACK_WAIT_MS,
    ],
  };
  for (const [handicap, [set, waitMs]] of Object.entries(HANDICAPS))
    scenario(
      `a host that ${handicap} is passed over, and gets the VIPs ${waitMs} ms after that ends`,
      canBoot,
      (cluster) => {
        set(cluster, true);
        assertOn(cluster, [1], FAILBACK_WAIT_MS + 2 * MOVE_MS);
        assert.equal(mostMoves(cluster, cluster.ips), 1);
        cluster.world.measure();
        set(cluster, false);
        assertArrival(cluster, 0, waitMs);
        assertPlanned(cluster, 1);
      },
    );

  for (const state of ['drained', 'booting'])
    scenario(`no VIP moves to a preferred host while all hosts are ${state}`, canBoot, (cluster) => {
      const { world } = cluster;
      for (const { index, process } of world.hosts.toReversed()) {
        if (state === 'drained') process?.command('drain');
        else booting.add(index);
        process?.hostChanged();
        world.run(MOVE_MS);
      }
      world.label({ fast: [2] });
      assert.equal(preferredTo(cluster, 0), undefined);
      assertOn(cluster, [0], LABEL_CHANGE_DELAY_MS + MOVE_MS);
    });

  scenario('the wait is 10 s without a break, and triples with the next failure', ranked, (cluster) => {
    const { world } = cluster;
    const preferred = world.host(0);
    powerCycle(preferred);
    world.run(FAILBACK_WAIT_MS / 2);
    powerCycle(preferred);
    assertArrival(cluster, 0, FAILBACK_WAIT_MS);
    powerCycle(preferred);
    assertArrival(cluster, 0, 3 * FAILBACK_WAIT_MS);
  });

  scenario('the failures of one host do not delay another', ranked, (cluster) => {
    powerCycle(cluster.world.host(0));
    cluster.world.label({ fast: [2], medium: [1] });
    assertArrival(cluster, 2, LABEL_CHANGE_DELAY_MS);
  });

  scenario('a rebalance among equally preferred hosts is no failure', ranked, (cluster) => {
    const { world } = cluster;
    world.label({ fast: [0, 1, 2] });
    world.host(0).process?.command('rebalance');
    world.run(MOVE_MS);
    assert.ok(!isOn(cluster, [0]));
    world.label({ fast: [0] });
    assertOn(cluster, [0], LABEL_CHANGE_DELAY_MS + MOVE_MS);
  });

  scenario('a VIP for which another machine answers is not handed over', ranked, (cluster) => {
    const { world } = cluster;
    const used = vips(5).slice(4);
    const transmit = world.transmit.bind(world);
    world.transmit = (from, frame) => {
      transmit(from, frame);
      if (frame.kind !== 'ask' || !used.includes(frame.ip)) return;
      const { ip } = frame;
      world.queue.in(1, () =>
        from.receive({ kind: 'tell', ip, senderIp: ip, senderMac: GATEWAY_MAC, to: from.mac }),
      );
    };
    world.want(vips(5));
    world.run(MOVE_MS);
    world.label({ fast: [1] });
    assertOn(cluster, [1], LABEL_CHANGE_DELAY_MS + MOVE_MS);
    assert.deepEqual([...stateOf(cluster, 1).ownClaims.claims.ownedBy(stateOf(cluster, 0).name)], used);
    assertWithdrawn({ ...cluster, ips: used });
  });

  scenario('a VIP that is used again has no history', ranked, (cluster) => {
    const { world, ips } = cluster;
    powerCycle(world.host(0));
    world.want([]);
    world.label({ fast: [1] });
    world.run(MOVE_MS);
    world.want(ips);
    assertOn(cluster, [1], 2 * MOVE_MS);
    world.label({ fast: [0] });
    assertArrival(cluster, 0, LABEL_CHANGE_DELAY_MS);
  });

  for (const on of [0, 1])
    scenario(`rebalance on the ${on === 0 ? 'preferred host' : 'owner'} ends the wait`, ranked, (cluster) => {
      powerCycle(cluster.world.host(0));
      assertOn(cluster, [1], 3_000);
      cluster.world.host(on).process?.command('rebalance');
      assertOn(cluster, [0], MOVE_MS);
    });

  scenario(
    'a host that does not know of new VIPs does not orphan them, and gets them when it does',
    ranked,
    (cluster) => {
      const { world } = cluster;
      const more = { ...cluster, ips: vips(8).slice(4) };
      world.host(0).setApi(false);
      world.want(vips(8));
      assertOn(more, [1], 4_500);
      world.measure();
      assertOn(more, [1], LABEL_CHANGE_DELAY_MS + MOVE_MS);
      world.host(0).setApi(true);
      assertOn(more, [0], LABEL_CHANGE_DELAY_MS + MOVE_MS);
      assertPlanned(more, 1);
    },
  );

  scenario('a host that hangs during the failback does not orphan the VIPs', ranked, (cluster) => {
    const { world } = cluster;
    world.label({ fast: [1] });
    world.run(LABEL_CHANGE_DELAY_MS - 20);
    world.host(1).stopProcess();
    world.run(60);
    assert.ok(stateOf(cluster, 0).outgoing.size > 0);
    const overdueMs = world.host(0).clock() - (world.host(0).process?.election.ownership.deadline() ?? 0);
    assert.ok(overdueMs < 10, 'the owner spins while it waits for the answer');
    assertOn(cluster, [0], 3_000);
    world.host(1).continueProcess();
    assertOn(cluster, [1], LABEL_CHANGE_DELAY_MS + MOVE_MS);
    assertPlanned(cluster, 1);
  });

  scenario('an owner that restarts without its saved claims still fails back', ranked, (cluster) => {
    const { world } = cluster;
    world.label({ fast: [1] }, only(0));
    for (const host of world.hosts) {
      host.stopForRestart();
      host.forget();
    }
    for (const host of world.hosts) host.start(seedsOf(world));
    assertOn(cluster, [0], 3_000);
    assertOn(cluster, [1], LABEL_CHANGE_DELAY_MS);
  });

  scenario('hosts whose labels each prefer the other move the VIPs ever more rarely', ranked, (cluster) => {
    cluster.world.label({ fast: [1] }, only(0));
    cluster.world.run(60_000);
    assertPlanned(cluster, 4);
  });

  describe('without the API server', () => {
    const loseApi = ({ world }: Cluster) => {
      for (const host of world.hosts) host.setApi(false);
    };

    scenario('a failover is undone', ranked, (cluster) => {
      loseApi(cluster);
      powerCycle(cluster.world.host(0));
      assertArrival(cluster, 0, FAILBACK_WAIT_MS);
    });

    scenario('a failover after a link failure is undone', { ...ranked, management: 'gossip' }, (cluster) => {
      loseApi(cluster);
      cluster.world.host(0).setCarrier(false);
      assertOn(cluster, [1], MOVE_MS);
      cluster.world.host(0).setCarrier(true);
      assertArrival(cluster, 0, FAILBACK_WAIT_MS);
    });

    for (const doubt of ['endpoints may be gone', 'saved labels may be old'])
      scenario(`a failover is not undone when ${doubt}`, ranked, (cluster) => {
        const { world } = cluster;
        const standby = world.host(1);
        if (doubt.startsWith('endpoints')) endpointsOn(cluster, 0, 1);
        loseApi(cluster);
        if (doubt.startsWith('saved')) powerCycle(standby);
        world.run(3_000);
        powerCycle(world.host(0));
        assertOn(cluster, [1], FAILBACK_WAIT_MS + MOVE_MS);
        standby.setApi(true);
        assertArrival(cluster, 0, FAILBACK_WAIT_MS);
      });

    for (const preempt of [false, true])
      scenario(
        `old labels do not undo a hand-over, preempt = ${preempt}`,
        { ...ranked, host: { settings: { preempt } } },
        (cluster) => {
          cluster.world.host(1).setApi(false);
          cluster.world.label({ fast: [1] });
          assertOn(cluster, [1], LABEL_CHANGE_DELAY_MS + MOVE_MS);
          cluster.world.host(2).process?.command('drain');
          cluster.world.run(FAILBACK_WAIT_MS + MOVE_MS);
          assertPlanned(cluster, 1);
        },
      );
  });
});

describe('a preferred host that flaps', () => {
  const [DOWN_MS, UP_MS, FLAPS] = [7_000, 12_000, 3];
  const FAULTS: Record<string, (cluster: Cluster, host: SimHost, isDown: boolean) => void> = {
    power: (_cluster, host, isDown) => (isDown ? host.powerOff() : boot(host)),
    link: (_cluster, host, isDown) => host.setCarrier(!isDown),
    process: ({ world }, host, isDown) => (isDown ? host.kill() : host.start(seedsOf(world))),
    endpoints: (cluster, _host, isDown) => endpointsOn(cluster, 1, isDown ? 2 : 0),
    'silent VIPs': (_cluster, host, isDown) => host.filter(() => isDown),
  };
  const flap = (cluster: Cluster, fault: string) => {
    const { world, ips } = cluster;
    // A host that answers again cannot know at once that it did not.
    if (fault === 'silent VIPs') world.invariants.doubleLimit = () => MOVE_MS;
    for (let flaps = 0; flaps < FLAPS; flaps++) {
      FAULTS[fault]?.(cluster, world.host(0), true);
      assertOn(cluster, [1], DOWN_MS);
      FAULTS[fault]?.(cluster, world.host(0), false);
      world.run(UP_MS);
    }
    return mostMoves(cluster, ips);
  };
  const optionsOf = (preempt: boolean): SimProcessOptions => ({ lifetimeMs: 5_000, settings: { preempt } });

  for (const fault of Object.keys(FAULTS))
    for (const preempt of [false, true]) {
      const setup = { choice: PREFER, labels: { fast: [0], medium: [1] }, host: optionsOf(preempt) };
      scenario(`gets the VIPs back at most once: ${fault}, preempt = ${preempt}`, setup, (cluster) => {
        assert.equal(flap(cluster, fault), fault === 'silent VIPs' ? 1 : 3);
      });
    }

  const equals = { choice: PREFER, labels: { fast: [0, 1] }, host: optionsOf(true), addresses: 8 };
  for (const fault of ['power', 'endpoints', 'silent VIPs'])
    scenario(
      `gets them back only once from an equally preferred host, with preempt: ${fault}`,
      equals,
      (cluster) => {
        assert.equal(flap(cluster, fault), fault === 'silent VIPs' ? 1 : 3);
      },
    );
});
