/** Texts that say why a host does not have an address that follows its endpoints (externalTrafficPolicy Local). */

const POLICY = 'its externalTrafficPolicy is Local, and';
const NAMED_MAX = 3;

/** Also true of Cilium's Gateway and Ingress Services while lbd finds no node on which Cilium replaces kube-proxy. */
export const WITHOUT_NODE_NAME = `${POLICY} its ready endpoints have no nodeName, so kube-proxy drops its traffic on every node; set nodeName in the EndpointSlice, or use externalTrafficPolicy: Cluster`;

/** Why a host may not have an address when only these nodes have endpoints. */
export function withoutEndpoint(nodes: ReadonlySet<string>): string {
  if (nodes.size === 0) return `${POLICY} no node has a usable endpoint`;
  return `${POLICY} it has endpoints only on other nodes: ${someOf(nodes)}`;
}

/** Why no host has an address: its endpoints are on these nodes, and no host there may have it. */
export function withoutHost(nodes: ReadonlySet<string>): string {
  if (nodes.size === 0) return withoutEndpoint(nodes);
  return `${POLICY} its endpoints are on ${someOf(nodes)}, where no host is eligible`;
}

/** Why a Service gets no traffic on an address that it shares with older Services. */
export function elsewhereThan(
  own: ReadonlySet<string>,
  older: { readonly keys: readonly string[]; readonly nodes: ReadonlySet<string> },
): string {
  const keys = someOf(new Set(older.keys));
  return `${POLICY} its endpoints are on ${someOf(own)}, but older Services that share the VIP have endpoints on ${someOf(older.nodes)} (${keys})`;
}

/** The first of these names, and how many more there are. */
export function someOf(names: ReadonlySet<string>): string {
  const named = [...names].sort().slice(0, NAMED_MAX).join(', ');
  return names.size > NAMED_MAX ? `${named} and ${names.size - NAMED_MAX} more` : named;
}
