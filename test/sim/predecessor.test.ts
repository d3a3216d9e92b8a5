import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { predecessorLookup } from '../../src/daemon/status/election-status.ts';
import type { MemberName } from '../../src/election/types.ts';
import type { Ip } from '../../src/lib/ip.ts';
import type { SimHost, SimHostOptions } from './support/host.ts';
import { clusterAtRest, forSeeds, ownerOf, seeds, seedsOf, vips } from './support/scenario.ts';
import { Speakers } from './support/speakers.ts';
import { World, type WorldOptions } from './support/world.ts';

const COMPAT: SimHostOptions = { compat: ['metallb'], usesCodec: true };
const SEEDS = seeds(50, 6, 2);

/** A cluster in which the speakers serve the VIPs in turn, before lbd has started. */
class Migration {
  readonly world: World;
  readonly ips: readonly Ip[];
  readonly speakers: Speakers;
  /** Each time that lbd added a VIP while a speaker on another host answered for it, or reported a conflict. */
  readonly faults: string[] = [];

  constructor(seed: number, options: Partial<WorldOptions> = {}, count = 6) {
    this.world = new World({ seed, hosts: 3, gateway: true, host: COMPAT, ...options });
    this.ips = vips(count);
    this.speakers = new Speakers(this.world);
    this.serveAll();
    this.world.want(this.ips);
    this.world.onReport = (host, report) => {
      const isMisplaced = report.kind === 'held' && (this.speakers.hostOf.get(report.ip) ?? host) !== host;
      if (isMisplaced || report.kind === 'conflict')
        this.faults.push(`${host.name} ${JSON.stringify(report)}`);
    };
  }

  serveAll(): void {
    for (const [index, ip] of this.ips.entries())
      this.speakers.serve(ip, this.world.host(index % this.world.hosts.length));
  }

  start(hosts = this.world.hosts, forMs = 15_000): this {
    for (const host of hosts) host.start(seedsOf(this.world));
    this.world.run(forMs);
    return this;
  }

  silence(): void {
    this.speakers.hostOf.clear();
    this.world.run(10_000);
  }

  servedOn(index: number): readonly Ip[] {
    return this.ips.filter((_, at) => at % this.world.hosts.length === index);
  }

  holders(ips = this.ips): readonly string[] {
    return ips.map((ip) =>
      this.world.hosts.flatMap(({ kernel, name }) => (kernel.has(ip) ? name : [])).join(),
    );
  }

  /** The distinct states that the running hosts report for these VIPs. */
  states(ips = this.ips): readonly (string | undefined)[] {
    const running = this.world.hosts.filter(({ process }) => process !== undefined);
    return [...new Set(running.flatMap((host) => ips.map((ip) => stateOn(host, ip))))];
  }

  assertInPlace(): void {
    assert.deepEqual(this.faults, []);
    assert.deepEqual(
      this.holders(),
      this.ips.map((_, index) => `h${index % this.world.hosts.length}`),
    );
  }
}

function stateOn(host: SimHost, ip: Ip): string | undefined {
  return predecessorLookup(host.process?.election, host.clock())(ip)?.state;
}

function stopWithoutDrain(host: SimHost): void {
  host.process?.removeVips();
  host.world.run(20);
  host.stopForRestart();
}

