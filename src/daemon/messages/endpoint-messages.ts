/** Messages that explain why a host does not serve a VIP with externalTrafficPolicy Local. */

import { summarizeNames } from '../../lib/text/list-names.ts';

const LOCAL_POLICY_PREFIX = 'its externalTrafficPolicy is Local, and';

/** The message for endpoints without a nodeName. Cilium's Gateway and Ingress Services have those when kube-proxy runs too. */
export const WITHOUT_NODE_NAME = `${LOCAL_POLICY_PREFIX} its ready endpoints have no nodeName, so kube-proxy drops its traffic on every node; set nodeName in the EndpointSlice, or use externalTrafficPolicy: Cluster`;

/** Why this host is ineligible for a VIP whose endpoints are only on `nodes`. */
export function noLocalEndpointText(nodes: ReadonlySet<string>): string {
  if (nodes.size === 0) return `${LOCAL_POLICY_PREFIX} no node has a usable endpoint`;
  return `${LOCAL_POLICY_PREFIX} it has endpoints only on other nodes: ${summarizeNames(nodes)}`;
}

/** The message for a `Local` VIP that no host can serve: its endpoints are on `nodes`, and no host there is eligible. */
export function noEligibleHostText(nodes: ReadonlySet<string>): string {
  if (nodes.size === 0) return noLocalEndpointText(nodes);
  return `${LOCAL_POLICY_PREFIX} its endpoints are on ${summarizeNames(nodes)}, where no host is eligible`;
}

/** Why a Service gets no traffic on a VIP that it shares with earlier Services. */
export function sharedVipMismatchText(
  endpointNodes: ReadonlySet<string>,
  earlier: { readonly keys: readonly string[]; readonly nodes: ReadonlySet<string> },
): string {
  const keys = summarizeNames(new Set(earlier.keys));
  return `${LOCAL_POLICY_PREFIX} its endpoints are on ${summarizeNames(endpointNodes)}, but earlier Services that share the VIP have endpoints on ${summarizeNames(earlier.nodes)} (${keys})`;
}
