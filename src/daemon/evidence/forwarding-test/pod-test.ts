import { isDeepStrictEqual } from 'node:util';
import type { Family } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { faultOf, forwardingOf, lastTestOf } from '../../../placement/facts/forwarding.ts';
import { type FamilyTargets, isSystemPod, type ProbeTarget, subjectOf } from './probe-targets.ts';
import { MAX_PROBES, type Network, type PodRoute, type Prober, proberOf, sampleOf } from './probes.ts';
import type { SavedFamily } from './saved-forwarding.ts';
import { KEEP_FAILURE_MS, type Round, type Verdict } from './verdict.ts';
import { type Members, type Peer, provenPeers } from './witness.ts';

export type PodTestOptions = Network & { readonly now: () => Instant };

/** Tests in one IP family whether this host reaches pods. */
export class PodTest {
  readonly #family: Family;
  readonly #options: PodTestOptions;
  readonly #verdict: Verdict;
  /** The pod whose route stands for all routes to other nodes. After a restart without the API server, it is the only target. */
  watchedPod: ProbeTarget | undefined;
  route: PodRoute | undefined;
  /** Whether pods are reached by routes of their own. Some CNIs use the default route. */
  hadRoute: true | undefined;
  /** The pods that this host asks its witnesses to try. They change only when one is gone, because each change is gossiped. */
  unreachedPods: readonly ProbeTarget[] = [];
  /** The targets on other nodes that are not dead. */
  #remotePods: readonly ProbeTarget[] = [];
  /** When a round last failed while another host could take the VIPs. Cleared when the route changes. */
  #failedAt: Instant | undefined;

  constructor(family: Family, options: PodTestOptions, verdict: Verdict) {
    this.#family = family;
    this.#options = options;
    this.#verdict = verdict;
  }

  /** Continues from the state that the previous process had in this boot. */
  resume({ pod, hadRoute }: SavedFamily): void {
    [this.watchedPod, this.hadRoute] = [pod, hadRoute];
  }

  /** Reads the kernel, and resolves with the things whose change calls for a round. */
  async look(targets: FamilyTargets | undefined, members: Members): Promise<readonly unknown[]> {
    const previous = { pod: this.watchedPod, route: this.route };
    const pods = targets?.remotePods ?? (previous.pod ? [previous.pod] : []);
    this.#remotePods = pods.filter(({ node }) => members.goneNodes.get(node) !== 'silent');
    const current =
      this.#remotePods.find(({ ip }) => ip === previous.pod?.ip) ?? sampleOf(this.#remotePods, 1)[0];
    await this.#watch(current ?? (this.#verdict.state === 'no-pods' ? previous.pod : undefined));
    if (this.watchedPod?.ip === previous.pod?.ip && !isDeepStrictEqual(this.route, previous.route)) {
      this.#verdict.sign(this.#options.now());
      this.#failedAt = undefined;
    }
    const evidence = this.#verdict.failedRounds > 0 && this.#evidence(targets, members);
    return [
      this.route !== undefined,
      this.#remotePods.length > 0 || [targets?.sparePods.length === 0, targets?.ownPods.length === 0],
      this.#isOthersFault(members),
      evidence && { ...evidence, confirmed: evidence.confirmed.length },
    ];
  }

