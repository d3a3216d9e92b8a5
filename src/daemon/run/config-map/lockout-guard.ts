import { isDeepStrictEqual } from 'node:util';
import { revisionOf } from '../../../config/io/load.ts';
import type { RoutedConfig, StaticAddressConfig } from '../../../config/types.ts';
import type { ApiContact } from '../../../kube/io/cluster.ts';
import type { SavedLockout } from '../../../kube/io/config-map-file.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import type { ConfigSource } from './config-source.ts';
import { apiServerIps, type LockoutRisk, riskOf } from './lockout.ts';

/**
 * Rolls back a ConfigMap revision that cuts this host off from the API server, and so from any later fix to the ConfigMap.
 *
 *   good         the revision in use is the last good one   a revision changes the kubeconfig's VIP → probation
 *   probation    the last good revision is kept as well     the VIP works with the new revision, or the kubeconfig points elsewhere → good
 *                                                           no response from the API server for UNREACHABLE_S → rolled back
 *   rolled back  the last good revision is in use again     a new revision, or the kubeconfig points elsewhere → good, and it is applied
 *
 * Probation has no time limit: an owner keeps its VIP despite a wrong health check until it reboots, and a host that has rolled back
 * makes the API server reachable for those that have not. Time is counted in calls of `tick()`, so a stall of this host is not an
 * outage.
 */

export const UNREACHABLE_S = 10;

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
  /** A health check keeps its old result until its timeout. After this many seconds, the result reflects the new revision. */
  readonly confirmAfterS: number;
  elapsedS: number;
  silentS: number;
  heardAt: Instant | undefined;
};

/** `changed`: the caller must check the ConfigMap again and save the state. */
export type TickOutcome = 'nothing' | 'changed' | 'rolled-back';

export class LockoutGuard {
  readonly #options: LockoutGuardOptions;
  /** The `[virtual]` table from startup, because a change to it requires a restart. */
  readonly #virtualInUse: RoutedConfig;
  /** The last good ConfigMap text. Undefined means this host's files alone. */
  #goodText: string | undefined;
  #probation: Probation | undefined;
  #state: SavedLockout;
  #apiServerIps: readonly Ip[] = [];

  constructor(options: LockoutGuardOptions) {
    this.#options = options;
    const { saved, loaded } = options.source;
    const { vip, fallback, skipped } = saved;
    this.#virtualInUse = loaded.config.virtual;
    this.#goodText = fallback === undefined ? saved.text : fallback.text;
    this.#state = { vip, fallback, skipped };
  }

  /** The state that must survive a restart. `vip` is set while `tick()` has work to do. */
  get state(): SavedLockout {
    return this.#state;
  }

  /** The risk of a revision on probation that removes the VIP, or whose confirmation is overdue. */
  get unconfirmedRisk(): LockoutRisk | undefined {
    const probation = this.#probation;
    return probation && (probation.table === undefined || probation.elapsedS > probation.confirmAfterS)
      ? probation
      : undefined;
  }

  /** Whether this ConfigMap text was rolled back and would still put the VIP at risk. */
  shouldSkip(text: string | undefined): boolean {
    const { skipped } = this.#state;
    if (skipped === undefined) return false;
    if (text !== undefined && revisionOf({ text }) === skipped && this.#riskOf(text) !== undefined)
      return true;
    this.#state = {};
    return false;
  }

  /** Call it when the configuration in use may have changed. */
  review(): void {
    const { source, cluster } = this.#options;
    const text = source.loaded.configMap?.text;
    const risk = text === this.#goodText ? undefined : this.#riskOf(text);
    if (risk === undefined) return this.#accept(text);
    const confirmAfterS = UNREACHABLE_S + Math.ceil((risk.table?.timeoutMs ?? 0) / 1_000);
    const fresh = { text, elapsedS: 0, silentS: 0, heardAt: cluster().lastResponseAt };
    const running = this.#probation?.text === text ? this.#probation : undefined;
    this.#probation = { ...fresh, ...running, ...risk, confirmAfterS };
    this.#state = { vip: risk.vip, fallback: { text: this.#goodText } };
  }

  /** Call it every second while `state.vip` is set. After `rolled-back`, the source uses the last good text. */
  tick(): TickOutcome {
    const cluster = this.#options.cluster();
    const previousIps = this.#apiServerIps;
    if (!isDeepStrictEqual(this.#refreshIps(), previousIps)) return 'changed';
    const probation = this.#probation;
    if (probation === undefined) return 'nothing';
    probation.elapsedS += 1;
    probation.silentS = cluster.lastResponseAt === probation.heardAt ? probation.silentS + 1 : 0;
    probation.heardAt = cluster.lastResponseAt;
    if (probation.silentS >= UNREACHABLE_S) return this.#rollBack(probation);
    if (
      probation.elapsedS >= probation.confirmAfterS &&
      probation.silentS <= 1 &&
      this.#isConfirmed(probation)
    ) {
      this.#accept(probation.text);
      return 'changed';
    }
    // A healthy watch can be silent too, so force a response.
    if (probation.silentS > 0) cluster.ping();
    return 'nothing';
  }

  #accept(text: string | undefined): void {
    this.#goodText = text;
    this.#probation = undefined;
    if (this.#state.skipped === undefined) this.#state = {};
  }

  #rollBack({ vip }: Probation): TickOutcome {
    const { source } = this.#options;
    const skipped = source.revision;
    source.revert(this.#goodText);
    this.#probation = undefined;
    this.#state = { vip, skipped };
    return 'rolled-back';
  }

  /** Whether some host can serve the VIP, and no host passes its health check only because it still runs the old revision. */
  #isConfirmed({ vip, table }: Probation): boolean {
    const { source, isRouted, healthyRevisions } = this.#options;
    if (table === undefined) return false;
    if (isRouted(vip) && !isDeepStrictEqual(source.loaded.config.virtual, this.#virtualInUse)) return false;
    const revisions = healthyRevisions(table);
    const good = this.#goodText === undefined ? undefined : revisionOf({ text: this.#goodText });
    return revisions.length > 0 && !revisions.includes(good);
  }

  /** Also undefined if the last good text is invalid with the current files, because there is then nothing to roll back to. */
  #riskOf(text: string | undefined): LockoutRisk | undefined {
    const { source, isRouted } = this.#options;
    const [good, next] = [source.preview(this.#goodText), source.preview(text)];
    if (!good.ok || !next.ok) return undefined;
    // Right after a restart, lbd may not know yet that the VIP of a saved probation is routed.
    const mayBeRouted = (ip: Ip) => ip === this.#state.vip || isRouted(ip);
    return riskOf(good.value.config, next.value.config, this.#refreshIps(), mayBeRouted);
  }

  #refreshIps(): readonly Ip[] {
    this.#apiServerIps = apiServerIps(this.#options.cluster().contact, this.#state.vip);
    return this.#apiServerIps;
  }
}
