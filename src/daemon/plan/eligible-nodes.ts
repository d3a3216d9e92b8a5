import { allowsSome, excludingSelector } from '../../election/ownership/node-choice.ts';
import type { NodeChoice, Wanted, WantedAddress } from '../../election/types.ts';
import type { EndpointSlice, Node, NodeName, RememberedNode, Service, ServiceKey } from '../../kube/types.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import type { LabelsByName } from '../../lib/label-selector.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { WITHOUT_NODE_NAME, withoutHost } from '../messages/endpoint-messages.ts';
import type { EndpointNodes, Usable } from '../state/pod-moves.ts';
import { type ChoosingPool, nodeChoice } from './node-choices.ts';
import { placeShared, type SharedPlace, type Sharer } from './shared-endpoints.ts';
import type { StaticAddresses } from './static-addresses.ts';

export type WantedInput = {
  /** Every address that some Service has. */
  readonly desired: readonly { readonly ip: Ip; readonly services: readonly string[] }[];
  /** Those of `desired` that are in [[address]]. */
  readonly statics?: StaticAddresses;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly endpointSlices: ReadonlyMap<string, EndpointSlice>;
  readonly nodes: ReadonlyMap<NodeName, Node>;
  readonly remembered?: readonly RememberedNode[];
  readonly labels?: LabelsByName | undefined;
  /** The pool of an address, at least if that has label selectors for nodes. */
  readonly poolOf?: ((ip: Ip) => ChoosingPool | undefined) | undefined;
  /** Whether lbd knows all EndpointSlices and Nodes, so that a missing one does not exist. */
  readonly endpointsSynced: boolean;
  /** Whether hosts serve the connections to an address of these Services together. */
  readonly isSpread?: (ip: Ip, services: readonly Service[]) => boolean;
  /** The nodes that may have a VIP of a `Local` Service while pods move. Default: as the endpoints say now. */
  readonly usable?: ((service: ServiceKey, ip: Ip, endpoints: EndpointNodes) => Usable) | undefined;
  /** Where Cilium replaces kube-proxy. It treats an endpoint without a `nodeName` as local on each node; kube-proxy does on none. */
  readonly ciliumNodes?: ReadonlySet<string> | undefined;
  readonly fresh: boolean;
  /** Whether pods of the Service leave the cluster with its address. Default: those of no Service do. */
  readonly isForEgress?: (service: Service) => boolean;
  /** `last`: hosts whose Nodes have the label leave their addresses to others, and serve what no other may. */
  readonly excludeLabelled: boolean | 'last';
  readonly excludeNetworkUnavailable: boolean;
  /** Nodes whose hosts leave their addresses to others, and why. */
  readonly yieldingNodes: ReadonlyMap<string, string>;
  /** The nodes for which some host could have an address; undefined: any node, or that is not known. */
  readonly nodesWithHost: (ip: Ip, isSpread: boolean) => ReadonlySet<string> | undefined;
};

export type WantedForServices = Wanted & {
  /** Services that get no traffic on an address, and why: it follows the endpoints of others, or a host has it only for pods that leave with it. */
  readonly unserved: readonly UnservedService[];
  /** `yieldingNodes`, also before the endpoints are known. Until then, routed VIPs that depend on endpoints stay as they are anyway. */
  readonly yieldingForRouted?: ReadonlyMap<string, string>;
};

export type UnservedService = {
  readonly ip: Ip;
  readonly key: ServiceKey;
  readonly reason: string;
  /** It has ready endpoints, but no node counts them as local. That lasts until someone changes the Service. */
  readonly lacksNodeName?: true;
};

