import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ownerStatus } from '../../src/daemon/status/election-status.ts';
import type { SimHost } from './support/host.ts';
import type { Link } from './support/lan-plan.ts';
import { byLevel, clusterAtRest, forSeeds, ownerOf, seeds, seedsOf } from './support/scenario.ts';
import { FATES, type Losses, NOT_READY_AFTER_MS, Traffic } from './support/traffic.ts';
import type { World, WorldOptions } from './support/world.ts';

/**
 * Safety rule 15: the fault matrix (docs/design/testing.md) on the decisions of VIP verification, dead node avoidance and kept
 * connections. Each fault runs with them and without them, and no connection may fare worse with them.
 */

const TOPOLOGIES: Readonly<Record<string, Partial<WorldOptions> & { readonly pods: Link }>> = {
  'one NIC': { pods: 'data' },
  'pods on a second NIC': { management: 'gossip', gossip: 'data', pods: 'management' },
  'two VIP networks': { management: 'segment', gossip: 'data', pods: 'data' },
};
const ROLES = ['owner', 'standby', 'other'] as const;
/** Long enough for Kubernetes to notice. */
const LASTING_MS = NOT_READY_AFTER_MS + 4_000;
const RECOVERY_MS = 6_000;
/** The two runs draw different random numbers, so their failovers differ by a few heartbeats. */
const JITTER_MS = 150;

type Scene = {
  readonly world: World;
  readonly host: SimHost;
  readonly peer: SimHost;
  readonly traffic: Traffic;
};
/** Runs the fault to its end. A fault that ends with the test must not leave more connections hanging. */
type Fault = (scene: Scene) => void;

const port =
  (change: object, ms: number): Fault =>
  ({ world, host }) => {
    world.lan.setPort(host.port, change);
    world.run(ms);
    if (ms < LASTING_MS) world.lan.setPort(host.port, { up: true, hears: true, speaks: true });
  };
const restart =
  (stop: (host: SimHost) => void, ms: number): Fault =>
  ({ world, host }) => {
    stop(host);
    world.run(ms);
    host.start(seedsOf(world));
  };

const FAULTS: Readonly<Record<string, Fault>> = {
  'an outage of 0.5 s': port({ up: false }, 500),
  'an outage of 2 s': port({ up: false }, 2_000),
  'an outage of 10 s': port({ up: false }, 10_000),
  'a failed switch port': port({ up: false }, LASTING_MS),
  'loss of all frames to the host': port({ hears: false }, 4_000),
  'loss of all frames from the host': port({ speaks: false }, 4_000),
  'a cut between two hosts': ({ world, host, peer }) => {
    // Without a third host this is a partition, with an owner on each side.
    if (world.hosts.length === 2) world.invariants.doubleLimit = () => 12_000;
    for (const isCut of [true, false]) {
      world.lan.setCut(host.port, peer.port, isCut);
      world.lan.setCut(peer.port, host.port, isCut);
      if (isCut) world.run(10_000);
    }
  },
  'a failed NIC': ({ world, host }) => {
    host.setCarrier(false);
    world.run(LASTING_MS);
  },
  'a stop of lbd': ({ world, host }) => {
    host.process?.command('drain');
    world.run(500);
    host.process?.farewell('leaving');
    host.kill();
  },
  'a crash of lbd': restart((host) => host.kill(), 2_000),
  'a restart of lbd': restart((host) => host.stopForRestart(), 500),
  'a lost API server': ({ host }) => host.setApi(false),
  'a deleted Node': ({ host, traffic }) => void traffic.deleted.add(host),
  'a reboot': ({ world, host, traffic }) => {
    host.powerOff();
    world.run(5_000);
    traffic.booted(host);
    host.powerOn();
    host.start(seedsOf(world));
  },
  'a power loss': ({ world, host }) => {
    host.powerOff();
    world.run(LASTING_MS);
  },
};

type Case = {
  readonly hosts?: number;
  readonly topology: string;
  readonly fault: string;
  readonly role: (typeof ROLES)[number];
};

