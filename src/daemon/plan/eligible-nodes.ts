/** Finds the Nodes that may serve each VIP, from endpoints, node selectors and Node health. Pure. */

import { allowsAnyNode, excludingSelector } from '../../election/ownership/node-choice.ts';
import type { NodeChoice, NodesByService, Wanted, WantedVip } from '../../election/types.ts';
import { inOrderOfArrival } from '../../ipam/deciding-services.ts';
import type { EndpointSlice, Node, NodeName, RememberedNode, Service, ServiceKey } from '../../kube/types.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import type { LabelsByName } from '../../lib/label-selector.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { NODE_FAULTS } from '../../lib/text/node-faults.ts';
import { noEligibleHostText, WITHOUT_NODE_NAME } from '../messages/endpoint-messages.ts';
import type { NodesByVip } from '../state/endpoint-record.ts';
import type { EndpointNodes, UsableNodes } from '../state/pod-moves.ts';
import { nodeChoice, type SelectorPool } from './node-choices.ts';
import {
  nodesByServiceOf,
  placeSharedVip,
  type SharedPlacement,
  type Sharer,
  type UnservedSharer,
} from './shared-endpoints.ts';
import type { StaticAddresses } from './static-addresses.ts';

export type EligibilityInput = {
  /** Every VIP, with the Services that use it. */
  readonly desired: readonly { readonly ip: Ip; readonly services: readonly string[] }[];
  /** The VIPs of `desired` that come from `[[address]]`. */
  readonly statics?: StaticAddresses;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly endpointSlices: ReadonlyMap<string, EndpointSlice>;
  readonly nodes: ReadonlyMap<NodeName, Node>;
  readonly rememberedNodes?: readonly RememberedNode[];
  readonly labels?: LabelsByName | undefined;
  /** Returns the pool of a VIP. Needed only for pools with node selectors. */
  readonly poolOf?: ((ip: Ip) => SelectorPool | undefined) | undefined;
  /** Whether all EndpointSlices and Nodes are listed, so that a missing one really does not exist. */
  readonly endpointsSynced: boolean;
  /** The nodes of `Local` VIPs until the endpoints are listed. Any node may serve a VIP without an entry. */
  readonly savedNodes?: NodesByVip | undefined;
  readonly savedSharers?: ReadonlyMap<Ip, NodesByService> | undefined;
  readonly savedScaledToZero?: ReadonlySet<Ip> | undefined;
  /** Whether the VIP of these Services is active-active. */
  readonly isSpread?: (ip: Ip, services: readonly Service[]) => boolean;
  /** Whether the VIP of these Services avoids cordoned nodes. */
  readonly followsCordon?: (ip: Ip, services: readonly Service[]) => boolean;
  /** Picks the nodes for an `externalTrafficPolicy: Local` VIP while its pods may be moving. Default: the nodes with endpoints. */
  readonly usableNodes?:
    | ((service: ServiceKey, ip: Ip, endpoints: EndpointNodes, isByPort: boolean) => UsableNodes)
    | undefined;
  /** Nodes where Cilium replaces kube-proxy. Cilium treats an endpoint without `nodeName` as local; kube-proxy never does. */
  readonly ciliumNodes?: ReadonlySet<string> | undefined;
  readonly isFresh: boolean;
  readonly isForEgress?: (service: Service) => boolean;
  /** Whether to exclude Nodes labelled `exclude-from-external-load-balancers`. `last`: use them only as a last resort. */
  readonly excludeLabelled: boolean | 'last';
  /** The same for Nodes that are `NetworkUnavailable`. `last` spares hosts whose forwarding is proven. */
  readonly excludeNetworkUnavailable: boolean | 'last';
  /** Unhealthy Nodes, each with the reason. They serve a VIP only if no other Node can. */
  readonly unhealthyNodes: ReadonlyMap<string, string>;
  /** Nodes that no longer count when a shared active-active VIP is placed. */
  readonly departingNodes?: ReadonlySet<string> | undefined;
  /** The nodes on which a live lbd host could serve the VIP. Undefined means any node, or that the hosts are unknown. */
  readonly nodesWithHost: (ip: Ip, isSpread: boolean) => ReadonlySet<string> | undefined;
};

