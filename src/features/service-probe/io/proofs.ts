/**
 * Obtains the proof that an optional move needs: an answered probe of each of the VIP's Services through this host. An earlier
 * answer is no proof, because it may be older than a fault.
 */

import { isSameList } from '../../../lib/comparison.ts';
import { fairOrder, namespaceOf } from '../../../lib/fair-share.ts';
import { familyOf, type Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { SETS } from '../../../placement/facts/facts.ts';
import type { Proof } from '../../../placement/types.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { PROBES_PER_COMPARISON } from '../checks.ts';
import { whyNoVerdict } from '../exclusions.ts';
import { MAX_PORTS, type Targets } from '../targets.ts';
import type { ServicePortAt } from '../types.ts';
import type { HostProbes } from './host-probes.ts';

/** How long a result serves the move that has asked for it. */
export const PROOF_LASTS_MS = 3_000;
/** How long other hosts offer this one no VIP whose proof has failed. */
export const RETRY_PROOF_AFTER_MS = 30_000;
export const MAX_RUNNING_PROOFS = 64;
/** Among how many ports lbd looks for those of two namespaces. */
const MAX_OTHER_PORTS = 16;

export type ProofsOptions = {
  readonly now: () => Instant;
  readonly targets: Pick<Targets, 'firstPortsAt' | 'portsInTurn' | 'targetOf' | 'comparisonFor'>;
  readonly probes: Pick<HostProbes, 'compare'>;
  /** Called when the VIPs whose proof has failed have changed. */
  readonly onChange: (unproven: readonly Ip[]) => void;
};

export class Proofs {
  readonly #options: ProofsOptions;
  /** At most one for each VIP. */
  readonly #results = new Map<Ip, { readonly proof: Proof; readonly until: Instant }>();
  readonly #running = new Set<Ip>();
  readonly #timer = new DeadlineTimer(() => this.#update());
  #unproven: readonly Ip[] = [];

  constructor(options: ProofsOptions) {
    this.#options = options;
  }

  /** Begins to probe unless a result is fresh. The caller asks again while the proof is `pending`. */
  of(ip: Ip): Proof {
    const { now, targets } = this.#options;
    const result = this.#results.get(ip);
    if (result !== undefined && now() < result.until) return result.proof;
    if (this.#running.has(ip) || this.#running.size >= MAX_RUNNING_PROOFS) return 'pending';
    const own = targets.firstPortsAt(ip).slice(0, MAX_PORTS);
    const ports = own.length > 0 ? own : this.#otherPortsFor(ip);
    if (ports.length === 0) return 'unknown';
    void this.#run(ip, ports, own.length > 0);
    return 'pending';
  }

  close(): void {
    this.#timer.close();
  }

  /**
   * The forwarding test bypasses the forward chain, so other Services speak for a VIP that cannot be probed. One answer is enough, and
   * they are of two namespaces if possible, because one tenant's pods may refuse this node (safety rule 14).
   */
  #otherPortsFor(ip: Ip): readonly ServicePortAt[] {
    const ports = this.#options.targets.portsInTurn(familyOf(ip)).take(MAX_OTHER_PORTS);
    return fairOrder(ports, ({ service }) => namespaceOf(service)).slice(0, 2);
  }

  async #run(ip: Ip, ports: readonly ServicePortAt[], areOwn: boolean): Promise<void> {
    this.#running.add(ip);
    const proofs = await Promise.all(ports.map((port) => this.#prove(port)));
    this.#running.delete(ip);
    const hasFailed = proofs.includes('failed') && (areOwn || !proofs.includes('answered'));
    const isAnswered = areOwn && proofs.every((proof) => proof === 'answered');
    const until = after(this.#options.now(), hasFailed ? RETRY_PROOF_AFTER_MS : PROOF_LASTS_MS);
    this.#results.set(ip, { proof: hasFailed ? 'failed' : isAnswered ? 'answered' : 'unknown', until });
    this.#update();
  }

  async #prove(port: ServicePortAt): Promise<Proof> {
    const { targets, probes } = this.#options;
    for (const [turn, count] of [1, PROBES_PER_COMPARISON].entries()) {
      const target = targets.targetOf(port);
      const comparison = target.ok ? targets.comparisonFor(target.value, turn, 'first') : undefined;
      if (comparison === undefined) return 'unknown';
      const { own, controlAnswers } = await probes.compare(comparison, count, turn > 0);
      if (own === 'answered') return 'answered';
      if (controlAnswers > 0)
        return whyNoVerdict(comparison.self, comparison.target) === undefined ? 'failed' : 'unknown';
    }
    // The Service does not work through the control either, or it refuses probes.
    return 'unknown';
  }

  #update(): void {
    const now = this.#options.now();
    for (const [ip, { until }] of this.#results) if (now >= until) this.#results.delete(ip);
    const failed = [...this.#results].filter(([, { proof }]) => proof === 'failed');
    const [next] = failed.length > 0 ? failed : this.#results;
    if (next !== undefined) this.#timer.set(next[1].until);
    const unproven = failed.slice(0, SETS.unprovenVips.max).map(([ip]) => ip);
    if (isSameList(unproven, this.#unproven)) return;
    this.#unproven = unproven;
    this.#options.onChange(unproven);
  }
}
