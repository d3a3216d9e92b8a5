/** Routed VIPs: the real plans of hosts whose traits change. */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { VipPlanInput } from '../../../../src/daemon/plan/vip-plan.ts';
import { familyOf, hostPrefixOf } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { factsOf } from '../../../../src/placement/facts/facts.ts';
import { familyScope } from '../../../../src/placement/facts/routes.ts';
import { type Host, ROUTE_CLASS, RoutedCluster } from '../../daemon/plan/small-routed-clusters.ts';
import { service } from '../../ipam/fixtures.ts';
import type { Model, Versions } from './comparison.ts';
import { HostTraits, ROUTED_TRAITS, type TraitName, wantedOf } from './host-traits.ts';
import type { Outcome } from './outcome.ts';
import { describeTraits, type TraitScenario, traitScenarios } from './trait-scenarios.ts';
import type { Version } from './versions.ts';
import { CHECK, VIPS, type Vip } from './vip-kinds.ts';

type Scenario = TraitScenario<'its lbd restarts' | 'the other VIPs are created'> & {
  /** The VIPs that exist from the start. Those with the same selectors affect each other. */
  readonly vips: readonly Vip[];
};

/** The IP of another machine, which someone has written into a Service's status. */
const FOREIGN = { name: 'in no pool', ip: '203.0.113.1' } as Vip;
const ROUTED_VIPS = [
  ...VIPS.filter(({ name, isSpread }) => !isSpread && !/cordon|subnet|network/.test(name)),
  FOREIGN,
];

export const ROUTED: Model<Scenario> = {
  name: 'routed placement',
  scenarios: fc
    .tuple(
      traitScenarios(
        ROUTED_TRAITS,
        ['drained', 'drained', 'labelled', 'preferred', 'unselected', 'down', 'no-session', 'no-pods'],
        [...Array(9).fill(undefined), 'its lbd restarts', 'its lbd restarts', 'the other VIPs are created'],
      ),
      fc.subarray(ROUTED_VIPS, { minLength: 1 }),
    )
    .map(([scenario, vips]) => ({ ...scenario, vips })),
  toleranceMs: 200,
  describe: (scenario) => [
    `VIPs: ${scenario.vips.map(({ name }) => `"${name}"`).join(', ')}`,
    ...describeTraits(scenario),
  ],
  play(scenario, versions, outcome) {
    const run = new RoutedRun(scenario, versions, outcome);
    run.wait(scenario.warmUpMs);
    for (const { host, traits, command, waitMs } of scenario.steps) {
      if (command === 'the other VIPs are created') run.addVips(ROUTED_VIPS);
      run.setTraits(host % scenario.ranks.length, traits, command === 'its lbd restarts');
      run.wait(waitMs);
    }
  },
};

class RoutedRun {
  readonly #cluster: RoutedCluster;
  readonly #hosts: HostTraits[];
  readonly #vips: Vip[] = [];
  readonly #versions: readonly Version[];
  readonly #own: Version;
  readonly #outcome: Outcome;

