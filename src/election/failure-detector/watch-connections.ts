/** Keeps a TCP connection to each neighbour, to notice at once when its lbd exits. After a close, checks whether lbd still runs. */

import type { Random } from '../../lib/prng.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { SegmentKey } from '../types.ts';
import type { CloseReason } from './detector-types.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import type { NeighbourSession } from './neighbour-session.ts';

const RECONNECT_DELAY_MS = 1_000;
/** How long a neighbour has to reply after its TCP connection closed. */
const EXIT_CHECK_TIMEOUT_MS = 20;

export class WatchConnections {
  readonly #segment: SegmentKey;
  readonly #heartbeatSender: HeartbeatSender;
  readonly #random: Random;

  constructor(key: SegmentKey, heartbeatSender: HeartbeatSender, random: Random) {
    this.#segment = key;
    this.#heartbeatSender = heartbeatSender;
    this.#random = random;
  }

  /** Opens the TCP connection to the neighbour once the retry delay is over: closed → opening. */
  connectIfDue(session: NeighbourSession, now: Instant): void {
    if (now < session.connectAt) return;
    session.connection = 'opening';
    this.#connect(session);
  }

  /** Records that the TCP connection is up, which also proves that the neighbour's lbd runs: opening or verifying → open. */
  opened(session: NeighbourSession): void {
    session.verifyUntil = NEVER;
    session.connection = 'open';
  }

  /**
   * Handles a closed TCP connection to a neighbour, and reconnects to learn whether its lbd has exited. Returns `verify` if the
   * caller should also probe the neighbour now. Returns `gone` if the neighbour refused the reconnection.
   */
  closedByPeer(
    session: NeighbourSession,
    how: CloseReason,
    isReceiving: boolean,
    now: Instant,
  ): 'verify' | 'gone' | undefined {
    if (session.connection === 'closed') return undefined;
    if (session.connection === 'verifying') {
      if (how === 'timeout') return undefined;
      session.verifyUntil = now;
      return 'gone';
    }
    const wasClosedByPeer = session.connection === 'open' && how !== 'timeout';
    session.openAt = after(now, RECONNECT_DELAY_MS * (0.5 + this.#random()));
    if (
      !wasClosedByPeer ||
      !isReceiving ||
      session.restartUntil !== undefined ||
      session.phase === 'failed'
    ) {
      session.connection = 'closed';
      return undefined;
    }
    session.connection = 'verifying';
    session.verifyUntil = after(now, EXIT_CHECK_TIMEOUT_MS);
    session.verifySeq = this.#heartbeatSender.seq + 1;
    this.#connect(session);
    return 'verify';
  }

  /** Stops checking whether the neighbour's lbd has exited, and reconnects later: verifying → closed. */
  closeUntilRetry(session: NeighbourSession, now: Instant): void {
    this.close(session, after(now, RECONNECT_DELAY_MS));
  }

  /** Closes the TCP connection to the neighbour, in any state, and does not reopen it before `openAt`. */
  close(session: NeighbourSession, openAt: Instant): void {
    session.verifyUntil = NEVER;
    session.openAt = openAt;
    if (session.connection === 'closed') return;
    session.connection = 'closed';
    this.#heartbeatSender.emit({ kind: 'watch-close', peer: session.member.name, segment: this.#segment });
  }

  #connect({ member: { name, to } }: NeighbourSession): void {
    this.#heartbeatSender.emit({ kind: 'watch-open', peer: name, to, segment: this.#segment });
  }
}
