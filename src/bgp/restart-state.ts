import * as z from 'zod/mini';
import { type Family, formatPrefix, type Ip, parsePrefix } from '../lib/ip.ts';
import { address, converted, lenient, orUndefined } from '../lib/state-schemas.ts';
import type { BfdState } from './bfd.ts';
import { type BfdPacket, decodeBfd, encodeBfd } from './bfd-codec.ts';
import type { OwnOpen, PeerOpen } from './open.ts';
import type { Gateway } from './peers.ts';
import type { Asn, LargeCommunity, Route, RouteAttributes } from './types.ts';

/**
 * The format of bgp.json, with which the next lbd process resumes the BGP sessions, or first re-announces the same routes if their
 * connections broke. The file is valid for one boot, and systemd removes it on a stop that is not a restart.
 */

export type PeerRestartState = {
  /** The session key. A different key means a new session. */
  readonly key: string;
  readonly own: OwnOpen;
  readonly peer: PeerOpen;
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
  /** The previous file was corrupt and no routes have been sent since, so routers may have routes that `peers` does not list. */
  readonly isIncomplete?: boolean | undefined;
};

export const NO_RESTART_STATE: RestartState = { peers: [], bfd: [], routers: new Map(), formerGateways: [] };

const FORMAT = 1;
/** Serialises the state. Equal attributes and equal route lists are stored once and referenced by index. */
export function formatRestartState({
  peers,
  bfd,
  routers,
  formerGateways,
  isIncomplete,
}: RestartState): string {
  const attributes = new Index<RouteAttributes>();
  const tables = new Index<readonly (readonly [string, number])[]>();
  const written = peers.map(({ told, unfinished, ...rest }) => ({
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
    format: FORMAT,
    attributes: attributes.items,
    tables: tables.items,
    peers: written,
    bfd: sessions,
    routers: [...routers].map(([nic, ip]) => ({ nic, ip })),
    formerGateways,
    ...(isIncomplete && { isIncomplete }),
  };
  return `${JSON.stringify(document)}\n`;
}

/** The inverse of `formatRestartState()`. Returns an empty state for any other text. Never throws. */
export function parseRestartState(written: string): RestartState {
  try {
    const { attributes, ...document } = DOCUMENT.parse(JSON.parse(written));
    const tables = z.compile(z.array(z.array(routeWith(attributes)))).parse(document.tables);
    return {
      peers: z
        .array(z.extend(PEER, { told: converted(AMOUNT, (place) => tables[place]) }))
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

class Index<Item extends WeakKey> {
  readonly items: Item[] = [];
  readonly #places = new Map<string, number>();
  /** A cache by object identity, which avoids the slow `JSON.stringify()` for objects that were added before. */
  readonly #known = new WeakMap<WeakKey, number>();

  /** Returns the index of `item` in `items`, and appends it unless an equal item exists. */
  add(item: Item): number {
    const place = this.#known.get(item) ?? this.#placeOf(item);
    this.#known.set(item, place);
    return place;
  }

  #placeOf(item: Item): number {
    const text = JSON.stringify(item);
    const known = this.#places.get(text);
    if (known !== undefined) return known;
    this.#places.set(text, this.items.length);
    return this.items.push(item) - 1;
  }
}

const AMOUNT = z.number().check(z.gte(0));
const ASN = converted(AMOUNT, (asn) => asn as Asn);
const BYTES = converted(z.string(), (text) => Uint8Array.from(Buffer.from(text, 'base64')));
const GATEWAY = z.object({ nic: z.string(), ip: address });

const ATTRIBUTES = z.object({
  communities: z.array(AMOUNT),
  largeCommunities: z.array(
    converted(
      z.tuple([AMOUNT, AMOUNT, AMOUNT], z.unknown()),
      ([asn, first, second]): LargeCommunity => [asn, first, second],
    ),
  ),
  med: orUndefined(AMOUNT),
  localPref: orUndefined(AMOUNT),
  prepend: AMOUNT,
  bandwidth: orUndefined(AMOUNT),
});

/** A `PeerRestartState` without its routes, which are stored separately. */
const PEER = z.object({
  key: z.string(),
  own: z.object({
    asn: ASN,
    routerId: address,
    holdTimeMs: AMOUNT,
    restartTimeMs: AMOUNT,
    hostName: z.string(),
    hasRestarted: z.boolean(),
    keptForwarding: z.boolean(),
  }),
  peer: z.object({
    asn: ASN,
    routerId: address,
    holdTimeMs: AMOUNT,
    families: z.array(lenient((family): Family => (family === 'v6' ? 'v6' : 'v4'))),
    isFourByteAsn: z.boolean(),
    hasExtendedNextHop: z.boolean(),
    canRefresh: z.boolean(),
    restartTimeMs: orUndefined(AMOUNT),
  }),
  upMs: AMOUNT,
  unfinished: BYTES,
});

const BFD_PACKET = converted(BYTES, (bytes): BfdPacket | undefined => {
  const packet = decodeBfd(bytes);
  return packet.ok ? packet.value : undefined;
});

const BFD = converted(
  z.object({
    key: z.string(),
    port: AMOUNT,
    status: z.string(),
    discriminator: AMOUNT,
    intervalMs: AMOUNT,
    diagnostic: AMOUNT,
    agreedMs: AMOUNT,
    isPolling: z.boolean(),
    packet: z.union([z.literal(''), BFD_PACKET]),
  }),
  ({ key, port, status, packet, ...state }): BfdSessionRestartState => {
    const known = status === 'up' || status === 'init' ? status : 'down';
    return { key, port, state: { ...state, status: known, peer: packet === '' ? undefined : packet } };
  },
);

/** `tables` refers to `attributes` by index, and `peers` to `tables`, so these two are parsed afterwards. */
const DOCUMENT = z.object({
  format: z.literal(FORMAT),
  attributes: z.array(ATTRIBUTES),
  tables: z.unknown(),
  peers: z.unknown(),
  bfd: z.array(BFD),
  routers: z.array(GATEWAY),
  formerGateways: z.optional(z.array(GATEWAY)),
  isIncomplete: z.optional(z.boolean()),
});

/** Converts a whole route in one step. A conversion per element would make 10,000 routes much slower to read. */
function routeWith(all: readonly RouteAttributes[]): z.ZodMiniType<Route> {
  return converted(z.tuple([z.string(), z.number()], z.unknown()), ([text, place]) => {
    const [prefix, attributes] = [parsePrefix(text), all[place]];
    return prefix.ok && attributes !== undefined ? { prefix: prefix.value, attributes } : undefined;
  });
}
