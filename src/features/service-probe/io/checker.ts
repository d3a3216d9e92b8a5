/** Runs this host's checks of itself, and passes their verdict on to placement. */

import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import type { ProbeVerdict } from '../../../daemon/evidence/forwarding-test/saved-forwarding.ts';
import { fairOrder, namespaceOf } from '../../../lib/fair-share.ts';
import { type Family, familyOf } from '../../../lib/ip.ts';
import { after, earliest, instant, latest, NEVER } from '../../../lib/time.ts';
import { type OwnFacts, SETS } from '../../../placement/facts/facts.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { Checks, type FailingClients, type Round, type Verdicts } from '../checks.ts';
import { hostVerdict } from '../host-verdict.ts';
import { tcpPortOf } from '../port-records.ts';
import type { ServicePortAt } from '../types.ts';
import { Reports, type ReportsOptions } from './reports.ts';
import { type RoundOptions, runRound } from './round.ts';

/** While the host is in doubt for a whole IP family, one port has its turn in this time. */
export const TURN_MS = 5_000;
/** A suspicion gives this many other ports their turn, to tell a broken host from a broken Service. */
const SWEEP_PORTS = 16;
/** Less than `PATIENCE_MS`, so that a sweep precedes each verdict. */
const SWEEP_EVERY_MS = 8_000;
/** How long the previous process's verdict stands without an answer. By then, this one has its own. */
export const INHERITED_MS = 30_000;

export type CheckerOptions = Pick<FeatureHost, 'election' | 'probeVerdict'> & ReportsOptions & RoundOptions;

export class Checker {
  readonly #options: CheckerOptions;
  readonly #checks = new Checks();
  readonly #reports: Reports;
  readonly #timer = new DeadlineTimer(() => this.#onTimer());
  #hasStarted = false;
  /** NEVER while this host has no verdict. */
  #turnAt = NEVER;
  #sweepAt = instant(0);
  #sampleAt = instant(0);
  /** Without it, a routed VIP would return to a broken host at each restart of lbd. */
  #inherited: ProbeVerdict | undefined;
  #inheritedUntil = NEVER;
  #verdicts: Verdicts = this.#checks.verdicts;
  #isClosed = false;

  constructor(options: CheckerOptions) {
    this.#options = options;
    this.#reports = new Reports(options);
  }

  get facts(): OwnFacts {
    return this.#reports.facts;
  }

