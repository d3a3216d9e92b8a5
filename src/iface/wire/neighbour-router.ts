import { unreachable } from '../../lib/assert.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Random } from '../../lib/prng.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';

/**
 * The router at the other end of one NIC, for unnumbered BGP, and when this host solicits and advertises there (RFC 4861 6.2
 * and 6.3).
 *
 *   unknown ──advertisement──► known ──no answer, no session, and another router is heard──► known: the other one
 *
 * - The lifetime in an advertisement does not matter: it tells who may be a default router. FRR says 30 s, BIRD often 0.
 * - Silence alone does not make lbd forget a router. BGP and BFD notice when it is gone, and there is no other to connect to.
 * - With a switch in between, lbd may hear several routers. The first one is the peer as long as it answers or has a session;
 *   the others get no routes. An operator who wants them all gives each a [[bgp.peer]] with its address.
 * - Other hosts with lbd advertise as well. They are no routers: the driver leaves them out.
 */

/** RTR_SOLICITATION_INTERVAL and MAX_RTR_SOLICITATIONS (RFC 4861 10). A router that answers none is silent. */
const ANSWER_MS = 4_000;
const SOLICITATIONS = 3;
/** A NIC that flaps solicits no more often than this. */
const SOLICIT_PAUSE_MS = 1_000;
/** MaxRtrAdvInterval as FRR has it for BGP, and the part of it that is random. */
const ADVERTISE_MS = 10_000;
const ADVERTISE_JITTER = 0.25;
/** MIN_DELAY_BETWEEN_RAS and MAX_RA_DELAY_TIME (RFC 4861 10). */
const ADVERTISE_PAUSE_MS = 3_000;
const ANSWER_DELAY_MS = 500;
/** FRR advertises every 10 s. lbd solicits a router that was silent for this long, once it hears another one. */
const QUIET_MS = 15_000;
/** The longest interval between advertisements (RFC 4861 6.2.1). */
const OTHERS_LAST_MS = 1_800_000;
const MAX_ROUTERS = 16;

export type NeighbourRouter = {
  /** Whether the NIC can send from a link-local address. */
  readonly isReady: boolean;
  readonly router: Ip | undefined;
  /** When each router was last heard, since the NIC became ready; at most MAX_ROUTERS. */
  readonly heard: ReadonlyMap<Ip, Instant>;
  /** Solicitations left to send unless the router answers. */
  readonly solicitations: number;
  readonly solicitAt: Instant;
  readonly solicitedAt: Instant;
  /** When the router counts as silent, unless it answers before. */
  readonly silentAt: Instant;
  readonly isSilent: boolean;
  readonly advertiseAt: Instant;
  readonly advertisedAt: Instant;
};

export type NeighbourEvent =
  /** The NIC, its link-local address or a session came or went. */
  | { readonly kind: 'link-changed'; readonly isReady: boolean }
  | { readonly kind: 'advertised'; readonly by: Ip }
  | { readonly kind: 'solicited' }
  | { readonly kind: 'time-passed' };

/** What this host sends to all on the NIC. */
export type NeighbourEffect = 'solicit' | 'advertise';

type Moment = {
  readonly now: Instant;
  readonly random: Random;
  /** Whether a BGP session with this router is up. */
  readonly hasSession: (router: Ip) => boolean;
};

const LONG_AGO = Number.NEGATIVE_INFINITY as Instant;

/** `router`: the one that was known before a restart. */
export function initialNeighbour(router: Ip | undefined): NeighbourRouter {
  return {
    isReady: false,
    router,
    heard: new Map(),
    solicitations: 0,
    solicitAt: NEVER,
    solicitedAt: LONG_AGO,
    silentAt: NEVER,
    isSilent: false,
    advertiseAt: NEVER,
    advertisedAt: LONG_AGO,
  };
}

/** When `time-passed` is due. */
export function neighbourDeadline({ solicitAt, silentAt, advertiseAt }: NeighbourRouter): Instant {
  return earliest(solicitAt, silentAt, advertiseAt);
}

/** The routers that are heard and are not the peer, sorted as text. */
export function otherRouters({ router, heard }: NeighbourRouter): readonly Ip[] {
  return [...heard.keys()].filter((ip) => ip !== router).sort();
}

