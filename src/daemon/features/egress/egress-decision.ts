import type { EbpfProxy, MemberName } from '../../../election/types.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import { ownAddress } from '../../../iface/host/own-address.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import { type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';
import { BLOCK_PORTS } from '../../../lib/port-ranges.ts';
import type { PlannedAddress } from '../../decide/address-plan.ts';
import { type TrialOwner, thirdsIn, wayKey } from '../forwarding/trial-owners.ts';
import type { EgressNeighbour, EgressPlace } from './egress-plan.ts';
import type { EgressPods } from './egress-pods.ts';
import type { EgressRules, LeavingPod } from './egress-table.ts';
import type { PortUse } from './io/leaving-connections.ts';
import type { LeavingConnection } from './leaving-connections.ts';
import type { BlocksView, PortBlocks } from './port-blocks.ts';
import type { EgressRefusal } from './words.ts';

/** Decides which pods on this host leave with the address of their Service, and why others do not. Pure. */

/** So many ports at the end of a block are for trials, one after the other. */
const TRIAL_PORTS = 8;
/** A block with so many connections to one server gets no more while another one has fewer. The kernel hardly finds its free ports. */
const NEARLY_FULL = (BLOCK_PORTS * 15) / 16;

export type EgressFacts = {
  readonly places: ReadonlyMap<Ip, EgressPlace>;
  /** What serves Services on this host by eBPF, and passes by lbd's rules. */
  readonly proxy: EbpfProxy | undefined;
  readonly blocks: Pick<PortBlocks, 'kept' | 'isAgreed' | 'missing'>;
  /** Whether pods leave with the address because they did before lbd started: the other hosts have not said yet that they know the block. */
  readonly isContinuing: (ip: Ip) => boolean;
  readonly leftOut: EgressRules['leftOut'];
  /** Why answers to the address are not known to arrive. */
  readonly wayRefusal: (address: PlannedAddress) => EgressRefusal | undefined;
};

/** What `PortBlocks` has to know. `answers`: whether a host of which gossip hears nothing is still there. */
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
  const ips = new Set(pods.values().map(({ address }) => address.ip));
  return {
    hosts: new Map(
      neighbours.flatMap(({ name, tag }) => (tag === undefined ? [] : [[name, tag.knows] as const])),
    ),
    isGone: (name) => !present.has(name),
    isWanted: proxy === undefined && mayLeave,
    leftOut: new Set(leftOut.flatMap(({ ip, block }) => (ips.has(ip) ? [block] : []))),
  };
}

export type EgressDecision = {
  /** The address with which each pod leaves. */
  readonly pods: ReadonlyMap<Ip, Ip>;
  /** The blocks of ports with which they leave. */
  readonly blocks: readonly number[];
  /** Why pods of a Service leave with another address. */
  readonly refused: ReadonlyMap<ServiceKey, EgressRefusal>;
};

export function decideEgress({ pods: found, refused: before }: EgressPods, all: EgressFacts): EgressDecision {
  const pods = new Map<Ip, Ip>();
  const refused = new Map(before);
  const refusals = new Map<Ip, EgressRefusal | undefined>();
  const ips = new Set(found.values().map(({ address }) => address.ip));
  // Thousands of Services may have their pods elsewhere.
  const facts = { ...all, leftOut: all.leftOut.filter(({ ip }) => ips.has(ip)) };
  const blocks = blocksFor([...ips], facts);
  for (const [pod, { service, address }] of found) {
    const { ip } = address;
    if (!refusals.has(ip)) refusals.set(ip, refusalOf(address, blocks, facts));
    const refusal = refusals.get(ip);
    if (refusal === undefined) pods.set(pod, ip);
    const reason = refusal ?? facts.places.get(ip)?.limit;
    if (reason !== undefined) refused.set(service, reason);
  }
  return { pods, blocks, refused };
}

/** The kernel takes any of these blocks for any pod. So each can be used with the same addresses, which are as many as possible. */
function blocksFor(ips: readonly Ip[], facts: EgressFacts): readonly number[] {
  const usable = facts.blocks.kept.map((block) => ({
    block,
    with: new Set(ips.filter((ip) => blockRefusal(ip, block, facts) === undefined)),
  }));
  const [best] = usable.toSorted((left, right) => right.with.size - left.with.size);
  return usable.flatMap((each) => (best?.with.isSubsetOf(each.with) ? [each.block] : []));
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

/** Those of the blocks that have ports for more connections to any server. */
export function roomyBlocks(blocks: readonly number[], use: Pick<PortUse, 'blocks'>): readonly number[] {
  const roomy = blocks.filter((block) => (use.blocks.get(block)?.most ?? 0) < NEARLY_FULL);
  return roomy.length > 0 ? roomy : blocks;
}

function refusalOf(
  address: PlannedAddress,
  [block]: readonly number[],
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

/** Each pod with the NICs by which it leaves with the address. */
export function leavingPods(
  pods: EgressDecision['pods'],
  places: ReadonlyMap<Ip, EgressPlace>,
): readonly LeavingPod[] {
  return [...pods].flatMap(([pod, address]) =>
    (places.get(address)?.exits ?? []).map((ifIndex) => ({ pod, address, ifIndex })),
  );
}

/**
 * Whether a connection of a pod may keep another address than that with which the pod leaves now. `served`: the addresses that Services have,
 * such as an earlier first one. `networks`: those of the cluster.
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
  // On other NICs, pods leave with the address of the node there.
  const exits = places.get(pods.get(pod) as Ip)?.exits ?? [];
  const own = ownAddresses.get(address);
  return own !== undefined && !nics.some(({ ifIndex, name }) => name === own && exits.includes(ifIndex));
}

/** The other owners of addresses with which pods here are to leave, by `wayKey()`, each with what a trial needs. */
export function ownersToTry(
  { pods }: EgressPods,
  { places, blocks, leftOut }: Pick<EgressFacts, 'places' | 'blocks' | 'leftOut'>,
  ownerOf: (ip: Ip) => MemberName | undefined,
  neighbours: readonly EgressNeighbour[],
  host: HostView,
): ReadonlyMap<string, TrialOwner> {
  const owners = new Map<string, TrialOwner>();
  for (const { address } of pods.values()) {
    const { ip: as, kind } = address;
    const name = ownerOf(as);
    if (kind !== 'local' || name === undefined) continue;
    const selection = selectNic(as, host);
    if (selection.kind !== 'nic' || places.get(as)?.refusal !== undefined) continue;
    const from = ownAddress(host, selection.nic, as);
    const key = wayKey(selection.subnet, name);
    if (from === undefined || owners.has(key)) continue;
    const facts = { blocks, leftOut, isContinuing: () => false };
    const block = blocks.kept.find((each) => blockRefusal(as, each, facts) === undefined);
    if (block === undefined) continue;
    const ports = Array.from({ length: TRIAL_PORTS }, (_, index) => block + BLOCK_PORTS - 1 - index);
    const members = neighbours
      .filter((each) => each.runs && each.name !== name)
      .flatMap(({ ways, port }) => ways.map(({ ip }) => ({ ip, port })));
    owners.set(key, { name, as, from, ports, thirds: thirdsIn(selection.subnet, members, host.gateways) });
  }
  return owners;
}
