/** Decides which pods on this host use their Service's VIP as egress IP, and why others do not. */

import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import type { EbpfProxy, MemberName } from '../../election/types.ts';
import { type HostView, selectNic } from '../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../iface/host/own-address.ts';
import type { ServiceKey } from '../../kube/types.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import { type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';
import { PORTS_PER_BLOCK } from '../../lib/port-ranges.ts';
import {
  type ConnectivityState,
  pathKey,
  type TestedOwner,
  targetsIn,
} from '../common/connectivity-test-owners.ts';
import type { EgressFlow } from './egress-flow.ts';
import type { EgressNeighbour, EgressPath } from './egress-plan.ts';
import type { EgressPods } from './egress-pods.ts';
import type { Detour, EgressRules, SnatPod } from './egress-table.ts';
import type { PortUsage, VipPortUsage } from './io/egress-conntrack.ts';
import type { EgressRefusal } from './messages.ts';
import type { PortBlockInputs, PortBlocks } from './port-blocks.ts';

/** The number of source ports that connectivity tests use in turn. They are the last ports of one of this host's SNAT port ranges. */
const TEST_PORT_COUNT = 8;
/** Avoid a SNAT port range once it has this many connections to one server, because the kernel then often fails to find a free port. */
const NEARLY_FULL_CONNECTIONS = (PORTS_PER_BLOCK * 15) / 16;
/**
 * Maximum number of SNAT port ranges that a host avoids because they contain one namespace's Service ports. A namespace with ports in
 * more ranges is ignored, so that it cannot rule out all of them.
 */
export const MAX_AVOIDED_BLOCKS = 8;

export type EgressInputs = {
  readonly paths: ReadonlyMap<Ip, EgressPath>;
  /** The eBPF replacement for kube-proxy on this host, if any. It bypasses lbd's rules. */
  readonly proxy: EbpfProxy | undefined;
  readonly blocks: Pick<PortBlocks, 'openBlocks' | 'isAcked' | 'unackedBy'>;
  /** Whether pods used this egress IP before lbd restarted. If so, they keep it without waiting for other hosts' acknowledgements. */
  readonly wasUsedBeforeRestart: (ip: Ip) => boolean;
  readonly excludedBlocks: EgressRules['excludedBlocks'];
  /** Why replies to the VIP are not known to reach this host, or undefined if they are. */
  readonly pathRefusal: (address: PlannedVip) => EgressRefusal | undefined;
};

/** Collects the inputs for dividing the SNAT port ranges among hosts. `isReachable` reports whether a host answers ARP or NDP probes. */
export function portBlockInputs(
  self: MemberName,
  neighbours: readonly EgressNeighbour[],
  isReachable: (host: Ip) => boolean,
  { pods }: EgressPods,
  { paths, proxy, excludedBlocks }: Pick<EgressInputs, 'paths' | 'proxy' | 'excludedBlocks'>,
): Pick<PortBlockInputs, 'hosts' | 'isOwnerDown' | 'hasEgressPods' | 'excluded'> {
  const isUp = ({ isRunning, nextHops }: EgressNeighbour): boolean =>
    isRunning || nextHops.some(({ ip }) => isReachable(ip));
  const liveHosts = new Set([self, ...neighbours.filter(isUp).map(({ name }) => name)]);
  const hasEgressPods = pods.values().some(({ address: { ip } }) => paths.get(ip)?.refusal === undefined);
  const namespaces = new Map(
    pods.values().map(({ address: { ip, services } }) => [ip, namespaceOf(services[0] ?? '')]),
  );
  const local = excludedBlocks.filter(({ ip }) => namespaces.has(ip));
  const byNamespace = Map.groupBy(local, ({ ip }) => namespaces.get(ip));
  const avoidedSets = byNamespace.values().map((own) => new Set(own.map(({ block }) => block)));
  return {
    hosts: new Map(
      neighbours.flatMap(({ name, egressState }) =>
        egressState === undefined ? [] : [[name, egressState.hasAcked] as const],
      ),
    ),
    isOwnerDown: (name) => !liveHosts.has(name),
    hasEgressPods: proxy === undefined && hasEgressPods,
    excluded: new Set(
      avoidedSets.filter(({ size }) => size <= MAX_AVOIDED_BLOCKS).flatMap((own) => own.values()),
    ),
  };
}

