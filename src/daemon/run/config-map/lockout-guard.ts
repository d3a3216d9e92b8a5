/**
 * Rolls back a ConfigMap revision that cuts this host off from the API server, and so from any later fix to the ConfigMap.
 *
 *   good         the revision in use is the last good one   a revision changes the kubeconfig's VIP → probation
 *   probation    the last good revision is kept as well     the VIP works with the new revision, or the kubeconfig points elsewhere → good
 *                                                           no response from the API server for ROLLBACK_AFTER_S → rolled back
 *   rolled back  the last good revision is in use again     a new revision, or the kubeconfig points elsewhere → good, and it is applied
 *
 * Probation has no time limit: an owner keeps its VIP despite a wrong health check until it reboots, and a host that has rolled back
 * makes the API server reachable for those that have not. Time is counted in calls of `tick()`, so a stall of this host is not an
 * outage.
 */

import { isDeepStrictEqual } from 'node:util';
import { revisionOf } from '../../../config/io/load.ts';
import type { RoutedConfig, StaticAddressConfig } from '../../../config/types.ts';
import type { ApiContact } from '../../../kube/io/cluster.ts';
import type { SavedLockout } from '../../../kube/io/config-map-file.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import type { ConfigSource } from './config-source.ts';
import { apiServerIps, type LockoutRisk, riskOf } from './lockout.ts';

export const ROLLBACK_AFTER_S = 10;

export type LockoutGuardOptions = {
  readonly source: ConfigSource;
  readonly cluster: () => {
    readonly contact: ApiContact;
    readonly lastResponseAt: Instant | undefined;
    ping(): void;
  };
  readonly isRouted: (vip: Ip) => boolean;
  /** Returns the ConfigMap revision of each host on which the VIP's health check passes. */
  readonly healthyRevisions: (table: StaticAddressConfig) => readonly (string | undefined)[];
};

type Probation = LockoutRisk & {
  readonly text: string | undefined;
  /** How many seconds a new revision must run before lbd trusts it. Health checks show old results until their timeout. */
  readonly confirmAfterS: number;
  elapsedS: number;
  noResponseS: number;
  lastResponseSeenAt: Instant | undefined;
};

/** The result of `tick()`. After `changed`, the caller must check the ConfigMap again and save the rollback state. */
export type TickOutcome = 'nothing' | 'changed' | 'rolled-back';

export class LockoutGuard {
  readonly #options: LockoutGuardOptions;
  /** The routed VIP settings (`[virtual]`) that are in effect. They date from startup, because a change requires a restart. */
  readonly #routedConfigInUse: RoutedConfig;
  /** The last ConfigMap text with which this host could reach the API server. Undefined means the local files alone. */
  #lastGoodText: string | undefined;
  #probation: Probation | undefined;
  #state: SavedLockout;
  #apiServerIps: readonly Ip[] = [];

  constructor(options: LockoutGuardOptions) {
    this.#options = options;
    const { saved, loaded } = options.source;
    const { vip, fallback, skipped } = saved;
    this.#routedConfigInUse = loaded.config.virtual;
    this.#lastGoodText = fallback === undefined ? saved.text : fallback.text;
    this.#state = { vip, fallback, skipped };
  }

  /** The rollback state that must survive a restart. `vip` is set while a revision may still be rolled back, or has been. */
  get state(): SavedLockout {
    return this.#state;
  }

  /** The control plane VIP that the current revision endangers. Set if the revision removes the VIP, or its confirmation is overdue. */
  get unconfirmedRisk(): LockoutRisk | undefined {
    const probation = this.#probation;
    return probation && (probation.table === undefined || probation.elapsedS > probation.confirmAfterS)
      ? probation
      : undefined;
  }

