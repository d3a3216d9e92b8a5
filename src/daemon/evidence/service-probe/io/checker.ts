/** Runs this host's checks of itself, after a change and at rest, and passes their verdict on to placement. */

import { isSameList } from '../../../../lib/comparison.ts';
import { fairOrder, namespaceOf } from '../../../../lib/fair-share.ts';
import { type Family, familyOf, type Ip } from '../../../../lib/ip.ts';
import { valuesOf } from '../../../../lib/reuse/listed-map.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../../../lib/time.ts';
import { type OwnFacts, SETS } from '../../../../placement/facts/facts.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import { runInSlices } from '../../../../sys/time-slices.ts';
import type { FeatureHost } from '../../../controllers/feature.ts';
import type { ProbeVerdict } from '../../forwarding-test/saved-forwarding.ts';
import { ChangedPorts } from '../changed-ports.ts';
import { Checks, type FailingPort, type Round, type RoundResult } from '../checks.ts';
import { type Failure, failureProblem, subjectOf } from '../failures.ts';
import { hostVerdict } from '../host-verdict.ts';
import type { Targets } from '../targets.ts';
import type { ServicePortAt } from '../types.ts';
import type { HostProbes } from './host-probes.ts';

/** Changes are collected for this long, so that a burst costs one comparison, and a failover none. */
const COLLECT_MS = 1_000;
/** At rest, one port has its turn in this time. */
export const TURN_MS = 5_000;
/** A suspicion gives this many other ports their turn, to tell a broken host from a broken Service. */
const SWEEP_PORTS = 16;
/** Less than `PATIENCE_MS`, so that a sweep precedes each verdict. */
const SWEEP_EVERY_MS = 8_000;
/** How long the previous process's verdict stands without an answer. By then, this one has its own. */
export const INHERITED_MS = 30_000;
const PASSED: RoundResult = { kind: 'passed' };

export type CheckerOptions = Pick<
  FeatureHost,
  | 'config'
  | 'services'
  | 'endpointSlices'
  | 'election'
  | 'probeVerdict'
  | 'gossipMeta'
  | 'event'
  | 'logger'
  | 'now'
> & { readonly targets: Targets; readonly probes: Pick<HostProbes, 'compare'> };

export class Checker {
  readonly #options: CheckerOptions;
  readonly #checks = new Checks();
  readonly #changedPorts: ChangedPorts;
  readonly #timer = new DeadlineTimer(() => this.#onTimer());
  #compareAt = NEVER;
  #comparedAt = NEVER;
  #isComparing = false;
  /** NEVER until this host has gossip. */
  #turnAt = NEVER;
  #sweepAt = instant(0);
  readonly #answeredAt: Record<Family, Instant> = { v4: instant(0), v6: instant(0) };
  /** Without it, a routed VIP would return to a broken host at each restart of lbd. */
  #inherited: (ProbeVerdict & { readonly until: Instant }) | undefined;
  #failing: readonly FailingPort[] = [];
  /** The gossiped failures, by their subject. */
  #reported: ReadonlyMap<string, ServicePortAt & Failure> = new Map();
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
    const { election, now, probeVerdict } = this.#options;
    if (this.#compareAt !== NEVER || election() === undefined) return;
    this.#compareAt = after(now(), COLLECT_MS);
    if (this.#turnAt === NEVER) {
      this.#turnAt = after(now(), TURN_MS);
      this.#inherited = { ...probeVerdict.get(), until: after(now(), INHERITED_MS) };
    }
    this.#armTimer();
  }

  check(port: ServicePortAt): void {
    this.#checks.begin(port);
    this.#armTimer();
  }

  close(): void {
    this.#isClosed = true;
    this.#timer.close();
  }

