import type { ServiceKey } from '../kube/types.ts';
import { itemsOverLimit, namespaceOf } from '../lib/fair-share.ts';
import type { Ip } from '../lib/ip.ts';
import type { Instant } from '../lib/time.ts';

/** The most replaced VIPs that are remembered. Beyond that, lbd forgets the oldest ones of the namespaces that have most. */
export const MAX_REPLACED_VIPS = 1_000;

export type ReplacedVip = { readonly ip: Ip; readonly service: ServiceKey; readonly releasedAt: Instant };

/** The VIPs that Services gave up while they existed, as for another pool or with an IP family. Clients still know them. */
export class ReplacedVips {
  /** In the order in which they were added. */
  readonly #byIp = new Map<Ip, ReplacedVip>();
  /** Newest first. Built on demand. */
  #byService: ReadonlyMap<ServiceKey, readonly ReplacedVip[]> | undefined;

  constructor(saved: readonly ReplacedVip[]) {
    for (const vip of saved) this.add(vip);
    this.forgetSurplus();
  }

  of(ip: Ip): ReplacedVip | undefined {
    return this.#byIp.get(ip);
  }

  /** Returns the VIPs that the Service gave up, newest first. */
  givenUpBy(service: ServiceKey): readonly Ip[] {
    this.#byService ??= Map.groupBy([...this.all()].reverse(), (vip) => vip.service);
    return this.#byService.get(service)?.map(({ ip }) => ip) ?? [];
  }

  all(): Iterable<ReplacedVip> {
    return this.#byIp.values();
  }

  add(vip: ReplacedVip): void {
    this.#byIp.delete(vip.ip);
    this.#byIp.set(vip.ip, vip);
    this.#byService = undefined;
  }

  forget(ip: Ip): void {
    if (this.#byIp.delete(ip)) this.#byService = undefined;
  }

  forgetSurplus(): void {
    if (this.#byIp.size <= MAX_REPLACED_VIPS) return;
    const newestFirst = [...this.all()].reverse();
    for (const { ip } of itemsOverLimit(newestFirst, MAX_REPLACED_VIPS, ({ service }) =>
      namespaceOf(service),
    ))
      this.forget(ip);
  }
}
