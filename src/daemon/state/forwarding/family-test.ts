import { faultOf } from '../../../election/facts/forwarding.ts';
import type { Family, Ip } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import { type FamilyTargets, type ProbeTarget, subjectOf } from './probe-targets.ts';
import { type Connect, MAX_PROBES, type ProbeResult, probe, sampleOf } from './probes.ts';
import type { ProxyWatch } from './proxy-watch.ts';
import type { SavedFamily } from './saved-forwarding.ts';
import { type Round, Verdict } from './verdict.ts';
import { isReachedByWitness, type Peer, provenPeers } from './witness.ts';

/** How often lbd queries a kube-proxy whose rules it cannot see, as with iptables-legacy. */
const BLIND_QUERY_EVERY_MS = 5_000;

export type FamilyTestOptions = {
  readonly now: () => Instant;
  readonly connect: Connect;
  /** Whether the kernel has the rules or links of a Service proxy. Sends no packet. */
  readonly seesProxyRules: (family: Family, isKubeProxyAbsent: boolean) => Promise<boolean>;
  /** The mode that kube-proxy last reported. */
  readonly proxyMode: () => string | undefined;
  /** Describes the kernel's route to a pod; undefined if there is none but the default route. Sends no packet. */
  readonly routeTo: (ip: Ip) => Promise<string | undefined>;
};

export type FamilyInputs = {
  /** The targets on live nodes; undefined until the API server has listed them. */
  readonly targets: FamilyTargets | undefined;
  readonly peers: readonly Peer[];
  /** Further things whose change calls for a test. */
  readonly signs: readonly unknown[];
};

/** Tests in one IP family whether this host has a Service proxy and reaches pods. It connects only after a sign of change. */
export class FamilyTest {
  readonly family: Family;
  readonly verdict: Verdict;
  readonly #options: FamilyTestOptions;
  readonly #kubeProxy: ProxyWatch;
  /** The state of the Service proxy in the last round. */
  proxy: 'present' | 'missing' | 'unknown' = 'unknown';
  #proxyEvidence: SavedFamily['proxyEvidence'];
  /** The pods that this host asks its witnesses to try. They change only when one is gone, because each change is gossiped. */
  unreachedPods: readonly ProbeTarget[] = [];
  /** The pod whose route stands for all routes to other nodes. */
  #watched: { readonly pod: ProbeTarget; readonly route: string | undefined } | undefined;
  #hadRoute = false;
  #lastSigns = '';

  constructor(
    family: Family,
    options: FamilyTestOptions,
    kubeProxy: ProxyWatch,
    saved: SavedFamily,
    isSameBoot: boolean,
  ) {
    this.family = family;
    this.#options = options;
    this.#kubeProxy = kubeProxy;
    this.verdict = new Verdict(isSameBoot ? saved.state : undefined, options.now());
    this.#proxyEvidence = saved.proxyEvidence;
    if (isSameBoot && saved.proxyEvidence !== undefined)
      this.proxy = saved.state === 'no-proxy' ? 'missing' : 'present';
  }