export type EgressDecision = {
  /** The egress IP of each pod. */
  readonly pods: ReadonlyMap<Ip, Ip>;
  /** The SNAT port ranges that new connections may use, each identified by its first port. */
  readonly activeBlocks: readonly number[];
  /** The usable SNAT port ranges for each egress IP of this host's pods. */
  readonly blocksByVip: ReadonlyMap<Ip, readonly number[]>;
  /** Why the pods of a Service do not use its VIP as their egress IP. */
  readonly refused: ReadonlyMap<ServiceKey, EgressRefusal>;
};

export function decideEgress(
  { pods: candidates, refused: podRefusals }: EgressPods,
  allInputs: EgressInputs,
): EgressDecision {
  const pods = new Map<Ip, Ip>();
  const refused = new Map(podRefusals);
  const refusals = new Map<Ip, EgressRefusal | undefined>();
  const ips = new Set(candidates.values().map(({ address }) => address.ip));
  // Keep only the port exclusions of local pods' VIPs, for speed: thousands of Services may have no pods on this host.
  const inputs = { ...allInputs, excludedBlocks: allInputs.excludedBlocks.filter(({ ip }) => ips.has(ip)) };
  const { openBlocks } = inputs.blocks;
  const usableWith = (ip: Ip) => openBlocks.filter((block) => blockRefusal(ip, block, inputs) === undefined);
  const blocksByVip = new Map(ips.values().map((ip) => [ip, usableWith(ip)]));
  for (const [pod, { service, address }] of candidates) {
    const { ip } = address;
    if (!refusals.has(ip))
      refusals.set(ip, refusalOf(address, blocksByVip.get(ip)?.[0] ?? openBlocks[0], inputs));
    const refusal = refusals.get(ip);
    if (refusal === undefined) pods.set(pod, ip);
    const reason = refusal ?? inputs.paths.get(ip)?.limitation;
    if (reason !== undefined) refused.set(service, reason);
  }
  const isAcked = (block: number): boolean =>
    ips.size === 0 ||
    ips.values().some((ip) => inputs.blocks.isAcked(ip, block) || inputs.wasUsedBeforeRestart(ip));
  return { pods, activeBlocks: openBlocks.filter(isAcked), blocksByVip, refused };
}

/** Diverts each pod away from the SNAT port ranges that its VIP cannot use or has nearly filled. Other Services' pods are unaffected. */
export function detoursOf(
  { pods, activeBlocks, blocksByVip }: Omit<EgressDecision, 'refused'>,
  portUsage: PortUsage['addresses'],
): readonly Detour[] {
  return [...pods].flatMap(([pod, ip]) => {
    const usable = blocksWithRoom(blocksByVip.get(ip) ?? [], portUsage.get(ip));
    return activeBlocks
      .filter((block) => !usable.includes(block))
      .map((block, index) => ({ pod, block, toBlock: usable[index % usable.length] ?? block }));
  });
}

function blockRefusal(
  ip: Ip,
  block: number,
  {
    blocks,
    wasUsedBeforeRestart,
    excludedBlocks,
  }: Pick<EgressInputs, 'blocks' | 'wasUsedBeforeRestart' | 'excludedBlocks'>,
): EgressRefusal | undefined {
  if (!blocks.isAcked(ip, block) && !wasUsedBeforeRestart(ip))
    return { why: 'not-agreed', hosts: blocks.unackedBy(ip, block) };
  return excludedBlocks.some((each) => each.ip === ip && each.block === block)
    ? { why: 'service-port' }
    : undefined;
}

/** The SNAT port ranges that are not nearly full for any server. If all are, returns them all. */
function blocksWithRoom(blocks: readonly number[], portUsage: VipPortUsage | undefined): readonly number[] {
  const withRoom = blocks.filter((block) => (portUsage?.blocks.get(block) ?? 0) < NEARLY_FULL_CONNECTIONS);
  return withRoom.length > 0 ? withRoom : blocks;
}

function refusalOf(
  address: PlannedVip,
  block: number | undefined,
  inputs: EgressInputs,
): EgressRefusal | undefined {
  const { paths, proxy, pathRefusal } = inputs;
  const { ip } = address;
  const pathError = paths.get(ip)?.refusal;
  if (pathError !== undefined) return pathError;
  if (proxy !== undefined) return { why: proxy };
  if (block === undefined) return { why: 'no-block' };
  return blockRefusal(ip, block, inputs) ?? pathRefusal(address);
}

