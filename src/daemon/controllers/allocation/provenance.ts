import type { FormerAddresses } from '../../../ipam/former-addresses.ts';
import { ALLOCATED, hasHostAddress, hasHostPart, type Service, TAKEN_OVER } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';

/**
 * Tells whether lbd gave a Service an address that is in none of its pools. A pool may have been removed since, and then the
 * Service keeps the address (safety rule 6). Or another controller serves the Service, and lbd leaves it alone (rule 5).
 *
 * The Service itself says it: lbd wrote its status, or the condition `lbd.io/Allocated` has the reason `TakenOver`. The allocator
 * writes that reason while an address that another program wrote is in a pool, as after a migration.
 *
 * Versions of lbd before that reason also recorded addresses of other controllers as their own. So a record alone counts until
 * another machine answers for the address.
 */
export class Provenance {
  readonly #former: () => Pick<FormerAddresses, 'of' | 'disown'>;
  readonly #isAnswered: (ip: Ip) => boolean;

  /** `isAnswered`: another machine has the address, which this host may take. Other hosts find that out in turn, when each tries to take it. */
  constructor(former: () => Pick<FormerAddresses, 'of' | 'disown'>, isAnswered: (ip: Ip) => boolean) {
    this.#former = former;
    this.#isAnswered = isAnswered;
  }

  /**
   * Whether another controller gave the Service the address, which is in its status and in none of lbd's pools. Without an address:
   * whether it wrote the status, which has only host names.
   */
  isOthers(service: Service, ip?: Ip): boolean {
    if (isOfLbd(service)) return false;
    if (ip === undefined) return service.ingressManager !== undefined;
    const former = this.#former();
    if (former.of(service.key)?.addresses.includes(ip) !== true) return true;
    if (!this.#isAnswered(ip)) return false;
    former.disown(service.key, ip);
    return true;
  }
}

/** Whether the Service itself says that its addresses are of lbd, whatever the pools have. */
function isOfLbd(service: Service): boolean {
  const { isIngressOwn, conditions } = service;
  return (
    isIngressOwn === true ||
    conditions?.[ALLOCATED]?.reason === TAKEN_OVER ||
    hasHostAddress(service) ||
    hasHostPart(service)
  );
}
