import type { EbpfProxy, MemberName } from '../../../election/types.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import { ownAddress } from '../../../iface/host/own-address.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import { namespaceOf } from '../../../lib/fair-share.ts';
import { type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';
import { BLOCK_PORTS } from '../../../lib/port-ranges.ts';
import type { PlannedAddress } from '../../plan/vip-plan.ts';
import {
  type PathState,
  pathKey,
  type TestedOwner,
  testTargetsIn,
} from '../common/connectivity-test-owners.ts';
import type { Detour } from './detour-rules.ts';
import type { EgressNeighbour, EgressPlace } from './egress-plan.ts';
import type { EgressPods } from './egress-pods.ts';
import type { EgressRules, LeavingPod } from './egress-table.ts';
import type { AddressUse, PortUse } from './io/leaving-connections.ts';
import type { LeavingConnection } from './leaving-connections.ts';
import type { EgressRefusal } from './messages.ts';
import type { BlocksView, PortBlocks } from './port-blocks.ts';

/** Decides which pods on this host use their Service's VIP as egress IP, and why others do not. */

/** Connectivity tests rotate through this many ports at the end of a block. */
const TRIAL_PORTS = 8;
/** A block with this many connections to one server is skipped if another has fewer: the kernel rarely finds its free ports. */
const NEARLY_FULL = (BLOCK_PORTS * 15) / 16;
/** A host avoids at most this many blocks because of one namespace's Service ports, so that other namespaces keep a choice. */
export const AVOIDED_MAX = 8;

export type EgressFacts = {
  readonly places: ReadonlyMap<Ip, EgressPlace>;
  /** The eBPF replacement for kube-proxy on this host, if any. It bypasses lbd's rules. */
  readonly proxy: EbpfProxy | undefined;
  readonly blocks: Pick<PortBlocks, 'kept' | 'isAgreed' | 'missing'>;
  /** Whether pods used this VIP before lbd restarted, and so may continue before other hosts have acknowledged the block. */
  readonly isContinuing: (ip: Ip) => boolean;
  readonly leftOut: EgressRules['leftOut'];
  /** Why replies to the VIP are not known to reach this host, or undefined if they are. */
  readonly wayRefusal: (address: PlannedAddress) => EgressRefusal | undefined;
};

/** Builds the input of `PortBlocks`. `isReachable`: whether a host without gossip still answers probes. */
export function blocksView(
  self: MemberName,
  neighbours: readonly EgressNeighbour[],
  answers: (host: Ip) => boolean,
  { pods }: EgressPods,
  { places, proxy, leftOut }: Pick<EgressFacts, 'places' | 'proxy' | 'leftOut'>,
): Pick<BlocksView, 'hosts' | 'isGone' | 'isWanted' | 'leftOut'> {
  const isHere = ({ runs, ways }: EgressNeighbour): boolean => runs || ways.some(({ ip }) => answers(ip));
  const present = new Set([self, ...neighbours.filter(isHere).map(({ name }) => name)]);
  const mayLeave = pods.values().some(({ address: { ip } }) => places.get(ip)?.refusal === undefined);
  const namespaces = new Map(
    pods.values().map(({ address: { ip, services } }) => [ip, namespaceOf(services[0] ?? '')]),
  );
  const here = Map.groupBy(
    leftOut.filter(({ ip }) => namespaces.has(ip)),
    ({ ip }) => namespaces.get(ip),
  );
  const avoided = here.values().map((own) => new Set(own.map(({ block }) => block)));
  return {
    hosts: new Map(
      neighbours.flatMap(({ name, tag }) => (tag === undefined ? [] : [[name, tag.knows] as const])),
    ),
    isGone: (name) => !present.has(name),
    isWanted: proxy === undefined && mayLeave,
    leftOut: new Set(avoided.filter(({ size }) => size <= AVOIDED_MAX).flatMap((own) => own.values())),
  };
}

export type EgressDecision = {
  /** The egress IP of each pod. */
  readonly pods: ReadonlyMap<Ip, Ip>;
  /** The port blocks from which the kernel picks for new connections. */
  readonly from: readonly number[];
  /** The usable port blocks for each egress IP of local pods. */
  readonly blocks: ReadonlyMap<Ip, readonly number[]>;
  /** Why the pods of a Service do not use its VIP as their egress IP. */
  readonly refused: ReadonlyMap<ServiceKey, EgressRefusal>;
};

export function decideEgress({ pods: found, refused: before }: EgressPods, all: EgressFacts): EgressDecision {
  const pods = new Map<Ip, Ip>();
  const refused = new Map(before);
  const refusals = new Map<Ip, EgressRefusal | undefined>();
  const ips = new Set(found.values().map(({ address }) => address.ip));
  // Filter early: thousands of Services may have no pods on this host.
  const facts = { ...all, leftOut: all.leftOut.filter(({ ip }) => ips.has(ip)) };
  const { kept } = facts.blocks;
  const usableWith = (ip: Ip) => kept.filter((block) => blockRefusal(ip, block, facts) === undefined);
  const blocks = new Map(ips.values().map((ip) => [ip, usableWith(ip)]));
  for (const [pod, { service, address }] of found) {
    const { ip } = address;
    if (!refusals.has(ip)) refusals.set(ip, refusalOf(address, blocks.get(ip)?.[0] ?? kept[0], facts));
    const refusal = refusals.get(ip);
    if (refusal === undefined) pods.set(pod, ip);
    const reason = refusal ?? facts.places.get(ip)?.limit;
    if (reason !== undefined) refused.set(service, reason);
  }
  const isKnown = (block: number): boolean =>
    ips.size === 0 || ips.values().some((ip) => facts.blocks.isAgreed(ip, block) || facts.isContinuing(ip));
  return { pods, from: kept.filter(isKnown), blocks, refused };
}

/** Diverts each pod from blocks that its VIP cannot use or has nearly filled, so that one Service costs no other Service a block. */
export function detoursOf(
  { pods, from, blocks }: Omit<EgressDecision, 'refused'>,
  use: PortUse['addresses'],
): readonly Detour[] {
  return [...pods].flatMap(([pod, ip]) => {
    const usable = roomyBlocks(blocks.get(ip) ?? [], use.get(ip));
    return from
      .filter((block) => !usable.includes(block))
      .map((block, index) => ({ pod, block, to: usable[index % usable.length] ?? block }));
  });
}

function blockRefusal(
  ip: Ip,
  block: number,
  { blocks, isContinuing, leftOut }: Pick<EgressFacts, 'blocks' | 'isContinuing' | 'leftOut'>,
): EgressRefusal | undefined {
  if (!blocks.isAgreed(ip, block) && !isContinuing(ip))
    return { why: 'not-agreed', hosts: blocks.missing(ip, block) };
  return leftOut.some((each) => each.ip === ip && each.block === block) ? { why: 'service-port' } : undefined;
}

/** The blocks that are not nearly full for any server, or all blocks if none qualifies. */
function roomyBlocks(blocks: readonly number[], use: AddressUse | undefined): readonly number[] {
  const roomy = blocks.filter((block) => (use?.blocks.get(block) ?? 0) < NEARLY_FULL);
  return roomy.length > 0 ? roomy : blocks;
}

function refusalOf(
  address: PlannedAddress,
  block: number | undefined,
  facts: EgressFacts,
): EgressRefusal | undefined {
  const { places, proxy, wayRefusal } = facts;
  const { ip } = address;
  const ofPlace = places.get(ip)?.refusal;
  if (ofPlace !== undefined) return ofPlace;
  if (proxy !== undefined) return { why: proxy };
  if (block === undefined) return { why: 'no-block' };
  return blockRefusal(ip, block, facts) ?? wayRefusal(address);
}

/** Pairs each pod with every NIC on which it uses its egress IP. */
export function leavingPods(
  pods: EgressDecision['pods'],
  places: ReadonlyMap<Ip, EgressPlace>,
): readonly LeavingPod[] {
  return [...pods].flatMap(([pod, address]) =>
    (places.get(address)?.exits ?? []).map((ifIndex) => ({ pod, address, ifIndex })),
  );
}

/**
 * Whether a pod's connection may keep a source IP other than the pod's current egress IP. `served`: all VIPs of Services, such as a
 * former first VIP. `networks`: the cluster's networks.
 */
export function hasOtherAddress(
  { pod, address, server }: Pick<LeavingConnection, 'pod' | 'address' | 'server'>,
  pods: EgressDecision['pods'],
  places: ReadonlyMap<Ip, EgressPlace>,
  served: ReadonlySet<Ip>,
  networks: readonly Prefix[],
  { nics, ownAddresses }: Pick<HostView, 'nics' | 'ownAddresses'>,
): boolean {
  if (served.has(address) || networks.some((network) => prefixContains(network, server))) return true;
  // On NICs that are not exits of the VIP, pods rightly use the node's IP.
  const exits = places.get(pods.get(pod) as Ip)?.exits ?? [];
  const own = ownAddresses.get(address);
  return own !== undefined && !nics.some(({ ifIndex, name }) => name === own && exits.includes(ifIndex));
}

/** Each namespace is tested separately, because a tenant can make the tests of its own VIP fail. `path` is a `pathKey()`. */
function trialKey(way: string, { services }: Pick<PlannedAddress, 'services'>): string {
  return `${way} ${namespaceOf(services[0] ?? '')}`;
}

/** One passing test verifies the path for all VIPs of the owner. `testKeys` are the keys of the current tests. */
export function wayState(
  way: string,
  address: Pick<PlannedAddress, 'services'>,
  tried: readonly string[],
  stateOf: (key: string) => PathState,
): PathState {
  const works = tried.some((key) => key.startsWith(`${way} `) && stateOf(key) === 'works');
  return works ? 'works' : stateOf(trialKey(way, address));
}

/** The connectivity tests to run, by `testKey()`: one for each other host that owns an egress IP of local pods. */
export function ownersToTry(
  { pods }: EgressPods,
  { places, blocks, leftOut }: Pick<EgressFacts, 'places' | 'blocks' | 'leftOut'>,
  ownerOf: (ip: Ip) => MemberName | undefined,
  neighbours: readonly EgressNeighbour[],
  host: HostView,
): ReadonlyMap<string, TestedOwner> {
  const owners = new Map<string, TestedOwner>();
  for (const { address } of pods.values()) {
    const { ip: as, kind } = address;
    const name = ownerOf(as);
    if (kind !== 'local' || name === undefined) continue;
    const selection = selectNic(as, host);
    if (selection.kind !== 'nic' || places.get(as)?.refusal !== undefined) continue;
    const localIp = ownAddress(host, selection.nic, as);
    const key = trialKey(pathKey(selection.subnet, name), address);
    if (localIp === undefined || owners.has(key)) continue;
    const facts = { blocks, leftOut, isContinuing: () => false };
    const block = blocks.kept.find((each) => blockRefusal(as, each, facts) === undefined);
    if (block === undefined) continue;
    const ports = Array.from({ length: TRIAL_PORTS }, (_, index) => block + BLOCK_PORTS - 1 - index);
    const members = neighbours
      .filter((each) => each.runs && each.name !== name)
      .flatMap(({ ways, port }) => ways.map(({ ip }) => ({ ip, port })));
    owners.set(key, {
      name,
      vip: as,
      localIp,
      ports,
      targets: testTargetsIn(selection.subnet, members, host.gateways),
    });
  }
  return owners;
}
