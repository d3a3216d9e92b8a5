import type { FormerAddresses } from '../../../ipam/former-addresses.ts';
import { ALLOCATED, hasHostAddress, hasHostPart, type Service, TAKEN_OVER } from '../../../kube/types.ts';
import { isRecordedVip } from '../../../lib/allocated-message.ts';
import type { Ip } from '../../../lib/ip.ts';

/**
 * Decides whether lbd or another controller assigned a VIP that is outside all pools. A Service keeps a VIP from a pool that lbd had
 * (safety rule 6). lbd does not touch a Service with another controller's VIP (rule 5).
 *
 * A VIP is lbd's if lbd wrote the status, or if `lbd.io/Allocated` has the reason `TakenOver`. That reason marks a VIP in one of
 * lbd's pools that another program wrote, as before a migration. lbd's state file is weaker proof, because it may also
 * contain other controllers' VIPs. It no longer counts once another machine answers ARP or NDP for the VIP.
 */
export class Provenance {
  readonly #formerAddresses: () => Pick<FormerAddresses, 'of' | 'disown'>;
  readonly #isUsedElsewhere: (ip: Ip) => boolean;

  /** `isUsedElsewhere` returns whether another machine answers ARP or NDP for the IP. A host learns this when it tries to add the VIP. */
  constructor(former: () => Pick<FormerAddresses, 'of' | 'disown'>, isUsedElsewhere: (ip: Ip) => boolean) {
    this.#formerAddresses = former;
    this.#isUsedElsewhere = isUsedElsewhere;
  }

  /** Whether another controller assigned `ip` to the Service. For a status that has only hostnames, call this without `ip`. */
  isForeign(service: Service, ip?: Ip): boolean {
    if (isAssignedByLbd(service, ip)) return false;
    if (ip === undefined) return service.ingressManager !== undefined;
    const former = this.#formerAddresses();
    if (former.of(service.key)?.addresses.includes(ip) !== true) return true;
    if (!this.#isUsedElsewhere(ip)) return false;
    former.disown(service.key, ip);
    return true;
  }
}

/** Whether the Service's status or conditions show that lbd assigned the VIP. */
function isAssignedByLbd(service: Service, ip: Ip | undefined): boolean {
  const allocated = service.conditions?.[ALLOCATED];
  return (
    service.isIngressOwn === true ||
    // This condition outlasts an uninstall, after which another controller may assign a different VIP.
    (allocated?.reason === TAKEN_OVER && ip !== undefined && isRecordedVip(allocated, ip)) ||
    hasHostAddress(service) ||
    hasHostPart(service)
  );
}
