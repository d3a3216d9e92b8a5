import { type Family, familyOf, formatPrefix, type Ip, type Prefix } from '../lib/ip.ts';
import type { NextHops, Route, RouteAttributes, Session } from './types.ts';
import {
  type Announcement,
  AnnouncementEncoder,
  Destinations,
  encodeEndOfRib,
  encodeWithdrawal,
  WITHDRAWAL_ROOM_BYTES,
} from './update.ts';

/**
 * Compares the routes that one peer should have with those that it was told. It keeps no queue of changes: a route that
 * changes ten times while the peer does not read is sent once. `next()` continues the comparison until one UPDATE is full, so
 * that the first one leaves while most routes are still to be compared. Any change begins the comparison anew.
 *
 *   announcements go first, so that a new route exists before the one that it replaces is withdrawn;
 *   a route for which the peer has no room (`maxPrefixes`) waits until others were withdrawn;
 *   End-of-RIB follows the routes that were wanted when the session came up (RFC 4724).
 */
export class AdjRibOut {
  /**
   * What the peer has, by the text of the prefix. A host may have 100,000 routes, so there is no object for each. To remove all,
   * set a new map: V8 keeps a map after `clear()` in the old generation, where adding routes takes twice as long.
   */
  #advertised = new Map<string, Common>();
  readonly #counts: Record<Family, number> = { v4: 0, v6: 0 };
  /** The text of each attributes object. Plans reuse these objects. */
  readonly #texts = new WeakMap<RouteAttributes, string>();
  /** For each attributes object, what its routes share in this session with the current next hops. */
  #commons: Record<Family, WeakMap<RouteAttributes, Common>> = { v4: new WeakMap(), v6: new WeakMap() };
  #plan: Plan = { routes: new Map(), attributesOf: () => undefined };
  #link: Link | undefined;
  #endsOfRib: readonly Family[] = [];
  #updates = this.#compare();
  /** The most routes of each family that the peer accepts. */
  maxPrefixes: number;

  constructor(maxPrefixes = Number.POSITIVE_INFINITY) {
    this.maxPrefixes = maxPrefixes;
  }

  /** How many routes of each family the peer has now. */
  get counts(): Readonly<Record<Family, number>> {
    return this.#counts;
  }

  /** Whether the peer has the route, by the text of its prefix. */
  has(key: string): boolean {
    return this.#advertised.has(key);
  }

  /** The attributes with which the peer has the route; undefined when it does not have it. */
  attributesOf(key: string): RouteAttributes | undefined {
    return this.#advertised.get(key)?.attributes;
  }

