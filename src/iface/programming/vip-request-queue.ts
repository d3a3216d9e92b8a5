import { familyOf } from '../../lib/ip.ts';
import { earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { VipRequest } from '../layer2/layer2-types.ts';

/** The maximum size of a batch of kernel requests. A removal waits for at most one batch: 13 ms on a NIC with 10,000 addresses. */
const MAX_BATCH_REQUESTS = 64;
/** The most IPv6 renewals per batch. Each takes the kernel 0.4 ms per thousand IPv6 addresses on the host, which may have 10,000. */
const MAX_BATCH_V6_RENEWALS = 16;

/** Kernel requests that are sent together, but not after `deadline`. */
export type Batch = { readonly requests: VipRequest[]; deadline: Instant | undefined };

type QueuedBatch = Batch & { readonly queuedAt: Instant };

/**
 * Prioritises the kernel requests for layer 2 VIPs. Removals go first, so that a VIP is never on two NICs. Renewals go last, because
 * thousands of them take seconds. But so do thousands of additions, so a renewal waits for those only until halfway to its deadline.
 * Bounded by the VIPs, each of which has at most a few pending requests.
 */
export class VipRequestQueue {
  readonly #removals: VipRequest[] = [];
  readonly #additions: QueuedBatch[] = [];
  readonly #renewals: QueuedBatch[] = [];

  push(requests: readonly VipRequest[], deadline: Instant | undefined, now: Instant): void {
    for (const request of requests) {
      if (request.op === 'remove') this.#removals.push(request);
      else if (request.op === 'add')
        batchFor(this.#additions, deadline, MAX_BATCH_REQUESTS, now).push(request);
      else {
        const limit = familyOf(request.ip) === 'v6' ? MAX_BATCH_V6_RENEWALS : MAX_BATCH_REQUESTS;
        batchFor(this.#renewals, deadline, limit, now).push(request);
      }
    }
  }

  take(now: Instant): Batch | undefined {
    if (this.#removals.length > 0) return { requests: this.#removals.splice(0), deadline: undefined };
    if (this.#renewals.some((batch) => isUrgent(batch, now))) return this.#renewals.shift();
    return this.#additions.shift() ?? this.#renewals.shift();
  }
}

function isUrgent({ queuedAt, deadline = NEVER }: QueuedBatch, now: Instant): boolean {
  return now - queuedAt >= deadline - now;
}

/** Returns the last batch if it has room for another request, or else a new one. Requests with and without a deadline are kept apart. */
function batchFor(
  batches: QueuedBatch[],
  deadline: Instant | undefined,
  limit: number,
  now: Instant,
): VipRequest[] {
  const last = batches.at(-1);
  const isSameKind = last !== undefined && (last.deadline === undefined) === (deadline === undefined);
  if (isSameKind && last.requests.length < limit) {
    last.deadline = deadline === undefined ? undefined : earliest(deadline, last.deadline ?? NEVER);
    return last.requests;
  }
  const batch: QueuedBatch = { requests: [], deadline, queuedAt: now };
  batches.push(batch);
  return batch.requests;
}