  async run(targets: FamilyTargets | undefined, members: Members, prober: Prober): Promise<Round> {
    const { confirmed, ...evidence } = this.#evidence(targets, members);
    const { outcome, reached } = await prober(this.#remotePods, confirmed);
    if (outcome === 'inconclusive') return { kind: outcome };
    if (outcome === 'blocked') return blockedRound(this.#remotePods);
    if (outcome === 'accepted') {
      this.hadRoute = undefined;
      await this.#watch(reached[0]);
      return { kind: 'passed' };
    }
    if (outcome === 'none' || this.#isOthersFault(members)) return this.#runWithoutNeed(targets, prober);
    if (evidence.hasStandby) this.#failedAt = this.#options.now();
    const own = targets && (await this.#tryOwnPods(targets));
    const result = own === 'failed' || own === 'none' ? 'no-pods' : 'own-pods-only';
    return { kind: 'failed', fault: 'no-pods', result, ...evidence };
  }

  /** Updates `unreachedPods` after a round. */
  askWitnesses(isNeeded: boolean): void {
    const pods = isNeeded ? this.#remotePods : [];
    const current = this.#currentRequests(pods);
    const isUnchanged = current.length >= Math.min(MAX_PROBES, pods.length);
    this.unreachedPods = isUnchanged ? current : sampleOf(pods);
  }

  #currentRequests(pods: readonly ProbeTarget[]): readonly ProbeTarget[] {
    const subjects = new Set(pods.map(subjectOf));
    return this.unreachedPods.filter((pod) => subjects.has(subjectOf(pod)));
  }

  async #watch(pod: ProbeTarget | undefined): Promise<void> {
    this.watchedPod = pod;
    this.route = pod && (await this.#options.routeTo(pod.ip));
    if (this.route !== undefined) this.hadRoute = true;
  }

  /** What shows that a failure is this host's fault, and not that of the pods. */
  #evidence(targets: FamilyTargets | undefined, { peers, goneNodes }: Members) {
    const witnesses = provenPeers(peers, this.#family);
    const withAllPods = peers.filter(({ facts }) => lastTestOf(facts, this.#family) === 'own-pods-suffice');
    // No NetworkPolicy blocks a pod's own node, so that node is no witness.
    const witnessesOf = (pod: ProbeTarget) => witnesses.filter(({ node }) => node !== pod.node);
    const hasWitness = this.#remotePods.some((pod) => witnessesOf(pod).length > 0);
    // Two hosts have no witness. But if a Service's port fails here, and all pods are on the other host, a move can only help.
    const failsServicePort = this.#remotePods.some(({ isNeeded, isTcp }) => isNeeded && isTcp);
    const isConfirmed = (pod: ProbeTarget) =>
      (hasWitness || !failsServicePort ? witnessesOf(pod) : withAllPods).some(({ facts }) =>
        facts.reachedPods?.has(subjectOf(pod)),
      );
    const confirmed = this.#currentRequests(this.#remotePods).filter(isConfirmed);
    // A CNI also removes the route to a node that has shut down.
    const hasLostRoute = this.hadRoute === true && !this.route && !goneNodes.has(this.watchedPod?.node ?? '');
    const mayBePolicy = !hasLostRoute && targets?.hasOneTenant !== true && areOfOneTenant(confirmed);
    return {
      confirmed,
      isConfirmed: confirmed.length > 0 ? !mayBePolicy : hasLostRoute && !hasWitness,
      isSupported: confirmed.length > 0 || hasLostRoute,
      hasStandby: witnesses.length + withAllPods.length > 0,
      // Without a witness, only the pods' own node has reached them, as under any ordinary NetworkPolicy.
      unreachedTenant: mayBePolicy && hasWitness ? confirmed[0]?.namespace : undefined,
    };
  }

  /** A broken tunnel fails in both directions, so the pods of a failing host say nothing about this one. */
  #isOthersFault({ peers }: Members): boolean {
    const isFailing = ({ facts }: Peer) => faultOf(forwardingOf(facts, this.#family)) !== undefined;
    const failingNodes = new Set(peers.filter(isFailing).map(({ node }) => node));
    const hasOwnFault = this.route === undefined || this.#verdict.state === 'no-pods';
    return !hasOwnFault && this.#remotePods.every(({ node }) => failingNodes.has(node));
  }

  /** The round of a host that has no pod to reach on a working node. */
  async #runWithoutNeed(targets: FamilyTargets | undefined, prober: Prober): Promise<Round> {
    const { state, result: before } = this.#verdict;
    // A restart of the only pod must bring no VIP back to a failing host.
    const hasJustFailed =
      this.#failedAt !== undefined && this.#options.now() < after(this.#failedAt, KEEP_FAILURE_MS);
    if (state === 'no-pods' && hasJustFailed) return { kind: 'inconclusive' };
    const roundOf = (isProven: boolean, reachesOwnPods: boolean): Round => ({
      kind: isProven ? 'passed' : 'untested',
      result: reachesOwnPods ? 'own-pods-suffice' : undefined,
    });
    // A process that starts without the API server has no reason to doubt the result of the previous one.
    if (targets === undefined) return roundOf(state === 'proven', before === 'own-pods-suffice');
    const [own, { outcome: spare }] = await Promise.all([
      this.#tryOwnPods(targets),
      prober(targets.sparePods),
    ]);
    if (own === 'inconclusive' || spare === 'inconclusive') return { kind: 'inconclusive' };
    if (own === 'failed' && spare !== 'accepted')
      return { kind: 'failed', fault: 'no-pods', result: 'no-pods' };
    if (own === 'blocked' && spare !== 'accepted') return blockedRound(targets.ownPods);
    return roundOf(spare === 'accepted', own === 'accepted');
  }

  /** These connections do not cross the pod network, so they prove nothing. */
  async #tryOwnPods({ ownPods }: FamilyTargets) {
    return (await proberOf(this.#options, true)(ownPods)).outcome;
  }
}

function blockedRound(pods: readonly ProbeTarget[]): Round {
  return { kind: 'untested', result: 'blocked', blocksNeededPods: pods.some(({ isNeeded }) => isNeeded) };
}

/** One tenant can make its pods refuse one node. That must not move the VIPs of others (safety rule 14). */
function areOfOneTenant(pods: readonly ProbeTarget[]): boolean {
  return pods.every((pod) => !isSystemPod(pod) && pod.namespace === pods[0]?.namespace);
}
