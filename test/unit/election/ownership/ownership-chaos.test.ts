import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StaleReason } from '../../../../src/election/failure-detector/detector-types.ts';
import type { Claim, MemberFailure, SegmentKey, Wanted } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { after } from '../../../../src/lib/time.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import { address, Cluster, Host, SEGMENT, SETTINGS, wantedOf } from '../ownership-cluster.ts';

/**
 * Random faults on a few hosts, also at the same time, then a quiet period. A failure names the seed.
 * Two hosts never answer for one address for longer than it takes to notify them. In the end each
 * address has one owner, the same on all hosts, unless no host may have it.
 */

const IPS = Array.from({ length: 24 }, (_, index) => address(index));
/** A host that returns just after another took its address learns this by gossip, which takes up to 61 ms here. */
const OVERLAP_LIMIT_MS = 62;
/** With a third of the packets lost, "taken" may have to be sent several times. */
const LOSSY_OVERLAP_LIMIT_MS = 120;
const SEEDS = Number(process.env['CHAOS_SEEDS'] ?? 150);

class Chaos {
  readonly cluster: Cluster;
  readonly hasLoss: boolean;
  readonly #random: () => number;
  #wanted: Wanted = wantedOf(IPS);

  constructor(seed: number) {
    this.#random = seededRandom(seed ^ 0x5eed);
    const hosts = 2 + Math.floor(this.#random() * 4);
    const loss = this.#random() < 0.3 ? 0.3 : 0;
    const preempt = this.#random() < 0.2;
    this.hasLoss = loss > 0;
    this.cluster = new Cluster({ hosts, seed, loss, settings: { preempt } });
    this.cluster.want(this.#wanted);
    this.cluster.run(SETTINGS.settleMs * (this.#random() < 0.5 ? 0.5 : 1.5));
  }

  rage(): void {
    for (let step = 0; step < 25; step++) {
      this.#act();
      this.cluster.run(this.#random() * (this.#random() < 0.5 ? 30 : 1_500));
    }
  }

  /** All faults end, and the cluster has time to settle. */
  calm(): void {
    const { cluster } = this;
    for (const host of [...cluster.unplugged]) this.#return(host);
    for (const host of cluster.hosts) if (!host.lives) this.#restart(host);
    for (const host of cluster.hosts) {
      cluster.do(host, () => host.ownership.staleSegmentsChanged(new Map(), cluster.now));
      this.#drain(host, false);
    }
    this.#wanted = wantedOf(IPS);
    cluster.want(this.#wanted);
    for (const host of cluster.hosts) for (const other of cluster.hosts) cluster.introduce(other, host);
    cluster.run(SETTINGS.settleMs + 12_000);
    for (const host of cluster.hosts) cluster.exchange(host, this.#pick(cluster.hosts));
    cluster.run(25_000);
    for (const host of cluster.hosts) cluster.exchange(host, cluster.host(0));
    cluster.run(2_000);
  }

  #act(): void {
    const { cluster } = this;
    const host = this.#pick(cluster.hosts);
    const actions: readonly (() => void)[] = [
      () => (host.lives ? cluster.kill(host, 100 + this.#random() * 200) : this.#restart(host)),
      () => this.#restartQuickly(host),
      () => this.#falseVerdict(host),
      () => (cluster.unplugged.has(host) ? this.#return(host) : this.#isolate(host)),
      () => host.lives && this.#drain(host, !host.meta.drained),
      () => host.lives && cluster.do(host, () => host.ownership.command('rebalance', cluster.now)),
      () => this.#changeNodes(),
      () => cluster.exchange(host, this.#pick(cluster.hosts)),
      () => this.#confirm(host, this.#random() < 0.5),
    ];
    this.#pick(actions)();
  }

  #pick<Value>(values: readonly Value[]): Value {
    return values[Math.floor(this.#random() * values.length)] ?? assert.fail('nothing to pick from');
  }

  #drain(host: Host, drained: boolean): void {
    if (host.meta.drained === drained) return;
    const command = drained ? 'drain' : 'undrain';
    this.cluster.do(host, () => host.ownership.command(command, this.cluster.now));
    this.cluster.setMeta(host, { drained });
  }

  #confirm(host: Host, isConfirmed: boolean): void {
    const doubts = new Map<SegmentKey, StaleReason>(isConfirmed ? [] : [[SEGMENT, 'paused']]);
    this.cluster.do(host, () => host.ownership.staleSegmentsChanged(doubts, this.cluster.now));
  }

  /** One member believes for a while that a living host is gone. */
  #falseVerdict(about: Host): void {
    const { cluster } = this;
    const { now } = cluster;
    const silence: MemberFailure = { why: 'silent', lastSeenAt: now, lifetimeEndsAt: after(now, 10_000) };
    const believer = this.#pick(cluster.hosts);
    if (!about.lives || believer === about) return;
    cluster.tell(believer, about, { state: 'suspect' }, silence);
    cluster.later(this.#random() * 2_000, () => about.lives && cluster.introduce(about, believer));
  }

  #isolate(host: Host): void {
    const { cluster } = this;
    if (!host.lives) return;
    cluster.unplug(host);
    const silence: MemberFailure = {
      why: 'silent',
      lastSeenAt: cluster.now,
      lifetimeEndsAt: after(cluster.now, 10_000),
    };
    cluster.later(150, () => {
      if (cluster.unplugged.has(host)) cluster.do(host, () => host.ownership.isolated(SEGMENT, cluster.now));
    });
    cluster.later(200, () => {
      if (cluster.unplugged.has(host)) cluster.tellAll(host, { state: 'suspect' }, silence);
    });
  }

  #return(host: Host): void {
    const { cluster } = this;
    cluster.plug(host);
    cluster.do(host, () => host.ownership.reconnected(SEGMENT, Number.POSITIVE_INFINITY, cluster.now));
    cluster.later(this.#random() * 100, () => host.lives && cluster.tellAll(host, { state: 'alive' }));
  }

  /** The host was off: its kernel has no addresses, but its state file lists them. */
  #restart(host: Host): void {
    this.#revive(host, host.ownership.claims().list());
  }

  /** Only the process ended: the kernel still answers, and the addresses are there at the next start. */
  #restartQuickly(host: Host): void {
    const { cluster } = this;
    // A planned stop waits for hand-overs in progress. After a crash during one, two hosts answer until the lease ends.
    if (!host.lives || cluster.unplugged.has(host) || host.ownership.isHandingOver()) return;
    host.lives = false;
    const claims = host.ownership.claims().list();
    const { now } = cluster;
    const silence: MemberFailure = {
      why: 'restarting',
      lastSeenAt: now,
      lifetimeEndsAt: after(now, 10_000),
    };
    cluster.tellAll(host, { state: 'suspect' }, silence);
    cluster.later(200 + this.#random() * 3_000, () => {
      if (host.lives) return;
      this.#revive(host, claims);
    });
  }

  #revive(host: Host, claims: readonly Claim[]): void {
    const { cluster } = this;
    cluster.plug(host);
    const present = [...host.held];
    host.taking.clear();
    host.lives = true;
    const { now } = cluster;
    host.ownership = Host.machine(cluster, host, claims);
    cluster.do(host, () => {
      host.ownership.vipStatesChanged(
        present.map((ip) => [ip, 'held'] as const),
        now,
      );
    });
    cluster.want(this.#wanted, [host]);
    cluster.settleIface(host);
    for (const other of cluster.hosts) {
      if (other === host || !other.lives) continue;
      cluster.introduce(host, other);
      cluster.introduce(other, host);
    }
    for (const other of cluster.hosts) cluster.later(10, () => cluster.exchange(host, other));
  }

  /** Endpoints move and nodes are excluded; some hosts see it later than others. */
  #changeNodes(): void {
    const { cluster } = this;
    const addresses = new Map(this.#wanted.addresses);
    for (const ip of IPS) {
      if (this.#random() > 0.2) continue;
      const nodes = cluster.hosts.filter(() => this.#random() < 0.5).map(({ meta }) => meta.node);
      addresses.set(ip, { ip, nodes: this.#random() < 0.5 ? undefined : new Set(nodes) });
    }
    const excluded = cluster.hosts.filter(() => this.#random() < 0.1).map(({ meta }) => meta.node);
    const wanted: Wanted = { addresses, nodeRules: nodeRulesOf({ isExcluded: excluded }), isFresh: true };
    this.#wanted = wanted;
    for (const host of cluster.hosts) {
      cluster.later(this.#random() * 1_000, () => {
        if (host.lives && this.#wanted === wanted) cluster.want(wanted, [host]);
      });
    }
  }
}

test('each VIP ends with one owner, the same on all hosts, after random faults', () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const chaos = new Chaos(seed);
    try {
      chaos.rage();
      chaos.calm();
      const { cluster } = chaos;
      cluster.checkAgreement(IPS);
      for (const ip of IPS) assert.equal(cluster.serving(ip).length, 1, `${ip} is served`);
      const limitMs = chaos.hasLoss ? LOSSY_OVERLAP_LIMIT_MS : OVERLAP_LIMIT_MS;
      assert.ok(cluster.longestDoubleMs <= limitMs, `${cluster.longestDoubleMs} ms with two owners`);
    } catch (error) {
      throw new Error(`seed ${seed}`, { cause: error });
    }
  }
});

test('the same seed gives the same history', () => {
  const history = (): unknown => {
    const chaos = new Chaos(77);
    chaos.rage();
    const owners = (ips: readonly Ip[]): Map<Ip, string> => chaos.cluster.owners(ips);
    return [owners(IPS), chaos.cluster.packets, chaos.cluster.hosts.map((host) => host.reports)];
  };
  assert.deepEqual(history(), history());
});
