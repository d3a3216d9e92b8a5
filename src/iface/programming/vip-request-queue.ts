import { familyOf } from '../../lib/ip.ts';
import { earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { VipRequest } from '../layer2/layer2-types.ts';

/** The maximum size of a batch of kernel requests. A removal waits for at most one batch: 13 ms on a NIC with 10,000 addresses. */
const MAX_BATCH_REQUESTS = 64;
/** The most IPv6 renewals per batch. Each takes the kernel 0.4 ms per thousand IPv6 addresses on the host, which may have 10,000. */
const MAX_BATCH_V6_RENEWALS = 16;

/** Kernel requests that are sent together, but not after `deadline`. */
export type Batch = { readonly requests: VipRequest[]; deadline: Instant | undefined };

/**
 * Prioritises the kernel requests for layer 2 VIPs. Removals go first, so that a VIP is never on two NICs. Renewals go last, because
 * thousands of them take seconds. Bounded by the VIPs, each of which has at most a few pending requests.
 */
export class VipRequestQueue {
  readonly #removals: VipRequest[] = [];
  readonly #additions: Batch[] = [];
  readonly #renewals: Batch[] = [];

  push(requests: readonly VipRequest[], deadline: Instant | undefined): void {
    for (const request of requests) {
      if (request.op === 'remove') this.#removals.push(request);
      else if (request.op === 'add') batchFor(this.#additions, deadline, MAX_BATCH_REQUESTS).push(request);
      else {
        const limit = familyOf(request.ip) === 'v6' ? MAX_BATCH_V6_RENEWALS : MAX_BATCH_REQUESTS;
        batchFor(this.#renewals, deadline, limit).push(request);
      }
    }
  }

  take(): Batch | undefined {
    if (this.#removals.length > 0) return { requests: this.#removals.splice(0), deadline: undefined };
    return this.#additions.shift() ?? this.#renewals.shift();
  }
}

/** Returns the last batch if it has room for another request, or else a new one. Requests with and without a deadline are kept apart. */
function batchFor(batches: Batch[], deadline: Instant | undefined, limit: number): VipRequest[] {
  const last = batches.at(-1);
  const isSameKind = last !== undefined && (last.deadline === undefined) === (deadline === undefined);
  if (isSameKind && last.requests.length < limit) {
    last.deadline = deadline === undefined ? undefined : earliest(deadline, last.deadline ?? NEVER);
    return last.requests;
  }
  const batch: Batch = { requests: [], deadline };
  batches.push(batch);
  return batch.requests;
}