  constructor({ ranks, oldHost, vips }: Scenario, { own, old }: Versions, outcome: Outcome) {
    this.#versions = ranks.map((_, index) => (index === oldHost ? old : own));
    this.#cluster = new RoutedCluster(ranks, this.#versions);
    this.#hosts = this.#cluster.hosts.map(({ name, rank }) => new HostTraits(name, rank));
    [this.#own, this.#outcome] = [own, outcome];
    this.#cluster.onChange = (_, { ip }) => this.#observe(this.#vips.filter((vip) => vip.ip === ip));
    this.addVips(vips);
    this.#applyTraits();
  }

  addVips(vips: readonly Vip[]): void {
    for (const vip of vips.filter((each) => !this.#vips.includes(each))) {
      const externalTrafficPolicy = vip.isLocal ? 'Local' : 'Cluster';
      const own = service(`s${this.#vips.push(vip)}`, { externalTrafficPolicy });
      this.#cluster.vips.push({ ip: vip.ip, pods: undefined, service: own });
    }
  }

  setTraits(index: number, names: readonly TraitName[], restarts: boolean): void {
    const host = this.#cluster.hosts[index] ?? assert.fail();
    const traits = new HostTraits(host.name, host.rank, names);
    this.#hosts[index] = traits;
    host.flaws.clear();
    if (traits.has('down')) host.isUp = false;
    else if (restarts || !host.isUp) host.start(this.#cluster.now);
    this.#applyTraits();
    this.#noteEligibleHosts(host);
  }

  wait(ms: number): void {
    const cluster = this.#cluster;
    this.#observe(this.#vips);
    cluster.run(ms);
    this.#observe(this.#vips);
    for (const [index, { plan, isUp }] of cluster.hosts.entries()) {
      if (plan === undefined || !isUp) continue;
      const note = (subject: string, read: () => unknown) =>
        this.#outcome.note(cluster.now, `${subject} on host ${index}`, read);
      note('gossip', () => plan.routeFacts);
      for (const { decision: _internal, ...planned } of plan.addresses) {
        const name = this.#vips.find(({ ip }) => ip === planned.ip)?.name;
        note(`status of "${name}"`, () => planned);
        note(`explanation of "${name}"`, () => this.#versions[index]?.membersOfRoutedVip(planned.ip, plan));
      }
    }
  }

  #traitsOf(index: number): HostTraits {
    return this.#hosts[index] ?? assert.fail();
  }

  #applyTraits(): void {
    for (const [index, host] of this.#cluster.hosts.entries()) {
      const traits = this.#traitsOf(index);
      host.isDrained = traits.meta.drained;
      host.isBooting = traits.meta.isBooting;
      host.hasSession = !traits.has('no-session', 'no-peers');
      host.hasSilentFault = traits.has('fails-next-test');
      host.moreFacts = { ...traits.facts, hasBgpPeers: !traits.has('no-peers') };
      host.moreInputs = this.#inputsOf(traits);
    }
  }

  #inputsOf(traits: HostTraits) {
    const wanted = wantedOf(this.#hosts, this.#vips);
    const { outage, unreadyVips = [], isStopping = false } = traits.facts;
    const peers = traits.has('no-peers') ? 'none' : traits.has('some-peers') ? 'some' : 'all';
    const classIn = (family: 'v4' | 'v6') =>
      ({
        ...ROUTE_CLASS,
        key: family,
        scopes: [familyScope(family)],
        peers,
        isUp: !traits.has('no-session'),
      }) as const;
    const classes = { v4: classIn('v4'), v6: classIn('v6') };
    return {
      wanted: {
        ...wanted,
        nodeRules: { ...wanted.nodeRules, ...(traits.has('labels-unknown') && { labels: undefined }) },
        unready: new Map(
          this.#vips.flatMap(({ ip }) => (unreadyVips.includes(ip) ? [[ip, 'kube-proxy says 503']] : [])),
        ),
      },
      outage,
      isStopping,
      checkStates: new Map([[CHECK, traits.checkState]]),
      classOf: ({ ip }) => classes[familyOf(ip)],
      routeOf: (ip) => ({
        route: hostPrefixOf(ip),
        reason: undefined,
        reservedReason: undefined,
        isInPool: ip !== FOREIGN.ip,
      }),
      endpointsSynced: !traits.has('endpoints-unknown'),
      protectedPeerAt: () => (traits.has('needs-the-ip') ? 'it is its router' : undefined),
      ...(traits.has('subnets-unknown') && { whyModeUnknown: { v4: 'too early', v6: 'too early' } }),
    } satisfies Partial<VipPlanInput>;
  }

  /** Which hosts `viewer` takes to be eligible. The input has no gossip about routes, so it does not depend on earlier decisions. */
  #noteEligibleHosts(viewer: Host): void {
    const { hosts, now } = this.#cluster;
    const others = hosts.flatMap(({ name, isUp, isDrained, isBooting, moreFacts }) => {
      const facts = factsOf({ forwardingV4: 'proven', ...moreFacts });
      return name === viewer.name ? [] : { name, node: name, isUsable: isUp, isDrained, isBooting, facts };
    });
    const input = { ...this.#cluster.inputsOf(viewer), others };
    const plan = runAllSteps(this.#own.planVips(input));
    for (const { name, ip } of this.#vips) {
      const members = this.#own.membersOfRoutedVip(ip, plan);
      const eligible = members.filter(
        (member) => member.role !== 'ineligible' && member.name !== viewer.name,
      );
      const indexes = eligible.map((member) => hosts.findIndex((host) => host.name === member.name));
      this.#outcome.orders.push(
        `at ${now} ms, host ${hosts.indexOf(viewer)} counts on [${indexes}] for "${name}"`,
      );
    }
  }

  #observe(vips: readonly Vip[]): void {
    const { hosts, now } = this.#cluster;
    for (const vip of vips) {
      const observed = {
        name: vip.name,
        isShared: true,
        hosts: () => hosts.flatMap((host, index) => (host.advertises(vip) ? index : [])),
        lossOn: (index: number) =>
          vip === FOREIGN || !hosts[index]?.hasSession ? 1 : this.#traitsOf(index).lossOf(vip),
        lossWithoutHost: vip === FOREIGN ? 0 : 1,
      };
      this.#outcome.observe(observed, now);
    }
  }
}