  #armTimer(): void {
    this.#timer.set(
      earliest(this.#isComparing ? NEVER : this.#compareAt, this.#turnAt, this.#checks.deadline()),
    );
  }

  #onTimer(): void {
    const now = this.#options.now();
    if (now >= this.#compareAt && !this.#isComparing) void this.#compare();
    if (now >= this.#turnAt) this.#takeTurn(now);
    for (const round of this.#checks.startRounds(now)) void this.#run(round);
    this.#armTimer();
  }

  #takeTurn(now: Instant): void {
    this.#turnAt = after(now, TURN_MS);
    if (this.#inherited !== undefined && now >= this.#inherited.until) this.#inherited = undefined;
    for (const ip of this.#inherited?.vips ?? [])
      for (const port of this.#options.targets.judgedPortsAt(ip)) this.#checks.begin(port);
    // Failing ports are probed all the time, so more of them would only add load.
    if (this.#failing.length < SETS.unservedVips.max) this.#beginNext(1);
    // VIPs come and go while the same ports fail.
    this.#judge();
  }

  #beginNext(count: number, family?: Family): void {
    const idle = this.#options.targets.portsInTurn(family).filter((port) => !this.#checks.has(port));
    for (const port of idle.take(count)) this.#checks.begin(port);
  }

  async #compare(): Promise<void> {
    const { services, endpointSlices, election, targets } = this.#options;
    this.#compareAt = NEVER;
    // A host that takes no part need not follow the changes. If it ever does, it compares with the last lists that it saw.
    if (!targets.takesPart) return;
    this.#isComparing = true;
    this.#comparedAt = this.#options.now();
    await runInSlices(
      this.#changedPorts.update({
        services: valuesOf(services()),
        slices: valuesOf(endpointSlices()),
        planned: targets.plan?.addresses ?? [],
        claims: election()?.ownership.claims().list() ?? [],
      }),
    );
    this.#isComparing = false;
    this.#armTimer();
  }

  async #run(round: Round): Promise<void> {
    const result = await this.#probe(round);
    if (this.#isClosed) return;
    const now = this.#options.now();
    this.#checks.finishRound(round, result, now);
    const isNewSuspicion = result.kind === 'unanswered' && result.controlAnswers > 0 && round.probes > 1;
    if (isNewSuspicion && now >= this.#sweepAt) {
      this.#sweepAt = after(now, SWEEP_EVERY_MS);
      this.#beginNext(SWEEP_PORTS, familyOf(round.port.ip));
    }
    if (this.#checks.failing !== this.#failing) this.#report();
    this.#armTimer();
  }

  async #probe({ port, number, isSuspect, probes: count }: Round): Promise<RoundResult> {
    const { targets, probes } = this.#options;
    const target = targets.targetOf(port);
    if (!target.ok) return PASSED;
    const comparison = targets.comparisonFor(target.value, number);
    // A suspicion outlasts a restart of the control's lbd.
    if (!comparison?.isFair) return isSuspect ? { kind: 'unanswered', controlAnswers: 0 } : PASSED;
    // Some switches drop replies from a VIP unless they come from its owner. So the owner's answers begin no suspicion of a standby.
    const { kind, owner } = target.value.vip;
    const isAlike = kind !== 'layer2' || comparison.control.name !== owner;
    const hasControl = isAlike || isSuspect || this.#inherited?.vips.includes(port.ip) === true;
    const { isAnswered, controlAnswers } = await probes.compare(comparison, count, number > 0 && hasControl);
    if (!isAnswered) return { kind: 'unanswered', controlAnswers, isConclusive: comparison.isConclusive };
    this.#recordAnswer(port.ip);
    return PASSED;
  }

  #recordAnswer(ip: Ip): void {
    const family = familyOf(ip);
    this.#answeredAt[family] = this.#options.now();
    this.#inherited &&= {
      ...this.#inherited,
      vips: this.#inherited.vips.filter((each) => each !== ip),
      families: this.#inherited.families.filter((each) => each !== family),
    };
    const { vips, families } = this.#options.probeVerdict.get();
    if (families.includes(family) || vips.includes(ip)) this.#judge();
  }

  #judge(): void {
    if (this.#isClosed) return;
    const { targets, probeVerdict } = this.#options;
    const own = hostVerdict({
      failing: this.#failing,
      answeredAt: this.#answeredAt,
      vips: targets.plan?.addresses ?? [],
      canJudge: (ip) => targets.judgedPortsAt(ip).length > 0,
      hasAllPods: (ip) => targets.hasAllPods(ip),
      needsDoubt: (ip) => {
        const vip = targets.vipAt(ip);
        return vip?.kind !== 'layer2' || vip.isServedHere;
      },
    });
    const { vips = [], families = [], sparedVips = [] } = this.#inherited ?? {};
    probeVerdict.set({
      vips: [...new Set([...own.vips, ...vips])].slice(0, SETS.unservedVips.max),
      families: [...new Set([...own.families, ...families])],
      sparedVips: [...new Set([...own.sparedVips, ...(families.length > 0 ? sparedVips : [])])].slice(
        0,
        SETS.selfContainedVips.max,
      ),
    });
  }

  #report(): void {
    const previous = this.#reported;
    this.#failing = this.#checks.failing;
    this.#judge();
    const failures = this.#failing.map((port) => ({ ...port, host: this.#options.config.host.name }));
    const ofServices = new Map(failures.map((failure) => [subjectOf(failure), failure]));
    const inTurn = fairOrder(ofServices, ([, { service }]) => namespaceOf(service));
    this.#reported = new Map(inTurn.slice(0, SETS.failedProbes.max));
    if (isSameList([...previous.keys()], [...this.#reported.keys()])) return;
    for (const [subject, port] of this.#reported) if (!previous.has(subject)) this.#announce(port);
    this.#options.gossipMeta();
  }

  #announce(failure: ServicePortAt & Failure): void {
    const { services, event, logger } = this.#options;
    const { service: key, ip, port, host } = failure;
    logger.warn({ service: key, ip, port, member: host }, 'service.probe-failed');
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
