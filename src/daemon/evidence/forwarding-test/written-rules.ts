import type { Ip } from '../../../lib/ip.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import type { ProxiedEndpoints } from './proxied-endpoints.ts';
import type { SavedRules } from './saved-forwarding.ts';

/** What kube-proxy has written into the rules of one IP family, and whether these rules lose traffic by now. Pure. */
export class WrittenRules {
  isStale: boolean;
  /** After a restart of lbd, only their digest is known, and after a crash not even that. */
  endpoints: ProxiedEndpoints | undefined;
  readonly #savedDigest: number | undefined;
  readonly #vipsWithoutEndpoints = new LastResult<readonly Ip[]>();

  constructor(saved: SavedRules | undefined) {
    this.isStale = saved?.isStale === true;
    this.#savedDigest = saved?.digest;
  }

  get saved(): SavedRules {
    return { digest: this.endpoints?.digest ?? this.#savedDigest, isStale: this.isStale };
  }

  /** Call when kube-proxy is not down. `endpoints` is undefined until they are listed. */
  assumeCurrent(endpoints: ProxiedEndpoints | undefined): void {
    this.endpoints = endpoints ?? this.endpoints;
    this.isStale = false;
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
}
