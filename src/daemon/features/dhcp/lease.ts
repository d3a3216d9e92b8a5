import type { RecordedLease } from '../../../ipam/source-record.ts';
import { unreachable } from '../../../lib/assert.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Random } from '../../../lib/prng.ts';
import { after, doublingPauseMs, earliest, type Instant } from '../../../lib/time.ts';
import type { DhcpAnswer, DhcpQuestion } from './dhcp-codec.ts';

/**
 * The lease of one Service: a DHCP client (RFC 2131 4.4) that never stops asking.
 *
 *   confirming ──ack──► bound ──half of the lease is over, or this host got the address──► confirming
 *       │ nak, or three requests without an answer
 *       ▼
 *   selecting ──offer that suits──► requesting ──ack──► bound
 *       └─no such offer─► pause, longer each time ─► the next round: confirming, or selecting where there is nothing to confirm
 *
 * - A client that knows its address confirms it as after a reboot (4.3.2), also to renew it. `ciaddr` stays empty, because the
 *   address may be on another host.
 * - lbd sends a DISCOVER for an address in use only when no server confirms it: ISC dhcpd pings an address before it offers it,
 *   and gives out no address that answers.
 * - A server that forgot its leases says no or nothing. Then it offers the address to the DISCOVER that wishes for it.
 * - While a lease is valid, only the server that granted it can refuse it. Requests are broadcast, and other servers on the LAN may refuse
 *   what they do not know, although they should stay silent (4.3.2). Any server may extend it (4.4.5).
 * - The Service keeps its address while no server answers, also after the end of the lease (docs/adr/0018).
 */

/** A server answers a request at once. */
const REQUEST_MS = 2_000;
const REQUESTS = 3;
/** RFC 2131 4.1. A server may ping an address for 3 s before it offers it. */
const PAUSE_FIRST_MS = 4_000;
const PAUSE_LAST_MS = 64_000;
const JITTER_MS = 1_000;
/** RFC 2131 3.1 (5): the pause after a DECLINE. */
const DECLINED_MS = 10_000;
/** A shorter lease is renewed no more often than this. */
const RENEW_FIRST_MS = 5_000;
/** A home router that forgot its leases when it rebooted knows them again after this time. */
const RENEW_LAST_MS = 3_600_000;
/** After so many rounds in which servers refuse its address, a Service gets another one. */
export const DENIALS_BEFORE_CHANGE = 2;

/** What the Service needs. */
export type LeaseRequest = {
  /** The address that it has, had or names; undefined: any. */
  readonly ip: Ip | undefined;
  readonly hasIt: boolean;
  /** Whether another address will do: `late` only after DENIALS_BEFORE_CHANGE. */
  readonly others: 'now' | 'late' | 'never';
};

export type Grant = RecordedLease & {
  /** When the lease ends unless a server confirms it again; NEVER: it has no end. */
  readonly until: Instant;
};

export type Lease = {
  readonly status: 'confirming' | 'selecting' | 'requesting' | 'bound';
  readonly xid: number;
  /** Without `granted`: when this host began to ask for the lease. */
  readonly since: Instant;
  /** When `time-passed` is due. */
  readonly at: Instant;
  /** How often the request of this state was sent. */
  readonly sent: number;
  /** What a server last confirmed, also after its end. */
  readonly granted: Grant | undefined;
  /** The offer that `requesting` takes. */
  readonly chosen: Pick<Grant, 'ip' | 'server'> | undefined;
  /** What a server last offered in place of the address that the Service needs. */
  readonly instead: Ip | undefined;
  /** The last server whose refusal did not count, because the lease is from another one. */
  readonly ignored: Ip | undefined;
  /** A server answered in this round. */
  readonly isHeard: boolean;
  /** Rounds since the last answer, and rounds since the last `ack` in which servers refused. */
  readonly silences: number;
  readonly denials: number;
};

