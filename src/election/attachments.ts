/**
 * Where a member can serve VIPs: in its subnets (segments), and on its VIP networks. Gossip does not run on a VIP network, so the
 * member's segments decide whether it is alive or isolated there.
 */

import type { Ip } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import { hashText } from '../placement/rendezvous.ts';
import type { NetworkId, NetworkScope } from '../placement/types.ts';
import { segmentKey } from './segment-key.ts';
import type { MemberMeta, NetworkLink, NetworkState, SegmentKey } from './types.ts';

/** A member's NIC in one subnet or VIP network. `ip` answers probes there while the member is up. */
export type Attachment = { readonly key: SegmentKey; readonly ip: Ip; readonly mac: Mac };

type Meta = Pick<MemberMeta, 'segments' | 'networks'>;

/** How much a member reaches on a VIP network in each state. With 0, nothing answers it there. */
export const REACH: Readonly<Record<NetworkState, number>> = {
  down: 0,
  unreachable: 0,
  silent: 0,
  members: 1,
  gateway: 2,
};

const attachmentsByMeta = new WeakMap<Meta, readonly Attachment[]>();

/** The member's segments, and the VIP networks that it reaches. */
export function attachmentsOf(meta: Meta): readonly Attachment[] {
  let attachments = attachmentsByMeta.get(meta);
  if (attachments === undefined) {
    attachments = [
      ...meta.segments.map(({ subnet, ip, mac }) => ({ key: segmentKey(subnet), ip, mac })),
      ...(meta.networks ?? []).filter(isUsableLink).map(linkAttachment),
    ];
    attachmentsByMeta.set(meta, attachments);
  }
  return attachments;
}

export function attachmentOf(meta: Meta | undefined, key: SegmentKey): Attachment | undefined {
  return meta && attachmentsOf(meta).find((attachment) => attachment.key === key);
}

export function sameKeys(left: readonly Attachment[], right: readonly Attachment[]): boolean {
  return left.length === right.length && left.every(({ key }, index) => key === right[index]?.key);
}

export function linkAttachment({ id, mac, ip = witnessIpOf(mac) }: NetworkLink): Attachment {
  return { key: networkKey(id), ip, mac };
}

export function linkOf(meta: Meta | undefined, id: NetworkId): NetworkLink | undefined {
  return meta?.networks?.find((link) => link.id === id);
}

export function isUsableLink({ state }: Pick<NetworkLink, 'state'>): boolean {
  return state !== 'down' && state !== 'unreachable';
}

/** The VIP networks on which the member serves only those VIPs that no other host can take. */
export function unreachableNetworksOf({ networks = [] }: Meta): readonly NetworkId[] {
  return networks.flatMap(({ id, state }) => (state === 'unreachable' ? id : []));
}

/** The MACs of the member's NICs for VIPs. */
export function macsOf({ segments, networks = [] }: Meta): readonly Mac[] {
  return [...segments, ...networks].map(({ mac }) => mac);
}

/** The 29-bit id of the VIP network with this name, which is the same on all hosts. */
export function networkIdOf(name: string): NetworkId {
  return (hashText(name) >>> 3) as NetworkId;
}

/** A VIP network's key in the maps that also hold subnets. */
export function networkKey(id: NetworkId): SegmentKey {
  return `network ${id}` as SegmentKey;
}

/** The key of the VIP's network, if it is on a VIP network. */
export function networkKeysOf({
  network,
}: {
  readonly network: NetworkScope | undefined;
}): readonly SegmentKey[] {
  return network === undefined ? [] : [networkKey(network.id)];
}

/** The segments that decide whether a host is isolated on a VIP network: the one on the same NIC, or else all of them. */
export function livenessSegmentsOf({ ip }: NetworkLink, { segments }: Meta): readonly SegmentKey[] {
  return segments.flatMap((segment) =>
    ip === undefined || segment.ip === ip ? segmentKey(segment.subnet) : [],
  );
}

/**
 * The address for which lbd answers other members' ARP probes on a NIC without an IP. The kernel does not have it, and both probe and
 * reply update no other machine's cache. RFC 3927 2.1 reserves the first and last 256 link-local addresses.
 */
export function witnessIpOf(mac: Mac): Ip {
  const hash = hashText(mac);
  return `${WITNESS_PREFIX}${1 + ((hash >>> 8) % 254)}.${hash & 0xff}` as Ip;
}

const WITNESS_PREFIX = '169.254.';