  get saved(): SavedFamily | undefined {
    const [{ state }, proxyEvidence] = [this.verdict, this.#proxyEvidence];
    return (state ?? proxyEvidence) && { state, proxyEvidence };
  }

  /** Makes the state unknown, because the host has nothing to forward in this family. */
  suspend(): void {
    this.verdict.record({ kind: 'untested' }, this.#options.now());
    [this.proxy, this.unreachedPods, this.#lastSigns] = ['unknown', [], ''];
  }

  /** Looks for signs, and makes a round of tests if one is due. */
  async advance({ targets, peers, signs }: FamilyInputs): Promise<void> {
    const { now, seesProxyRules } = this.#options;
    const { verdict } = this;
    const seesRules = await seesProxyRules(this.family, this.#kubeProxy.isAbsent);
    if (!seesRules && this.#kubeProxy.hasProxy) await this.#kubeProxy.refresh(BLIND_QUERY_EVERY_MS);
    await this.#watchRoute(targets?.remotePods ?? []);
    const witnesses = provenPeers(peers, this.family);
    const confirmed = this.unreachedPods.filter((pod) => isReachedByWitness(pod, witnesses, this.#hasRoute));
    const allSigns = JSON.stringify([
      signs,
      [seesRules, this.#kubeProxy.isAbsent, this.#hasRoute],
      Object.values(targets ?? {}).map(({ length }) => length > 0),
      verdict.failedRounds > 0 && [confirmed.length > 0, witnesses.length > 0],
      this.proxy !== 'present' && hasProxyElsewhere(peers),
    ]);
    if (allSigns !== this.#lastSigns) verdict.sign(now());
    this.#lastSigns = allSigns;
    if (now() < verdict.dueAt) return;
    const round =
      (await this.#testProxy(seesRules, targets?.nodePorts ?? [], peers)) ??
      (await this.#testPods(targets, confirmed, witnesses.length > 0));
    verdict.record(round, now());
    this.#askWitnesses(verdict.isInDoubt && this.proxy !== 'missing' ? (targets?.remotePods ?? []) : []);
  }

  get #hasRoute(): boolean {
    return this.#watched?.route !== undefined;
  }

  async #watchRoute(pods: readonly ProbeTarget[]): Promise<void> {
    const previous = this.#watched;
    const same = pods.find(({ ip }) => ip === previous?.pod.ip);
    const pod = same ?? sampleOf(pods, 1)[0];
    this.#watched = pod && { pod, route: await this.#options.routeTo(pod.ip) };
    this.#hadRoute ||= this.#hasRoute;
    if (same !== undefined && previous?.route !== this.#watched?.route)
      this.verdict.sign(this.#options.now());
  }

  /** Resolves with the result of the round, or with undefined if the pods decide it. */
  async #testProxy(
    seesRules: boolean,
    nodePorts: readonly ProbeTarget[],
    peers: readonly Peer[],
  ): Promise<Round | undefined> {
    const outcome = seesRules ? 'accepted' : (await this.#probeSparingly(nodePorts)).outcome;
    if (outcome === 'inconclusive') return { kind: outcome };
    if (outcome === 'accepted') {
      [this.proxy, this.#proxyEvidence] = ['present', seesRules ? 'rules' : 'node-port'];
      return undefined;
    }
    await this.#kubeProxy.refresh(0);
    const hasStandby = hasProxyElsewhere(peers);
    this.proxy = this.#isProxyMissing(outcome === 'failed', hasStandby) ? 'missing' : 'unknown';
    return this.proxy === 'missing'
      ? { kind: 'failed', fault: 'no-proxy', isConfirmed: true, hasStandby }
      : undefined;
  }

  /** Judges a host on which lbd sees no rules. That alone proves nothing, because it cannot see those of every proxy. */
  #isProxyMissing(areNodePortsClosed: boolean, hasStandby: boolean): boolean {
    const { isAbsent, hasProxy } = this.#kubeProxy;
    const wasMissing = faultOf(this.verdict.state) === 'no-proxy';
    if (this.#proxyEvidence === 'rules') return isAbsent || areNodePortsClosed;
    if (isAbsent && (wasMissing || (hasProxy && this.#options.proxyMode() === 'nftables'))) return true;
    // Crashed pods close NodePorts too. So they say nothing about another proxy than kube-proxy, once it has worked.
    return isAbsent && areNodePortsClosed && hasStandby && (hasProxy || this.#proxyEvidence === undefined);
  }

  async #testPods(
    targets: FamilyTargets | undefined,
    confirmed: readonly ProbeTarget[],
    hasStandby: boolean,
  ): Promise<Round> {
    // A process that starts without the API server keeps the saved result for the pods.
    if (targets === undefined)
      return { kind: this.verdict.state === 'no-proxy' ? 'untested' : 'inconclusive' };
    const { remotePods, sparePods } = targets;
    const { outcome, reached } = await this.#probeSparingly(
      remotePods.length > 0 ? remotePods : sparePods,
      confirmed,
    );
    const [pod] = reached;
    if (pod !== undefined) {
      if (remotePods.length > 0) this.#watched = { pod, route: await this.#options.routeTo(pod.ip) };
      return { kind: 'passed' };
    }
    if (outcome === 'inconclusive') return { kind: outcome };
    if (outcome === 'blocked' || remotePods.length === 0) return { kind: 'untested' };
    // Without a proven host no VIP can move, so a lost route is enough to report the failure.
    const isConfirmed = hasStandby ? confirmed.length > 0 : this.#hadRoute && !this.#hasRoute;
    return { kind: 'failed', fault: 'no-pods', isConfirmed, hasStandby };
  }

  /** Tries a sample that includes `required`. A host whose last round has not failed tries one target first, which is usually enough. */
  async #probeSparingly(
    targets: readonly ProbeTarget[],
    required: readonly ProbeTarget[] = [],
  ): Promise<ProbeResult> {
    const { connect } = this.#options;
    const subjects = new Set(required.map(subjectOf));
    const others = sampleOf(targets.filter((target) => !subjects.has(subjectOf(target))));
    const sample = [...required, ...others].slice(0, MAX_PROBES);
    if (this.verdict.failedRounds > 0 || sample.length <= 1) return probe(sample, connect);
    const first = await probe(sample.slice(0, 1), connect);
    return first.outcome === 'accepted' ? first : probe(sample.slice(1), connect);
  }

  #askWitnesses(pods: readonly ProbeTarget[]): void {
    const subjects = new Set(pods.map(subjectOf));
    const current = this.unreachedPods.filter((pod) => subjects.has(subjectOf(pod)));
    const isComplete = current.length >= Math.min(MAX_PROBES, pods.length);
    this.unreachedPods = isComplete ? current : sampleOf(pods);
  }
}

function hasProxyElsewhere(peers: readonly Peer[]): boolean {
  return peers.some(({ facts }) => facts.hasServiceProxy);
}
