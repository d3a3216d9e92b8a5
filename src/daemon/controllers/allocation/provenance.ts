import type { FormerAddresses } from '../../../ipam/former-addresses.ts';
import { ALLOCATED, hasHostAddress, hasHostPart, type Service, TAKEN_OVER } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';

/**
 * Decides who gave a Service a VIP that is outside all pools. If lbd did and the pool was removed, the Service keeps the VIP (safety
 * rule 6). If another controller did, lbd leaves the Service alone (rule 5).
 *
 * A VIP is lbd's if lbd wrote the status, or if `lbd.io/Allocated` has the reason `TakenOver`. The allocator sets that reason while a
 * VIP written by another program is in a pool, as after a migration. Older versions also recorded other controllers' VIPs as their
 * own, so lbd trusts its state file alone only until another machine answers ARP or NDP for the VIP.
 */
export class Provenance {
  readonly #formerAddresses: () => Pick<FormerAddresses, 'of' | 'disown'>;
  readonly #isUsedElsewhere: (ip: Ip) => boolean;

  /** `isUsedElsewhere`: another machine answers probes for the IP. Each host finds that out when it tries to take the VIP. */
  constructor(former: () => Pick<FormerAddresses, 'of' | 'disown'>, isUsedElsewhere: (ip: Ip) => boolean) {
    this.#formerAddresses = former;
    this.#isUsedElsewhere = isUsedElsewhere;
  }

  /** Whether another controller assigned `ip`. Without `ip`: whether another controller wrote a status with only hostnames. */
  isForeign(service: Service, ip?: Ip): boolean {
    if (isAssignedByLbd(service)) return false;
    if (ip === undefined) return service.ingressManager !== undefined;
    const former = this.#formerAddresses();
    if (former.of(service.key)?.addresses.includes(ip) !== true) return true;
    if (!this.#isUsedElsewhere(ip)) return false;
    former.disown(service.key, ip);
    return true;
  }
}

/** Whether the Service's status or conditions show that lbd assigned its VIPs. */
function isAssignedByLbd(service: Service): boolean {
  const { isIngressOwn, conditions } = service;
  return (
    isIngressOwn === true ||
    conditions?.[ALLOCATED]?.reason === TAKEN_OVER ||
    hasHostAddress(service) ||
    hasHostPart(service)
  );
}
