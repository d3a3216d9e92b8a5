import type { Ip } from '../lib/ip.ts';
import { compareVips, type Pool, type PoolVip } from './pools.ts';
import type { VipRequester } from './vip-requester.ts';

/** Returns why the pool's `share` setting forbids `joining` to share a VIP with `holders`, if it does. */
export function sharingRuleRefusal(
  pool: Pool,
  joining: VipRequester,
  holders: readonly VipRequester[],
): string | undefined {
  const share = pool.rules?.share;
  if (share === undefined || holders.length === 0) return undefined;
  if (share === 'none') return `pool "${pool.name}" does not allow Services to share a VIP (share = "none")`;
  const other = holders.find(({ service }) => service.namespace !== joining.service.namespace);
  if (other === undefined) return undefined;
  return `${other.service.key} uses it, and pool "${pool.name}" allows sharing only within a namespace (share = "namespace")`;
}

/**
 * The Services that share one VIP, on distinct ports. Each must opt in (safety rule 6): with the same sharing key, or by requesting
 * the same IP as in kube-vip and OpenELB. A host's own IP needs no opt-in.
 */
export class SharedAddress {
  readonly #ip: Ip;
  readonly #holderByPort = new Map<string, VipRequester>();
  /** The holders' common sharing key. Undefined once a Service with another key, or none, has joined. */
  #sharingKey: string | undefined;
  #isRequestedByAll: boolean;
  readonly #isOpenToAll: boolean;

  constructor(ip: Ip, first: VipRequester, isOpenToAll: boolean) {
    this.#ip = ip;
    this.#isOpenToAll = isOpenToAll;
    this.#sharingKey = first.sharingKey;
    this.#isRequestedByAll = first.sharedWithoutKey.includes(ip);
    this.add(first);
  }

  mayJoin({ sharingKey, sharedWithoutKey }: VipRequester): boolean {
    const hasKey = sharingKey !== undefined && sharingKey === this.#sharingKey;
    return this.#isOpenToAll || hasKey || (this.#isRequestedByAll && sharedWithoutKey.includes(this.#ip));
  }

  add(requester: VipRequester): void {
    if (requester.sharingKey !== this.#sharingKey) this.#sharingKey = undefined;
    this.#isRequestedByAll &&= requester.sharedWithoutKey.includes(this.#ip);
    for (const port of requester.ports) this.#holderByPort.set(port, requester);
  }

  get ports(): Iterable<string> {
    return this.#holderByPort.keys();
  }

  /** Returns the first port of the Service that another Service already uses on this VIP. */
  portConflict(
    requester: VipRequester,
  ): { readonly port: string; readonly holder: VipRequester } | undefined {
    for (const port of requester.ports) {
      const holder = this.#holderByPort.get(port);
      if (holder !== undefined && holder !== requester) return { port, holder };
    }
    return undefined;
  }
}

/** How many of the lowest VIPs with its sharing key a Service tries to share. If none has its ports free, it gets its own VIP. */
export const MAX_SHAREABLE_VIPS = 64;

type Shareable = { readonly vip: PoolVip; readonly shared: SharedAddress; readonly bit: bigint };

/** Finds the shareable VIPs on which a Service's ports are free. For each port, a bit mask shows which VIPs already use it. */
export class ShareableAddresses {
  /** The indexed VIPs, sorted by address. */
  readonly #sortedVips: Shareable[] = [];
  readonly #maskByPort = new Map<string, bigint>();
  /** A mask with the bit of every indexed VIP set. */
  #allVipsMask = 0n;

  /** Adds a VIP to the index, which holds only the `MAX_SHAREABLE_VIPS` lowest. `sharedAt` supplies the ports in use on the VIP. */
  add(vip: PoolVip, sharedAt: (vip: PoolVip) => SharedAddress): void {
    const previousIndex = this.#sortedVips.findLastIndex((each) => compareVips(each.vip, vip) < 0);
    if (previousIndex === MAX_SHAREABLE_VIPS - 1) return;
    const highest = this.#sortedVips.length === MAX_SHAREABLE_VIPS ? this.#sortedVips.pop() : undefined;
    if (highest !== undefined)
      for (const port of highest.shared.ports)
        this.#maskByPort.set(port, (this.#maskByPort.get(port) ?? 0n) & ~highest.bit);
    const bit = highest?.bit ?? 1n << BigInt(this.#sortedVips.length);
    const shared = sharedAt(vip);
    this.#allVipsMask |= bit;
    this.#sortedVips.splice(previousIndex + 1, 0, { vip, shared, bit });
    this.#markPortsUsed(shared.ports, bit);
  }

  /** Records the ports of a Service that joined the VIP. */
  recordJoin(ip: Ip, requester: VipRequester): void {
    const found = this.#sortedVips.find(({ vip }) => vip.ip === ip);
    if (found !== undefined) this.#markPortsUsed(requester.ports, found.bit);
  }

  /** Returns the VIPs on which all ports of the Service are free. */
  freeFor({ ports }: VipRequester): readonly PoolVip[] {
    let free = this.#allVipsMask;
    for (const port of ports) free &= ~(this.#maskByPort.get(port) ?? 0n);
    if (free === 0n) return [];
    return this.#sortedVips.flatMap(({ vip, bit }) => ((free & bit) === 0n ? [] : [vip]));
  }

  #markPortsUsed(ports: Iterable<string>, bit: bigint): void {
    for (const port of ports) this.#maskByPort.set(port, (this.#maskByPort.get(port) ?? 0n) | bit);
  }
}
