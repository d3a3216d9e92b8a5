/**
 * The state machine for one Service's lease: a DHCP client (RFC 2131 4.4) that never gives up.
 *
 *   confirming ──ack──► bound ──half the lease time has passed, or the VIP moved here──► confirming
 *       │ nak, or three requests without a reply
 *       ▼
 *   selecting ──acceptable offer──► requesting ──ack──► bound
 *       └─no such offer─► exponential backoff ─► next round: confirming, or selecting if there is nothing to confirm
 *
 * - A client that knows its address confirms and renews it as after a reboot (4.3.2). `ciaddr` stays empty, because the VIP may be on
 *   another host.
 * - lbd sends a DISCOVER for a VIP in use only if no server confirms it: ISC dhcpd pings an address first, and never offers one that replies.
 * - A server that lost its leases sends a NAK or nothing. It then offers the address when a DISCOVER requests it.
 * - Only the server that granted a valid lease can refuse it. Requests are broadcast, and other servers on the LAN may NAK
 *   unknown leases although they should stay silent (4.3.2). Any server may extend a lease (4.4.5).
 * - The Service keeps its VIP while no server responds, even after the lease expires (docs/adr/0018).
 */

import type { RecordedLease } from '../../lib/allocated-message.ts';
import { unreachable } from '../../lib/assert.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Random } from '../../lib/prng.ts';
import { after, earliest, exponentialBackoffMs, type Instant } from '../../lib/time.ts';
import type { DhcpReply, DhcpRequest } from './dhcp-codec.ts';

/** How long to wait for the reply to a DHCPREQUEST. Short, because a server replies to it at once. */
const REQUEST_TIMEOUT_MS = 2_000;
const MAX_REQUESTS = 3;
/** The first delay after a failed attempt to get a lease (RFC 2131 4.1). A server may ping an address for 3 s before offering it. */
const MIN_BACKOFF_MS = 4_000;
const MAX_BACKOFF_MS = 64_000;
const JITTER_MS = 1_000;
/** The delay after a DECLINE (RFC 2131 3.1, step 5). */
const DECLINE_DELAY_MS = 10_000;
/** Minimum renewal interval, however short the lease is. */
const MIN_RENEW_MS = 5_000;
/** Maximum renewal interval, so that a home router that lost its leases in a reboot relearns them within an hour. */
const MAX_RENEW_MS = 3_600_000;
/** A Service accepts a different address after DHCP servers have refused its VIP in this many attempts. */
export const REFUSALS_BEFORE_NEW_IP = 2;

/** The address for which a Service needs a DHCP lease. */
export type LeaseRequest = {
  /** The VIP that the Service has, had or requests. Undefined means any address. */
  readonly ip: Ip | undefined;
  readonly isInStatus: boolean;
  /** When the Service accepts an offer of a different address. `late` means only after the server has refused `ip` repeatedly. */
  readonly acceptsOther: 'now' | 'late' | 'never';
};

export type GrantedLease = RecordedLease & {
  /** When the lease expires unless it is renewed. `NEVER` for a permanent lease. */
  readonly expiresAt: Instant;
};

export type Lease = {
  readonly status: 'confirming' | 'selecting' | 'requesting' | 'bound';
  readonly xid: number;
  /** When this host began to request the lease. Used only while `granted` is undefined. */
  readonly startedAt: Instant;
  /** When the client next acts on this lease: it retransmits, retries or renews. */
  readonly dueAt: Instant;
  /** How many times the current DHCPREQUEST has been sent. */
  readonly sentCount: number;
  /** The address and lease time that a DHCP server last acknowledged. Kept after the lease expires. */
  readonly granted: GrantedLease | undefined;
  /** The DHCP offer that the client has chosen. Set only in the `requesting` state. */
  readonly chosenOffer: Pick<GrantedLease, 'ip' | 'server'> | undefined;
  /** The address that a server last offered instead of the requested one. */
  readonly offeredIp: Ip | undefined;
  /** The last DHCP server whose refusal was ignored because a different server granted the lease. */
  readonly ignoredServer: Ip | undefined;
  /** Whether any DHCP server has replied during the current attempt to get or renew the lease. */
  readonly hasReply: boolean;
  /** `timeoutCount`: attempts without any reply since the last reply. `refusalCount`: attempts that were refused since the last ACK. */
  readonly timeoutCount: number;
  readonly refusalCount: number;
};

