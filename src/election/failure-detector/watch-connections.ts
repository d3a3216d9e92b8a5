import type { Random } from '../../lib/prng.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { SegmentKey } from '../types.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import type { NeighbourSession } from './neighbour-session.ts';
import type { WatchEnd } from './watch-types.ts';

/**
 * TCP connections to the neighbours on one segment; `Connection` in `neighbour-session.ts` has their states. When a process
 * ends, its kernel closes its connections, which tells the neighbours. This host connects to every neighbour that answers, and
 * again after a connection has ended. When the other side ended it, this host checks whether that process still lives.
 */

const OPEN_RETRY_MS = 1_000;
/** How long a peer whose watch connection ended has to answer. */
const VERIFY_MS = 20;

export class WatchConnections {
  readonly #key: SegmentKey;
  readonly #heartbeatSender: HeartbeatSender;
  readonly #random: Random;

  constructor(key: SegmentKey, heartbeatSender: HeartbeatSender, random: Random) {
    this.#key = key;
    this.#heartbeatSender = heartbeatSender;
    this.#random = random;
  }

  /** closed → opening, when it is time. */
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
   * open → verifying, or closed. Either the process has ended or only the connection. A new connection, or an answer to a
   * heartbeat sent from now on, shows that the process lives. Returns `verify` when the neighbour is to be probed now,
   * and `gone` when it refused the new connection.
   *
   * @param isHeeded whether this host may conclude anything from it; false while it is isolated.
   */
  ended(
    session: NeighbourSession,
    how: WatchEnd,
    isHeeded: boolean,
    now: Instant,
  ): 'verify' | 'gone' | undefined {
    if (session.connection === 'closed') return undefined;
    if (session.connection === 'verifying') {
      if (how === 'timeout') return undefined;
      session.verifyUntil = now;
      return 'gone';
    }
    const isEnd = session.connection === 'open' && how !== 'timeout';
    session.openAt = after(now, OPEN_RETRY_MS * (0.5 + this.#random()));
    if (!isEnd || !isHeeded || session.excusedUntil !== undefined || session.phase === 'judged') {
      session.connection = 'closed';
      return undefined;
    }
    session.connection = 'verifying';
    session.verifyUntil = after(now, VERIFY_MS);
    session.verifySeq = this.#heartbeatSender.seq + 1;
    this.#connect(session);
    return 'verify';
  }

  /** verifying → closed, until the next attempt: the check is over. */
  closeForNow(session: NeighbourSession, now: Instant): void {
    this.close(session, after(now, OPEN_RETRY_MS));
  }

  /** Any → closed, until `openAt`. */
  close(session: NeighbourSession, openAt: Instant): void {
    session.verifyUntil = NEVER;
    session.openAt = openAt;
    if (session.connection === 'closed') return;
    session.connection = 'closed';
    this.#heartbeatSender.push({ kind: 'watch-close', peer: session.member.name, segment: this.#key });
  }

  #connect({ member: { name, to } }: NeighbourSession): void {
    this.#heartbeatSender.push({ kind: 'watch-open', peer: name, to, segment: this.#key });
  }
}