export type ServiceEligibility = Wanted & {
  /** Services without an endpoint on their VIP's host. They get no traffic, unless active-active forwards their ports. */
  readonly unserved: readonly UnservedService[];
  /** The VIPs whose Services are all `Local` and have no pods, not even unready ones. */
  readonly scaledToZero?: ReadonlySet<Ip>;
  /** The Nodes that serve routed VIPs only as a last resort. Includes Nodes with the exclusion label even while endpoints are unknown. */
  readonly unhealthyForRouted?: ReadonlyMap<string, string>;
};

export type UnservedService = UnservedSharer & {
  readonly ip: Ip;
  readonly key: ServiceKey;
  /** The Service's ready endpoints have no `nodeName`, so no node treats them as local. */
  readonly lacksNodeName?: true;
  /** Active-active is still starting for the Service. That normally takes a moment, and deserves no Event. */
  readonly isStarting?: true;
};

/** Returns, for each VIP, the nodes that may serve it. */
export function* eligibleNodesOf(input: EligibilityInput): Steps<ServiceEligibility> {
  const endpointNodes = new Map<ServiceKey, NodesByFamily>();
  /** Services whose pods use the VIP as their egress IP. */
  const egressServices = new Set<ServiceKey>();
  const podlessServices = new Set<ServiceKey>();
  const scaledToZero = new Set<Ip>();
  const localPolicyKeys = input.endpointsSynced ? localServices(input.services) : new Set<ServiceKey>();
  if (localPolicyKeys.size > 0) {
    yield* eachInSteps(slicesOf(input.endpointSlices, localPolicyKeys), ([service, slices]) => {
      endpointNodes.set(service, {
        v4: nodesOf(slices, 'IPv4', input.ciliumNodes),
        v6: nodesOf(slices, 'IPv6', input.ciliumNodes),
      });
      const hasPods = slices.some(({ endpoints }) => endpoints.length > 0);
      if (!hasPods) podlessServices.add(service);
      const ownService = input.services.get(service);
      if (hasPods && ownService !== undefined && input.isForEgress?.(ownService) === true)
        egressServices.add(service);
    });
  }
  const excluded = excludedNodes(input);
  const unhealthy = unhealthyNodes(input);
  const addresses = new Map<Ip, WantedVip>();
  const unserved: UnservedService[] = [];
  const { labels, poolOf, savedNodes } = input;
  let areEndpointsKnown = input.endpointsSynced || savedNodes !== undefined;
  const endpointsOf = (key: ServiceKey, ip: Ip, isByPort = false): UsableNodes | undefined => {
    if (!localPolicyKeys.has(key)) return undefined;
    const endpoints = endpointNodes.get(key)?.[familyOf(ip)] ?? NO_NODES;
    return input.usableNodes?.(key, ip, endpoints, isByPort) ?? currentUsableNodes(endpoints);
  };
  yield* eachInSteps(input.desired, ({ ip, services }) => {
    const rule = input.statics?.get(ip)?.rule;
    if (rule !== undefined) {
      addresses.set(ip, { ip, nodes: undefined, rule });
      return;
    }
    const vipServices = inOrderOfArrival(
      services.flatMap((key) => input.services.get(key as ServiceKey) ?? []),
      familyOf(ip),
    );
    const keys = vipServices.map(({ key }) => key);
    const choice = nodeChoice(poolOf?.(ip), vipServices, familyOf(ip));
    const isSpread = () => input.isSpread?.(ip, vipServices) === true;
    const add = (placement: Placement | undefined, nodesByService?: NodesByService): void => {
      const nodes = placement?.nodes;
      const hasNodes = (nodes ?? choice) === undefined || allowsAnyNode(choice, labels, nodes);
      const wanted = wantedAddress(ip, placement, choice, hasNodes && isSpread());
      const isInherited = vipServices.some(({ ingressManager }) => ingressManager !== undefined);
      const followsCordon = input.followsCordon?.(ip, vipServices) === true;
      const clusterServices =
        nodes === undefined || wanted.isSpread
          ? []
          : vipServices.flatMap(({ key, externalTrafficPolicy }) =>
              externalTrafficPolicy === 'Local' ? [] : key,
            );
      addresses.set(ip, {
        ...wanted,
        ...(clusterServices.length > 0 && { clusterServices }),
        ...(nodesByService && wanted.isSpread && { nodesByService }),
        ...(isInherited && { isInherited }),
        ...(followsCordon && { followsCordon }),
      });
    };
    if (!input.endpointsSynced && vipServices.some((service) => service.externalTrafficPolicy === 'Local')) {
      areEndpointsKnown &&= savedNodes?.has(ip) === true;
      const nodes = savedNodes?.get(ip);
      if (nodes?.size === 0 && input.savedScaledToZero?.has(ip)) scaledToZero.add(ip);
      return add({ nodes, isLastResort: false }, input.savedSharers?.get(ip));
    }
    const [only, ...others] = keys;
    if (only !== undefined && keys.every((key) => podlessServices.has(key))) scaledToZero.add(ip);
    const isEgressIp = keys.some((key) => egressServices.has(key));
    const nodeless = keys.filter((key) => endpointNodes.get(key)?.[familyOf(ip)].lacksNodeName === true);
    for (const key of nodeless) unserved.push({ ip, key, reason: WITHOUT_NODE_NAME, lacksNodeName: true });
    if (others.length === 0 && !isEgressIp) return add(only && endpointsOf(only, ip));
    const isByPort = others.length > 0 && isSpread();
    const sharers = keys.map((key): Sharer => ({ key, endpoints: endpointsOf(key, ip, isByPort) }));
    let hosts: ReadonlySet<string> | undefined;
    const hasHost = (nodes: ReadonlySet<string>) => {
      hosts ??= input.nodesWithHost(ip, isSpread());
      const isAllowed = (node: string) =>
        !(isByPort && input.departingNodes?.has(node)) &&
        excludingSelector(choice, labels?.get(node)) === undefined;
      return nodes
        .values()
        .some((node) => !excluded.has(node) && hosts?.has(node) !== false && isAllowed(node));
    };
    const shared = placeSharedVip(sharers, hasHost);
    // If no eligible host has endpoints, an egress IP may go to any host. Some host must still forward replies to the pods.
    const placement =
      isEgressIp && shared.nodes !== undefined && !hasHost(shared.nodes) ? placeAnywhere(sharers) : shared;
    add(placement, isByPort ? nodesByServiceOf(sharers, placement.nodes) : undefined);
    for (const { key, ...cause } of placement.unserved)
      if (!nodeless.includes(key as ServiceKey)) unserved.push({ ip, key: key as ServiceKey, ...cause });
  });
  const withoutNetwork =
    input.excludeNetworkUnavailable === 'last'
      ? knownNodes(input).filter((node) => node.networkUnavailable)
      : [];
  const notReady = notReadyNodes(input);
  return {
    addresses,
    excludedNodes: excluded,
    ...(notReady.size > 0 && { notReadyNodes: notReady }),
    ...(withoutNetwork.length > 0 && {
      nodesWithoutNetwork: new Set(withoutNetwork.map(({ name }) => name)),
    }),
    // Treat Nodes with the exclusion label as a last resort only once endpoints are known: one of them may have the only endpoint.
    unhealthyNodes: areEndpointsKnown ? unhealthy : input.unhealthyNodes,
    unhealthyForRouted: unhealthy,
    ...(labels && { labels }),
    ...(poolOf && { poolChoiceOf: (ip: Ip) => nodeChoice(poolOf(ip)) }),
    isFresh: input.isFresh,
    unserved,
    scaledToZero,
  };
}

