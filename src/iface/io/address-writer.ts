import { isAddressRequest } from '../netlink/netlink-requests.ts';
import type { AddressRequest, KernelRequest } from '../types.ts';
import type { ManagedAddresses } from './managed-addresses.ts';
import type { ApplyOptions, RequestOutcome, Rtnetlink } from './netlink/rtnetlink.ts';

/**
 * Sends netlink requests, and records which addresses lbd added, so that lbd never changes another program's address (safety rule 5).
 * If recording fails, no new address is added. Existing addresses are still renewed and removed.
 */
export class AddressWriter {
  readonly #rtnetlink: Pick<Rtnetlink, 'apply'>;
  readonly #managedAddresses: ManagedAddresses;

  constructor(rtnetlink: Pick<Rtnetlink, 'apply'>, managedAddresses: ManagedAddresses) {
    this.#rtnetlink = rtnetlink;
    this.#managedAddresses = managedAddresses;
  }

  /** Sends the requests to the kernel. Returns one outcome per request, in the same order. */
  async write<Request extends KernelRequest>(
    requests: readonly Request[],
    options: ApplyOptions = {},
  ): Promise<readonly RequestOutcome<Request>[]> {
    const additions = (requests as readonly KernelRequest[]).filter(isAddition);
    const error = this.#managedAddresses.record(additions);
    // Do not add addresses that lbd failed to record as its own. List them before the `await`, during which the records may change.
    const unrecorded = new Set<KernelRequest>(
      error === undefined ? [] : additions.filter((request) => !this.#managedAddresses.isRecorded(request)),
    );
    const allowed = requests.filter((request) => !unrecorded.has(request));
    const responses = (await this.#rtnetlink.apply(allowed, options)).values();
    const outcomes = requests.map((request): RequestOutcome<Request> => {
      const response = unrecorded.has(request) ? undefined : responses.next().value;
      return (
        response ?? { ok: false, request, errno: 'EIO', message: error ?? 'no response from the kernel' }
      );
    });
    this.#managedAddresses.onResponses(outcomes);
    return outcomes;
  }
}

function isAddition(request: KernelRequest): request is AddressRequest {
  return isAddressRequest(request) && request.kind !== 'delete';
}
