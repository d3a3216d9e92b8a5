/**
 * Decides where the gate should be attached, and describes where it is.
 *
 *   state         when
 *   attached      the gate is wanted, and is on at least one of Cilium's devices
 *   detaching     the gate is no longer wanted, but forwarded or redirected connections still depend on it
 *   off           the key is unset, Cilium runs here, and something prevents the gate. That is not a problem
 *   unavailable   the key is true, and something prevents the gate
 */

import type { Config } from '../../config/types.ts';
import { problemIf } from '../../daemon/messages/problems/problem.ts';
import type { EbpfStatus, Problem } from '../../daemon/types.ts';
import { hasCilium } from '../../iface/host/ebpf-proxy.ts';
import type { Link } from '../../iface/types.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { MAX_ESTABLISHED, MAX_NICS } from './gate-maps.ts';
import { NO_CILIUM, whyNotBeside } from './messages.ts';
import type { HelperReport } from './protocol.ts';

const ARPHRD_ETHER = 1;

export type GateView = {
  readonly enabled: Config['ebpf']['enabled'];
  readonly links: readonly Pick<Link, 'index' | 'name' | 'type' | 'master'>[];
  /** The helper's last report. */
  readonly report: HelperReport | undefined;
  /** Why there is no newer report. */
  readonly failure: string | undefined;
  /** Other hosts may send the ring's packets here, which Cilium would reset. */
  readonly isInRing: boolean;
};

export function isWanted(view: GateView): boolean {
  return view.enabled !== false && obstacleOf(view) === undefined;
}

/** Whether no further connection may pass the gate, even while others keep it attached. */
export function isClosed({ enabled, report }: GateView): boolean {
  return enabled === 'auto' && report?.agent?.hasHostFirewall !== false;
}

/** The NICs that should have the gate. Undefined leaves it where it is. */
export function wantedNics(view: GateView): readonly number[] | undefined {
  const { agent, counts, nics } = view.report ?? {};
  const isUnused = counts?.dependent === 0 && !view.isInRing;
  if (!isWanted(view)) return isUnused || nics?.length === 0 ? [] : undefined;
  if (agent === undefined) return undefined;
  // A packet from a port of a bridge or bond would pass the gate twice.
  const devices = view.links.filter(
    ({ name, type, master }) => agent.devices.includes(name) && type === ARPHRD_ETHER && master === undefined,
  );
  return devices.slice(0, MAX_NICS).map(({ index }) => index);
}

/** Undefined if the key is false, if it is unset on a host without Cilium, or while the agent's first answer is pending. */
export function gateStatus(view: GateView): EbpfStatus | undefined {
  const { enabled, links, report, failure } = view;
  const nics = links.flatMap(({ index, name }) => (report?.nics.includes(index) ? name : []));
  if (enabled === false) return nics.length === 0 ? undefined : { state: 'detaching', nics };
  const obstacle = obstacleOf(view);
  if (enabled === 'auto' && obstacle !== undefined && nics.length > 0)
    return { state: 'detaching', nics, reason: obstacle };
  if (enabled === 'auto' && !hasCilium(links)) return undefined;
  if ((failure ?? obstacle) === undefined && nics.length > 0) return { state: 'attached', nics };
  const reason =
    failure ??
    obstacle ??
    report?.error ??
    (report?.agent && "none of Cilium's devices is an Ethernet NIC of this host");
  return reason === undefined ? undefined : { state: enabled === true ? 'unavailable' : 'off', nics, reason };
}

/** Why an attached gate leaves connections of any Service to Cilium. */
export function whyLimited(view: GateView): string | undefined {
  const { hasOverflowed, error, nics = [] } = view.report ?? {};
  if (hasOverflowed) return `this host has had more than ${MAX_ESTABLISHED} connections at a time`;
  const lacksNic = wantedNics(view)?.some((nic) => !nics.includes(nic));
  return lacksNic && error !== undefined ? `it is missing from a NIC: ${error}` : undefined;
}

/** `omitted`: the Services whose ports do not fit into the maps. A host that is not a node may share the nodes' configuration. */
export function gateProblems(
  view: GateView,
  isNode: boolean,
  omitted: ReadonlySet<string>,
): readonly Problem[] {
  const { state, reason } = gateStatus(view) ?? {};
  if (state === 'unavailable' && (isNode || hasCilium(view.links)))
    return problemIf('ebpf-unavailable', reason, {});
  if (state !== 'attached') return [];
  const excess =
    omitted.size === 0
      ? undefined
      : `the ports and source ranges of ${listNames([...omitted])} exceed its limit`;
  const unanswered = [...new Set(view.report?.unansweredVips)];
  const paused =
    unanswered.length === 0
      ? undefined
      : `dead node avoidance is paused for ${listNames(unanswered)}, because too many redirected SYNs got no answer`;
  return problemIf('ebpf-limited', whyLimited(view) ?? paused ?? excess ?? view.report?.error, {});
}

function obstacleOf({ enabled, links, report }: GateView): string | undefined {
  return hasCilium(links) ? report?.agent && whyNotBeside(report.agent, enabled) : NO_CILIUM;
}
