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
 * The Adj-RIB-Out of one peer: diffs the desired routes against the advertised routes. There is no queue of changes, so a route that
 * changes ten times while the peer is not reading is sent once. The diff is lazy: `next()` advances it until one UPDATE is full, and
 * any change restarts it. Announcements go first, so that a new route exists before the route that it replaces is withdrawn. Routes
 * beyond `maxPrefixes` wait for withdrawals. End-of-RIB follows the initial routes of a session (RFC 4724).
 */
export class AdjRibOut {
  /**
   * The advertised routes by prefix. There can be 100,000, so they share their values. Replace the map instead of calling `clear()`:
   * V8 would keep it in the old generation, where inserts take twice as long.
   */
  #advertised = new Map<string, Common>();
  readonly #counts: Record<Family, number> = { v4: 0, v6: 0 };
  /** Caches the JSON of attribute objects, which callers reuse. */
  readonly #texts = new WeakMap<RouteAttributes, string>();
  /** Caches the `RouteGroup` for each attribute object. Valid for the current session and next hops. */
  #commons: Record<Family, WeakMap<RouteAttributes, Common>> = { v4: new WeakMap(), v6: new WeakMap() };
  #plan: Plan = { routes: new Map(), attributesOf: () => undefined };
  #link: Link | undefined;
  #endsOfRib: readonly Family[] = [];
  #updates = this.#compare();
  /** The maximum number of routes per address family that the peer accepts. */
  maxPrefixes: number;

  constructor(maxPrefixes = Number.POSITIVE_INFINITY) {
    this.maxPrefixes = maxPrefixes;
  }

  /** The number of advertised routes per address family. */
  get counts(): Readonly<Record<Family, number>> {
    return this.#counts;
  }

  /** Whether the route is advertised to the peer. `key` is its formatted prefix. */
  has(key: string): boolean {
    return this.#advertised.has(key);
  }

  /** The attributes with which the route is advertised; undefined if it is not. */
  attributesOf(key: string): RouteAttributes | undefined {
    return this.#advertised.get(key)?.attributes;
  }

  /** The advertised routes, to be saved across a restart. */
  *routes(): Iterable<Route> {
    this.#restart();
    for (const [key, { attributes }] of this.#advertised) yield { prefix: prefixOfKey(key), attributes };
  }

  /** Sets the desired routes: the entries of `routes` for which `attributesOf` returns attributes. Neither may change until the next call. */
  want<Wanted extends { readonly prefix: Prefix }>(
    routes: ReadonlyMap<string, Wanted>,
    attributesOf: (route: Wanted, key: string) => RouteAttributes | undefined,
  ): void {
    this.#plan = { routes, attributesOf };
    this.#restart();
  }

  /** Starts a new session, in which all routes are sent, followed by End-of-RIB. Until then the peer keeps the previous session's routes. */
  begin(link: Link): void {
    this.end();
    this.#setLink(link);
    this.#endsOfRib = link.session.families;
  }

  /** Resumes a session after a restart of lbd. If `routes` is empty, End-of-RIB may not have been sent, so it is sent again. */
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

  get nextHops(): NextHops | undefined {
    return this.#link?.nextHops;
  }

  /** Re-advertises the routes whose next hop has changed. */
  setNextHops(nextHops: NextHops): void {
    if (this.#link === undefined) return;
    const { v4, v6 } = this.#link.nextHops;
    if (nextHops.v4 !== v4 || nextHops.v6 !== v6) this.#setLink({ ...this.#link, nextHops });
  }

  /** Re-advertises all routes of the family, for a ROUTE-REFRESH (RFC 2918). */
  repeat(family: Family): void {
    this.#restart();
    // Keep the routes in `#advertised`, so that they can still be withdrawn. The empty fingerprint makes the diff announce them again.
    for (const [key, common] of this.#advertised)
      if (common.family === family) this.#advertised.set(key, { ...common, text: '' });
  }

  /** Forgets all advertised routes when the session ends. */
  end(): void {
    this.#setLink(undefined);
    this.#advertised = new Map();
    this.#counts.v4 = this.#counts.v6 = 0;
    this.#endsOfRib = [];
  }

  /** Returns the next UPDATE, as full as possible, and counts it as sent; undefined if the peer is up to date. */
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

  /** Counts in `keptCounts` the desired routes that the peer has afterwards. Returns true if some routes must wait for `maxPrefixes`. */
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
        // This also runs when the generator is abandoned for a new diff.
        this.#forget(family, withdrawn);
      }
      if (!destinations.isEmpty) yield encodeWithdrawal(family, destinations.take());
    }
    return due.length > 0;
  }

  #forget(family: Family, keys: readonly string[]): void {
    this.#counts[family] -= keys.length;
    // Deleting 100,000 keys one by one would take as long as encoding their withdrawals.
    if (keys.length === this.#advertised.size) this.#advertised = new Map();
    else for (const key of keys) this.#advertised.delete(key);
  }

  /** Restarts the diff. `return()` runs the old generator's `finally`, which forgets the routes that it has already withdrawn. */
  #restart(): void {
    this.#updates.return();
    this.#updates = this.#compare();
  }

  #setLink(link: Link | undefined): void {
    this.#link = link;
    this.#commons = { v4: new WeakMap(), v6: new WeakMap() };
    this.#restart();
  }

  /** Returns undefined if the route should not be advertised to the peer. */
  #wantedOf(route: { readonly prefix: Prefix } | undefined, key: string, family: Family): Common | undefined {
    const attributes = route && this.#plan.attributesOf(route, key);
    return attributes && this.#commonOf(family, attributes);
  }

  /** Returns undefined if the peer does not accept this address family, or this host has no next hop for it. */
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

export type Link = { readonly session: Session; readonly nextHops: NextHops };

/** The desired routes, by prefix: the entries of `routes` for which `attributesOf` returns attributes. */
type Plan = {
  readonly routes: ReadonlyMap<string, { readonly prefix: Prefix }>;
  /** Declared as a method, so that implementations may take a narrower route type. */
  attributesOf(route: { readonly prefix: Prefix }, key: string): RouteAttributes | undefined;
};

/** What all routes in one UPDATE share. Two groups are equal if their fingerprints are. */
type Common = Announcement & { readonly text: string };

const FAMILIES = ['v4', 'v6'] as const;

/** The inverse of `formatPrefix()`. */
function prefixOfKey(key: string): Prefix {
  const slash = key.indexOf('/');
  return { network: key.slice(0, slash) as Ip, length: Number(key.slice(slash + 1)) };
}

/** An UPDATE under construction, to which routes can still be added. */
class Draft {
  readonly common: Common;
  readonly #encoder: AnnouncementEncoder;
  readonly #destinations: Destinations;
  keys: string[] = [];
  /** The number of routes in this UPDATE that are new to the peer. */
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

  /** Encodes the UPDATE and resets the draft. */
  finish(): Uint8Array {
    this.keys = [];
    this.added = 0;
    return this.#encoder.encode(this.#destinations.take());
  }
}