/** The addresses that the hosts share out, and the hosts that may have each of them. */
export function* wantedAddresses(input: WantedInput): Steps<WantedForServices> {
  const endpointNodes = new Map<ServiceKey, NodesByFamily>();
  /** Services with pods that leave with its address. */
  const leaving = new Set<ServiceKey>();
  const locals = input.endpointsSynced ? localServices(input.services) : new Set<ServiceKey>();
  if (locals.size > 0) {
    yield* eachInSteps(slicesOf(input.endpointSlices, locals), ([service, slices]) => {
      endpointNodes.set(service, {
        v4: nodesOf(slices, 'IPv4', input.ciliumNodes),
        v6: nodesOf(slices, 'IPv6', input.ciliumNodes),
      });
      const hasPods = slices.some(({ endpoints }) => endpoints.length > 0);
      const known = input.services.get(service);
      if (hasPods && known !== undefined && input.isForEgress?.(known) === true) leaving.add(service);
    });
  }
  const excluded = excludedNodes(input);
  const yielding = yieldingNodes(input);
  const addresses = new Map<Ip, WantedAddress>();
  const unserved: UnservedService[] = [];
  const { labels, poolOf } = input;
  const endpointsOf = (key: ServiceKey, ip: Ip): Usable | undefined => {
    if (!locals.has(key)) return undefined;
    const endpoints = endpointNodes.get(key)?.[familyOf(ip)] ?? NO_NODES;
    return input.usable?.(key, ip, endpoints) ?? usableNow(endpoints);
  };
  yield* eachInSteps(input.desired, ({ ip, services }) => {
    const rule = input.statics?.get(ip)?.rule;
    if (rule !== undefined) {
      addresses.set(ip, { ip, nodes: undefined, rule });
      return;
    }
    const keys = byAge(services as readonly ServiceKey[], input.services);
    const users = keys.flatMap((key) => input.services.get(key) ?? []);
    const choice = nodeChoice(poolOf?.(ip), users);
    const isSpread = () => input.isSpread?.(ip, users) === true;
    const add = (place: Place | undefined): void => {
      const nodes = place?.nodes;
      const hasNodes = (nodes ?? choice) !== undefined && allowsSome(choice, labels, nodes);
      addresses.set(ip, wantedAddress(ip, place, choice, hasNodes && isSpread()));
    };
    const [only, ...others] = keys;
    const isForPods = keys.some((key) => leaving.has(key));
    const nodeless = keys.filter((key) => endpointNodes.get(key)?.[familyOf(ip)].lacksNodeName === true);
    for (const key of nodeless) unserved.push({ ip, key, reason: WITHOUT_NODE_NAME, lacksNodeName: true });
    if (others.length === 0 && !isForPods) return add(only && endpointsOf(only, ip));
    const sharers = keys.map((key): Sharer => ({ key, endpoints: endpointsOf(key, ip) }));
    let hosts: ReadonlySet<string> | undefined;
    const hasHost = (nodes: ReadonlySet<string>) => {
      hosts ??= input.nodesWithHost(ip, isSpread());
      const isAllowed = (node: string) => excludingSelector(choice, labels?.get(node)) === undefined;
      return nodes
        .values()
        .some((node) => !excluded.has(node) && hosts?.has(node) !== false && isAllowed(node));
    };
    const found = placeShared(sharers, hasHost);
    // Pods that leave with the address need a host that passes answers on, also when no host can serve clients.
    const place = isForPods && found.nodes !== undefined && !hasHost(found.nodes) ? anywhere(sharers) : found;
    add(place);
    for (const { key, reason } of place.unserved)
      if (!nodeless.includes(key as ServiceKey)) unserved.push({ ip, key: key as ServiceKey, reason });
  });
  return {
    addresses,
    excludedNodes: excluded,
    // A labelled Node may turn out to be the only one with an endpoint.
    yieldingNodes: input.endpointsSynced ? yielding : input.yieldingNodes,
    yieldingForRouted: yielding,
    ...(labels && { labels }),
    ...(poolOf && { poolChoiceOf: (ip: Ip) => nodeChoice(poolOf(ip)) }),
    fresh: input.fresh,
    unserved,
  };
}

/** Any host may have the address, though none of them has an endpoint of these Services. */
function anywhere(sharers: readonly Sharer[]): SharedPlace {
  const unserved = sharers.flatMap(({ key, endpoints }) =>
    endpoints === undefined ? [] : [{ key, reason: withoutHost(endpoints.nodes) }],
  );
  return { nodes: undefined, isLastResort: false, unserved };
}

const LABELLED = 'has the label node.kubernetes.io/exclude-from-external-load-balancers';
const HAD_NO_NETWORK = 'had no network when lbd last reached the API server';

function yieldingNodes(input: WantedInput): ReadonlyMap<string, string> {
  const labelled =
    input.excludeLabelled === 'last' ? knownNodes(input).filter((node) => node.isExcluded) : [];
  const doubtful = input.excludeNetworkUnavailable ? input.remembered?.filter(hadNoNetwork) : undefined;
  return new Map([
    ...labelled.map(({ name }) => [name, LABELLED] as const),
    ...(doubtful ?? []).map(({ name }) => [name, HAD_NO_NETWORK] as const),
    ...input.yieldingNodes,
  ]);
}

type KnownNode = Omit<RememberedNode, 'state'> & Partial<Pick<RememberedNode, 'state'>>;

function knownNodes({ nodes, remembered = [] }: WantedInput): readonly KnownNode[] {
  return [...nodes.values(), ...remembered];
}

