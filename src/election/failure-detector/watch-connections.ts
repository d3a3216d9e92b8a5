import type { Random } from '../../lib/prng.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { SegmentKey } from '../types.ts';
import type { CloseReason } from './detector-types.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import type { NeighbourSession } from './neighbour-session.ts';

/** Keeps a TCP connection to each neighbour, which closes when its lbd exits, and then checks whether that process is alive. */

const OPEN_RETRY_MS = 1_000;
/** How long a neighbour has to reply after its TCP connection closed. */
const VERIFY_TIMEOUT_MS = 20;

export class WatchConnections {
  readonly #key: SegmentKey;
  readonly #heartbeatSender: HeartbeatSender;
  readonly #random: Random;

  constructor(key: SegmentKey, heartbeatSender: HeartbeatSender, random: Random) {
    this.#key = key;
    this.#heartbeatSender = heartbeatSender;
    this.#random = random;
  }

  /** closed → opening, once the retry delay is over. */
  maintain(session: NeighbourSession, now: Instant): void {
    if (now < session.connectAt) return;
    session.connection = 'opening';
    this.#connect(session);
  }

  /** opening, verifying → open. */
  opened(session: NeighbourSession): void {
    session.verifyUntil = NEVER;
    session.connection = 'open';
  }

  /**
   * open → verifying, or closed. A new connection, or a reply to a new heartbeat, proves that the process is still alive. Returns
   * `verify` to probe the neighbour now, and `gone` if it refused the new connection. `isTrusted` is false while this host is
   * isolated.
   */
  closedByPeer(
    session: NeighbourSession,
    how: CloseReason,
    isTrusted: boolean,
    now: Instant,
  ): 'verify' | 'gone' | undefined {
    if (session.connection === 'closed') return undefined;
    if (session.connection === 'verifying') {
      if (how === 'timeout') return undefined;
      session.verifyUntil = now;
      return 'gone';
    }
    const wasClosedByPeer = session.connection === 'open' && how !== 'timeout';
    session.openAt = after(now, OPEN_RETRY_MS * (0.5 + this.#random()));
    if (!wasClosedByPeer || !isTrusted || session.restartUntil !== undefined || session.phase === 'failed') {
      session.connection = 'closed';
      return undefined;
    }
    session.connection = 'verifying';
    session.verifyUntil = after(now, VERIFY_TIMEOUT_MS);
    session.verifySeq = this.#heartbeatSender.seq + 1;
    this.#connect(session);
    return 'verify';
  }

  /** verifying → closed, until the next connection attempt. */
  closeUntilRetry(session: NeighbourSession, now: Instant): void {
    this.close(session, after(now, OPEN_RETRY_MS));
  }

  /** Any state → closed, until `openAt`. */
  close(session: NeighbourSession, openAt: Instant): void {
    session.verifyUntil = NEVER;
    session.openAt = openAt;
    if (session.connection === 'closed') return;
    session.connection = 'closed';
    this.#heartbeatSender.emit({ kind: 'watch-close', peer: session.member.name, segment: this.#key });
  }

  #connect({ member: { name, to } }: NeighbourSession): void {
    this.#heartbeatSender.emit({ kind: 'watch-open', peer: name, to, segment: this.#key });
  }
}