  /** Whether to skip this ConfigMap text. True if it was rolled back and would still endanger the control plane VIP. */
  shouldSkip(text: string | undefined): boolean {
    const { skipped } = this.#state;
    if (skipped === undefined) return false;
    if (text !== undefined && revisionOf({ text }) === skipped && this.#riskOf(text) !== undefined)
      return true;
    this.#state = {};
    return false;
  }

  /** Accepts the configuration in use, or starts watching it if it endangers the control plane VIP. Call after any change. */
  review(): void {
    const { source, cluster } = this.#options;
    const text = source.loaded.configMap?.text;
    const risk = text === this.#lastGoodText ? undefined : this.#riskOf(text);
    if (risk === undefined) return this.#accept(text);
    const confirmAfterS = ROLLBACK_AFTER_S + Math.ceil((risk.table?.timeoutMs ?? 0) / 1_000);
    const fresh = { text, elapsedS: 0, noResponseS: 0, lastResponseSeenAt: cluster().lastResponseAt };
    const running = this.#probation?.text === text ? this.#probation : undefined;
    this.#probation = { ...fresh, ...running, ...risk, confirmAfterS };
    this.#state = { vip: risk.vip, fallback: { text: this.#lastGoodText } };
  }

  /** Accepts or rolls back a risky revision, depending on whether the API server responds. Call every second while `state.vip` is set. */
  tick(): TickOutcome {
    const cluster = this.#options.cluster();
    const previousIps = this.#apiServerIps;
    if (!isDeepStrictEqual(this.#refreshServerIps(), previousIps)) return 'changed';
    const probation = this.#probation;
    if (probation === undefined) return 'nothing';
    probation.elapsedS += 1;
    probation.noResponseS =
      cluster.lastResponseAt === probation.lastResponseSeenAt ? probation.noResponseS + 1 : 0;
    probation.lastResponseSeenAt = cluster.lastResponseAt;
    if (probation.noResponseS >= ROLLBACK_AFTER_S) return this.#rollBack(probation);
    if (
      probation.elapsedS >= probation.confirmAfterS &&
      probation.noResponseS <= 1 &&
      this.#isConfirmed(probation)
    ) {
      this.#accept(probation.text);
      return 'changed';
    }
    // Send a request to the API server, because a healthy watch may also deliver nothing for a long time.
    if (probation.noResponseS > 0) cluster.ping();
    return 'nothing';
  }

  #accept(text: string | undefined): void {
    this.#lastGoodText = text;
    this.#probation = undefined;
    if (this.#state.skipped === undefined) this.#state = {};
  }

  #rollBack({ vip }: Probation): TickOutcome {
    const { source } = this.#options;
    const skipped = source.revision;
    source.revert(this.#lastGoodText);
    this.#probation = undefined;
    this.#state = { vip, skipped };
    return 'rolled-back';
  }

  /** Whether the control plane VIP works with the new revision. Some host must be healthy, and none of those may run the old one. */
  #isConfirmed({ vip, table }: Probation): boolean {
    const { source, isRouted, healthyRevisions } = this.#options;
    if (table === undefined) return false;
    if (isRouted(vip) && !isDeepStrictEqual(source.loaded.config.virtual, this.#routedConfigInUse))
      return false;
    const revisions = healthyRevisions(table);
    const good = this.#lastGoodText === undefined ? undefined : revisionOf({ text: this.#lastGoodText });
    return revisions.length > 0 && !revisions.includes(good);
  }

  /** The control plane VIP that the ConfigMap text endangers. Undefined if there is none, or if no rollback is possible. */
  #riskOf(text: string | undefined): LockoutRisk | undefined {
    const { source, isRouted } = this.#options;
    const [good, next] = [source.preview(this.#lastGoodText), source.preview(text)];
    if (!good.ok || !next.ok) return undefined;
    // Right after a restart, the control plane VIP may not be classified yet. Assume that it is routed, which is the stricter case.
    const mayBeRouted = (ip: Ip) => ip === this.#state.vip || isRouted(ip);
    return riskOf(good.value.config, next.value.config, this.#refreshServerIps(), mayBeRouted);
  }

  #refreshServerIps(): readonly Ip[] {
    this.#apiServerIps = apiServerIps(this.#options.cluster().contact, this.#state.vip);
    return this.#apiServerIps;
  }
}