export type LeaseEvent =
  | { readonly kind: 'time-passed' }
  /** A DHCP server replied, with the transaction ID (`xid`) of this lease's current attempt. */
  | { readonly kind: 'answered'; readonly reply: DhcpReply }
  /** The leased VIP moved to this host, which renews the lease at once. */
  | { readonly kind: 'moved-here' }
  /** Another machine turned out to use the leased address before it became the Service's VIP. The client sends a DECLINE. */
  | { readonly kind: 'found-taken' };

type StepContext = {
  readonly now: Instant;
  readonly random: Random;
  readonly request: LeaseRequest;
  /** Whether the Service can use an offered address. */
  readonly isUsable: (ip: Ip) => boolean;
  /** Returns the DHCP lease that is recorded in the Service's status, which survives restarts and failovers. */
  readonly recordedLease?: (() => RecordedLease | undefined) | undefined;
};

type Step = { readonly lease: Lease; readonly send?: DhcpRequest };

export function initialLease(dueAt: Instant): Lease {
  return {
    status: 'bound',
    xid: 0,
    startedAt: dueAt,
    dueAt,
    sentCount: 0,
    granted: undefined,
    chosenOffer: undefined,
    offeredIp: undefined,
    ignoredServer: undefined,
    hasReply: true,
    timeoutCount: 0,
    refusalCount: 0,
  };
}

/**
 * Whether the lease for `ip` is lost: it expired, was refused, or is for another address. After a restart or failover, the expiry
 * time is unknown. The lease then counts as lost after one attempt without a reply.
 */
export function isLeaseLost({ granted, refusalCount, timeoutCount }: Lease, ip: Ip, now: Instant): boolean {
  if (refusalCount > 0) return true;
  return granted === undefined ? timeoutCount > 0 : granted.ip !== ip || granted.expiresAt <= now;
}

/**
 * Whether to discard a lease because the Service will never get its address. That happens when the Service has got a different VIP,
 * or this host has stopped allocating VIPs. Renewing the lease would then conflict with the host that allocates them.
 */
export function isObsolete(
  { granted }: Lease,
  oldRequest: LeaseRequest,
  { ip, isInStatus, acceptsOther }: LeaseRequest,
): boolean {
  return (
    isInStatus &&
    granted !== undefined &&
    ip !== granted.ip &&
    (ip !== oldRequest.ip || acceptsOther === 'never')
  );
}

export function stepLease(lease: Lease, event: LeaseEvent, context: StepContext): Step {
  switch (event.kind) {
    case 'time-passed':
      return context.now < lease.dueAt ? { lease } : onTimer(lease, context);
    case 'answered':
      return onReply(lease, event.reply, context);
    case 'moved-here':
      // If the lease is bound, renew it now. In the other states, a request is already in progress.
      return {
        lease: lease.status === 'bound' ? { ...lease, dueAt: earliest(lease.dueAt, context.now) } : lease,
      };
    case 'found-taken':
      return decline(lease, context);
    default:
      return unreachable(event);
  }
}

function onTimer(lease: Lease, context: StepContext): Step {
  const { status, sentCount, chosenOffer } = lease;
  if (status === 'confirming')
    return sentCount < MAX_REQUESTS
      ? sendRequest(lease, { ip: requestedIpOf(lease, context) }, context)
      : discover(lease, context);
  if (status === 'requesting' && sentCount < MAX_REQUESTS && chosenOffer !== undefined)
    return sendRequest(lease, chosenOffer, context);
  return beginAttempt(lease, context);
}

/** The address to request from the DHCP server: the leased one, else the Service's VIP. Undefined means any address. */
function requestedIpOf({ granted }: Lease, { request }: Pick<StepContext, 'request'>): Ip | undefined {
  return granted?.ip ?? request.ip;
}

function beginAttempt(previous: Lease, context: StepContext): Step {
  const { status, hasReply, timeoutCount, refusalCount, granted } = previous;
  const isFailed = status !== 'bound';
  const lease: Lease = {
    ...previous,
    status: 'confirming',
    xid: Math.floor(context.random() * 0x1_0000_0000),
    sentCount: 0,
    chosenOffer: undefined,
    hasReply: false,
    timeoutCount: isFailed && !hasReply ? timeoutCount + 1 : timeoutCount,
    refusalCount: isFailed && hasReply ? refusalCount + 1 : refusalCount,
  };
  if (granted === undefined && !context.request.isInStatus) return discover(lease, context);
  return sendRequest(lease, { ip: requestedIpOf(lease, context) }, context);
}

function sendRequest(
  lease: Lease,
  { ip, server }: { readonly ip: Ip | undefined; readonly server?: Ip },
  { now }: StepContext,
): Step {
  return {
    lease: { ...lease, sentCount: lease.sentCount + 1, dueAt: after(now, REQUEST_TIMEOUT_MS) },
    send: { type: 'request', xid: lease.xid, ip, server },
  };
}