  /** The routes that the peer has now, for the next lbd. */
  *routes(): Iterable<Route> {
    this.#restart();
    for (const [key, { attributes }] of this.#advertised) yield { prefix: prefixOfKey(key), attributes };
  }

  /**
   * Sets all routes that the peer should have, by the text of the prefix: those for which `attributesOf` returns attributes.
   * Neither may change until the next call.
   */
  want<Wanted extends { readonly prefix: Prefix }>(
    routes: ReadonlyMap<string, Wanted>,
    attributesOf: (route: Wanted, key: string) => RouteAttributes | undefined,
  ): void {
    this.#plan = { routes, attributesOf };
    this.#restart();
  }

  /** A new session: announce all routes and then End-of-RIB. Until then the peer keeps the routes of the previous session. */
  begin(link: Link): void {
    this.end();
    this.#setLink(link);
    this.#endsOfRib = link.session.families;
  }

  /**
   * Continues a session in which the peer already got `routes` and End-of-RIB. If `routes` is empty, the previous lbd may not have
   * sent End-of-RIB yet. So this one sends it; a second End-of-RIB does no harm.
   */
  resume(link: Link, routes: readonly Route[]): void {
    if (routes.length === 0) return this.begin(link);
    this.end();
    this.#setLink(link);
    for (const { prefix, attributes } of routes) {
      const common = this.#commonOf(familyOf(prefix.network), attributes);
      if (common === undefined) continue;
      this.#advertised.set(formatPrefix(prefix), common);
      this.#counts[common.family]++;
    }
  }

  /** The next hops of this host in the session; undefined without a session. */
  get nextHops(): NextHops | undefined {
    return this.#link?.nextHops;
  }

  /** The host's own addresses changed: announce routes with another next hop again. */
  setNextHops(nextHops: NextHops): void {
    if (this.#link === undefined) return;
    const { v4, v6 } = this.#link.nextHops;
    if (nextHops.v4 !== v4 || nextHops.v6 !== v6) this.#setLink({ ...this.#link, nextHops });
  }

  /** The peer asked for all routes of the family again (RFC 2918). */
  repeat(family: Family): void {
    this.#restart();
    // The routes stay in `#advertised`, so that lbd can withdraw them later. The empty text makes lbd announce them again.
    for (const [key, common] of this.#advertised)
      if (common.family === family) this.#advertised.set(key, { ...common, text: '' });
  }

  /** The session is over. */
  end(): void {
    this.#setLink(undefined);
    this.#advertised = new Map();
    this.#counts.v4 = this.#counts.v6 = 0;
    this.#endsOfRib = [];
  }

  /** The next UPDATE, as full as possible; undefined when the peer is up to date. From now on it counts as sent. */
  next(): Uint8Array | undefined {
    return this.#updates.next().value ?? undefined;
  }

  *#compare(): Generator<Uint8Array, void> {
    if (this.#link === undefined) return;
    let isWaiting = true;
    while (isWaiting) {
      const kept = { v4: 0, v6: 0 };
      isWaiting = yield* this.#announce(this.#link.session, kept);
      const hasMadeRoom = yield* this.#withdraw(kept);
      isWaiting &&= hasMadeRoom;
    }
    while (this.#endsOfRib.length > 0) {
      const [family = 'v4', ...others] = this.#endsOfRib;
      this.#endsOfRib = others;
      yield encodeEndOfRib(family);
    }
  }

  /** Counts in `kept` the wanted routes that the peer has afterwards. Returns whether it has no room for others. */
  *#announce(session: Session, kept: Record<Family, number>): Generator<Uint8Array, boolean> {
    const drafts = new Map<string, Draft>();
    const room = { v4: this.maxPrefixes - this.#counts.v4, v6: this.maxPrefixes - this.#counts.v6 };
    // Skip the lookups if the peer has no route yet, as in a new session.
    const isEmpty = this.#advertised.size === 0;
    let isWaiting = false;
    for (const [key, route] of this.#plan.routes) {
      const family = familyOf(route.prefix.network);
      const common = this.#wantedOf(route, key, family);
      if (common === undefined) continue;
      const advertised = isEmpty ? undefined : this.#advertised.get(key);
      if (advertised === undefined && room[family] <= 0) {
        isWaiting = true;
        continue;
      }
      kept[family]++;
      if (advertised === undefined) room[family]--;
      else if (advertised === common || advertised.text === common.text) continue;
      let draft = drafts.get(common.text);
      if (draft === undefined) {
        draft = new Draft(common, session);
        drafts.set(common.text, draft);
      }
      draft.add(key, route.prefix, advertised === undefined);
      if (draft.isFull) yield this.#finish(draft);
    }
    for (const draft of drafts.values()) if (!draft.isEmpty) yield this.#finish(draft);
    return isWaiting;
  }

  #finish(draft: Draft): Uint8Array {
    const { common, keys, added } = draft;
    for (const key of keys) this.#advertised.set(key, common);
    this.#counts[common.family] += added;
    return draft.finish();
  }

  /** Returns whether there was anything to withdraw. */
  *#withdraw(kept: Readonly<Record<Family, number>>): Generator<Uint8Array, boolean> {
    const due = FAMILIES.filter((family) => this.#counts[family] > kept[family]);
    for (const family of due) {
      const destinations = new Destinations(family, WITHDRAWAL_ROOM_BYTES);
      const withdrawn: string[] = [];
      try {
        for (const [key, advertised] of this.#advertised) {
          if (advertised.family !== family) continue;
          if (this.#wantedOf(this.#plan.routes.get(key), key, family) !== undefined) continue;
          withdrawn.push(key);
          if (family === 'v4') destinations.addV4(key);
          else destinations.add(prefixOfKey(key));
          if (destinations.isFull) yield encodeWithdrawal(family, destinations.take());
        }
      } finally {
        // Also when another comparison replaces this one.
        this.#forget(family, withdrawn);
      }
      if (!destinations.isEmpty) yield encodeWithdrawal(family, destinations.take());
    }
    return due.length > 0;
  }

  #forget(family: Family, keys: readonly string[]): void {
    this.#counts[family] -= keys.length;
    // To delete 100,000 routes one by one takes as long as to withdraw them.
    if (keys.length === this.#advertised.size) this.#advertised = new Map();
    else for (const key of keys) this.#advertised.delete(key);
  }

  /** Begins the comparison anew. `return()` has the previous one forget the routes that it has withdrawn. */
  #restart(): void {
    this.#updates.return();
    this.#updates = this.#compare();
  }

  #setLink(link: Link | undefined): void {
    this.#link = link;
    this.#commons = { v4: new WeakMap(), v6: new WeakMap() };
    this.#restart();
  }

  /** Undefined when the peer should not have the route. */
  #wantedOf(route: { readonly prefix: Prefix } | undefined, key: string, family: Family): Common | undefined {
    const attributes = route && this.#plan.attributesOf(route, key);
    return attributes && this.#commonOf(family, attributes);
  }

