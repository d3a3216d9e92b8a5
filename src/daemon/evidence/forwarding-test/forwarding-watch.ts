import { isDeepStrictEqual } from 'node:util';
import type { FreshTest } from '../../../election/types.ts';
import type { ProxyHealth, ProxyRules } from '../../../kube/io/kube-proxy-metrics.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import { FactSet } from '../../../placement/facts/fact-set.ts';
import { type OwnFacts, SETS } from '../../../placement/facts/facts.ts';
import {
  faultOf,
  faultText,
  forwardingOf,
  isAboutPods,
  lastTestOf,
  summaryOf,
} from '../../../placement/facts/forwarding.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { ForwardingStatus, Problem } from '../../types.ts';
import { BootPhase, type BootPhaseOptions } from './boot-phase.ts';
import { ConntrackWatch, type ConntrackWatchOptions } from './conntrack-watch.ts';
import { FamilyTest, type FamilyTestOptions } from './family-test.ts';
import { ProbeFacts } from './probe-facts.ts';
import { bootTargetsOf, subjectOf, type Targets } from './probe-targets.ts';
import { ProxyOutage, type ProxyOutageOptions } from './proxy-outage.ts';
import type { AgentHealth } from './proxy-state.ts';
import { ProxyWatch, type ProxyWatchOptions } from './proxy-watch.ts';
import type { SavedForwarding } from './saved-forwarding.ts';
import { type Peer, Witness, witnessedPeers } from './witness.ts';

/** How often a host at rest looks for signs. That takes a few netlink requests, and sends no packet. */
const LOOK_EVERY_MS = 1_900;
/** How often lbd queries kube-proxy at rest. The result tells the next boot whether to wait for kube-proxy. */
const IDLE_QUERY_EVERY_MS = 60_000;
/** Changes to the pods of kube-system cause no `clusterChanged()`. */
const MAX_TARGETS_AGE_MS = 60_000;
/** The tests begin this long before the limit of the boot phase, so that a broken host never ranks normally in between. */
const BOOT_OVERLAP_MS = 20_000;
const NOTHING_SAVED: SavedForwarding = { hasProxy: false };

export type ForwardingWatchOptions = BootPhaseOptions &
  ConntrackWatchOptions &
  FamilyTestOptions &
  Omit<ProxyOutageOptions, 'queryHealth'> &
  ProxyWatchOptions & {
    readonly name: string;
    /** `verify_forwarding`. If false, the state is unknown after the boot phase. */
    readonly isEnabled: boolean;
    /** Whether the cluster has Nodes, but none for this host. Undefined while that is not known. */
    readonly lacksNode: () => boolean | undefined;
    readonly isApiServerLost: () => boolean;
    readonly queryHealth: () => Promise<ProxyHealth | 'silent'>;
    /** Whether the host has Cilium's links, and none of another proxy. */
    readonly hasOnlyCilium: () => boolean;
    /** Finds targets for test connections, and the pods that other hosts ask about. */
    readonly findTargets: (isRequested?: (subject: string) => boolean) => Promise<Targets>;
    /** Whether this host can keep the VIP and give up others: it holds it on layer 2, or the VIP has a route of its own. */
    readonly canKeep: (ip: Ip) => boolean;
    /** Called when `isBooting` or `facts` change. */
    readonly onChange: () => void;
    /** Called when `lacksProxy` changes. */
    readonly onProxyChange: () => void;
  };

