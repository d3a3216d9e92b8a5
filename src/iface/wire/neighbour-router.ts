/**
 * The state machine that discovers the router on one NIC for unnumbered BGP, and times this host's router solicitations and
 * advertisements (RFC 4861 6.2 and 6.3).
 *
 *   unknown ──advertisement──► known ──no reply, no session, and another router advertises──► known: the other router
 *
 * - The advertised lifetime is ignored, because it only concerns default routers. FRR sends 30 s, and BIRD often 0.
 * - Silence alone does not make lbd forget a router. BGP and BFD detect its failure, and there is no other peer to try.
 * - Behind a switch, lbd may see several routers. The first is the peer while it replies or has a session, and the others get no
 *   routes. To peer with all of them, configure a [[bgp.peer]] with each address.
 * - Other lbd hosts also send advertisements. The driver filters them out.
 */

import { unreachable } from '../../lib/assert.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Random } from '../../lib/prng.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';

/** The interval between router solicitations (RTR_SOLICITATION_INTERVAL in RFC 4861 10). */
const SOLICIT_INTERVAL_MS = 4_000;
/** The number of router solicitations to send without a reply (MAX_RTR_SOLICITATIONS in RFC 4861 10). */
const MAX_SOLICITATIONS = 3;
/** The minimum time between solicitations, which matters when the NIC flaps. */
const MIN_SOLICIT_GAP_MS = 1_000;
/** The longest interval between this host's router advertisements, as in FRR for BGP. Each is shortened by a random jitter. */
const ADVERTISE_INTERVAL_MS = 10_000;
const ADVERTISE_JITTER = 0.25;
/** The minimum time between this host's router advertisements (MIN_DELAY_BETWEEN_RAS in RFC 4861 10). */
const MIN_ADVERTISE_GAP_MS = 3_000;
/** The longest random delay before lbd answers a router solicitation (MAX_RA_DELAY_TIME in RFC 4861 10). */
const MAX_REPLY_DELAY_MS = 500;
/** If a second router appears and the current router has been silent this long, lbd solicits it. FRR advertises every 10 s. */
const ROUTER_QUIET_MS = 15_000;
/** lbd forgets a router that has not advertised for this long, the longest interval that RFC 4861 6.2.1 allows. */
const ROUTER_EXPIRY_MS = 1_800_000;
const MAX_ROUTERS = 16;

export type NeighbourRouter = {
  /** Whether the NIC can send from a link-local address. */
  readonly isReady: boolean;
  readonly router: Ip | undefined;
  /** When each router last advertised since the NIC became ready. At most `MAX_ROUTERS` entries. */
  readonly lastSeen: ReadonlyMap<Ip, Instant>;
  /** The number of solicitations left to send unless the router replies. */
  readonly solicitationsLeft: number;
  readonly solicitAt: Instant;
  readonly solicitedAt: Instant;
  /** The deadline for the router to answer lbd's solicitations. After it, the router counts as silent. */
  readonly silentAt: Instant;
  readonly isSilent: boolean;
  readonly advertiseAt: Instant;
  readonly advertisedAt: Instant;
};

export type NeighbourEvent =
  /** The NIC, its link-local address or a BGP session went up or down. */
  | { readonly kind: 'link-changed'; readonly isReady: boolean }
  | { readonly kind: 'advertised'; readonly by: Ip }
  | { readonly kind: 'solicited' }
  | { readonly kind: 'time-passed' };

/** The multicast message that this host must send on the NIC. */
export type NeighbourEffect = 'solicit' | 'advertise';

type StepContext = {
  readonly now: Instant;
  readonly random: Random;
  readonly hasSession: (router: Ip) => boolean;
};

const LONG_AGO = Number.NEGATIVE_INFINITY as Instant;

/** The initial router discovery state of a NIC. `router` is the router that was saved before a restart, if any. */
export function initialNeighbour(router: Ip | undefined): NeighbourRouter {
  return {
    isReady: false,
    router,
    lastSeen: new Map(),
    solicitationsLeft: 0,
    solicitAt: NEVER,
    solicitedAt: LONG_AGO,
    silentAt: NEVER,
    isSilent: false,
    advertiseAt: NEVER,
    advertisedAt: LONG_AGO,
  };
}

export function neighbourDeadline({ solicitAt, silentAt, advertiseAt }: NeighbourRouter): Instant {
  return earliest(solicitAt, silentAt, advertiseAt);
}

/** The routers on the link other than the BGP peer, sorted as text. */
export function otherRouters({ router, lastSeen }: NeighbourRouter): readonly Ip[] {
  return [...lastSeen.keys()].filter((ip) => ip !== router).sort();
}

export function stepNeighbour(
  state: NeighbourRouter,
  event: NeighbourEvent,
  context: StepContext,
): { readonly state: NeighbourRouter; readonly effects: readonly NeighbourEffect[] } {
  return sendDue(replaceSilentRouter(applyEvent(state, event, context), context), context);
}

