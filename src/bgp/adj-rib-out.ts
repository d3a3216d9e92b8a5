import { BOTH_FAMILIES, type Family, familyOf, formatPrefix, type Ip, type Prefix } from '../lib/ip.ts';
import type { NextHops, Route, RouteAttributes, Session } from './types.ts';
import {
  type Announcement,
  AnnouncementEncoder,
  encodeEndOfRib,
  encodeWithdrawal,
  MAX_WITHDRAWAL_BYTES,
  NlriBuffer,
} from './update.ts';

/**
 * The Adj-RIB-Out of one peer: diffs the desired routes against the advertised routes. There is no queue of changes, so a route that
 * changes ten times while the peer is not reading is sent once. The diff is lazy: `next()` advances it until one UPDATE is full, and
 * any change restarts it. Announcements go first, so that a new route exists before the route that it replaces is withdrawn. Routes
 * beyond `maxPrefixes` wait for withdrawals. End-of-RIB follows the initial routes of a session (RFC 4724).
 */
export class AdjRibOut {
  /**
   * The advertised routes by prefix. There can be 100,000, so routes with equal attributes share one `RouteGroup`. Replace the map
   * instead of calling `clear()`: V8 would keep it in the old generation, where inserts take twice as long.
   */
  #advertised = new Map<string, RouteGroup>();
  readonly #counts: Record<Family, number> = { v4: 0, v6: 0 };
  /** Caches `JSON.stringify()` of each `RouteAttributes` object, because many routes share one object. */
  readonly #attributeJsonCache = new WeakMap<RouteAttributes, string>();
  /** Caches the `RouteGroup` for each attribute object. Valid for the current session and next hops. */
  #groupCache: Record<Family, WeakMap<RouteAttributes, RouteGroup>> = {
    v4: new WeakMap(),
    v6: new WeakMap(),
  };
  #desiredRoutes: DesiredRoutes = { routes: new Map(), attributesOf: () => undefined };
  #context: SessionContext | undefined;
  #pendingEndOfRib: readonly Family[] = [];
  #pendingUpdates = this.#generateUpdates();
  /** The maximum number of routes per address family to advertise to the peer (`max_prefixes`). */
  maxPrefixes: number;

  constructor(maxPrefixes = Number.POSITIVE_INFINITY) {
    this.maxPrefixes = maxPrefixes;
  }

  get counts(): Readonly<Record<Family, number>> {
    return this.#counts;
  }

  /** Whether the route has been advertised to the peer. `key` is the route's prefix, such as `192.0.2.1/32`. */
  has(key: string): boolean {
    return this.#advertised.has(key);
  }

  /** The attributes with which the route is advertised; undefined if it is not. */
  attributesOf(key: string): RouteAttributes | undefined {
    return this.#advertised.get(key)?.attributes;
  }

  /** Lists the routes that are advertised to the peer, so that lbd can save them before it restarts. */
  *routes(): Iterable<Route> {
    this.#restartDiff();
    for (const [key, { attributes }] of this.#advertised) yield { prefix: prefixOfKey(key), attributes };
  }

  /**
   * Sets the routes that the peer should have. `attributesOf` returns undefined to withhold a route. The arguments are read lazily,
   * so they must not change until the next call.
   */
  setDesired<Desired extends { readonly prefix: Prefix }>(
    routes: ReadonlyMap<string, Desired>,
    attributesOf: (route: Desired, key: string) => RouteAttributes | undefined,
  ): void {
    this.#desiredRoutes = { routes, attributesOf };
    this.#restartDiff();
  }

  /** Starts a new session, which sends all routes and then End-of-RIB. The peer then drops the previous session's stale routes. */
  begin(context: SessionContext): void {
    this.end();
    this.#setContext(context);
    this.#pendingEndOfRib = context.session.families;
  }

  /** Resumes a session after lbd restarted. `routes` are those that the peer already has. If there are none, End-of-RIB is resent. */
  resume(context: SessionContext, routes: readonly Route[]): void {
    if (routes.length === 0) return this.begin(context);
    this.end();
    this.#setContext(context);
    for (const { prefix, attributes } of routes) {
      const group = this.#groupOf(familyOf(prefix.network), attributes);
      if (group === undefined) continue;
      this.#advertised.set(formatPrefix(prefix), group);
      this.#counts[group.family]++;
    }
  }

  get nextHops(): NextHops | undefined {
    return this.#context?.nextHops;
  }

  /** Re-advertises the routes whose next hop has changed. */
  setNextHops(nextHops: NextHops): void {
    if (this.#context === undefined) return;
    const { v4, v6 } = this.#context.nextHops;
    if (nextHops.v4 !== v4 || nextHops.v6 !== v6) this.#setContext({ ...this.#context, nextHops });
  }

  /** Re-advertises all routes of the family, for a ROUTE-REFRESH (RFC 2918). */
  readvertise(family: Family): void {
    this.#restartDiff();
    // Mark the routes as outdated, so that they are announced again. They stay in `#advertised`, so they can still be withdrawn.
    for (const [key, group] of this.#advertised)
      if (group.family === family) this.#advertised.set(key, { ...group, fingerprint: '' });
  }

  /** Forgets all advertised routes when the session ends. */
  end(): void {
    this.#setContext(undefined);
    this.#advertised = new Map();
    this.#counts.v4 = this.#counts.v6 = 0;
    this.#pendingEndOfRib = [];
  }

  /** Returns the next UPDATE, as full as possible, and counts it as sent; undefined if the peer is up to date. */
  next(): Uint8Array | undefined {
    return this.#pendingUpdates.next().value ?? undefined;
  }

  *#generateUpdates(): Generator<Uint8Array, void> {
    if (this.#context === undefined) return;
    let isOverLimit = true;
    while (isOverLimit) {
      const desiredCounts = { v4: 0, v6: 0 };
      isOverLimit = yield* this.#announce(this.#context.session, desiredCounts);
      const hasMadeRoom = yield* this.#withdraw(desiredCounts);
      isOverLimit &&= hasMadeRoom;
    }
    while (this.#pendingEndOfRib.length > 0) {
      const [family = 'v4', ...others] = this.#pendingEndOfRib;
      this.#pendingEndOfRib = others;
      yield encodeEndOfRib(family);
    }
  }

  /**
   * Yields the UPDATEs for new and changed routes. Counts the desired routes within the prefix limit in `desiredCounts`. Returns true
   * if the limit held back some routes.
   */
  *#announce(session: Session, desiredCounts: Record<Family, number>): Generator<Uint8Array, boolean> {
    const drafts = new Map<string, UpdateDraft>();
    const freeSlots = { v4: this.maxPrefixes - this.#counts.v4, v6: this.maxPrefixes - this.#counts.v6 };
    // Skip the lookups if the peer has no route yet, as in a new session.
    const hasNoRoutes = this.#advertised.size === 0;
    let isOverLimit = false;
    for (const [key, route] of this.#desiredRoutes.routes) {
      const family = familyOf(route.prefix.network);
      const group = this.#desiredGroupOf(route, key, family);
      if (group === undefined) continue;
      const advertised = hasNoRoutes ? undefined : this.#advertised.get(key);
      if (advertised === undefined && freeSlots[family] <= 0) {
        isOverLimit = true;
        continue;
      }
      desiredCounts[family]++;
      if (advertised === undefined) freeSlots[family]--;
      else if (advertised === group || advertised.fingerprint === group.fingerprint) continue;
      let draft = drafts.get(group.fingerprint);
      if (draft === undefined) {
        draft = new UpdateDraft(group, session);
        drafts.set(group.fingerprint, draft);
      }
      draft.add(key, route.prefix, advertised === undefined);
      if (draft.isFull) yield this.#commitDraft(draft);
    }
    for (const draft of drafts.values()) if (!draft.isEmpty) yield this.#commitDraft(draft);
    return isOverLimit;
  }

  #commitDraft(draft: UpdateDraft): Uint8Array {
    const { group, keys, newRouteCount } = draft;
    for (const key of keys) this.#advertised.set(key, group);
    this.#counts[group.family] += newRouteCount;
    return draft.finish();
  }

  /** Yields the UPDATEs that withdraw routes that are no longer desired. Returns whether there were any. */
  *#withdraw(desiredCounts: Readonly<Record<Family, number>>): Generator<Uint8Array, boolean> {
    const staleFamilies = BOTH_FAMILIES.filter((family) => this.#counts[family] > desiredCounts[family]);
    for (const family of staleFamilies) {
      const nlri = new NlriBuffer(family, MAX_WITHDRAWAL_BYTES);
      const withdrawn: string[] = [];
      try {
        for (const [key, advertised] of this.#advertised) {
          if (advertised.family !== family) continue;
          if (this.#desiredGroupOf(this.#desiredRoutes.routes.get(key), key, family) !== undefined) continue;
          withdrawn.push(key);
          if (family === 'v4') nlri.addV4(key);
          else nlri.add(prefixOfKey(key));
          if (nlri.isFull) yield encodeWithdrawal(family, nlri.take());
        }
      } finally {
        // Forget the withdrawn routes, even if `#restartDiff()` abandons this generator halfway.
        this.#forgetRoutes(family, withdrawn);
      }
      if (!nlri.isEmpty) yield encodeWithdrawal(family, nlri.take());
    }
    return staleFamilies.length > 0;
  }

  #forgetRoutes(family: Family, keys: readonly string[]): void {
    this.#counts[family] -= keys.length;
    // If all routes were withdrawn, replace the map: deleting 100,000 keys takes as long as encoding their withdrawals.
    if (keys.length === this.#advertised.size) this.#advertised = new Map();
    else for (const key of keys) this.#advertised.delete(key);
  }

  /** Restarts the comparison of desired and advertised routes. `return()` runs the `finally` block in `#withdraw()`. */
  #restartDiff(): void {
    this.#pendingUpdates.return();
    this.#pendingUpdates = this.#generateUpdates();
  }

  #setContext(context: SessionContext | undefined): void {
    this.#context = context;
    this.#groupCache = { v4: new WeakMap(), v6: new WeakMap() };
    this.#restartDiff();
  }

  /** The attributes and next hop with which the peer should get the route; undefined if it should not get the route. */
  #desiredGroupOf(
    route: { readonly prefix: Prefix } | undefined,
    key: string,
    family: Family,
  ): RouteGroup | undefined {
    const attributes = route && this.#desiredRoutes.attributesOf(route, key);
    return attributes && this.#groupOf(family, attributes);
  }

  /** Combines the attributes with the family's next hop. Undefined if there is no next hop, or the peer does not accept the family. */
  #groupOf(family: Family, attributes: RouteAttributes): RouteGroup | undefined {
    const cached = this.#groupCache[family].get(attributes);
    if (cached !== undefined) return cached;
    const nextHop = this.#context?.nextHops[family];
    if (nextHop === undefined || this.#context?.session.families.includes(family) !== true) return undefined;
    const attributesText = this.#attributeJsonCache.get(attributes) ?? JSON.stringify(attributes);
    this.#attributeJsonCache.set(attributes, attributesText);
    const group = { fingerprint: `${family} ${nextHop} ${attributesText}`, family, nextHop, attributes };
    this.#groupCache[family].set(attributes, group);
    return group;
  }
}

