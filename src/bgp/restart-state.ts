/**
 * The format of bgp.json, which lets the next lbd process resume the BGP sessions. If a connection broke, that process first
 * re-announces the saved routes. The file is valid for one boot. systemd removes it when lbd stops without restarting.
 */

import * as z from 'zod/mini';
import { type Family, formatPrefix, type Ip, parsePrefix } from '../lib/ip.ts';
import { ipSchema, lenientField, orUndefined, withConversion } from '../lib/state-schemas.ts';
import type { BfdState } from './bfd.ts';
import { type BfdPacket, decodeBfd, encodeBfd } from './bfd-codec.ts';
import type { OwnOpen, PeerOpen } from './open.ts';
import type { Gateway } from './peers.ts';
import type { Asn, LargeCommunity, Route, RouteAttributes } from './types.ts';

export type PeerRestartState = {
  /** Identifies the session by its addresses and OPEN parameters. The session is resumed only if the next process computes the same key. */
  readonly key: string;
  readonly own: OwnOpen;
  readonly peer: PeerOpen;
  /** The file of the password in use, which may be older than the configuration. Null without a password. May be absent. */
  readonly passwordFile?: string | null | undefined;
  /** Milliseconds since the session came up, at the time of writing. */
  readonly upMs: number;
  /** The bytes received so far of an incomplete message. */
  readonly unfinished: Uint8Array;
  /** The routes that were advertised to the peer. The name is part of the file format. */
  readonly told: readonly Route[];
};

export type BfdSessionRestartState = {
  readonly key: string;
  readonly port: number;
  readonly state: BfdState;
};

export type RestartState = {
  readonly peers: readonly PeerRestartState[];
  readonly bfd: readonly BfdSessionRestartState[];
  /** The discovered router on each NIC with an unnumbered session, by NIC name. */
  readonly routers: ReadonlyMap<string, Ip>;
  /** Peers that were this host's default gateway until another router replaced them. */
  readonly formerGateways: readonly Gateway[];
  /** True if routers may have routes that this state does not list. That happens after lbd has read a corrupt state file. */
  readonly isIncomplete?: boolean | undefined;
};

export const NO_RESTART_STATE: RestartState = { peers: [], bfd: [], routers: new Map(), formerGateways: [] };

const FORMAT_VERSION = 1;
/** Serialises the state. Equal attributes and equal route lists are stored once and referenced by index. */
export function formatRestartState({
  peers,
  bfd,
  routers,
  formerGateways,
  isIncomplete,
}: RestartState): string {
  const attributes = new DeduplicatedList<RouteAttributes>();
  const tables = new DeduplicatedList<readonly (readonly [string, number])[]>();
  const storedPeers = peers.map(({ told, unfinished, ...rest }) => ({
    ...rest,
    unfinished: Buffer.from(unfinished).toString('base64'),
    told: tables.add(told.map((route) => [formatPrefix(route.prefix), attributes.add(route.attributes)])),
  }));
  const sessions = bfd.map(({ key, port, state }) => {
    const { peer, ...own } = state;
    const packet = peer === undefined ? '' : Buffer.from(encodeBfd(peer)).toString('base64');
    return { key, port, ...own, packet };
  });
  const document = {
    format: FORMAT_VERSION,
    attributes: attributes.items,
    tables: tables.items,
    peers: storedPeers,
    bfd: sessions,
    routers: [...routers].map(([nic, ip]) => ({ nic, ip })),
    formerGateways,
    ...(isIncomplete && { isIncomplete }),
  };
  return `${JSON.stringify(document)}\n`;
}

/** The inverse of `formatRestartState()`. Returns an empty state for any other text. Never throws. */
export function parseRestartState(json: string): RestartState {
  try {
    const { attributes, ...document } = FILE_SCHEMA.parse(JSON.parse(json));
    const tables = z.compile(z.array(z.array(routeSchema(attributes)))).parse(document.tables);
    return {
      peers: z
        .array(z.extend(PEER_SCHEMA, { told: withConversion(NON_NEGATIVE, (index) => tables[index]) }))
        .parse(document.peers),
      bfd: document.bfd,
      routers: new Map(document.routers.map(({ nic, ip }) => [nic, ip])),
      formerGateways: document.formerGateways ?? [],
      isIncomplete: document.isIncomplete,
    };
  } catch {
    // The file is corrupt or has another format, so all routes are sent afresh.
    return NO_RESTART_STATE;
  }
}

class DeduplicatedList<Item extends WeakKey> {
  readonly items: Item[] = [];
  readonly #indexByJson = new Map<string, number>();
  /** A cache by object identity, which avoids the slow `JSON.stringify()` for objects that were added before. */
  readonly #indexByObject = new WeakMap<WeakKey, number>();