function applyEvent(state: NeighbourRouter, event: NeighbourEvent, context: StepContext): NeighbourRouter {
  const { now } = context;
  switch (event.kind) {
    case 'link-changed':
      return event.isReady === state.isReady ? state : onLink(state, event.isReady, now);
    case 'advertised':
      return state.isReady ? onAdvertised(state, event.by, context) : state;
    case 'solicited':
      return state.isReady ? advertiseSoon(state, context) : state;
    case 'time-passed':
      return now < state.silentAt ? state : { ...state, isSilent: true, silentAt: NEVER };
    default:
      return unreachable(event);
  }
}

/** Forgets the routers seen so far when the NIC goes up or down, because it may be on a different cable now. */
function onLink(state: NeighbourRouter, isReady: boolean, now: Instant): NeighbourRouter {
  const { router, solicitedAt, advertisedAt } = state;
  const resetState = { ...initialNeighbour(router), solicitedAt, advertisedAt };
  if (!isReady) return resetState;
  return startSoliciting(
    { ...resetState, isReady, advertiseAt: latest(now, after(advertisedAt, MIN_ADVERTISE_GAP_MS)) },
    now,
  );
}

function startSoliciting(state: NeighbourRouter, now: Instant): NeighbourRouter {
  const solicitAt = latest(now, after(state.solicitedAt, MIN_SOLICIT_GAP_MS));
  return {
    ...state,
    solicitationsLeft: MAX_SOLICITATIONS,
    solicitAt,
    silentAt: after(solicitAt, SOLICIT_INTERVAL_MS),
  };
}

function onAdvertised(state: NeighbourRouter, by: Ip, context: StepContext): NeighbourRouter {
  const { now, hasSession } = context;
  const lastSeen = new Map([...state.lastSeen].filter(([, at]) => now < after(at, ROUTER_EXPIRY_MS)));
  if (lastSeen.size < MAX_ROUTERS || lastSeen.has(by) || by === state.router) lastSeen.set(by, now);
  const router = state.router ?? by;
  if (by === router) {
    const stopSoliciting = { solicitationsLeft: 0, solicitAt: NEVER, silentAt: NEVER, isSilent: false };
    const refreshed = { ...state, ...stopSoliciting, lastSeen, router };
    // A router that has just started accepts a BGP session only after this host's advertisement. So advertise soon if no session is up.
    return hasSession(router) ? refreshed : advertiseSoon(refreshed, context);
  }
  const wasSolicited = state.isSilent || state.silentAt !== NEVER;
  const isQuiet = now >= after(lastSeen.get(router) ?? LONG_AGO, ROUTER_QUIET_MS);
  const updated = { ...state, lastSeen };
  return wasSolicited || !isQuiet || hasSession(router) ? updated : startSoliciting(updated, now);
}

function advertiseSoon(state: NeighbourRouter, { now, random }: StepContext): NeighbourRouter {
  const soon = after(
    latest(now, after(state.advertisedAt, MIN_ADVERTISE_GAP_MS)),
    MAX_REPLY_DELAY_MS * random(),
  );
  return { ...state, advertiseAt: earliest(state.advertiseAt, soon) };
}

/** Switches the BGP peer from a silent router to the router that advertised last. A router with a BGP session is never replaced. */
function replaceSilentRouter(state: NeighbourRouter, context: StepContext): NeighbourRouter {
  const { router, isSilent } = state;
  if (router === undefined || !isSilent || context.hasSession(router)) return state;
  const lastSeen = new Map(state.lastSeen);
  lastSeen.delete(router);
  const [next] = [...lastSeen].toSorted(([, left], [, right]) => right - left);
  if (next === undefined) return state;
  const replaced = {
    ...state,
    router: next[0],
    lastSeen,
    isSilent: false,
    solicitationsLeft: 0,
    solicitAt: NEVER,
  };
  return advertiseSoon(replaced, context);
}

function sendDue(state: NeighbourRouter, { now, random }: StepContext) {
  const effects: NeighbourEffect[] = [];
  let next = state;
  if (now >= next.solicitAt) {
    const solicitationsLeft = next.solicitationsLeft - 1;
    const solicitAt = solicitationsLeft > 0 ? after(now, SOLICIT_INTERVAL_MS) : NEVER;
    next = { ...next, solicitationsLeft, solicitAt, solicitedAt: now };
    effects.push('solicit');
  }
  if (now >= next.advertiseAt) {
    const intervalMs = ADVERTISE_INTERVAL_MS * (1 - ADVERTISE_JITTER * random());
    next = { ...next, advertiseAt: after(now, intervalMs), advertisedAt: now };
    effects.push('advertise');
  }
  return { state: next, effects };
}