export type LeaseEvent =
  | { readonly kind: 'time-passed' }
  /** An answer with the `xid` of the lease. */
  | { readonly kind: 'answered'; readonly answer: DhcpAnswer }
  /** This host got the address. */
  | { readonly kind: 'moved-here' }
  /** Another machine has the address, which no Service uses yet. */
  | { readonly kind: 'found-taken' };

type Moment = {
  readonly now: Instant;
  readonly random: Random;
  readonly request: LeaseRequest;
  /** Whether the Service can have the address. */
  readonly isUsable: (ip: Ip) => boolean;
  /** The lease in the status of the Service. */
  readonly recorded?: (() => RecordedLease | undefined) | undefined;
};

type Step = { readonly lease: Lease; readonly send?: DhcpQuestion };

/** A lease that lbd begins to ask for at `at`. */
export function initialLease(at: Instant): Lease {
  return {
    status: 'bound',
    xid: 0,
    since: at,
    at,
    sent: 0,
    granted: undefined,
    chosen: undefined,
    instead: undefined,
    ignored: undefined,
    isHeard: true,
    silences: 0,
    denials: 0,
  };
}

/**
 * Whether the Service has no right to `ip` any more: the lease ended, is for another address, or servers refuse it. After a restart or a
 * takeover lbd does not know its end, so it counts as ended when no server answers for one round.
 */
export function isLost({ granted, denials, silences }: Lease, ip: Ip, now: Instant): boolean {
  if (denials > 0) return true;
  return granted === undefined ? silences > 0 : granted.ip !== ip || granted.until <= now;
}

/**
 * Whether the lease has to start over, because it is for an address that the Service will not get: its status has changed to a third one,
 * or this host is no longer the allocator. Otherwise this host would keep asking for it, against the new allocator.
 */
export function isObsolete(
  { granted }: Lease,
  before: LeaseRequest,
  { ip, hasIt, others }: LeaseRequest,
): boolean {
  return hasIt && granted !== undefined && ip !== granted.ip && (ip !== before.ip || others === 'never');
}

export function stepLease(lease: Lease, event: LeaseEvent, moment: Moment): Step {
  switch (event.kind) {
    case 'time-passed':
      return moment.now < lease.at ? { lease } : onTime(lease, moment);
    case 'answered':
      return onAnswer(lease, event.answer, moment);
    case 'moved-here':
      // In the other states, lbd is asking already.
      return { lease: lease.status === 'bound' ? { ...lease, at: earliest(lease.at, moment.now) } : lease };
    case 'found-taken':
      return decline(lease, moment);
    default:
      return unreachable(event);
  }
}

function onTime(lease: Lease, moment: Moment): Step {
  const { status, sent, chosen } = lease;
  if (status === 'confirming')
    return sent < REQUESTS
      ? sendRequest(lease, { ip: targetOf(lease, moment) }, moment)
      : discover(lease, moment);
  if (status === 'requesting' && sent < REQUESTS && chosen !== undefined)
    return sendRequest(lease, chosen, moment);
  return begin(lease, moment);
}

/** The address that the lease should be for; undefined: any. */
function targetOf({ granted }: Lease, { request }: Pick<Moment, 'request'>): Ip | undefined {
  return granted?.ip ?? request.ip;
}

/** Begins a round. */
function begin(last: Lease, moment: Moment): Step {
  const { status, isHeard, silences, denials, granted } = last;
  const isFailed = status !== 'bound';
  const lease: Lease = {
    ...last,
    status: 'confirming',
    xid: Math.floor(moment.random() * 0x1_0000_0000),
    sent: 0,
    chosen: undefined,
    isHeard: false,
    silences: isFailed && !isHeard ? silences + 1 : silences,
    denials: isFailed && isHeard ? denials + 1 : denials,
  };
  if (granted === undefined && !moment.request.hasIt) return discover(lease, moment);
  return sendRequest(lease, { ip: targetOf(lease, moment) }, moment);
}

function sendRequest(
  lease: Lease,
  { ip, server }: { readonly ip: Ip | undefined; readonly server?: Ip },
  { now }: Moment,
): Step {
  return {
    lease: { ...lease, sent: lease.sent + 1, at: after(now, REQUEST_MS) },
    send: { type: 'request', xid: lease.xid, ip, server },
  };
}

