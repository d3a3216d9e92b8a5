import { type Family, formatPrefix, type Ip } from '../lib/ip.ts';
import {
  address,
  amount,
  expecting,
  flag,
  list,
  object,
  optional,
  prefix,
  row,
  type Schema,
  text,
} from '../lib/stored.ts';
import type { BfdState } from './bfd.ts';
import { type BfdPacket, decodeBfd, encodeBfd } from './bfd-codec.ts';
import type { OwnOpen, PeerOpen } from './open.ts';
import type { Gateway } from './peers.ts';
import type { Asn, LargeCommunity, Route, RouteAttributes } from './types.ts';

/**
 * The content of bgp.json, for the next lbd. With it, the next lbd continues the sessions of this one. If their connections
 * broke, it first announces the routes that routers had. The file is valid for one boot, and systemd removes it at a stop
 * that is not a restart.
 */

export type PeerRemains = {
  /** Identifies the session: another key means a new session. */
  readonly key: string;
  readonly own: OwnOpen;
  readonly peer: PeerOpen;
  /** Milliseconds since the session came up, at the time of writing. */
  readonly upMs: number;
  /** The received beginning of an incomplete message. */
  readonly unfinished: Uint8Array;
  readonly told: readonly Route[];
};

export type BfdSessionRemains = { readonly key: string; readonly port: number; readonly state: BfdState };

export type Remains = {
  readonly peers: readonly PeerRemains[];
  readonly bfd: readonly BfdSessionRemains[];
  /** The router at the other end of each NIC with an unnumbered session, by the NIC's name. */
  readonly routers: ReadonlyMap<string, Ip>;
  /** Peers that were gateways of this host before another one replaced them. */
  readonly formerGateways: readonly Gateway[];
  /** The previous record was damaged, and lbd has sent no routes since. So routers may have routes that `peers` lacks. */
  readonly isIncomplete?: boolean | undefined;
};

export const NO_REMAINS: Remains = { peers: [], bfd: [], routers: new Map(), formerGateways: [] };

const FORMAT = 1;
/** Writes attributes once for all routes that share them, and a list of routes once for all peers that have the same. */
export function formatRemains({ peers, bfd, routers, formerGateways, isIncomplete }: Remains): string {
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

/** Reads a text of `formatRemains()`. Returns nothing for any other text. Never throws. */
export function parseRemains(written: string): Remains {
  try {
    const document: unknown = JSON.parse(written);
    const { format, attributes } = object({ format: amount, attributes: list(ATTRIBUTES) })(document);
    if (format !== FORMAT) return NO_REMAINS;
    const route = row<Route>({ prefix, attributes: placeIn(attributes) });
    const { tables } = object({ tables: list(list(route)) })(document);
    const peer = object<PeerRemains>({ ...PEER, told: placeIn(tables) });
    return object<Remains>({
      peers: list(peer),
      bfd: list(toBfd),
      routers: (routers) => new Map(list(GATEWAY)(routers).map(({ nic, ip }) => [nic, ip])),
      formerGateways: (gateways = []) => list(GATEWAY)(gateways),
      isIncomplete: optional(flag),
    })(document);
  } catch {
    // The file is damaged or has another format: routers get all routes anew.
    return NO_REMAINS;
  }
}

class Index<Item extends WeakKey> {
  readonly items: Item[] = [];
  readonly #places = new Map<string, number>();
  /** Finds objects that were added before without making their text again, which is slow. */
  readonly #known = new WeakMap<WeakKey, number>();

  /** The index of `item` in `items`. Equal items share one. */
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

const ASN = amount as Schema<Asn>;
const GATEWAY = object<Gateway>({ nic: text, ip: address });

const ATTRIBUTES = object<RouteAttributes>({
  communities: list(amount),
  largeCommunities: list((community): LargeCommunity => {
    const { asn, first, second } = row({ asn: amount, first: amount, second: amount })(community);
    return [asn, first, second];
  }),
  med: optional(amount),
  localPref: optional(amount),
  prepend: amount,
  bandwidth: optional(amount),
});

/** All but `told`. */
const PEER = {
  key: text,
  own: object<OwnOpen>({
    asn: ASN,
    routerId: address,
    holdTimeMs: amount,
    restartTimeMs: amount,
    hostName: text,
    hasRestarted: flag,
    keptForwarding: flag,
  }),
  peer: object<PeerOpen>({
    asn: ASN,
    routerId: address,
    holdTimeMs: amount,
    families: list((family): Family => (family === 'v6' ? 'v6' : 'v4')),
    isFourByteAsn: flag,
    hasExtendedNextHop: flag,
    canRefresh: flag,
    restartTimeMs: optional(amount),
  }),
  upMs: amount,
  unfinished: bytes,
};

const BFD = object({
  key: text,
  port: amount,
  status: text,
  discriminator: amount,
  intervalMs: amount,
  diagnostic: amount,
  agreedMs: amount,
  isPolling: flag,
  packet: toPacket,
});

function toBfd(stored: unknown): BfdSessionRemains {
  const { key, port, status, packet, ...state } = BFD(stored);
  const known = status === 'up' || status === 'init' ? status : 'down';
  return { key, port, state: { ...state, status: known, peer: packet } };
}

function toPacket(stored: unknown): BfdPacket | undefined {
  if (stored === '') return undefined;
  const packet = decodeBfd(bytes(stored));
  if (!packet.ok) throw new TypeError('expected a packet of BFD');
  return packet.value;
}

function bytes(stored: unknown): Uint8Array {
  return Uint8Array.from(Buffer.from(text(stored), 'base64'));
}

function placeIn<Item>(items: readonly Item[]): Schema<Item> {
  return expecting('the place of an item', (stored) => items[amount(stored)]);
}