/** Pairs each pod with every NIC on which it uses its egress IP. */
export function snatPodsOf(
  pods: EgressDecision['pods'],
  paths: ReadonlyMap<Ip, EgressPath>,
): readonly SnatPod[] {
  return [...pods].flatMap(([pod, address]) =>
    (paths.get(address)?.exitNics ?? []).map((ifIndex) => ({ pod, address, ifIndex })),
  );
}

/**
 * Whether a pod's connection may continue with a source IP other than its egress IP. It may if the source is any Service's VIP, if
 * the server is inside the cluster, or if the egress IP does not apply on the outgoing NIC.
 */
export function mayKeepSourceIp(
  { pod, address, server }: Pick<EgressFlow, 'pod' | 'address' | 'server'>,
  pods: EgressDecision['pods'],
  paths: ReadonlyMap<Ip, EgressPath>,
  serviceVips: ReadonlySet<Ip>,
  networks: readonly Prefix[],
  { nics, ownAddresses }: Pick<HostView, 'nics' | 'ownAddresses'>,
): boolean {
  if (serviceVips.has(address) || networks.some((network) => prefixContains(network, server))) return true;
  // A connection may use the node's IP if it leaves through a NIC on which the egress IP does not apply.
  const exits = paths.get(pods.get(pod) as Ip)?.exitNics ?? [];
  const nicName = ownAddresses.get(address);
  return (
    nicName !== undefined && !nics.some(({ ifIndex, name }) => name === nicName && exits.includes(ifIndex))
  );
}

/** The key of a connectivity test: subnet, owner and namespace. Namespaces are tested separately, because one can break its own test. */
function testKey(path: string, { services }: Pick<PlannedVip, 'services'>): string {
  return `${path} ${namespaceOf(services[0] ?? '')}`;
}

/** The connectivity test result for a VIP. It is `works` if the test of any namespace passed for the same owner and subnet. */
export function pathStateOf(
  path: string,
  address: Pick<PlannedVip, 'services'>,
  testKeys: readonly string[],
  stateOf: (key: string) => ConnectivityState,
): ConnectivityState {
  const works = testKeys.some((key) => key.startsWith(`${path} `) && stateOf(key) === 'works');
  return works ? 'works' : stateOf(testKey(path, address));
}

/** The connectivity tests to run: one per subnet, namespace and other host that owns an egress IP of local pods. */
export function ownersToTest(
  { pods }: EgressPods,
  { paths, blocks, excludedBlocks }: Pick<EgressInputs, 'paths' | 'blocks' | 'excludedBlocks'>,
  ownerOf: (ip: Ip) => MemberName | undefined,
  neighbours: readonly EgressNeighbour[],
  host: HostView,
  references: readonly Ip[],
): ReadonlyMap<string, TestedOwner> {
  const owners = new Map<string, TestedOwner>();
  for (const { address } of pods.values()) {
    const { ip: vip, kind } = address;
    const name = ownerOf(vip);
    if (kind !== 'local' || name === undefined) continue;
    const selection = selectNic(vip, host);
    if (selection.kind !== 'nic' || paths.get(vip)?.refusal !== undefined) continue;
    const localIp = sourceAddressFor(host, selection.nic, vip);
    const key = testKey(pathKey(selection.subnet, name), address);
    if (localIp === undefined || owners.has(key)) continue;
    const inputs = { blocks, excludedBlocks, wasUsedBeforeRestart: () => false };
    const block = blocks.openBlocks.find((each) => blockRefusal(vip, each, inputs) === undefined);
    if (block === undefined) continue;
    const ports = Array.from({ length: TEST_PORT_COUNT }, (_, index) => block + PORTS_PER_BLOCK - 1 - index);
    const members = neighbours
      .filter((each) => each.isRunning && each.name !== name)
      .flatMap(({ nextHops, port }) => nextHops.map(({ ip }) => ({ ip, port })));
    const targets = targetsIn(selection.subnet, members, host, references);
    owners.set(key, { name, vip, localIp, ports, targets });
  }
  return owners;
}