/** Lets any host hold the VIP, and lists its `externalTrafficPolicy: Local` Services as getting no traffic. */
function placeAnywhere(sharers: readonly Sharer[]): SharedPlacement {
  const unserved = sharers.flatMap(({ key, endpoints }) =>
    endpoints === undefined ? [] : [{ key, reason: noEligibleHostText(endpoints.nodes) }],
  );
  return { nodes: undefined, isLastResort: false, unserved };
}

function unhealthyNodes(input: EligibilityInput): ReadonlyMap<string, string> {
  const labelled =
    input.excludeLabelled === 'last' ? knownNodes(input).filter((node) => node.isExcluded) : [];
  const staleUnavailable =
    input.excludeNetworkUnavailable === true ? input.rememberedNodes?.filter(wasNetworkDown) : undefined;
  return new Map([
    ...labelled.map(({ name }) => [name, NODE_FAULTS.labelled] as const),
    ...(staleUnavailable ?? []).map(({ name }) => [name, NODE_FAULTS['no-network']] as const),
    ...input.unhealthyNodes,
  ]);
}

/** A deleted Node is not ready either. */
function notReadyNodes({ nodes, unhealthyNodes }: EligibilityInput): ReadonlySet<string> {
  const deleted = unhealthyNodes.keys().filter((name) => !nodes.has(name as NodeName));
  return new Set([...nodes.values().flatMap(({ name, ready }) => (ready ? [] : [name])), ...deleted]);
}