/** Calico sets the condition when it shuts down. So after a boot without the API server, it must not exclude all hosts (safety rule 7). */
function hadNoNetwork({ state, networkUnavailable }: KnownNode): boolean {
  return networkUnavailable && state === 'unlisted';
}

/** The Nodes whose hosts get no share of an address while another host may have one, and why. */
export function yieldingSpreadHosts({
  excludedNodes: excluded,
  yieldingNodes,
}: Wanted): ReadonlyMap<string, string> {
  const reasons = [...excluded].map((node) => [node, 'is excluded from load balancing'] as const);
  return new Map([...reasons, ...(yieldingNodes ?? [])]);
}

type Place = Pick<SharedPlace, 'nodes' | 'isLastResort'>;

function wantedAddress(
  ip: Ip,
  place: Place | undefined,
  choice: NodeChoice | undefined,
  isSpread: boolean,
): WantedAddress {
  return {
    ip,
    nodes: place?.nodes,
    ...(place?.isLastResort === true ? { isLastResort: true } : {}),
    ...(isSpread ? { isSpread } : {}),
    ...(choice && { choice }),
  };
}

/** Oldest first, in the same order on every host. */
function byAge(
  keys: readonly ServiceKey[],
  services: ReadonlyMap<ServiceKey, Service>,
): readonly ServiceKey[] {
  const createdAt = (key: ServiceKey) => services.get(key)?.createdAt ?? Number.MAX_VALUE;
  return keys.toSorted((left, right) => createdAt(left) - createdAt(right) || (left < right ? -1 : 1));
}

/** By address family: kube-proxy sends IPv6 traffic only to IPv6 endpoints, and IPv4 traffic only to IPv4 ones. */
type NodesByFamily = Readonly<Record<Family, FoundNodes>>;

type FoundNodes = EndpointNodes & { readonly lacksNodeName: boolean };

const NO_NODES: EndpointNodes = { ready: new Set(), terminating: new Set() };

function localServices(services: ReadonlyMap<ServiceKey, Service>): Set<ServiceKey> {
  const found = new Set<ServiceKey>();
  for (const service of services.values())
    if (service.externalTrafficPolicy === 'Local') found.add(service.key);
  return found;
}

function slicesOf(
  slices: ReadonlyMap<string, EndpointSlice>,
  services: ReadonlySet<ServiceKey>,
): Map<ServiceKey, EndpointSlice[]> {
  const found = new Map<ServiceKey, EndpointSlice[]>();
  for (const slice of slices.values()) {
    if (slice.service === undefined || !services.has(slice.service)) continue;
    const known = found.get(slice.service);
    if (known === undefined) found.set(slice.service, [slice]);
    else known.push(slice);
  }
  return found;
}

/**
 * kube-proxy still sends to a terminating endpoint (KEP-1669) that serves, or that counts as ready because its Service publishes addresses
 * that are not ready.
 */
function nodesOf(
  slices: readonly EndpointSlice[],
  addressType: string,
  ciliumNodes: Iterable<string> = [],
): FoundNodes {
  const ready = new Set<string>();
  const terminating = new Set<string>();
  let hasNodeless = false;
  for (const slice of slices) {
    if (slice.addressType !== addressType && slice.isCiliumPlaceholder !== true) continue;
    for (const endpoint of slice.endpoints) {
      if (!endpoint.ready && !(endpoint.terminating && endpoint.serving)) continue;
      const nodes = endpoint.terminating ? terminating : ready;
      if (endpoint.node !== undefined) nodes.add(endpoint.node);
      else {
        hasNodeless ||= !endpoint.terminating;
        for (const node of ciliumNodes) nodes.add(node);
      }
    }
  }
  return { ready, terminating, lacksNodeName: hasNodeless && ready.size + terminating.size === 0 };
}

/** Nodes with a ready endpoint. If there is none anywhere, those with a terminating one. */
function usableNow({ ready, terminating }: EndpointNodes): Usable {
  const isLastResort = ready.size === 0 && terminating.size > 0;
  return { nodes: isLastResort ? terminating : ready, isLastResort };
}

function excludedNodes(input: WantedInput): ReadonlySet<string> {
  const excluded = new Set<string>();
  for (const node of knownNodes(input)) {
    const isLabelled = input.excludeLabelled === true && node.isExcluded;
    const isCutOff = input.excludeNetworkUnavailable && node.networkUnavailable && !hadNoNetwork(node);
    if (isLabelled || isCutOff) excluded.add(node.name);
  }
  return excluded;
}
