import { familyOf } from '../../lib/ip.ts';
import { earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { Program } from '../layer2/layer2-types.ts';

/** Requests that go to the kernel in one batch. A removal waits for one batch at most: 13 ms on a NIC with 10,000 addresses. */
const BATCH_REQUESTS = 64;
/** Each takes the kernel 0.4 ms for every thousand IPv6 addresses of the host, and there may be 10,000. */
const BATCH_V6_RENEWALS = 16;

/** The driver does not send a batch after its deadline. */
export type Batch = { readonly requests: Program[]; deadline: Instant | undefined };

/**
 * Orders the kernel requests for local addresses. Removals go before additions, because an address must not be in two
 * places. Both go before renewals, because thousands of those take the kernel seconds. Bounded by the addresses, as each
 * has at most a few pending requests.
 */
export class ProgramQueue {
  readonly #removals: Program[] = [];
  readonly #additions: Batch[] = [];
  readonly #renewals: Batch[] = [];

  push(requests: readonly Program[], deadline: Instant | undefined): void {
    for (const request of requests) {
      if (request.op === 'remove') this.#removals.push(request);
      else if (request.op === 'add') batchFor(this.#additions, deadline, BATCH_REQUESTS).push(request);
      else {
        const limit = familyOf(request.ip) === 'v6' ? BATCH_V6_RENEWALS : BATCH_REQUESTS;
        batchFor(this.#renewals, deadline, limit).push(request);
      }
    }
  }

  /** The next batch; undefined when nothing is left. */
  take(): Batch | undefined {
    if (this.#removals.length > 0) return { requests: this.#removals.splice(0), deadline: undefined };
    return this.#additions.shift() ?? this.#renewals.shift();
  }
}

/**
 * Returns the last of `batches` if it has room and has a deadline exactly when this request has one, else a new batch. The
 * earliest deadline counts for the whole batch.
 */
function batchFor(batches: Batch[], deadline: Instant | undefined, limit: number): Program[] {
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
