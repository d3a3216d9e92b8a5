/**
 * The state of kube-proxy on this host, or of the cilium-agent that replaces it. Each check asks for its health, and gets one of these
 * findings. Pure.
 *
 *   state     writes its rules   is replaced   unknown                             anything else
 *   absent    healthy            absent        absent                              down
 *   healthy   healthy            absent        healthy                             down
 *   down      healthy            absent        healthy, unless the outage counts   down, since the same time
 *
 * A host is `absent` without kube-proxy, and until the first check. An outage counts once it has lasted for OUTAGE_AFTER_MS.
 */

import type { ProxyHealth, ProxyRules } from '../../../kube/io/kube-proxy-metrics.ts';
import { after, type Instant } from '../../../lib/time.ts';

/** A restart of kube-proxy or k3s takes less. Together with the time to notice it, an outage counts after about 30 s. */
export const OUTAGE_AFTER_MS = 25_000;

export type ProxyState =
  { readonly kind: 'absent' | 'healthy' } | { readonly kind: 'down'; readonly since: Instant };

/** What the eBPF helper knows of the cilium-agent that replaces kube-proxy. `unknown`: the helper fails, or has had no answer yet. */
export type AgentHealth =
  { readonly kind: 'unknown' | 'answering' } | { readonly kind: 'silent'; readonly answeredAt: Instant };

export type ProxyFinding = {
  /** `unknown`: this host cannot open connections. That may also have caused the last few findings. */
  readonly health: ProxyHealth | 'unknown';
  readonly rules: ProxyRules | undefined;
  /** Whether another proxy has taken its place, or it was uninstalled. Asked only if it does not answer. */
  readonly isReplaced: () => boolean;
};

export function nextProxyState(
  state: ProxyState,
  { health, rules, isReplaced }: ProxyFinding,
  now: Instant,
): ProxyState {
  if (health === 'unknown')
    return state.kind === 'down' && !isLastingOutage(state, now) ? { kind: 'healthy' } : state;
  // A kube-proxy that crashes again and again answers for a moment, but never writes its rules.
  if (health === 'healthy' && !(state.kind === 'down' && rules === 'unwritten')) return { kind: 'healthy' };
  if (health === 'absent' && isReplaced()) return { kind: 'absent' };
  return state.kind === 'down' ? state : { kind: 'down', since: now };
}

export function isLastingOutage(state: ProxyState, now: Instant): boolean {
  return state.kind === 'down' && now >= after(state.since, OUTAGE_AFTER_MS);
}