  /** Returns the index of `item` in `items`, and appends it unless an equal item exists. */
  add(item: Item): number {
    const index = this.#indexByObject.get(item) ?? this.#findOrAppend(item);
    this.#indexByObject.set(item, index);
    return index;
  }

  #findOrAppend(item: Item): number {
    const text = JSON.stringify(item);
    const existingIndex = this.#indexByJson.get(text);
    if (existingIndex !== undefined) return existingIndex;
    this.#indexByJson.set(text, this.items.length);
    return this.items.push(item) - 1;
  }
}

const NON_NEGATIVE = z.number().check(z.gte(0));
const ASN = withConversion(NON_NEGATIVE, (asn) => asn as Asn);
const BYTES = withConversion(z.string(), (text) => Uint8Array.from(Buffer.from(text, 'base64')));
const GATEWAY_SCHEMA = z.object({ nic: z.string(), ip: ipSchema });

const ATTRIBUTES_SCHEMA = z.object({
  communities: z.array(NON_NEGATIVE),
  largeCommunities: z.array(
    withConversion(
      z.tuple([NON_NEGATIVE, NON_NEGATIVE, NON_NEGATIVE], z.unknown()),
      ([asn, first, second]): LargeCommunity => [asn, first, second],
    ),
  ),
  med: orUndefined(NON_NEGATIVE),
  localPref: orUndefined(NON_NEGATIVE),
  prepend: NON_NEGATIVE,
  bandwidth: orUndefined(NON_NEGATIVE),
});

/** The schema of a saved BGP session, without its routes, which are stored separately. */
const PEER_SCHEMA = z.object({
  key: z.string(),
  own: z.object({
    asn: ASN,
    routerId: ipSchema,
    holdTimeMs: NON_NEGATIVE,
    restartTimeMs: NON_NEGATIVE,
    hostName: z.string(),
    hasRestarted: z.boolean(),
    keptForwarding: z.boolean(),
  }),
  peer: z.object({
    asn: ASN,
    routerId: ipSchema,
    holdTimeMs: NON_NEGATIVE,
    families: z.array(lenientField((family): Family => (family === 'v6' ? 'v6' : 'v4'))),
    isFourByteAsn: z.boolean(),
    hasExtendedNextHop: z.boolean(),
    canRefresh: z.boolean(),
    restartTimeMs: orUndefined(NON_NEGATIVE),
  }),
  passwordFile: z.optional(z.nullable(z.string())),
  upMs: NON_NEGATIVE,
  unfinished: BYTES,
});

const BFD_PACKET = withConversion(BYTES, (bytes): BfdPacket | undefined => {
  const packet = decodeBfd(bytes);
  return packet.ok ? packet.value : undefined;
});

const BFD_SCHEMA = withConversion(
  z.object({
    key: z.string(),
    port: NON_NEGATIVE,
    status: z.string(),
    discriminator: NON_NEGATIVE,
    intervalMs: NON_NEGATIVE,
    diagnostic: NON_NEGATIVE,
    agreedMs: NON_NEGATIVE,
    isPolling: z.boolean(),
    packet: z.union([z.literal(''), BFD_PACKET]),
  }),
  ({ key, port, status, packet, ...state }): BfdSessionRestartState => {
    const validStatus = status === 'up' || status === 'init' ? status : 'down';
    return { key, port, state: { ...state, status: validStatus, peer: packet === '' ? undefined : packet } };
  },
);

/** The schema of bgp.json. `tables` (route lists) and `peers` refer to other fields by index, so they are validated in a second pass. */
const FILE_SCHEMA = z.object({
  format: z.literal(FORMAT_VERSION),
  attributes: z.array(ATTRIBUTES_SCHEMA),
  tables: z.unknown(),
  peers: z.unknown(),
  bfd: z.array(BFD_SCHEMA),
  routers: z.array(GATEWAY_SCHEMA),
  formerGateways: z.optional(z.array(GATEWAY_SCHEMA)),
  isIncomplete: z.optional(z.boolean()),
});

/** The schema of a saved route, `[prefix, attribute index]`. One conversion per route, not per element, keeps 10,000 routes fast. */
function routeSchema(attributeList: readonly RouteAttributes[]): z.ZodMiniType<Route> {
  return withConversion(z.tuple([z.string(), z.number()], z.unknown()), ([text, index]) => {
    const [prefix, attributes] = [parsePrefix(text), attributeList[index]];
    return prefix.ok && attributes !== undefined ? { prefix: prefix.value, attributes } : undefined;
  });
}