  /** Call this when this host may have got gossip. */
  start(): void {
    const { election, now, probeVerdict } = this.#options;
    if (this.#hasStarted || election() === undefined) return;
    this.#hasStarted = true;
    [this.#inherited, this.#inheritedUntil] = [probeVerdict.get(), after(now(), INHERITED_MS)];
    this.#turnAt = after(now(), TURN_MS);
    this.#armTimer();
  }

  /** Whether probes of this port can blame this host. Two hosts can compare a Local Service only if its pods are known to admit them. */
  canJudge(port: ServicePortAt): boolean {
    const { targets, records } = this.#options;
    const [probes, comparison] = [records.probesAt(tcpPortOf(port)), targets.comparisonAt(port)];
    return comparison !== undefined && probes !== 'refused' && (comparison.isFair || probes === 'work');
  }

  check(port: ServicePortAt): void {
    this.#checks.begin(port);
    this.#armTimer();
  }

  /** Call this whenever further clients have got no answer on the port. */
  hurry(port: ServicePortAt, clients: FailingClients): void {
    this.#checks.hurry(port, clients, this.#options.now());
    this.#armTimer();
  }

  /**
   * Lets ports of two namespaces speak for one that probes cannot judge. A suspicion brings in the others. Ports without a pod on this host
   * come first, because only they show a broken tunnel. Others than `preferred` may wake an application, so they are the last resort.
   */
  sample(family: Family, preferred: readonly ServicePortAt[], needsRemotePods: boolean): void {
    const now = this.#options.now();
    if (now < this.#sampleAt) return;
    this.#sampleAt = after(now, TURN_MS);
    const isRemote = (port: ServicePortAt) => this.#options.targets.hasOnlyRemotePods(port);
    const judged = () => preferred.values().filter((port) => this.canJudge(port));
    const choices = [
      judged().filter(isRemote),
      ...(needsRemotePods ? [this.#portsInTurn(family).filter(isRemote)] : []),
      judged(),
      this.#portsInTurn(family),
    ];
    const lists = choices.values().map((choice) => choice.take(SWEEP_PORTS).toArray());
    const ports = lists.find((list) => list.length > 0) ?? [];
    for (const port of fairOrder(ports, ({ service }) => namespaceOf(service)).slice(0, 2)) this.check(port);
  }

  close(): void {
    this.#isClosed = true;
    this.#timer.close();
  }

  #armTimer(): void {
    this.#timer.set(earliest(this.#turnAt, this.#checks.deadline()));
  }

  #onTimer(): void {
    if (this.#options.now() >= this.#turnAt) this.#takeTurn();
    for (const round of this.#checks.startRounds(this.#options.now())) void this.#run(round);
    this.#armTimer();
  }

  #takeTurn(): void {
    const { now, targets, records, probeVerdict } = this.#options;
    this.#turnAt = NEVER;
    if (now() >= this.#inheritedUntil) this.#inherited = undefined;
    for (const ip of this.#inherited?.vips ?? [])
      for (const port of targets.judgedPortsAt(ip)) this.#checks.begin(port);
    for (const port of this.#inherited?.outages ?? []) records.setProbes(tcpPortOf(port), 'work', now());
    // Failing ports are probed all the time, so more of them would only add load.
    if (this.#verdicts.failing.length < SETS.unservedVips.max)
      for (const family of probeVerdict.get().families) this.#beginNext(1, family);
    // VIPs come and go while the same ports fail.
    this.#judge();
  }

  #portsInTurn(family: Family): IteratorObject<ServicePortAt> {
    const { targets, records } = this.#options;
    return targets.portsInTurn(family).filter((port) => records.probesAt(tcpPortOf(port)) !== 'refused');
  }

  #beginNext(count: number, family: Family): void {
    const idle = this.#portsInTurn(family).filter((port) => !this.#checks.has(port));
    for (const port of idle.take(count)) this.#checks.begin(port);
  }

  async #run(round: Round): Promise<void> {
    const { port } = round;
    const wasSuspect = round.isSuspect || this.#inherited?.vips.includes(port.ip) === true;
    const result = await runRound(this.#options, round, wasSuspect);
    if (this.#isClosed) return;
    const now = this.#options.now();
    this.#checks.finishRound(round, result, now);
    if (result.kind === 'passed' && result.isAnswered) this.#recordAnswer(port);
    const isNewSuspicion = result.kind === 'unanswered' && result.controlAnswers > 0 && round.probes > 1;
    if (isNewSuspicion && now >= this.#sweepAt) {
      this.#sweepAt = after(now, SWEEP_EVERY_MS);
      this.#beginNext(SWEEP_PORTS, familyOf(port.ip));
    }
    if (this.#checks.verdicts !== this.#verdicts) {
      this.#verdicts = this.#checks.verdicts;
      this.#judge();
      this.#reports.update(this.#verdicts);
    }
    this.#armTimer();
  }

  #recordAnswer({ ip }: ServicePortAt): void {
    const family = familyOf(ip);
    this.#inherited &&= {
      ...this.#inherited,
      vips: this.#inherited.vips.filter((each) => each !== ip),
      families: this.#inherited.families.filter((each) => each !== family),
    };
    const { vips, families } = this.#options.probeVerdict.get();
    if (families.includes(family) || vips.includes(ip)) this.#judge();
  }

  #judge(): void {
    const { targets, records, probeVerdict, now } = this.#options;
    const { failing, outages } = this.#verdicts;
    const failedAt = failing.reduce((last, { since }) => latest(last, since), instant(0));
    const answered = failing.length === 0 ? undefined : records.vipsAnsweredSince(failedAt);
    const own = hostVerdict({
      failing,
      answeredAt: records.answeredAt,
      vips: targets.plan?.addresses ?? [],
      canJudge: (ip) => targets.judgedPortsAt(ip).some((port) => this.canJudge(port)),
      isSpared: (ip) => answered?.has(ip) === true || targets.hasAllPods(ip),
      needsDoubt: (ip) => {
        const vip = targets.vipAt(ip);
        return vip?.kind !== 'layer2' || vip.isServedHere;
      },
    });
    const { vips = [], families = [], sparedVips = [] } = this.#inherited ?? {};
    const spared = [...own.sparedVips, ...(families.length > 0 ? sparedVips : [])];
    const verdict = {
      vips: [...new Set([...own.vips, ...vips])].slice(0, SETS.unservedVips.max),
      families: [...new Set([...own.families, ...families])],
      sparedVips: [...new Set(spared)].slice(0, SETS.selfContainedVips.max),
    };
    const saved = outages.slice(0, SETS.unansweredServices.max).map(({ ip, port }) => ({ ip, port }));
    probeVerdict.set(saved.length === 0 ? verdict : { ...verdict, outages: saved });
    if (verdict.vips.length + verdict.families.length > 0)
      this.#turnAt = earliest(this.#turnAt, after(now(), TURN_MS));
  }
}
