import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { Refusal, Silence } from '../types.ts';
import type { SilenceUpdate } from './message.ts';

/** The text for each reason why a member counts as gone. */
export const SILENCE_WORDS: Readonly<Record<Silence['why'] | Refusal, string>> = {
  silent: 'it sends no heartbeats',
  'process-gone': 'its lbd exited',
  restarting: 'its lbd is restarting',
  isolated: 'it reports that it is isolated',
  'refuses-key': "it refuses this host's key",
  refused: 'its gossip is rejected here',
};

/** Converts a failure report for sending: instants become ages, because the receiver has another clock. */
export function toSilenceUpdate(silence: Silence, now: Instant): SilenceUpdate {
  const { why, lastHeardAt, lifetimeEndsAt } = silence;
  return {
    why,
    silentMs: Math.max(0, now - lastHeardAt),
    lifetimeLeftMs: lifetimeEndsAt === NEVER ? undefined : Math.max(0, lifetimeEndsAt - now),
  };
}

/** Converts a received failure report. Network delay makes the silence look shorter, never longer. */
export function fromSilenceUpdate(update: SilenceUpdate, now: Instant): Silence {
  const { why, silentMs, lifetimeLeftMs } = update;
  const lifetimeEndsAt = lifetimeLeftMs === undefined ? NEVER : after(now, lifetimeLeftMs);
  return { why, lastHeardAt: after(now, -silentMs), lifetimeEndsAt };
}

/** The better informed reason wins: what a host announced itself, then what its TCP connection showed. */
const REASON_RANK: Readonly<Record<Silence['why'], number>> = {
  silent: 0,
  'process-gone': 1,
  isolated: 2,
  restarting: 3,
};

/** Two neighbours measure the same failure slightly differently. A difference up to this does not change grants. */
export const SILENCE_TOLERANCE_MS = 20;

export function sameSilence(left: Silence | undefined, right: Silence | undefined): boolean {
  if (left === right) return true;
  if (left === undefined || right === undefined) return false;
  return near(left.lastHeardAt, right.lastHeardAt) && near(left.lifetimeEndsAt, right.lifetimeEndsAt);
}

function near(left: Instant, right: Instant): boolean {
  return left === right || Math.abs(left - right) <= SILENCE_TOLERANCE_MS;
}

/** Merges two reports of one failure, in any order. The later times win, because a host saw the member then. */
export function joinSilences(known: Silence | undefined, advertised: Silence, now: Instant): Silence {
  if (known === undefined) return advertised;
  const why = REASON_RANK[known.why] >= REASON_RANK[advertised.why] ? known.why : advertised.why;
  const lastHeardAt = known.lastHeardAt > advertised.lastHeardAt ? known.lastHeardAt : advertised.lastHeardAt;
  // A report of an expired lifetime does not say when it expired.
  const isLater = advertised.lifetimeEndsAt > now && advertised.lifetimeEndsAt > known.lifetimeEndsAt;
  const lifetimeEndsAt = isLater ? advertised.lifetimeEndsAt : known.lifetimeEndsAt;
  return { why, lastHeardAt, lifetimeEndsAt };
}
