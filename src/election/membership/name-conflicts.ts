import { after, type Instant } from '../../lib/time.ts';
import type { Endpoint, MemberName } from '../types.ts';

/** Two hosts share a name if that member's endpoint changes back within this time. A host with a new IP would not change back. */
export const CONFLICT_WINDOW_MS = 60_000;
/** The most members whose last endpoint change is remembered. The oldest change is forgotten first. */
const MAX_ENDPOINT_CHANGES = 256;

type EndpointChange = { readonly from: Endpoint; readonly at: Instant; reportedAt: Instant | undefined };

/** Distinguishes two hosts with the same name from one host whose address changed. */
export class NameConflicts {
  readonly #endpointChanges = new Map<MemberName, EndpointChange>();

  /** Records a live member's endpoint change. Returns both endpoints if it reveals a name conflict that was not reported yet. */
  recordEndpointChange(
    name: MemberName,
    from: Endpoint,
    to: Endpoint,
    now: Instant,
  ): readonly [Endpoint, Endpoint] | undefined {
    const lastMove = this.#endpointChanges.get(name);
    const hasMovedBack =
      lastMove !== undefined &&
      sameEndpoint(lastMove.from, to) &&
      now < after(lastMove.at, CONFLICT_WINDOW_MS);
    const wasReported =
      lastMove?.reportedAt !== undefined && now < after(lastMove.reportedAt, CONFLICT_WINDOW_MS);
    const reportedAt = hasMovedBack && !wasReported ? now : lastMove?.reportedAt;
    this.#endpointChanges.delete(name);
    this.#endpointChanges.set(name, { from, at: now, reportedAt });
    if (this.#endpointChanges.size > MAX_ENDPOINT_CHANGES) this.#forgetOldest();
    return hasMovedBack && !wasReported ? [from, to] : undefined;
  }

  #forgetOldest(): void {
    const oldest = this.#endpointChanges.keys().next();
    if (oldest.done !== true) this.#endpointChanges.delete(oldest.value);
  }
}

export function sameEndpoint(one: Endpoint, other: Endpoint): boolean {
  return one.ip === other.ip && one.port === other.port;
}