function run({ hosts = 3, topology, fault, role }: Case, seed: number, hasReactions: boolean) {
  const { pods, ...network } = TOPOLOGIES[topology] ?? assert.fail();
  const options = { seed, hosts, addresses: 1, gateway: true };
  // Of two hosts, an owner with a bad port keeps its VIPs and may stay alive in gossip. Verification is then the only failover, and resets
  // connections as any failover does (docs/design/failover.md, "Two hosts"). So only the other reactions are compared.
  const staysAlive =
    fault === 'loss of all frames to the host' ||
    (topology === 'two VIP networks' && ['an outage of 10 s', 'a failed switch port'].includes(fault));
  // To the standby, a cut looks the same.
  const isCut = topology === 'two VIP networks' && fault === 'a cut between two hosts';
  const needsVerification = hosts === 2 && (isCut || (role === 'owner' && staysAlive));
  const host = { reference: true, skipsVerification: () => !hasReactions && !needsVerification };
  const { world, ips, first } = clusterAtRest({ ...options, ...network, host });
  const owner = ownerOf(world, first);
  const { heir } = (owner.process && ownerStatus(owner.process.election, first, owner.clock())) ?? {};
  const standby = world.hosts.find(({ name }) => name === heir) ?? owner;
  const other = world.hosts.find((each) => each !== owner && each !== standby) ?? owner;
  assert.equal(new Set([owner, standby, other]).size, hosts);
  const traffic = new Traffic(world, ips, pods, hasReactions);
  world.run(2_500);
  const target = { owner, standby, other }[role];
  FAULTS[fault]?.({
    world,
    host: target,
    peer: { owner: standby, standby: other, other: owner }[role],
    traffic,
  });
  world.run(RECOVERY_MS);
  return { ...traffic.losses, podOfTarget: `${first} ${target.name}` };
}

function assertNoHarm(on: Losses & { readonly podOfTarget: string }, off: Losses): void {
  for (const [name, fate] of on.tcp) {
    const without = off.tcp.get(name) ?? assert.fail();
    assert.ok(FATES.indexOf(fate) <= FATES.indexOf(without), `${name}: ${fate} instead of ${without}`);
  }
  assert.ok(
    on.unansweredMs <= off.unansweredMs + JITTER_MS,
    `${on.unansweredMs} ms instead of ${off.unansweredMs}`,
  );
  // The trade-off in docs/high-availability.md: UDP flows leave a silent node without waiting for Kubernetes.
  assert.deepEqual([...on.movedUdp.difference(off.movedUdp).difference(new Set([on.podOfTarget]))], []);
}

for (const [index, fault] of Object.keys(FAULTS).entries())
  test(`${fault} costs clients no more with the optional reactions than without them`, () => {
    const cases = [1, 2, 3].flatMap((hosts) => {
      const all = Object.keys(TOPOLOGIES).flatMap((topology) =>
        ROLES.slice(0, hosts).map((role) => ({ hosts, topology, fault, role })),
      );
      return byLevel(all, all, all.slice((index * 13) % all.length).slice(0, 1));
    });
    for (const each of cases)
      forSeeds(seeds(30, 1), (seed) => {
        try {
          assertNoHarm(run(each, seed, true), run(each, seed, false));
        } catch (cause) {
          throw new Error(
            `${each.hosts} hosts, ${each.topology}, ${each.role}: ${(cause as Error).message}`,
            { cause },
          );
        }
      });
  });

test('the reactions keep their gains', () => {
  const both = (each: Case) => [true, false].map((hasReactions) => run(each, 1, hasReactions));
  const [avoided, plain] = both({ topology: 'pods on a second NIC', fault: 'a power loss', role: 'other' });
  assert.deepEqual(
    [avoided, plain].map((each) => each?.tcp.get(each.podOfTarget)),
    ['reset', 'hangs'],
  );
  assert.ok((avoided?.unansweredMs ?? 0) < 200 && (plain?.unansweredMs ?? 0) > 3_000);
  const drained = both({ topology: 'one NIC', fault: 'a stop of lbd', role: 'owner' });
  assert.deepEqual(
    drained.map(({ tcp }) => [...new Set(tcp.values())]),
    [['works'], ['reset']],
  );
});

test('no UDP flow moves when only the NIC without pod traffic fails', () => {
  const { movedUdp } = run(
    { topology: 'pods on a second NIC', fault: 'a failed NIC', role: 'other' },
    1,
    true,
  );
  assert.deepEqual([...movedUdp], []);
});