/** Finds out whether this host can forward the traffic of Services, and gossips the result. See docs/design/health.md. */
export class ForwardingWatch {
  readonly probeFacts = new ProbeFacts(() => this.#publish());
  #agentHealth: () => AgentHealth | undefined = () => undefined;
  readonly #options: ForwardingWatchOptions;
  readonly #kubeProxy: ProxyWatch;
  readonly #conntrack: ConntrackWatch;
  readonly #witness = new Witness();
  #boot: BootPhase;
  #outage: ProxyOutage;
  #tests: readonly FamilyTest[] = [];
  #isNonNode = false;
  #selfContainedVips: readonly string[] = [];
  #vipsWithoutEndpoints: readonly Ip[] = [];
  /** The last result of `findTargets()`, and the requests that it is for. */
  #found:
    | { readonly targets: Promise<Targets>; readonly requests: string; readonly until: Instant }
    | undefined;
  #lookAt = instant(0);
  /** What the rest of the daemon sees. It changes only together with a notification. */
  #published = { isBooting: true, lacksProxy: false, facts: {} as OwnFacts };
  #isPolling = false;
  #pollsAgain = false;
  #stopPolling: (() => void) | undefined;

  constructor(options: ForwardingWatchOptions) {
    this.#options = options;
    this.#kubeProxy = new ProxyWatch({
      ...options,
      queryRules: (onlyPresence) => this.#queryRules(onlyPresence),
    });
    this.#conntrack = new ConntrackWatch(options, () => this.#kubeProxy.hasProxy || !options.hasOtherProxy());
    this.#boot = new BootPhase(options, this.#kubeProxy, NOTHING_SAVED);
    this.#outage = this.#newOutage(undefined);
    this.restore(NOTHING_SAVED);
  }

  /** Restores what the previous run of lbd knew. Call before `start()`. */
  restore(saved: SavedForwarding): void {
    this.#kubeProxy.hasProxy = saved.hasProxy;
    this.#boot = new BootPhase(this.#options, this.#kubeProxy, saved);
    const keepsState = this.#boot.wasOver && this.#options.isEnabled;
    this.#outage = this.#newOutage(keepsState ? saved.proxyOutage : undefined);
    this.#conntrack.restore(saved.conntrack, keepsState);
    this.#tests = BOTH_FAMILIES.map(
      (family) =>
        new FamilyTest(family, this.#options, this.#kubeProxy, this.#outage, saved[family] ?? {}, keepsState),
    );
    this.#isNonNode = saved.isNonNode === true;
    this.probeFacts.restore(keepsState ? saved.probeVerdict : undefined);
    this.#selfContainedVips = (keepsState && saved.selfContainedVips) || [];
    this.#vipsWithoutEndpoints = (keepsState && saved.vipsWithoutEndpoints) || [];
    this.#published = this.#current();
  }

  savedState(): SavedForwarding {
    const proxyOutage = this.#outage.saved(this.#stopPolling === undefined);
    return {
      ...this.#boot.saved,
      ...this.probeFacts.saved,
      ...this.#conntrack.saved,
      hasProxy: this.#kubeProxy.hasProxy,
      ...(proxyOutage && { proxyOutage }),
      ...(this.#isNonNode && { isNonNode: true }),
      ...Object.fromEntries(this.#tests.flatMap(({ family, saved }) => (saved ? [[family, saved]] : []))),
      ...(this.#selfContainedVips.length > 0 && { selfContainedVips: [...this.#selfContainedVips] }),
      ...(this.#vipsWithoutEndpoints.length > 0 && { vipsWithoutEndpoints: [...this.#vipsWithoutEndpoints] }),
    };
  }

  /** Whether the boot phase had ended before this process started. */
  get couldForward(): boolean {
    return this.#boot.wasOver;
  }

  get isBooting(): boolean {
    return this.#published.isBooting;
  }

  /** What the booting host is waiting for, for the status. */
  get waitsFor(): string | undefined {
    return this.isBooting ? this.#boot.wait?.text : undefined;
  }

  /** Whether the host has a replacement for kube-proxy, such as Cilium. False until that is known. */
  get lacksProxy(): boolean {
    return this.#published.lacksProxy;
  }

  /** Sets the source of what is known about a cilium-agent that replaces kube-proxy. lbd itself may not ask it. */
  watchAgent(health: () => AgentHealth | undefined): void {
    this.#agentHealth = health;
  }

  /** Whether that agent has been silent for longer than a restart takes. */
  get isAgentDown(): boolean {
    return this.#outage.isOfAgent && this.#outage.isLasting;
  }

  get facts(): OwnFacts {
    return this.#published.facts;
  }

  status(): ForwardingStatus {
    if (this.facts.hasFullConntrack) return { v4: 'failing', v6: 'failing' };
    return { v4: summaryOf(this.facts.forwardingV4), v6: summaryOf(this.facts.forwardingV6) };
  }

  problems(): readonly Problem[] {
    return [...this.#conntrack.problems(), ...this.#problemsOfTests()];
  }

  #problemsOfTests(): readonly Problem[] {
    if (this.isBooting)
      return this.#boot.indicatesFault ? [problem('host-booting', { connection: this.waitsFor ?? '' })] : [];
    const { members, now } = this.#options;
    const ofTests = this.#tests.flatMap((test) => {
      const reason = this.#faultTextOf(test);
      if (reason !== undefined) return problem('host-not-forwarding', { reason });
      // A full conntrack table blocks the test like a firewall.
      if (this.#isShortOfEntries) return [];
      return test.warnings.problems(() => members()?.peers ?? [], now());
    });
    const variant = this.#outage.isOfAgent ? 'cilium' : '';
    return this.#outage.isLasting ? [...ofTests, problem('kube-proxy-down', { variant })] : ofTests;
  }

  /** Repeats the test, unless it has just run. Returns undefined if the test is off or has not begun after a boot. */
  freshTestOf(family: Family): FreshTest | undefined {
    const test = this.#tests.find((each) => each.family === family);
    if (test === undefined || !this.#options.isEnabled || !this.#boot.isOver || !this.#stopPolling)
      return undefined;
    const wasRequested = test.isRequested;
    const freshTest = test.request();
    if (test.isRequested && !wasRequested) {
      this.#pollsAgain = true;
      void this.#poll();
    }
    return freshTest;
  }

  /** Call when this host has taken VIPs over without a test. The test waits for the next poll, so that it delays no failover. */
  testSoon(families: Iterable<Family>): void {
    for (const wanted of new Set(families)) this.#tests.find(({ family }) => family === wanted)?.request();
  }

  /** Call when Services, endpoints or Nodes have changed. */
  clusterChanged(): void {
    this.#found = undefined;
  }

  start(): void {
    this.#stopPolling = pollEvery(1, () => {
      // This must not wait for a poll, whose queries take seconds while the table is full.
      const hasChanged = this.#conntrack.poll();
      if (hasChanged) this.#publish();
      if (hasChanged || this.#isShortOfEntries) void this.#listSelfContained();
      if (this.#isPollDue()) void this.#poll();
    });
    void this.#poll();
  }

  close(): void {
    this.#stopPolling?.();
    this.#stopPolling = undefined;
  }

  #newOutage(saved: SavedForwarding['proxyOutage']): ProxyOutage {
    const queryHealth = async () => this.#conntrack.judge(await this.#options.queryHealth());
    return new ProxyOutage({ ...this.#options, queryHealth }, this.#kubeProxy, saved);
  }

  async #queryRules(onlyPresence: boolean): Promise<ProxyRules> {
    const rules = await this.#options.queryRules(onlyPresence);
    const mayStillRun = this.#kubeProxy.hasProxy && this.#conntrack.explainsFailures;
    return rules === 'absent' && mayStillRun ? 'unknown' : rules;
  }

  #isPollDue(): boolean {
    const now = this.#options.now();
    const isTestDue = this.#tests.some(({ isRequested, verdict }) => isRequested || now >= verdict.dueAt);
    return isTestDue || now >= this.#lookAt || !this.#boot.isOver;
  }

  async #poll(): Promise<void> {
    if (this.#isPolling) return;
    [this.#isPolling, this.#pollsAgain] = [true, false];
    const boot = this.#boot;
    await this.#kubeProxy.refresh(boot.isOver ? IDLE_QUERY_EVERY_MS : 0, boot.isOver);
    await this.#checkNode();
    this.#publish();
    if (!boot.isOver) await boot.advance(bootTargetsOf(await this.#options.findTargets()));
    const { now, isEnabled } = this.#options;
    if (isEnabled && (boot.isOver || after(now(), BOOT_OVERLAP_MS) >= boot.limitAt)) await this.#test();
    this.#publish();
    this.#isPolling = false;
    if (this.#pollsAgain) void this.#poll();
  }

  async #checkNode(): Promise<void> {
    const { lacksNode, seesProxyRules } = this.#options;
    this.#isNonNode =
      (lacksNode() ?? this.#isNonNode) &&
      this.#kubeProxy.lacksProxy &&
      !(await seesProxyRules('v4', true)) &&
      !(await seesProxyRules('v6', true));
  }

  async #test(): Promise<void> {
    const { now, name, node, isApiServerLost } = this.#options;
    const requested = this.#tests.filter(({ isRequested }) => isRequested);
    const isDue = requested.length > 0 || this.#tests.some(({ verdict }) => now() >= verdict.dueAt);
    const members = isDue || now() >= this.#lookAt ? this.#options.members() : undefined;
    if (members === undefined) return;
    this.#lookAt = after(now(), LOOK_EVERY_MS);
    const witnessed = this.#tests.map(({ family, verdict }) =>
      verdict.failedRounds === 0 ? witnessedPeers(name, members.peers, family) : [],
    );
    if (isDue) this.#found = undefined;
    // Any other host only repeats its own test, which may prove it.
    const asking = witnessed.filter((_, index) => this.#tests[index]?.verdict.hasPassed);
    const found = await this.#findTargets(asking.flat());
    await this.#outage.check({
      endpoints: found.listed?.endpoints,
      isStillUsed:
        this.#tests.some(({ proxy }) => proxy.seesRules) ||
        members.peers.some(({ facts }) => facts.kubeProxy === 'healthy'),
      isUrgent: requested.length > 0 || this.#conntrack.explainsFailures,
      agent: this.#kubeProxy.isAbsent && this.#options.hasOnlyCilium() ? this.#agentHealth() : undefined,
    });
    this.#publish();
    const signs = [isApiServerLost(), node()?.ready, node()?.networkUnavailable];
    const rounds = this.#tests.map(async (test, index) => {
      const witnessedNames = witnessed[index]?.map((peer) => peer.name);
      // The firewall of a blocked host may have reached this one too, since its last test.
      const blocked = members.peers.filter(({ facts }) => lastTestOf(facts, test.family) === 'blocked');
      const ownSigns = [...signs, witnessedNames, blocked.length];
      if (this.#isNonNode || !found.families.has(test.family)) test.suspend();
      else await test.advance(found.listed?.[test.family], members, ownSigns, requested.includes(test));
      this.#updateSelfContained(found);
      this.#updateVipsWithoutEndpoints(found);
      // A hand-over that waits for this round must see its result, while the other family's round may take seconds.
      this.#publish();
    });
    await Promise.all([...rounds, this.#witness.answer(found.listed?.requested ?? [], this.#options, now())]);
    if (this.#witness.isUndecided) this.#lookAt = now();
  }

  #findTargets(witnessed: readonly Peer[]): Promise<Targets> {
    const sets = witnessed.flatMap(({ facts }) => facts.unreachedPods ?? []);
    const requests = JSON.stringify(sets);
    const { now, findTargets } = this.#options;
    if (this.#found?.requests !== requests || now() >= this.#found.until) {
      const targets = findTargets(sets.length > 0 ? FactSet.union(sets) : undefined);
      this.#found = { requests, targets, until: after(now(), MAX_TARGETS_AGE_MS) };
    }
    return this.#found.targets;
  }

  get #isShortOfEntries(): boolean {
    return this.#conntrack.explainsFailures || this.#conntrack.blocksClients;
  }

  /** The list must be ready when a full conntrack table makes this host yield. */
  async #listSelfContained(): Promise<void> {
    this.#updateSelfContained(await this.#findTargets([]));
    this.#publish();
  }

  #updateSelfContained({ listed }: Targets): void {
    const lacksPods = this.#tests.some(({ verdict }) => isAboutPods(verdict.state));
    const kept =
      lacksPods || this.#isShortOfEntries ? listed?.selfContainedVips().filter(this.#options.canKeep) : [];
    if (kept !== undefined) this.#selfContainedVips = kept.slice(0, SETS.selfContainedVips.max);
  }

  #updateVipsWithoutEndpoints({ listed }: Targets): void {
    const hasRules = (ip: Ip) =>
      this.#tests.some(({ family, proxy }) => family === familyOf(ip) && !proxy.hasLostRules);
    const vips = this.#outage.vipsWithoutEndpoints(listed?.endpoints)?.filter(this.#options.canKeep);
    // Without the API server, this host would not learn that a Service has a pod again.
    const kept = this.#options.isApiServerLost() ? [] : (vips ?? this.#vipsWithoutEndpoints).filter(hasRules);
    this.#vipsWithoutEndpoints = kept.slice(0, SETS.vipsWithoutEndpoints.max);
  }

  #current() {
    const [forwardingV4, forwardingV6] = this.#tests.map(({ verdict }) => verdict.state);
    const [lastTestV4, lastTestV6] = this.#tests.map(({ verdict }) => verdict.result);
    const proxies = this.#tests.map(({ proxy }) => proxy.result);
    const hasPassed = this.#tests.some(({ verdict }) => verdict.hasPassed);
    const ofProbe = this.probeFacts.facts;
    const selfContainedVips = new Set([...(ofProbe.selfContainedVips ?? []), ...this.#selfContainedVips]);
    const facts: OwnFacts = {
      ...ofProbe,
      forwardingV4,
      forwardingV6,
      lastTestV4,
      lastTestV6,
      kubeProxy: this.#outage.fact,
      hasServiceProxy: proxies.includes('present') && !proxies.includes('missing'),
      isNonNode: this.#isNonNode,
      unreachedPods: this.#tests.flatMap(({ pods }) => pods.unreachedPods.map(subjectOf)),
      reachedPods: this.#witness.reachedPods,
      selfContainedVips: [...selfContainedVips].slice(0, SETS.selfContainedVips.max),
      vipsWithoutEndpoints: this.#vipsWithoutEndpoints,
      hasFailedBootTest: this.#boot.hasJustTimedOut && !hasPassed,
      ...this.#conntrack.facts(this.#selfContainedVips),
    };
    return { isBooting: !this.#boot.isOver, lacksProxy: this.#kubeProxy.lacksProxy, facts };
  }

  #publish(): void {
    if (this.#stopPolling === undefined) return;
    const [before, current] = [this.#published, this.#current()];
    this.#published = current;
    const hasNewFault = ({ family }: FamilyTest) =>
      faultOf(forwardingOf(this.facts, family)) !== faultOf(forwardingOf(before.facts, family));
    if (this.#tests.some(hasNewFault)) this.#options.logger.problemsChanged();
    if (before.lacksProxy !== current.lacksProxy) this.#options.onProxyChange();
    if (before.isBooting !== current.isBooting || !isDeepStrictEqual(before.facts, current.facts))
      this.#options.onChange();
  }

  #faultTextOf({ family, proxy }: FamilyTest): string | undefined {
    const fault = faultOf(forwardingOf(this.facts, family));
    const sysctls = proxy.linksWithoutForwarding.map((link) => `net.ip${family}.conf.${link}.forwarding`);
    const detail = fault === 'no-ip-forwarding' && sysctls.length > 0 ? ` (${sysctls.join(', ')})` : '';
    return fault && `${faultText(fault, family)}${detail}`;
  }
}
