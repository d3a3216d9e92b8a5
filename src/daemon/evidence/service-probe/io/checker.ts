/** Runs the daemon's checks, and gossips those that fail. At rest it has no timer. */

import { isSameList } from '../../../../lib/comparison.ts';
import { fairOrder, namespaceOf } from '../../../../lib/fair-share.ts';
import { valuesOf } from '../../../../lib/reuse/listed-map.ts';
import { after, earliest, NEVER } from '../../../../lib/time.ts';
import { type OwnFacts, SETS } from '../../../../placement/facts/facts.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import { runInSlices } from '../../../../sys/time-slices.ts';
import type { FeatureHost } from '../../../controllers/feature.ts';
import { ChangedPorts } from '../changed-ports.ts';
import { type CheckedPort, Checks, type Round, type RoundResult } from '../checks.ts';
import { whyNotHost } from '../exclusions.ts';
import { failureProblem, subjectOf } from '../failures.ts';
import type { Targets } from '../targets.ts';
import type { HostProbes } from './host-probes.ts';

/** Changes are collected for this long, so that a burst costs one comparison, and a failover none. */
const COLLECT_MS = 1_000;
const PASSED: RoundResult = { kind: 'passed' };

export type CheckerOptions = Pick<
  FeatureHost,
  'services' | 'endpointSlices' | 'election' | 'peers' | 'gossipMeta' | 'event' | 'logger' | 'now'
> & { readonly targets: Targets; readonly probes: Pick<HostProbes, 'through'> };

export class Checker {
  readonly #options: CheckerOptions;
  readonly #checks = new Checks();
  readonly #changedPorts: ChangedPorts;
  readonly #timer = new DeadlineTimer(() => this.#onTimer());
  #compareAt = NEVER;
  #comparedAt = NEVER;
  #isComparing = false;
  #failing: readonly CheckedPort[] = [];
  /** The gossiped failures, by their subject. */
  #reported: ReadonlyMap<string, CheckedPort> = new Map();
  #isClosed = false;

  constructor(options: CheckerOptions) {
    this.#options = options;
    this.#changedPorts = new ChangedPorts({
      vipAt: (ip) => options.targets.vipAt(ip),
      serviceOf: (key) => options.services().get(key),
      request: (port) => this.#checks.request(port, this.#comparedAt),
    });
  }

  get facts(): OwnFacts {
    return { failedProbes: [...this.#reported.keys()] };
  }

  /** Call this when Services, endpoints, owners or hosts may have changed. */
  onChange(): void {
    if (this.#compareAt !== NEVER || this.#options.election() === undefined) return;
    this.#compareAt = after(this.#options.now(), COLLECT_MS);
    this.#armTimer();
  }

  close(): void {
    this.#isClosed = true;
    this.#timer.close();
  }

  #armTimer(): void {
    this.#timer.set(earliest(this.#isComparing ? NEVER : this.#compareAt, this.#checks.deadline()));
  }

  #onTimer(): void {
    const now = this.#options.now();
    if (now >= this.#compareAt && !this.#isComparing) void this.#compare();
    for (const round of this.#checks.startRounds(now)) void this.#run(round);
    this.#armTimer();
  }

  async #compare(): Promise<void> {
    const { services, endpointSlices, election, peers, targets } = this.#options;
    this.#compareAt = NEVER;
    const hosts = peers().running.filter((peer) => whyNotHost(peer) === undefined);
    // A host that takes no part need not follow the changes. If it ever does, it compares with the last lists that it saw.
    if (!hosts.some(({ isSelf }) => isSelf)) return;
    this.#isComparing = true;
    this.#comparedAt = this.#options.now();
    await runInSlices(
      this.#changedPorts.update({
        services: valuesOf(services()),
        slices: valuesOf(endpointSlices()),
        planned: targets.plan?.addresses ?? [],
        claims: election()?.ownership.claims().list() ?? [],
        hosts,
      }),
    );
    this.#isComparing = false;
    this.#armTimer();
  }

  async #run(round: Round): Promise<void> {
    const result = await this.#probe(round);
    if (this.#isClosed) return;
    this.#checks.finishRound(round, result, this.#options.now());
    if (this.#checks.failing !== this.#failing) this.#report();
    this.#armTimer();
  }

  async #probe({ port, number, isSuspect, probes: count }: Round): Promise<RoundResult> {
    const { targets, probes, peers } = this.#options;
    const found = targets.targetOf(port);
    if (!found.ok || found.value.vip.owner !== port.owner) return PASSED;
    const target = found.value;
    const unanswered = (controlAnswers: number): RoundResult => ({
      kind: 'unanswered',
      controlAnswers,
      mayWarn: targets.plan?.wanted.isFresh === true,
    });
    const owner = peers().get(port.owner);
    const controls = targets.controlsOf(target);
    const control = controls[number % controls.length];
    // A suspicion outlasts a restart of the owner's or the control's lbd.
    if (owner === undefined || control === undefined || !targets.pathThrough(owner, target).ok)
      return isSuspect ? unanswered(0) : PASSED;
    const [ofOwner, ofControl] = await Promise.all([
      probes.through(owner, target, count),
      number === 0 ? undefined : probes.through(control, target, count),
    ]);
    // The owner passes no probe on to another host, so any MAC may deliver its answer.
    if (ofOwner.ok && ofOwner.value.answered + ofOwner.value.foreign > 0) return PASSED;
    return unanswered(ofOwner.ok && ofControl?.ok ? ofControl.value.answered : 0);
  }

  #report(): void {
    const previous = this.#reported;
    this.#failing = this.#checks.failing;
    const ofServices = new Map(this.#failing.map((port) => [subjectOf(port), port]));
    const inTurn = fairOrder(ofServices, ([, { service }]) => namespaceOf(service));
    this.#reported = new Map(inTurn.slice(0, SETS.failedProbes.max));
    if (isSameList([...previous.keys()], [...this.#reported.keys()])) return;
    for (const [subject, port] of this.#reported) if (!previous.has(subject)) this.#announce(port);
    this.#options.gossipMeta();
  }

  #announce(failure: CheckedPort): void {
    const { services, event, logger } = this.#options;
    const { service: key, ip, port, owner } = failure;
    logger.warn({ service: key, ip, port, member: owner }, 'service.probe-failed');
    const service = services().get(key);
    if (service === undefined) return;
    const { namespace, name, uid } = service;
    const note = failureProblem(failure).text;
    event({
      service: { namespace, name, uid },
      type: 'Warning',
      reason: 'ProbeFailed',
      action: 'Announce',
      note,
    });
  }
}