describe('beside an old load balancer', () => {
  const topologies: Readonly<Record<string, readonly [Partial<WorldOptions>, number]>> = {
    'two hosts': [{ hosts: 2 }, 6],
    'eight hosts': [{ hosts: 8 }, 16],
    'more VIPs than gossip lists': [{}, 240],
    'a VIP network': [{ isVipNetwork: true, management: 'segment' }, 6],
    preempt: [{ host: { ...COMPAT, settings: { preempt: true } } }, 6],
  };
  for (const [name, [options, count]] of Object.entries(topologies))
    test(`each VIP is adopted where it is served: ${name}`, () => {
      forSeeds(SEEDS, (seed) => {
        const migration = new Migration(seed, options, count).start(undefined, 20_000);
        migration.assertInPlace();
        assert.deepEqual(migration.states(), ['adopted']);
        migration.silence();
        migration.assertInPlace();
        assert.deepEqual(migration.states(), [undefined]);
      });
    });

  test('a host that starts much later still gets its VIPs', () => {
    forSeeds(SEEDS, (seed) => {
      const migration = new Migration(seed);
      const { hosts } = migration.world;
      migration.start(hosts.slice(0, 1)).start(hosts.slice(1, 2), 70_000);
      assert.deepEqual(migration.states(migration.servedOn(2)), ['unknown-machine']);
      migration.start(hosts.slice(2), 6_000).assertInPlace();
    });
  });

  test('a VIP on an ineligible host waits, also while the speakers stall, and moves at the switch', () => {
    forSeeds(SEEDS, (seed) => {
      const migration = new Migration(seed);
      const { world, ips, speakers } = migration;
      world.want(ips, undefined, new Set(['h0']));
      for (let at = 1_000; at < 30_000; at += 2_100)
        world.queue.in(at, () => {
          speakers.stalledUntil = world.now + 2_000;
        });
      migration.start(undefined, 35_000);
      const waiting = migration.servedOn(0);
      assert.deepEqual(migration.states(waiting), ['ineligible']);
      migration.silence();
      assert.deepEqual(migration.faults, []);
      for (const holder of migration.holders(waiting)) assert.match(holder, /^h[12]$/);
    });
  });

  test('a drain, a rebalance and a restart of lbd move no VIP away from its speaker', () => {
    forSeeds(SEEDS, (seed) => {
      const migration = new Migration(seed).start();
      const { world } = migration;
      for (const host of world.hosts) {
        host.stopForRestart();
        migration.start([host], 5_000);
      }
      for (const command of ['rebalance', 'drain', 'undrain'] as const) {
        world.host(0).process?.command(command);
        world.run(10_000);
      }
      migration.assertInPlace();
    });
  });

  test('a new VIP, and one whose pods move, goes to the host that the speakers choose', () => {
    forSeeds(SEEDS, (seed) => {
      const migration = new Migration(seed).start();
      const { world, speakers } = migration;
      const all = vips(10);
      const moved = [...migration.servedOn(0), ...all.slice(6)];
      world.want(all, (ip) => (moved.includes(ip) ? new Set(['h1', 'h2']) : undefined));
      world.run(300);
      for (const ip of moved) speakers.serve(ip, world.host(2));
      world.run(8_000);
      assert.deepEqual(migration.faults, []);
      assert.deepEqual(new Set(migration.holders(moved)), new Set(['h2']));
    });
  });

  test('VIPs whose pods were all gone for a while go to the hosts that the speakers choose', () => {
    forSeeds(SEEDS, (seed) => {
      const migration = new Migration(seed).start();
      const { world, ips, speakers } = migration;
      world.want(ips, () => new Set());
      speakers.hostOf.clear();
      world.run(seed % 2 === 0 ? 3_300 : 30_000);
      world.want(ips);
      world.run(300);
      migration.serveAll();
      world.run(10_000);
      migration.assertInPlace();
    });
  });

  test('going back, no host takes the VIPs of one that has stopped, although its speaker stalls', () => {
    forSeeds(SEEDS, (seed) => {
      const migration = new Migration(seed).start();
      const { world, speakers } = migration;
      migration.silence();
      world.run(20_000);
      migration.serveAll();
      world.run(5_000);
      assert.deepEqual(migration.states(), ['adopted']);
      for (const host of world.hosts) {
        speakers.stalledUntil = world.now + 1_000;
        stopWithoutDrain(host);
        world.run(10_000);
      }
      assert.deepEqual(migration.faults, []);
    });
  });

  test('without compat, an answering member is a conflict', () => {
    const migration = new Migration(1, { host: {} }).start();
    assert.ok(migration.holders().includes(''));
    assert.deepEqual(migration.states(), [undefined]);
  });
});

