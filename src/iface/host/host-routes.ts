/**
 * Tracks the /128 routes that the kernel creates for IPv6 VIPs on lbd's dummy link. There may be thousands, so lbd follows
 * notifications instead of dumping all routes again. The kernel reports a new route before its address, and a removed route after its
 * address (inet6_addr_add and ipv6_del_addr in net/ipv6/addrconf.c). skip_notify_on_dev_down can hide a route's removal, but the
 * address then disappears too.
 */
export class HostRoutes<Key> {
  #routes = new Set<Key>();
  /** Whether each route exists, according to notifications received during a route dump. They override the dump's contents. */
  #changesDuringDump: Map<Key, boolean> | undefined;

  get all(): ReadonlySet<Key> {
    return this.#routes;
  }

  /** Applies a route notification. Returns whether anything changed. */
  applyNotification(key: Key, exists: boolean): boolean {
    this.#changesDuringDump?.set(key, exists);
    if (this.#routes.has(key) === exists) return false;
    if (exists) this.#routes.add(key);
    else this.#routes.delete(key);
    return true;
  }

  beginDump(): void {
    this.#changesDuringDump = new Map();
  }

  /** Replaces the routes with a dump. Notifications received during the dump take precedence. Returns whether anything changed. */
  replace(keys: Iterable<Key>): boolean {
    const dumped = new Set(keys);
    for (const [key, exists] of this.#changesDuringDump ?? []) {
      if (exists) dumped.add(key);
      else dumped.delete(key);
    }
    this.#changesDuringDump = undefined;
    const previous = this.#routes;
    this.#routes = dumped;
    return dumped.size !== previous.size || [...dumped].some((key) => !previous.has(key));
  }
}
