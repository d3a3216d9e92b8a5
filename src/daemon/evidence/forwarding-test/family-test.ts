import type { FreshTest } from '../../../election/types.ts';
import type { Family } from '../../../lib/ip.ts';
import { after, NEVER } from '../../../lib/time.ts';
import { PodTest, type PodTestOptions } from './pod-test.ts';
import type { FamilyTargets } from './probe-targets.ts';
import { proberOf } from './probes.ts';
import type { ProxyOutage } from './proxy-outage.ts';
import { ProxyTest, type ProxyTestOptions } from './proxy-test.ts';
import type { ProxyWatch } from './proxy-watch.ts';
import type { SavedFamily } from './saved-forwarding.ts';
import { TestWarnings } from './test-warnings.ts';
import { type Round, Verdict } from './verdict.ts';
import type { Members } from './witness.ts';

/** How long one test serves for all VIPs that move to this host. */
export const FRESH_MS = 3_000;

export type FamilyTestOptions = PodTestOptions & ProxyTestOptions;

/** Runs the tests of the Service proxy and of the pods in one IP family, but only after a sign of change, on request, or while they fail. */
export class FamilyTest {
  readonly family: Family;
  readonly verdict: Verdict;
  readonly proxy: ProxyTest;
  readonly pods: PodTest;
  readonly warnings: TestWarnings;
  readonly #options: FamilyTestOptions;
  #lastSigns = '';
  #requested: FreshTest | undefined;

  constructor(
    family: Family,
    options: FamilyTestOptions,
    kubeProxy: ProxyWatch,
    outage: ProxyOutage,
    saved: SavedFamily,
    isSameBoot: boolean,
  ) {
    this.family = family;
    this.#options = options;
    this.verdict = new Verdict(isSameBoot ? saved : {}, options.now());
    this.proxy = new ProxyTest(family, options, kubeProxy, outage);
    this.pods = new PodTest(family, options, this.verdict);
    this.warnings = new TestWarnings(family);
    this.proxy.evidence = saved.proxyEvidence;
    if (!isSameBoot) return;
    this.proxy.resume(saved);
    this.pods.resume(saved);
  }

  get saved(): SavedFamily | undefined {
    const saved = {
      state: this.verdict.state,
      result: this.verdict.result,
      hadRoute: this.pods.hadRoute,
      proxyEvidence: this.proxy.evidence,
      hadIpForwarding: this.proxy.hadIpForwarding,
      pod: this.pods.watchedPod,
    };
    return Object.values(saved).some((value) => value !== undefined) ? saved : undefined;
  }

  get isRequested(): boolean {
    return this.#requested?.endedAt === NEVER;
  }

  /** Returns the last requested test if it is fresh, and else requests another. */
  request(): FreshTest {
    const now = this.#options.now();
    if (this.#requested !== undefined && now < after(this.#requested.endedAt, FRESH_MS))
      return this.#requested;
    // Nothing needs to wait for a failure that is already known.
    const hasFailed = this.verdict.failedRounds > 0;
    if (hasFailed) this.verdict.sign(now);
    this.#requested = { startedAt: now, endedAt: hasFailed ? now : NEVER };
    return this.#requested;
  }

  /** Call when a round that began after the request has its result. */
  #endRequest(): void {
    if (this.#requested?.endedAt === NEVER)
      this.#requested = { ...this.#requested, endedAt: this.#options.now() };
  }

  #record(round: Round): void {
    const now = this.#options.now();
    this.verdict.record(round, now);
    this.warnings.record(round, now);
  }

  /** Makes the state unknown, because the host has nothing to forward in this family. */
  suspend(): void {
    this.#record({ kind: 'untested' });
    this.pods.askWitnesses(false);
    [this.proxy.result, this.proxy.seesRules, this.#lastSigns] = ['unknown', false, ''];
    this.#endRequest();
  }

  /**
   * Looks for signs, and makes a round if one is due. `targets` is undefined until the API server has listed them. `otherSigns` are
   * further things whose change calls for a round. `wasRequested`: `isRequested` was true before the caller gathered these.
   */
  async advance(
    targets: FamilyTargets | undefined,
    members: Members,
    otherSigns: readonly unknown[],
    wasRequested: boolean,
  ): Promise<void> {
    const { now } = this.#options;
    const { verdict, proxy, pods } = this;
    const nodePorts = targets?.nodePorts ?? [];
    const ownSigns = [
      nodePorts.length > 0,
      await pods.look(targets, members),
      await proxy.look(members.peers, pods.route),
    ];
    const signs = JSON.stringify([ownSigns, otherSigns]);
    if (signs !== this.#lastSigns) verdict.sign(now());
    this.#lastSigns = signs;
    if (now() < verdict.dueAt && !wasRequested) return;
    const prober = proberOf(this.#options, verdict.failedRounds === 0);
    const round = (await proxy.run(nodePorts, prober)) ?? (await pods.run(targets, members, prober));
    this.#record(round);
    pods.askWitnesses(verdict.keepsFailing && proxy.result !== 'missing');
    if (wasRequested && round.kind !== 'inconclusive') this.#endRequest();
  }
}
