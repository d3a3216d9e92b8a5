/** Small clusters with one routed pool, in which each host runs `planVips()` in virtual time and hears the others a round later. */

import assert from 'node:assert/strict';
import { nodeChoice } from '../../../../src/daemon/plan/node-choices.ts';
import { planVips, type VipPlan, type VipPlanInput } from '../../../../src/daemon/plan/vip-plan.ts';
import { DelayedWithdrawals } from '../../../../src/daemon/state/delayed-withdrawals.ts';
import type { Service } from '../../../../src/kube/types.ts';
import { hostPrefixOf, type Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';
import type { Facts, OwnFacts } from '../../../../src/placement/facts/facts.ts';
import { familyScope } from '../../../../src/placement/facts/routes.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import type { RouteClass } from '../../../../src/placement/routed/eligible-hosts.ts';
import type { HostState } from '../../../../src/placement/types.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { service } from '../../ipam/fixtures.ts';
import { planWithNodeSets } from '../../released/comparisons/node-sets.ts';
import { loadReleased } from '../../released/releases.ts';

/** The code that a host runs. */
export type Version = {
  readonly planVips: typeof planVips;
  readonly DelayedWithdrawals: typeof DelayedWithdrawals;
};
export const CURRENT: Version = { planVips, DelayedWithdrawals };

export async function releasedVersion(): Promise<Version> {
  return {
    ...planWithNodeSets(await loadReleased<Pick<Version, 'planVips'>>('src/daemon/plan/vip-plan.ts')),
    ...(await loadReleased<Pick<Version, 'DelayedWithdrawals'>>('src/daemon/state/delayed-withdrawals.ts')),
  };
}

/** With a flaw, a VIP may not work on a host. `test-failed` concerns only `Cluster` Services. */
export type Flaw = 'not-ready' | 'kube-proxy-down' | 'test-failed';

/** `pods` names the hosts with a pod of a `Local` Service, such as `ab`. It is undefined for a `Cluster` Service. */
export type Vip = { readonly ip: Ip; readonly pods: string | undefined; readonly service: Service };

const ROUND_MS = 100;
const TEST_MS = 200;
const FRESH_MS = 3_000;
/** How long lbd needs after its start to rule out layer 2. */
const START_MS = 300;
/** How long a VIP stays in the kernel after its route is withdrawn. */
const LINGER_MS = 200;
const MAX_ROUNDS = 200;

const CHOICE = nodeChoice({ name: 'routed', rules: { preferNodes: ['rank=0', 'rank=1'] } });
export const ROUTE_CLASS: RouteClass = {
  key: 'all',
  scopes: [familyScope('v4'), 'all'],
  peers: 'all',
  isUp: true,
};
const decodedFacts = new Map<string, Facts>();

export class Host {
  readonly name: string;
  readonly rank: number;
  readonly version: Version;
  readonly flaws = new Set<Flaw>();
  /** The next forwarding test will fail. */
  hasSilentFault = false;
  /** It has failed its test often enough to count as failing. */
  isFailing = false;
  isDrained = false;
  isBooting = false;
  /** What it gossips in addition, or instead. */
  moreFacts: OwnFacts = {};
  /** Replaces inputs of its plans. */
  moreInputs: Partial<VipPlanInput> = {};
  /** Whether lbd runs. If not, routers have dropped the host's routes, but its kernel still has the VIPs. */
  isUp = true;
  hasSession = true;
  /** The VIPs that it advertises while lbd and its session are up. */
  readonly routes = new Set<Ip>();
  readonly lingersUntil = new Map<Ip, number>();
  plan: VipPlan | undefined;
  withdrawals: DelayedWithdrawals;
  startedAt = -START_MS;
  testedAt = Number.NEGATIVE_INFINITY;
  /** What other hosts know about it. */
  heard: HostState | undefined;

  constructor(name: string, rank: number, version: Version) {
    [this.name, this.rank, this.version] = [name, rank, version];
    this.withdrawals = new version.DelayedWithdrawals();
  }

  advertises({ ip }: Pick<Vip, 'ip'>): boolean {
    return this.isUp && this.hasSession && this.routes.has(ip);
  }

  start(now: number): void {
    [this.isUp, this.startedAt, this.plan] = [true, now, undefined];
    this.withdrawals = new this.version.DelayedWithdrawals();
  }

  get forwardingFacts(): OwnFacts {
    return {
      forwardingV4: this.isFailing ? 'no-pods' : 'proven',
      lastTestV4: this.isFailing || this.flaws.has('test-failed') ? 'own-pods-only' : undefined,
      kubeProxy: this.flaws.has('kube-proxy-down') ? 'down' : 'healthy',
      ...this.moreFacts,
    };
  }
}

export class RoutedCluster {
  readonly hosts: readonly Host[];
  readonly vips: Vip[] = [];
  now = 0;
  /** Called when a host has begun or ceased to advertise a VIP, after all hosts have acted in that round. */
  onChange: (host: Host, vip: Vip) => void = () => {};

  /** Hosts a, b and so on, with these ranks of `prefer_nodes`. */
  constructor(ranks: readonly number[], versions: readonly Version[] = []) {
    this.hosts = ranks.map((rank, index) => new Host('abcd'.charAt(index), rank, versions[index] ?? CURRENT));
    for (const host of this.hosts) this.#gossip(host);
  }

  host(name: string): Host {
    return this.hosts.find((host) => host.name === name) ?? assert.fail(`there is no host ${name}`);
  }

  addVip(pods?: string): Vip {
    const index = this.vips.length + 1;
    const vip = {
      ip: `203.0.113.${index}` as Ip,
      pods,
      service: service(`s${index}`, { externalTrafficPolicy: pods === undefined ? 'Cluster' : 'Local' }),
    };
    this.vips.push(vip);
    return vip;
  }

  /** The names of the hosts that advertise the VIP, such as `ab`. */
  nextHops(vip: Vip): string {
    return this.hosts.flatMap((host) => (host.advertises(vip) ? host.name : [])).join('');
  }

  /** Runs until nothing changes or waits any more, or until `isDone`. Skips the time in which hosts only wait for a delay. */
  settle(isDone = () => false): void {
    for (let round = 0; !isDone(); round++) {
      assert.ok(round < MAX_ROUNDS, 'the hosts do not come to rest');
      const next = this.#runRound();
      this.now = next === NEVER ? this.now + ROUND_MS : next;
      if (next === NEVER) return;
    }
  }

  /** Lets time pass, whether or not the hosts come to rest. */
  run(ms: number): void {
    const until = this.now + ms;
    while (this.now < until) this.now = Math.min(until, this.#runRound());
  }

  /** Returns when the next round is due. */
  #runRound(): number {
    const before = this.hosts.map((host) => ({ host, routes: new Set(host.routes) }));
    let deadline = Math.min(NEVER, ...this.hosts.flatMap((host) => (host.isUp ? this.#plan(host) : [])));
    for (const host of this.hosts) if (this.#gossip(host)) deadline = this.now;
    for (const { host, routes } of before)
      for (const vip of this.vips) {
        if (routes.has(vip.ip) === host.routes.has(vip.ip)) continue;
        deadline = this.now;
        this.onChange(host, vip);
      }
    return Math.max(deadline, this.now + ROUND_MS);
  }

  /** Makes and applies a plan. Returns when the host needs the next one. */
  #plan(host: Host): number {
    const { now } = this;
    const isStarting = now < host.startedAt + START_MS;
    let isTesting = false;
    if (host.hasSilentFault && now >= host.testedAt && now < host.testedAt + FRESH_MS)
      host.flaws.add('test-failed');
    const planning = host.version.planVips({
      ...this.inputsOf(host),
      // The first plan after a start precedes all gossip.
      others:
        now === host.startedAt
          ? []
          : this.hosts.flatMap((other) => (other === host ? [] : (other.heard ?? []))),
      isHeld: (ip) => host.routes.has(ip) || now < (host.lingersUntil.get(ip) ?? 0),
      isTested: () => {
        if (now >= host.testedAt + FRESH_MS) host.testedAt = now + TEST_MS;
        isTesting = now < host.testedAt;
        return !isTesting;
      },
      delaysWithdrawal: (ip, departure) => host.withdrawals.keepsServing(ip, departure, instant(now)),
      previous: host.plan,
    });
    host.plan = runAllSteps(planning);
    for (const { ip, placement } of host.plan.addresses) {
      const isWithdrawn = placement === 'elsewhere' || placement === 'nowhere';
      if (placement === 'here') host.routes.add(ip);
      else if (isWithdrawn && host.routes.delete(ip)) host.lingersUntil.set(ip, now + LINGER_MS);
    }
    const deadline = host.withdrawals.finish();
    const isBusy =
      isStarting ||
      isTesting ||
      now <= host.testedAt ||
      host.lingersUntil.values().some((until) => now < until);
    return isBusy ? now : deadline;
  }

  /** The inputs of a host's plan that depend neither on gossip nor on its earlier plans. */
  inputsOf(host: Host): Omit<VipPlanInput, 'others'> {
    const { hosts, vips } = this;
    const whyModeUnknown = this.now < host.startedAt + START_MS ? 'too early' : undefined;
    const wanted = {
      addresses: new Map(
        vips.map(({ ip, pods }) => [
          ip,
          { ip, nodes: pods === undefined ? undefined : new Set(pods), choice: CHOICE },
        ]),
      ),
      nodeRules: nodeRulesOf({
        isNotReady: hosts.flatMap(({ name, flaws }) => (flaws.has('not-ready') ? name : [])),
        labels: new Map(hosts.map(({ name, rank }) => [name, { rank: String(rank) }])),
      }),
      isFresh: true,
    };
    return {
      wanted,
      desired: vips.map(({ ip, service }) => ({ ip, services: [service.key] })),
      services: new Map(vips.map(({ service }) => [service.key, service])),
      routeOf: (ip: Ip) => ({
        route: hostPrefixOf(ip),
        reason: undefined,
        reservedReason: undefined,
        isInPool: true,
      }),
      withheld: [],
      ipsToProbe: () => [],
      endpointsSynced: true,
      areServicesListed: true,
      hasGossip: true,
      isAllocator: false,
      host: host.name,
      node: host.name,
      isDrained: host.isDrained,
      isBooting: host.isBooting,
      forwardingFacts: host.forwardingFacts,
      whyModeUnknown: { v4: whyModeUnknown, v6: whyModeUnknown },
      classOf: () => (host.hasSession ? ROUTE_CLASS : { ...ROUTE_CLASS, isUp: false }),
      ...host.moreInputs,
    };
  }

  /** Tells the other hosts about this one. Returns whether they learn anything. They wait for an lbd that restarts. */
  #gossip(host: Host): boolean {
    const { name, isUp, isDrained, isBooting, heard } = host;
    const isAbsent = isUp && heard?.isUsable === true && this.now < host.startedAt + START_MS;
    const own = { ...host.plan?.routeFacts, ...host.forwardingFacts };
    const key = JSON.stringify(own);
    const current = decodedFacts.get(key) ?? gossiped(own);
    decodedFacts.set(key, current);
    const facts = isAbsent ? heard.facts : current;
    const isUsable = isAbsent || (isUp && this.now >= host.startedAt + START_MS);
    host.heard = { name, node: name, isUsable, isAbsent, isDrained, isBooting, facts };
    return (
      heard?.facts !== facts ||
      heard.isUsable !== isUsable ||
      heard.isAbsent !== isAbsent ||
      heard.isDrained !== isDrained ||
      heard.isBooting !== isBooting
    );
  }
}