type KnownNode = Omit<RememberedNode, 'state'> & Partial<Pick<RememberedNode, 'state'>>;

function knownNodes({ nodes, rememberedNodes = [] }: EligibilityInput): readonly KnownNode[] {
  return [...nodes.values(), ...rememberedNodes];
}

/**
 * Whether the Node was `NetworkUnavailable` in an earlier run, and its current state is unknown. Calico sets that condition at
 * shutdown. After a boot without the API server, the stale condition must not exclude all hosts (safety rule 7).
 */
function wasNetworkDown({ state, networkUnavailable }: KnownNode): boolean {
  return networkUnavailable && state === 'unlisted';
}

type Placement = Pick<SharedPlacement, 'nodes' | 'isLastResort'>;

function wantedAddress(
  ip: Ip,
  placement: Placement | undefined,
  choice: NodeChoice | undefined,
  isSpread: boolean,
): WantedVip {
  return {
    ip,
    nodes: placement?.nodes,
    ...(placement?.isLastResort === true ? { isLastResort: true } : {}),
    ...(isSpread ? { isSpread } : {}),
    ...(choice && { choice }),
  };
}

/** The nodes with a Service's endpoints, per IP family, because kube-proxy sends traffic only to endpoints of the VIP's family. */
type NodesByFamily = Readonly<Record<Family, SliceNodes>>;

type SliceNodes = EndpointNodes & { readonly lacksNodeName: boolean };

const NO_NODES: EndpointNodes = { ready: new Set(), terminating: new Set() };

function localServices(services: ReadonlyMap<ServiceKey, Service>): Set<ServiceKey> {
  const keys = new Set<ServiceKey>();
  for (const service of services.values())
    if (service.externalTrafficPolicy === 'Local') keys.add(service.key);
  return keys;
}

function slicesOf(
  slices: ReadonlyMap<string, EndpointSlice>,
  services: ReadonlySet<ServiceKey>,
): Map<ServiceKey, EndpointSlice[]> {
  const byService = new Map<ServiceKey, EndpointSlice[]>();
  for (const slice of slices.values()) {
    if (slice.service === undefined || !services.has(slice.service)) continue;
    const serviceSlices = byService.get(slice.service);
    if (serviceSlices === undefined) byService.set(slice.service, [slice]);
    else serviceSlices.push(slice);
  }
  return byService;
}

/**
 * The nodes with ready endpoints, and those with usable terminating ones. kube-proxy uses a terminating endpoint (KEP-1669) if it is
 * serving, or if `publishNotReadyAddresses` makes it ready.
 */
function nodesOf(
  slices: readonly EndpointSlice[],
  addressType: string,
  ciliumNodes: Iterable<string> = [],
): SliceNodes {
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

/** The nodes with a ready endpoint or, if there is none anywhere, those with a terminating one. */
function currentUsableNodes({ ready, terminating }: EndpointNodes): UsableNodes {
  const isLastResort = ready.size === 0 && terminating.size > 0;
  return { nodes: isLastResort ? terminating : ready, isLastResort };
}

function excludedNodes(input: EligibilityInput): ReadonlySet<string> {
  const excluded = new Set<string>();
  for (const node of knownNodes(input)) {
    const isLabelled = input.excludeLabelled === true && node.isExcluded;
    const lacksNetwork =
      input.excludeNetworkUnavailable === true && node.networkUnavailable && !wasNetworkDown(node);
    if (isLabelled || lacksNetwork) excluded.add(node.name);
  }
  return excluded;
}