export function stepNeighbour(
  state: NeighbourRouter,
  event: NeighbourEvent,
  moment: Moment,
): { readonly state: NeighbourRouter; readonly effects: readonly NeighbourEffect[] } {
  return send(replace(apply(state, event, moment), moment), moment);
}

function apply(state: NeighbourRouter, event: NeighbourEvent, moment: Moment): NeighbourRouter {
  const { now } = moment;
  switch (event.kind) {
    case 'link-changed':
      return event.isReady === state.isReady ? state : onLink(state, event.isReady, now);
    case 'advertised':
      return state.isReady ? onAdvertised(state, event.by, moment) : state;
    case 'solicited':
      return state.isReady ? advertiseSoon(state, moment) : state;
    case 'time-passed':
      return now < state.silentAt ? state : { ...state, isSilent: true, silentAt: NEVER };
    default:
      return unreachable(event);
  }
}

/** The NIC may be on another cable now, so the routers that were heard before do not count. */
function onLink(state: NeighbourRouter, isReady: boolean, now: Instant): NeighbourRouter {
  const { router, solicitedAt, advertisedAt } = state;
  const silent = { ...initialNeighbour(router), solicitedAt, advertisedAt };
  if (!isReady) return silent;
  return ask({ ...silent, isReady, advertiseAt: latest(now, after(advertisedAt, ADVERTISE_PAUSE_MS)) }, now);
}

function ask(state: NeighbourRouter, now: Instant): NeighbourRouter {
  const solicitAt = latest(now, after(state.solicitedAt, SOLICIT_PAUSE_MS));
  return { ...state, solicitations: SOLICITATIONS, solicitAt, silentAt: after(solicitAt, ANSWER_MS) };
}

function onAdvertised(state: NeighbourRouter, by: Ip, moment: Moment): NeighbourRouter {
  const { now, hasSession } = moment;
  const heard = new Map([...state.heard].filter(([, at]) => now < after(at, OTHERS_LAST_MS)));
  if (heard.size < MAX_ROUTERS || heard.has(by) || by === state.router) heard.set(by, now);
  const router = state.router ?? by;
  if (by === router) {
    const answered = { solicitations: 0, solicitAt: NEVER, silentAt: NEVER, isSilent: false };
    const known = { ...state, ...answered, heard, router };
    // The router may have started just now. It accepts a session only from a neighbour whose advertisement it has heard.
    return hasSession(router) ? known : advertiseSoon(known, moment);
  }
  const isAsked = state.isSilent || state.silentAt !== NEVER;
  const isQuiet = now >= after(heard.get(router) ?? LONG_AGO, QUIET_MS);
  const updated = { ...state, heard };
  return isAsked || !isQuiet || hasSession(router) ? updated : ask(updated, now);
}

function advertiseSoon(state: NeighbourRouter, { now, random }: Moment): NeighbourRouter {
  const soon = after(latest(now, after(state.advertisedAt, ADVERTISE_PAUSE_MS)), ANSWER_DELAY_MS * random());
  return { ...state, advertiseAt: earliest(state.advertiseAt, soon) };
}

/** Replaces a silent router by the one that was heard last, unless the silent one has a session all the same. */
function replace(state: NeighbourRouter, moment: Moment): NeighbourRouter {
  const { router, isSilent } = state;
  if (router === undefined || !isSilent || moment.hasSession(router)) return state;
  const heard = new Map(state.heard);
  heard.delete(router);
  const [next] = [...heard].toSorted(([, left], [, right]) => right - left);
  if (next === undefined) return state;
  const replaced = { ...state, router: next[0], heard, isSilent: false, solicitations: 0, solicitAt: NEVER };
  return advertiseSoon(replaced, moment);
}

function send(state: NeighbourRouter, { now, random }: Moment) {
  const effects: NeighbourEffect[] = [];
  let next = state;
  if (now >= next.solicitAt) {
    const solicitations = next.solicitations - 1;
    const solicitAt = solicitations > 0 ? after(now, ANSWER_MS) : NEVER;
    next = { ...next, solicitations, solicitAt, solicitedAt: now };
    effects.push('solicit');
  }
  if (now >= next.advertiseAt) {
    const pauseMs = ADVERTISE_MS * (1 - ADVERTISE_JITTER * random());
    next = { ...next, advertiseAt: after(now, pauseMs), advertisedAt: now };
    effects.push('advertise');
  }
  return { state: next, effects };
}
