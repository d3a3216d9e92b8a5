import type { Family } from '../../../lib/ip.ts';
import { PodTest, type PodTestOptions } from './pod-test.ts';
import type { FamilyTargets } from './probe-targets.ts';
import { type Connect, proberOf } from './probes.ts';
import { ProxyTest, type ProxyTestOptions } from './proxy-test.ts';
import type { ProxyWatch } from './proxy-watch.ts';
import type { SavedFamily } from './saved-forwarding.ts';
import { Verdict } from './verdict.ts';
import type { Members } from './witness.ts';

export type FamilyTestOptions = PodTestOptions & ProxyTestOptions & { readonly connect: Connect };

/** Runs the tests of the Service proxy and of the pods in one IP family, but only after a sign of change or while they fail. */
export class FamilyTest {
  readonly family: Family;
  readonly verdict: Verdict;
  readonly proxy: ProxyTest;
  readonly pods: PodTest;
  readonly #options: FamilyTestOptions;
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
    this.verdict = new Verdict(isSameBoot ? saved.state : undefined, options.now());
    this.proxy = new ProxyTest(family, options, kubeProxy);
    this.pods = new PodTest(family, options, this.verdict);
    this.proxy.evidence = saved.proxyEvidence;
    if (!isSameBoot) return;
    this.proxy.resume(saved);
    this.pods.watchedPod = saved.pod;
  }

  get saved(): SavedFamily | undefined {
    const saved = {
      state: this.verdict.state,
      proxyEvidence: this.proxy.evidence,
      hadIpForwarding: this.proxy.hadIpForwarding,
      pod: this.pods.watchedPod,
    };
    return Object.values(saved).some((value) => value !== undefined) ? saved : undefined;
  }

  /** Makes the state unknown, because the host has nothing to forward in this family. */
  suspend(): void {
    this.verdict.record({ kind: 'untested' }, this.#options.now());
    this.pods.askWitnesses(false);
    [this.proxy.result, this.#lastSigns] = ['unknown', ''];
  }

  /**
   * Looks for signs, and makes a round if one is due. `targets` is undefined until the API server has listed them. `otherSigns` are
   * further things whose change calls for a round.
   */
  async advance(
    targets: FamilyTargets | undefined,
    members: Members,
    otherSigns: readonly unknown[],
  ): Promise<void> {
    const { now, connect } = this.#options;
    const { verdict, proxy, pods } = this;
    const nodePorts = targets?.nodePorts ?? [];
    const ownSigns = [
      nodePorts.length > 0,
      await proxy.look(members.peers),
      await pods.look(targets, members),
    ];
    const signs = JSON.stringify([ownSigns, otherSigns]);
    if (signs !== this.#lastSigns) verdict.sign(now());
    this.#lastSigns = signs;
    if (now() < verdict.dueAt) return;
    const prober = proberOf(connect, verdict.failedRounds === 0);
    verdict.record((await proxy.run(nodePorts, prober)) ?? (await pods.run(targets, members, prober)), now());
    pods.askWitnesses(verdict.isInDoubt && proxy.result !== 'missing');
  }
}
