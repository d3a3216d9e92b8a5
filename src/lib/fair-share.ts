/**
 * Shares a limit fairly between tenants, which are namespaces, so that one cannot starve the others (safety rule 14). Each of n
 * tenants gets at least 1/n, plus what the others leave free.
 */

/** Returns the tenant (namespace) that these Services count against. Several namespaces on one VIP count as one separate tenant. */
export function tenantOf(keys: readonly string[]): string {
  const [firstKey = ''] = keys;
  return keys.length <= 1 ? namespaceOf(firstKey) : [...new Set(keys.map(namespaceOf))].sort().join();
}

/** The namespace in a `namespace/name` key; empty for the name of an `[[address]]`. */
export function namespaceOf(key: string): string {
  return key.slice(0, Math.max(0, key.indexOf('/')));
}

/** Interleaves the items so that all tenants' total costs grow evenly (weighted fair queueing). Calls `costOf` once per item, in order. */
export function fairOrder<Item>(
  items: Iterable<Item>,
  tenantOfItem: (item: Item) => string,
  costOf: (item: Item) => number = () => 1,
): Item[] {
  const costByTenant = new Map<string, number>();
  const ranked = Array.from(items, (item) => {
    const tenant = tenantOfItem(item);
    const total = (costByTenant.get(tenant) ?? 0) + costOf(item);
    costByTenant.set(tenant, total);
    return { item, total };
  });
  if (costByTenant.size > 1) ranked.sort((left, right) => left.total - right.total);
  return ranked.map(({ item }) => item);
}

/** Shares `limit` fairly between tenants, and returns the items that do not fit. Within a tenant, earlier items have priority. */
export function itemsOverLimit<Item>(
  items: readonly Item[],
  limit: number,
  tenantOfItem: (item: Item) => string,
  costOf: (item: Item) => number = () => 1,
): ReadonlySet<Item> {
  const rejected = new Set<Item>();
  let remaining = limit;
  for (const item of fairOrder(items, tenantOfItem, costOf)) {
    if (costOf(item) <= remaining) remaining -= costOf(item);
    else rejected.add(item);
  }
  return rejected;
}

/** Shares a limit on distinct keys fairly between tenants, and returns the items that do not fit. Items with the same key count once. */
export function itemsOverKeyLimit<Item>(
  items: readonly Item[],
  limit: number,
  tenantOfItem: (item: Item) => string,
  keyOf: (item: Item) => string,
): ReadonlySet<Item> {
  const keyedItems = items.map((item) => ({ item, key: keyOf(item) }));
  const byTenant = Map.groupBy(keyedItems, ({ item }) => tenantOfItem(item));
  const requestedKeys = [...byTenant].flatMap(([tenant, tenantItems]) =>
    [...new Set(tenantItems.map(({ key }) => key))].map((key) => ({ tenant, key })),
  );
  const admittedKeys = new Set<string>();
  for (const { key } of fairOrder(requestedKeys, ({ tenant }) => tenant))
    if (admittedKeys.size < limit) admittedKeys.add(key);
  return new Set(keyedItems.flatMap(({ item, key }) => (admittedKeys.has(key) ? [] : [item])));
}

/** A queue that serves tenants round-robin, and each tenant's items in FIFO order. */
export class FairQueue<Item> {
  /** Each tenant's queued items, with the next tenant to serve first. No list is empty. */
  readonly #queuesByTenant = new Map<string, Item[]>();
  #length = 0;

  get length(): number {
    return this.#length;
  }

  push(tenant: string, item: Item): void {
    const list = this.#queuesByTenant.get(tenant);
    if (list === undefined) this.#queuesByTenant.set(tenant, [item]);
    else list.push(item);
    this.#length += 1;
  }

  /** Adds an item ahead of the tenant's others. */
  pushFirst(tenant: string, item: Item): void {
    const list = this.#queuesByTenant.get(tenant);
    if (list === undefined) this.#queuesByTenant.set(tenant, [item]);
    else list.unshift(item);
    this.#length += 1;
  }

  shift(): Item | undefined {
    const [next] = this.#queuesByTenant;
    if (next === undefined) return undefined;
    const [tenant, list] = next;
    this.#queuesByTenant.delete(tenant);
    this.#queuesByTenant.set(tenant, list);
    return this.#dequeue(tenant, list);
  }

  /** Removes the oldest item of the tenant with the longest queue. */
  evict(): Item | undefined {
    if (this.#length === 0) return undefined;
    const longest = this.#queuesByTenant
      .entries()
      .reduce((longestSoFar, each) => (each[1].length > longestSoFar[1].length ? each : longestSoFar));
    return this.#dequeue(...longest);
  }

  *[Symbol.iterator](): Iterator<Item> {
    for (const list of this.#queuesByTenant.values()) yield* list;
  }

  #dequeue(tenant: string, list: Item[]): Item | undefined {
    if (list.length === 1) this.#queuesByTenant.delete(tenant);
    this.#length -= 1;
    return list.shift();
  }
}