  /** Undefined when the peer does not take routes of this family, or this host has no next hop for them. */
  #commonOf(family: Family, attributes: RouteAttributes): Common | undefined {
    const known = this.#commons[family].get(attributes);
    if (known !== undefined) return known;
    const nextHop = this.#link?.nextHops[family];
    if (nextHop === undefined || this.#link?.session.families.includes(family) !== true) return undefined;
    const attributesText = this.#texts.get(attributes) ?? JSON.stringify(attributes);
    this.#texts.set(attributes, attributesText);
    const common = { text: `${family} ${nextHop} ${attributesText}`, family, nextHop, attributes };
    this.#commons[family].set(attributes, common);
    return common;
  }
}

/** The session, and this host's next hops in it. */
export type Link = { readonly session: Session; readonly nextHops: NextHops };

/** The routes that a peer should have: those for which `attributesOf` returns attributes, by the text of the prefix. */
type Plan = {
  readonly routes: ReadonlyMap<string, { readonly prefix: Prefix }>;
  /** A method, so that it may take the type of `routes` alone. */
  attributesOf(route: { readonly prefix: Prefix }, key: string): RouteAttributes | undefined;
};

/** What the routes of one UPDATE share. Equal if `text` is equal. */
type Common = Announcement & { readonly text: string };

const FAMILIES = ['v4', 'v6'] as const;

/** The inverse of `formatPrefix()`. */
function prefixOfKey(key: string): Prefix {
  const slash = key.indexOf('/');
  return { network: key.slice(0, slash) as Ip, length: Number(key.slice(slash + 1)) };
}

/** An announcement that takes more routes. */
class Draft {
  readonly common: Common;
  readonly #encoder: AnnouncementEncoder;
  readonly #destinations: Destinations;
  keys: string[] = [];
  /** Number of routes that the peer does not have yet. */
  added = 0;

  constructor(common: Common, session: Session) {
    this.common = common;
    this.#encoder = new AnnouncementEncoder(common, session);
    this.#destinations = new Destinations(common.family, this.#encoder.roomBytes);
  }

  get isEmpty(): boolean {
    return this.#destinations.isEmpty;
  }

  get isFull(): boolean {
    return this.#destinations.isFull;
  }

  add(key: string, prefix: Prefix, isNew: boolean): void {
    this.keys.push(key);
    if (isNew) this.added++;
    this.#destinations.add(prefix);
  }

  /** Encodes the UPDATE and begins another. */
  finish(): Uint8Array {
    this.keys = [];
    this.added = 0;
    return this.#encoder.encode(this.#destinations.take());
  }
}