export type SessionContext = { readonly session: Session; readonly nextHops: NextHops };

type DesiredRoutes = {
  readonly routes: ReadonlyMap<string, { readonly prefix: Prefix }>;
  /** Returns a route's attributes, or undefined to withhold it. Method syntax lets implementations take a narrower route type. */
  attributesOf(route: { readonly prefix: Prefix }, key: string): RouteAttributes | undefined;
};

/** The family, next hop and attributes that all routes in one UPDATE share. `fingerprint` serialises them for comparison. */
type RouteGroup = Announcement & { readonly fingerprint: string };

/** Parses a map key such as `192.0.2.0/24` back into a prefix, without validation. */
function prefixOfKey(key: string): Prefix {
  const slash = key.indexOf('/');
  return { network: key.slice(0, slash) as Ip, length: Number(key.slice(slash + 1)) };
}

/** An UPDATE under construction, to which routes can still be added. */
class UpdateDraft {
  readonly group: RouteGroup;
  readonly #encoder: AnnouncementEncoder;
  readonly #nlri: NlriBuffer;
  keys: string[] = [];
  /** The number of routes in this UPDATE that are new to the peer. */
  newRouteCount = 0;

  constructor(group: RouteGroup, session: Session) {
    this.group = group;
    this.#encoder = new AnnouncementEncoder(group, session);
    this.#nlri = new NlriBuffer(group.family, this.#encoder.maxNlriBytes);
  }

  get isEmpty(): boolean {
    return this.#nlri.isEmpty;
  }

  get isFull(): boolean {
    return this.#nlri.isFull;
  }

  add(key: string, prefix: Prefix, isNew: boolean): void {
    this.keys.push(key);
    if (isNew) this.newRouteCount++;
    this.#nlri.add(prefix);
  }

  /** Encodes the UPDATE and resets the draft. */
  finish(): Uint8Array {
    this.keys = [];
    this.newRouteCount = 0;
    return this.#encoder.encode(this.#nlri.take());
  }
}