describe('when kube-vip removes its VIPs from a NIC', () => {
  function atRemoval(seed: number, hosts: number) {
    const onNic = new Set(vips(6));
    const foreignAddresses = (index: number) => (index === 1 ? [...onNic] : []);
    const migration = new Migration(seed, {
      hosts,
      host: { ...COMPAT, compat: ['kube-vip'], foreignAddresses },
    });
    const { world, ips, speakers } = migration;
    const [other, leader] = [world.host(0), world.host(1)];
    for (const ip of ips) speakers.serve(ip, leader);
    migration.start();
    onNic.clear();
    speakers.hostOf.clear();
    leader.process?.hostChanged();
    return { migration, world, ips, other, leader };
  }

  /** Another host has claimed the VIPs before it heard of kube-vip, and its release arrives `lateMs` after the removal. */
  function holdersAfterRelease(seed: number, hosts: number, lateMs: number): readonly string[] {
    const { migration, world, ips, other, leader } = atRemoval(seed, hosts);
    world.run(lateMs);
    const updates = ips.map((ip) => {
      const claim = leader.process?.election.ownership.claims().get(ip);
      assert.equal(claim?.owner, leader.name);
      return { kind: 'claim', ip, owner: undefined, epoch: claim.epoch + 1 } as const;
    });
    leader.take(
      { kind: 'gossip', from: other.name as MemberName, updates },
      other,
      'data',
      undefined,
      world.now,
    );
    world.run(500);
    const holders = migration.holders();
    world.run(15_000);
    assert.deepEqual(migration.holders(), holders);
    return holders;
  }

  for (const lateMs of [10, 300])
    test(`its host keeps them, although a release supersedes its claims after ${lateMs} ms`, () => {
      for (const hosts of [2, 3])
        forSeeds(SEEDS, (seed) =>
          assert.deepEqual(new Set(holdersAfterRelease(seed, hosts, lateMs)), new Set(['h1'])),
        );
    });

  test('the other host takes them if the kernel of kube-vip’s host refuses them', () => {
    forSeeds(SEEDS, (seed) => {
      const { migration, world, other, leader } = atRemoval(seed, 2);
      leader.kernel.refusesAdds = true;
      world.run(15_000);
      assert.deepEqual(new Set(migration.holders()), new Set([other.name]));
    });
  });
});

describe('with compat, after the old load balancer has gone', () => {
  function atRest(seed: number, host = COMPAT) {
    const cluster = clusterAtRest({ seed, hosts: 4, addresses: 6, host });
    cluster.world.run(20_000);
    return cluster;
  }

  test("a member's NIC that answers for a held VIP is reported, and does not get the VIP", () => {
    forSeeds(SEEDS, (seed) => {
      const { world, first } = atRest(seed);
      const owner = ownerOf(world, first);
      const speakers = new Speakers(world);
      const other = world.host((owner.index + 1) % 3);
      speakers.serve(first, other);
      world.run(20_000);
      assert.equal(ownerOf(world, first), owner);
      for (const host of world.hosts) assert.equal(stateOn(host, first), 'duplicate');
      world.client.heard(first, other.index);
      world.run(20_000);
      assert.equal(world.client.servingHost(first), undefined, 'the owner keeps announcing');
      speakers.hostOf.clear();
      world.run(7_000);
      assert.equal(world.client.servingHost(first), owner.index);
      for (const host of world.hosts) assert.equal(stateOn(host, first), undefined);
    });
  });

  test('new VIPs, failovers and stops do not wait for it', () => {
    forSeeds(SEEDS, (seed) => {
      const { world } = atRest(seed);
      const all = vips(8);
      for (const change of [
        () => world.want(all),
        () => stopWithoutDrain(world.host(0)),
        () => world.host(1).powerOff(),
      ]) {
        change();
        world.run(1_000);
        for (const ip of all) assert.ok(ownerOf(world, ip).isRunning);
        world.run(5_000);
      }
    });
  });

  test('lbd sends as many frames as without compat', () => {
    const [withCompat = 0, without = 0] = [COMPAT, {}].map((host) => {
      const { world } = atRest(1, host);
      let count = 0;
      world.host(0).listener = () => count++;
      world.run(60_000);
      return count;
    });
    assert.ok(withCompat < without * 1.1, `${withCompat} and ${without} frames`);
  });

  test('a network that duplicates frames does not look like a speaker', () => {
    const migration = new Migration(1);
    migration.speakers.hostOf.clear();
    const { world } = migration;
    const transmit = world.transmit.bind(world);
    world.transmit = (from, frame) => {
      transmit(from, frame);
      transmit(from, frame);
    };
    assert.deepEqual(migration.start().states(), [undefined]);
  });
});
