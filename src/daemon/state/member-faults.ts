/** Which members cannot forward traffic, fail probes or have lost their kube-proxy, according to what they gossip. */

import type { Peer } from '../../election/peers.ts';
import { BOTH_FAMILIES } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import {
  FULL_CONNTRACK_TEXT,
  failsProbes,
  faultOf,
  faultText,
  forwardingOf,
} from '../../placement/facts/forwarding.ts';
import { OUTAGE_AFTER_MS } from '../evidence/forwarding-test/proxy-state.ts';
import type { MemberFault } from '../types.ts';

export class MemberFaults {
  /** A member gossips even a restart of its kube-proxy, but not how long that has been down. At most one entry for each member. */
  #proxyDownSince: ReadonlyMap<string, Instant> = new Map();

  /** Call when the members or their facts have changed. */
  update(running: readonly Peer[], now: Instant): void {
    const down = running.filter(({ facts }) => facts.kubeProxy === 'down');
    this.#proxyDownSince = new Map(down.map(({ name }) => [name, this.#proxyDownSince.get(name) ?? now]));
  }

  /** Empty for a member that boots or shuts down, when such faults are normal, and for one whose facts are no longer current. */
  of({ name, facts, meta, liveness }: Peer, now: Instant): MemberFault {
    if (liveness !== 'runs' || meta.isBooting === true || facts.isExiting === true) return {};
    const faults = BOTH_FAMILIES.flatMap((family) => {
      const fault = faultOf(forwardingOf(facts, family));
      return fault === undefined ? [] : faultText(fault, family);
    });
    if (facts.hasFullConntrack) faults.push(FULL_CONNTRACK_TEXT);
    const downMs = now - (this.#proxyDownSince.get(name) ?? now);
    return {
      ...(faults.length > 0 && { forwardingFault: faults.join(', and ') }),
      ...(downMs >= OUTAGE_AFTER_MS &&
        (facts.hasCiliumProxy ? { isCiliumAgentDown: true } : { isKubeProxyDown: true })),
      ...(failsProbes(facts) && !facts.hasFullConntrack && { failsProbes: true }),
      ...(facts.missesTenantPods && { missesPods: true }),
    };
  }
}
