/** Layer 2 and active-active VIPs: the real election, on hosts whose traits change. */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { FreshTest, MemberMeta } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { NEVER } from '../../../../src/lib/time.ts';
import { factsOf } from '../../../../src/placement/facts/facts.ts';
import { Cluster, type Host, macOf, metaOf } from '../../election/ownership-cluster.ts';
import type { Model, Versions } from './comparison.ts';
import { electedVips, noteElection } from './elected-vips.ts';
import { HostTraits, LAYER2_TRAITS, type TraitName, wantedOf } from './host-traits.ts';
import type { ObservedVip, Outcome } from './outcome.ts';
import { describeTraits, type TraitScenario, traitScenarios } from './trait-scenarios.ts';
import type { Version } from './versions.ts';
import { NETWORK, SECOND_SUBNET, VIPS } from './vip-kinds.ts';

type Scenario = TraitScenario<'lbctl rebalance'> & { readonly preempt: boolean };

const TEST_MS = 200;
const SLOW_TEST_MS = 5_000;
const FRESH_MS = 3_000;

const SCENARIOS = traitScenarios(
  LAYER2_TRAITS,
  [
    'drained',
    'drained',
    'cordoned',
    'cordoned',
    'labelled',
    'labelled',
    'damped',
    'preferred',
    'down',
    'booting',
    'no-pods',
  ],
  [undefined, undefined, 'lbctl rebalance'],
);

export const LAYER2: Model<Scenario> = {
  name: 'layer 2 placement',
  scenarios: fc.tuple(SCENARIOS, fc.boolean()).map(([scenario, preempt]) => ({ ...scenario, preempt })),
  toleranceMs: 500,
  describe: (scenario) => [`preempt = ${scenario.preempt}`, ...describeTraits(scenario)],
  play(scenario, versions, outcome) {
    const run = new Layer2Run(scenario, versions, outcome);
    run.wait(scenario.warmUpMs);
    for (const { host, traits, command, waitMs } of scenario.steps) {
      run.setTraits(host % scenario.ranks.length, traits);
      if (command !== undefined) run.rebalance();
      run.wait(waitMs);
    }
  },
};

export function metaWith(index: number, traits: HostTraits): MemberMeta {
  const [{ segments }, mac] = [metaOf(index), macOf(index)];
  const second = { subnet: SECOND_SUBNET, ip: `10.1.0.${index + 1}` as Ip, mac };
  const state = traits.has('network-down')
    ? 'down'
    : traits.has('network-unreachable')
      ? 'unreachable'
      : 'gateway';
  return metaOf(index, {
    ...traits.meta,
    facts: factsOf({ forwardingV4: 'proven', ...traits.facts }),
    segments: traits.has('no-subnet') ? segments : [...segments, second],
    networks: [{ id: NETWORK.id, mac, state }],
  });
}

class Layer2Run {
  readonly #cluster: Cluster;
  readonly #hosts: HostTraits[];
  readonly #versionOf: (index: number) => Version;
  readonly #outcome: Outcome;
  readonly #observed: readonly ObservedVip[];

  constructor({ ranks, oldHost, preempt }: Scenario, { own, old }: Versions, outcome: Outcome) {
    this.#hosts = ranks.map((rank, index) => new HostTraits(`node-${index}`, rank));
    this.#versionOf = (index) => (index === oldHost ? old : own);
    this.#outcome = outcome;
    this.#cluster = new Cluster({
      hosts: ranks.length,
      gossipMs: 1,
      settings: { preempt },
      networks: [NETWORK],
      metaOf: (index) => metaWith(index, this.#traitsOf(index)),
      ownershipOf: (index) => this.#versionOf(index).Ownership,
    });
    this.#observed = electedVips(this.#cluster, outcome, VIPS, (vip, host) =>
      this.#traitsOf(host).lossOf(vip),
    );
    for (const host of this.#cluster.hosts) this.#runTestsOn(host);
    this.#tellNodes();
  }

  setTraits(index: number, names: readonly TraitName[]): void {
    const [cluster, { node, rank }] = [this.#cluster, this.#traitsOf(index)];
    const [host, traits] = [cluster.host(index), new HostTraits(node, rank, names)];
    this.#hosts[index] = traits;
    if (!traits.has('down')) {
      if (!host.lives) cluster.revive(host);
      cluster.setMeta(host, metaWith(index, traits));
    } else if (host.lives) cluster.kill(host);
    this.#tellNodes();
    this.#observe();
  }

  rebalance(): void {
    const cluster = this.#cluster;
    for (const host of cluster.hosts)
      cluster.do(host, () => host.ownership.command('rebalance', cluster.now));
  }

  wait(ms: number): void {
    this.#cluster.run(ms);
    this.#observe();
    noteElection(this.#cluster, this.#outcome, VIPS, this.#versionOf);
  }

  #traitsOf(index: number): HostTraits {
    return this.#hosts[index] ?? assert.fail();
  }

  #observe(): void {
    for (const vip of this.#observed) this.#outcome.observe(vip, this.#cluster.now);
  }

  #tellNodes(): void {
    const wanted = wantedOf(this.#hosts, VIPS);
    for (const host of this.#cluster.hosts) {
      const traits = this.#traitsOf(host.index);
      const nodeRules = { ...wanted.nodeRules, ...(traits.has('labels-unknown') && { labels: undefined }) };
      this.#cluster.want({ ...wanted, nodeRules, isFresh: !traits.has('no-api-server', 'labels-unknown') }, [
        host,
      ]);
    }
  }

  /** Lets the host repeat its forwarding test when it is offered a VIP. */
  #runTestsOn(host: Host): void {
    const cluster = this.#cluster;
    let test: FreshTest | undefined;
    host.freshTestOf = () => {
      if (test !== undefined && cluster.now < test.endedAt + FRESH_MS) return test;
      const startedAt = cluster.now;
      cluster.later(this.#traitsOf(host.index).has('tests-slowly') ? SLOW_TEST_MS : TEST_MS, () => {
        const traits = this.#traitsOf(host.index);
        test = { startedAt, endedAt: cluster.now };
        if (host.lives && traits.has('fails-next-test'))
          cluster.setMeta(host, { facts: { ...host.meta.facts, lastTestV4: 'own-pods-only' } });
      });
      test = { startedAt, endedAt: NEVER };
      return test;
    };
  }
}
