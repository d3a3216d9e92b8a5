/**
 * The /128 routes that the kernel makes over lbd's own link, one for each IPv6 address that stands alone; it makes none for
 * IPv4. There may be thousands, so lbd follows the notifications instead of reading all routes again. The kernel reports a
 * new route before its address, and a removed route after its address (inet6_addr_add and ipv6_del_addr in
 * net/ipv6/addrconf.c). Where it is told not to report removals (skip_notify_on_dev_down), the addresses went as well.
 *
 * Bounded by what the kernel has.
 */
export class HostRoutes<Key> {
  #known = new Set<Key>();
  /** Notifications since the dump began. Each may be older or newer than the dump. */
  #notifications: Map<Key, boolean> | undefined;

  get all(): ReadonlySet<Key> {
    return this.#known;
  }

  /** Takes a notification. Returns whether it changes anything. */
  notified(key: Key, isThere: boolean): boolean {
    this.#notifications?.set(key, isThere);
    if (this.#known.has(key) === isThere) return false;
    if (isThere) this.#known.add(key);
    else this.#known.delete(key);
    return true;
  }

  /** A dump of the routes begins. */
  beginDump(): void {
    this.#notifications = new Map();
  }

  /** Takes the dump. Notifications since it began count more. Returns whether the result differs from what was known. */
  replace(keys: Iterable<Key>): boolean {
    const read = new Set(keys);
    for (const [key, isThere] of this.#notifications ?? []) {
      if (isThere) read.add(key);
      else read.delete(key);
    }
    this.#notifications = undefined;
    const before = this.#known;
    this.#known = read;
    return read.size !== before.size || [...read].some((key) => !before.has(key));
  }
}