function discover(lease: Lease, context: StepContext): Step {
  return {
    lease: { ...lease, status: 'selecting', dueAt: nextAttemptAt(lease, context) },
    send: { type: 'discover', xid: lease.xid, ip: requestedIpOf(lease, context), server: undefined },
  };
}

function nextAttemptAt({ timeoutCount, refusalCount }: Lease, { now, random }: StepContext): Instant {
  const backoffMs = exponentialBackoffMs(timeoutCount + refusalCount + 1, MIN_BACKOFF_MS, MAX_BACKOFF_MS);
  return after(now, backoffMs + JITTER_MS * (2 * random() - 1));
}

/** The server that granted the lease, or undefined if there is no valid lease. */
function grantingServerOf(
  { granted, startedAt, refusalCount }: Lease,
  { now, request, recordedLease }: StepContext,
): Ip | undefined {
  if (refusalCount > 0) return undefined;
  if (granted !== undefined) return now < granted.expiresAt ? granted.server : undefined;
  // After a restart or failover, use the lease from the Service's status. Assume that it was renewed just before this host took over.
  const lease = request.isInStatus ? recordedLease?.() : undefined;
  return lease !== undefined && lease.ip === request.ip && now < after(startedAt, lease.leaseMs)
    ? lease.server
    : undefined;
}

function onReply(previous: Lease, reply: DhcpReply, context: StepContext): Step {
  const lease = { ...previous, hasReply: true, timeoutCount: 0 };
  const { status, chosenOffer } = lease;
  if (status === 'bound') return { lease: previous };
  const isForWantedIp = reply.type !== 'nak' && reply.ip === requestedIpOf(previous, context);
  const grantor = grantingServerOf(previous, context);
  if (grantor !== undefined && reply.server !== grantor && !isForWantedIp)
    return { lease: { ...previous, ignoredServer: reply.server } };
  // An offer of the address that is already leased does not count as a reply. Otherwise a timeout after it would count as a refusal.
  if (grantor !== undefined && isForWantedIp && reply.type === 'offer')
    return status === 'selecting' ? onOffer(previous, reply, context) : { lease: previous };
  switch (reply.type) {
    case 'offer':
      return status === 'selecting' ? onOffer(lease, reply, context) : { lease };
    case 'nak':
      // A NAK for a known address starts a new DISCOVER. A NAK for an offer does not: another client may just have taken that address.
      return status === 'confirming' ? discover(lease, context) : { lease };
    case 'ack':
      // Accept an ACK for the chosen offer. Also accept a late ACK for the requested address after choosing a faster server's offer.
      return reply.ip === chosenOffer?.ip ||
        (isForWantedIp && (chosenOffer === undefined || context.request.isInStatus))
        ? bind(reply, context)
        : { lease };
    default:
      return unreachable(reply.type);
  }
}

function onOffer(lease: Lease, { ip, server }: DhcpReply, context: StepContext): Step {
  const wantedIp = requestedIpOf(lease, context);
  const { request, isUsable } = context;
  const acceptsOtherIp =
    wantedIp === undefined ||
    request.acceptsOther === 'now' ||
    (request.acceptsOther === 'late' && lease.refusalCount >= REFUSALS_BEFORE_NEW_IP);
  // Ignore an offer of the wrong address, because another server may offer the right one. A server is up, so shorten the backoff.
  if (ip !== wantedIp && !(acceptsOtherIp && isUsable(ip)))
    return {
      lease: { ...lease, offeredIp: ip, dueAt: earliest(lease.dueAt, nextAttemptAt(lease, context)) },
    };
  const chosenOffer = { ip, server };
  return sendRequest({ ...lease, status: 'requesting', chosenOffer, sentCount: 0 }, chosenOffer, context);
}

function bind({ ip, server, leaseMs }: DhcpReply, { now }: StepContext): Step {
  const renewMs = Math.min(MAX_RENEW_MS, Math.max(MIN_RENEW_MS, leaseMs / 2));
  const granted = { ip, server, leaseMs, expiresAt: after(now, leaseMs) };
  return { lease: { ...initialLease(after(now, renewMs)), granted } };
}

function decline(lease: Lease, { now }: StepContext): Step {
  const { granted, xid } = lease;
  if (granted === undefined) return { lease };
  const { ip, server } = granted;
  return { lease: initialLease(after(now, DECLINE_DELAY_MS)), send: { type: 'decline', xid, ip, server } };
}
