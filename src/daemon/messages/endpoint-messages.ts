/** Messages that explain why a host does not serve a VIP with externalTrafficPolicy Local. */

const POLICY = 'its externalTrafficPolicy is Local, and';
const NAMED_MAX = 3;

/** Also applies to Cilium's Gateway and Ingress Services while lbd finds no node on which Cilium replaces kube-proxy. */
export const WITHOUT_NODE_NAME = `${POLICY} its ready endpoints have no nodeName, so kube-proxy drops its traffic on every node; set nodeName in the EndpointSlice, or use externalTrafficPolicy: Cluster`;

/** Why this host is ineligible for a VIP whose endpoints are only on `nodes`. */
export function withoutEndpoint(nodes: ReadonlySet<string>): string {
  if (nodes.size === 0) return `${POLICY} no node has a usable endpoint`;
  return `${POLICY} it has endpoints only on other nodes: ${someOf(nodes)}`;
}

/** Why a VIP is unplaced: its endpoints are on `nodes`, and no host there is eligible. */
export function withoutHost(nodes: ReadonlySet<string>): string {
  if (nodes.size === 0) return withoutEndpoint(nodes);
  return `${POLICY} its endpoints are on ${someOf(nodes)}, where no host is eligible`;
}

/** Why a Service gets no traffic on a VIP that it shares with older Services. */
export function elsewhereThan(
  own: ReadonlySet<string>,
  older: { readonly keys: readonly string[]; readonly nodes: ReadonlySet<string> },
): string {
  const keys = someOf(new Set(older.keys));
  return `${POLICY} its endpoints are on ${someOf(own)}, but older Services that share the VIP have endpoints on ${someOf(older.nodes)} (${keys})`;
}

/** Lists the first few names in sorted order, and counts the rest: `a, b, c and 2 more`. */
export function someOf(names: ReadonlySet<string>): string {
  const named = [...names].sort().slice(0, NAMED_MAX).join(', ');
  return names.size > NAMED_MAX ? `${named} and ${names.size - NAMED_MAX} more` : named;
}
