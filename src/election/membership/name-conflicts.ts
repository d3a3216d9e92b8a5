import { after, type Instant } from '../../lib/time.ts';
import { macsOf } from '../attachments.ts';
import type { Endpoint, MemberMeta, MemberName } from '../types.ts';

/** Two hosts share a name if that member's endpoint changes to another machine and back within this time. */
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
    previous: MemberMeta,
    current: MemberMeta,
    now: Instant,
  ): readonly [Endpoint, Endpoint] | undefined {
    if (mayBeOneHost(previous, current)) return undefined;
    const [from, to] = [previous.endpoint, current.endpoint];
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

/**
 * A host that loses an IP or a NIC gossips from another IP until it is back. Its records then share a NIC, or one has no subnet left.
 * Two hosts that look like this, such as clones with one MAC, still report the conflict themselves.
 */
function mayBeOneHost(one: MemberMeta, other: MemberMeta): boolean {
  const hasNicOf = (meta: MemberMeta, { segments }: MemberMeta): boolean =>
    segments.some(({ mac }) => macsOf(meta).includes(mac) || meta.others?.some((each) => each.mac === mac));
  return (
    (one.segments.length === 0) !== (other.segments.length === 0) ||
    hasNicOf(one, other) ||
    hasNicOf(other, one)
  );
}

export function sameEndpoint(one: Endpoint, other: Endpoint): boolean {
  return one.ip === other.ip && one.port === other.port;
}
