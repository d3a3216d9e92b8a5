import { faultOf, forwardingOf } from '../../../election/facts/forwarding.ts';
import type { Family, Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { type FamilyTargets, type ProbeTarget, subjectOf } from './probe-targets.ts';
import { MAX_PROBES, type Prober, sampleOf } from './probes.ts';
import type { Round, Verdict } from './verdict.ts';
import { isReachedByWitness, type Members, provenPeers } from './witness.ts';

/** How long a failing host stays so without targets, so that a restart of the only pod brings no VIP back to it. */
export const KEEP_FAILURE_MS = 300_000;

export type PodTestOptions = {
  readonly now: () => Instant;
  /** Describes the kernel's route to a pod; undefined if there is none but the default route. Sends no packet. */
  readonly routeTo: (ip: Ip) => Promise<string | undefined>;
};

/** Tests in one IP family whether this host reaches pods. */
export class PodTest {
  readonly #family: Family;
  readonly #options: PodTestOptions;
  readonly #verdict: Verdict;
  /** The pod whose route stands for all routes to other nodes. After a restart without the API server, it is the only target. */
  watchedPod: ProbeTarget | undefined;
  /** The pods that this host asks its witnesses to try. They change only when one is gone, because each change is gossiped. */
  unreachedPods: readonly ProbeTarget[] = [];
  /** The targets on other nodes that are not dead. */
  #remotePods: readonly ProbeTarget[] = [];
  #route: string | undefined;
  #hadRoute = false;
  /** When a round last failed while another host was proven. Cleared when the route changes. */
  #failedAt: Instant | undefined;

  constructor(family: Family, options: PodTestOptions, verdict: Verdict) {
    this.#family = family;
    this.#options = options;
    this.#verdict = verdict;
  }

  /** Reads the kernel, and resolves with the things whose change calls for a round. */
  async look(targets: FamilyTargets | undefined, members: Members): Promise<readonly unknown[]> {
    const previous = { pod: this.watchedPod, route: this.#route };
    const pods = targets?.remotePods ?? (previous.pod ? [previous.pod] : []);
    this.#remotePods = pods.filter(({ node }) => members.goneNodes.get(node) !== 'silent');
    const current =
      this.#remotePods.find(({ ip }) => ip === previous.pod?.ip) ?? sampleOf(this.#remotePods, 1)[0];
    await this.#watch(current ?? (this.#verdict.state === 'no-pods' ? previous.pod : undefined));
    if (this.watchedPod?.ip === previous.pod?.ip && this.#route !== previous.route) {
      this.#verdict.sign(this.#options.now());
      this.#failedAt = undefined;
    }
    const evidence = this.#verdict.failedRounds > 0 && this.#evidence(members);
    return [
      this.#route !== undefined,
      this.#remotePods.length > 0 ? 'remote' : targets?.sparePods.length === 0,
      evidence && { ...evidence, confirmed: evidence.confirmed.length },
    ];
  }

  async run(targets: FamilyTargets | undefined, members: Members, prober: Prober): Promise<Round> {
    const { confirmed, hasStandby, isOthersFault } = this.#evidence(members);
    const { outcome, reached } = await prober(this.#remotePods, confirmed);
    if (outcome === 'inconclusive') return { kind: outcome };
    if (outcome === 'blocked') return { kind: 'untested' };
    if (outcome === 'accepted') {
      await this.#watch(reached[0]);
      return { kind: 'passed' };
    }
    if (outcome === 'none' || isOthersFault) return this.#trySpares(targets, prober);
    if (hasStandby) this.#failedAt = this.#options.now();
    // Without a proven host no VIP can move, so a lost route is enough to report the failure. A CNI also removes the route to a node
    // that has shut down.
    const hasLostRoute =
      this.#hadRoute && this.#route === undefined && !members.goneNodes.has(this.watchedPod?.node ?? '');
    return {
      kind: 'failed',
      fault: 'no-pods',
      isConfirmed: hasStandby ? confirmed.length > 0 : hasLostRoute,
      hasStandby,
    };
  }

  /** Updates `unreachedPods` after a round. */
  askWitnesses(isInDoubt: boolean): void {
    const pods = isInDoubt ? this.#remotePods : [];
    const current = this.#currentRequests(pods);
    this.unreachedPods = current.length >= Math.min(MAX_PROBES, pods.length) ? current : sampleOf(pods);
  }

  #currentRequests(pods: readonly ProbeTarget[]): readonly ProbeTarget[] {
    const subjects = new Set(pods.map(subjectOf));
    return this.unreachedPods.filter((pod) => subjects.has(subjectOf(pod)));
  }

  async #watch(pod: ProbeTarget | undefined): Promise<void> {
    this.watchedPod = pod;
    this.#route = pod && (await this.#options.routeTo(pod.ip));
    this.#hadRoute ||= this.#route !== undefined;
  }

  /** What the other hosts say about a failure of this one. */
  #evidence({ peers }: Members) {
    const witnesses = provenPeers(peers, this.#family);
    const hasRoute = this.#route !== undefined;
    const failingNodes = new Set(
      peers.flatMap(({ node, facts }) => (faultOf(forwardingOf(facts, this.#family)) ? node : [])),
    );
    const isFailing = this.#verdict.state === 'no-pods';
    return {
      hasStandby: witnesses.length > 0,
      confirmed: this.#currentRequests(this.#remotePods).filter((pod) =>
        isReachedByWitness(pod, witnesses, hasRoute),
      ),
      // A broken tunnel fails in both directions, so the pods of a failing host say nothing about this one.
      isOthersFault: hasRoute && !isFailing && this.#remotePods.every(({ node }) => failingNodes.has(node)),
    };
  }

  async #trySpares(targets: FamilyTargets | undefined, prober: Prober): Promise<Round> {
    const { state } = this.#verdict;
    const hasJustFailed =
      this.#failedAt !== undefined && this.#options.now() < after(this.#failedAt, KEEP_FAILURE_MS);
    if (state === 'no-pods' && hasJustFailed) return { kind: 'inconclusive' };
    // A process that starts without the API server has no reason to doubt the result of the previous one.
    if (targets === undefined) return { kind: state === 'proven' ? 'passed' : 'untested' };
    const { outcome } = await prober(targets.sparePods);
    if (outcome === 'inconclusive') return { kind: outcome };
    return { kind: outcome === 'accepted' ? 'passed' : 'untested' };
  }
}
