/**
 * Finds out which endpoints kube-proxy's rules still have during its outage, in each IP family. If it has exited, it has written what
 * lbd saw while it last answered. If it runs but cannot write, `/livez` answers 200 for another minute, and then 503 even if only one
 * family fails. So lbd keeps a history of the endpoints. At the first 503, it reads from kube-proxy's metrics which families have a
 * queued change, and goes back to the endpoints of their last write. Beside Cilium, the agent's answers take the place of kube-proxy's.
 * The agent does not say what it has written, so the host also probes each of its ports once when the outage counts.
 *
 * lbd misses an unwritten change in these cases, and moves the VIPs only after the next one:
 * - lbd restarts or kube-proxy exits before the first 503, or `syncPeriod` is longer than about 35 s.
 * - The change follows kube-proxy's last successful write within a few seconds.
 * - kube-proxy is older than 1.33, and goes on writing the other family. Its metrics have one time for both.
 *
 * Rules can also count as outdated although they work. A new kube-proxy that has never written reports no time, so lbd may go back
 * through its whole history. And across a restart lbd keeps only a digest, which a harmless change alters too.
 */

import type { ProxySync } from '../../../kube/io/kube-proxy-metrics.ts';
import type { Ip } from '../../../lib/ip.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import { after, type Instant } from '../../../lib/time.ts';
import type { ProxiedEndpoints } from './proxied-endpoints.ts';
import type { SavedRules } from './saved-forwarding.ts';

/** kube-proxy calls itself healthy for 60 s (twice its `syncPeriod`) after a change that it cannot write. lbd asks it every 10 s. */
export const MAX_HISTORY_MS = 80_000;
/** The least time between two entries of the history. That limits its memory while endpoints keep changing. */
export const HISTORY_STEP_MS = 5_000;

type Version = { readonly endpoints: ProxiedEndpoints; readonly lastSeenAt: Instant };

/** What kube-proxy has written into the rules of one IP family, and whether these rules lose traffic by now. Pure. */
export class WrittenRules {
  isStale: boolean;
  /** After a restart of lbd, only their digest is known, and after a crash not even that. */
  endpoints: ProxiedEndpoints | undefined;
  readonly #savedDigest: number | undefined;
  /** Set once kube-proxy's metrics have been read in this outage. `keepsUp`: it has written these rules since, and queued no change. */
  #sync: { readonly atS: number; readonly keepsUp: boolean } | undefined;
  /** The recent versions of the endpoints, oldest first. */
  #history: readonly Version[] = [];
  readonly #vipsWithoutEndpoints = new LastResult<readonly Ip[]>();

  constructor(saved: SavedRules | undefined) {
    this.isStale = saved?.isStale === true;
    this.#savedDigest = saved?.digest;
  }

  get saved(): SavedRules {
    return { digest: this.endpoints?.digest ?? this.#savedDigest, isStale: this.isStale };
  }

  /** Call regularly while kube-proxy seems healthy. */
  remember(endpoints: ProxiedEndpoints, now: Instant): void {
    const recent = this.#history.filter(({ lastSeenAt }) => now < after(lastSeenAt, MAX_HISTORY_MS));
    const [previous, last] = [recent.at(-2), recent.at(-1)];
    const isTooClose = previous && last && last.lastSeenAt < after(previous.lastSeenAt, HISTORY_STEP_MS);
    if (isTooClose || last?.endpoints === endpoints) recent.pop();
    this.#history = [...recent, { endpoints, lastSeenAt: now }];
  }

  /** Call when kube-proxy is not down. `endpoints` is undefined until they are listed. */
  assumeCurrent(endpoints: ProxiedEndpoints | undefined): void {
    this.endpoints = endpoints ?? this.endpoints;
    this.isStale = false;
    this.#sync = undefined;
  }

  /** Follows a kube-proxy that runs during its outage. It may fail in the other IP family only, and go on writing this one. */
  recordSync(sync: ProxySync, isUnhealthy: boolean, endpoints: ProxiedEndpoints, now: Instant): void {
    const before = this.#sync;
    // lbd may list a change only after it has seen kube-proxy's write, and no further write follows then.
    const keepsUp = before !== undefined && (sync.atS > before.atS || (before.keepsUp && !sync.isBehind));
    this.#sync = { atS: sync.atS, keepsUp };
    const hasWritten = before === undefined ? !sync.isBehind : keepsUp;
    if (hasWritten) this.endpoints = endpoints;
    else if (before === undefined && isUnhealthy) this.rewindTo(after(now, -sync.ageMs));
  }

  /** Updates `isStale` during an outage. */
  compareWith(endpoints: ProxiedEndpoints): void {
    if (this.endpoints === undefined && this.#savedDigest === endpoints.digest) this.endpoints = endpoints;
    const written = this.endpoints;
    this.isStale = written === undefined || (written !== endpoints && endpoints.breaksRulesFor(written));
  }

  /** The VIPs that only these rules can still serve. */
  vipsWithoutEndpoints(endpoints: ProxiedEndpoints): readonly Ip[] {
    const written = this.endpoints;
    return this.#vipsWithoutEndpoints.of([endpoints, written], () => endpoints.vipsWithoutEndpoints(written));
  }

  /** Takes back the changes that came after kube-proxy's last write. A change that may have come before it counts as written. */
  rewindTo(writtenAt: Instant): void {
    const version = this.#history.find(({ lastSeenAt }) => lastSeenAt >= writtenAt);
    if (version !== undefined) this.endpoints = version.endpoints;
  }
}