function discover(lease: Lease, moment: Moment): Step {
  return {
    lease: { ...lease, status: 'selecting', at: nextRound(lease, moment) },
    send: { type: 'discover', xid: lease.xid, ip: targetOf(lease, moment), server: undefined },
  };
}

function nextRound({ silences, denials }: Lease, { now, random }: Moment): Instant {
  const pauseMs = doublingPauseMs(silences + denials + 1, PAUSE_FIRST_MS, PAUSE_LAST_MS);
  return after(now, pauseMs + JITTER_MS * (2 * random() - 1));
}

/** The server that granted the lease, while that is valid. */
function lessorOf({ granted, since, denials }: Lease, { now, request, recorded }: Moment): Ip | undefined {
  if (denials > 0) return undefined;
  if (granted !== undefined) return now < granted.until ? granted.server : undefined;
  // After a restart or a failover. Another host may have renewed the lease until this one began to ask.
  const lease = request.hasIt ? recorded?.() : undefined;
  return lease !== undefined && lease.ip === request.ip && now < after(since, lease.leaseMs)
    ? lease.server
    : undefined;
}

function onAnswer(last: Lease, answer: DhcpAnswer, moment: Moment): Step {
  const lease = { ...last, isHeard: true, silences: 0 };
  const { status, chosen } = lease;
  if (status === 'bound') return { lease: last };
  const isForTarget = answer.type !== 'nak' && answer.ip === targetOf(last, moment);
  const lessor = lessorOf(last, moment);
  if (lessor !== undefined && answer.server !== lessor && !isForTarget)
    return { lease: { ...last, ignored: answer.server } };
  // A server that offers the leased address and then falls silent has not refused the lease.
  if (lessor !== undefined && isForTarget && answer.type === 'offer')
    return status === 'selecting' ? onOffer(last, answer, moment) : { lease: last };
  switch (answer.type) {
    case 'offer':
      return status === 'selecting' ? onOffer(lease, answer, moment) : { lease };
    case 'nak':
      // In `requesting`, the server may have given the address to somebody else since its offer.
      return status === 'confirming' ? discover(lease, moment) : { lease };
    case 'ack':
      // One may come late, when lbd selects already, or requests what a faster server offered in place of the Service's VIP.
      return answer.ip === chosen?.ip || (isForTarget && (chosen === undefined || moment.request.hasIt))
        ? bind(answer, moment)
        : { lease };
    default:
      return unreachable(answer.type);
  }
}

function onOffer(lease: Lease, { ip, server }: DhcpAnswer, moment: Moment): Step {
  const target = targetOf(lease, moment);
  const { request, isUsable } = moment;
  const mayDiffer =
    target === undefined ||
    request.others === 'now' ||
    (request.others === 'late' && lease.denials >= DENIALS_BEFORE_CHANGE);
  // Another server may offer the right one yet. The pause may be from when no server answered.
  if (ip !== target && !(mayDiffer && isUsable(ip)))
    return { lease: { ...lease, instead: ip, at: earliest(lease.at, nextRound(lease, moment)) } };
  const chosen = { ip, server };
  return sendRequest({ ...lease, status: 'requesting', chosen, sent: 0 }, chosen, moment);
}

function bind({ ip, server, leaseMs }: DhcpAnswer, { now }: Moment): Step {
  const renewMs = Math.min(RENEW_LAST_MS, Math.max(RENEW_FIRST_MS, leaseMs / 2));
  const granted = { ip, server, leaseMs, until: after(now, leaseMs) };
  return { lease: { ...initialLease(after(now, renewMs)), granted } };
}

function decline(lease: Lease, { now }: Moment): Step {
  const { granted, xid } = lease;
  if (granted === undefined) return { lease };
  const { ip, server } = granted;
  return { lease: initialLease(after(now, DECLINED_MS)), send: { type: 'decline', xid, ip, server } };
}
