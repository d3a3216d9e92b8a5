import type { Move } from '../../../election/effects.ts';
import type { MemberName } from '../../../election/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { LogSubjects } from '../../../lib/log/log-subjects.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';

/** Logs VIP moves. Moves between the same hosts for the same reason are batched, so that a failover of 1,000 VIPs is one event. */
const TOGETHER_MS = 1_000;
/** journald accepts at most 1,024 fields per entry, and each VIP and each Service takes one. */
export const MOVES_PER_EVENT = 500;
/** Beyond this many pending batches, the oldest is logged at once. Enough for all VIPs in the election. */
export const WAITING_MAX = 128;
/** The gap between two pending batches, which leaves time for heartbeats and renewals. */
const APART_MS = 10;
/** The log line lists this many VIPs, but can be found by any VIP in the batch. */
const SHOWN_MAX = 10;
/** How many moves to remember, to report where a returning host's former VIPs are. */
const REMEMBERED_MAX = 10_000;

export type MoveLogOptions = {
  readonly logger: Logger;
  readonly servicesOf: (ips: ReadonlySet<Ip>) => readonly string[];
  readonly ownerOf: (ip: Ip) => MemberName | undefined;
  readonly now: () => Instant;
};

/** Pending moves with the same source, destination and reason, which make up `key`. */
type Waiting = {
  readonly key: string;
  readonly timer: NodeJS.Timeout;
  readonly moves: Move[];
};

export class MoveLog {
  readonly #options: MoveLogOptions;
  /** All pending batches, oldest first. */
  readonly #waiting = new Set<Waiting>();
  /** The batches that have room for more moves. */
  readonly #open = new Map<string, Waiting>();
  /** The last move of each VIP. */
  readonly #moved = new Map<Ip, Move>();

  constructor(options: MoveLogOptions) {
    this.#options = options;
  }

  add(moves: readonly Move[]): void {
    for (const move of moves) {
      const key = `${move.from} ${move.to} ${move.why}`;
      const { moves: together } = this.#open.get(key) ?? this.#begin(key);
      together.push(move);
      if (together.length === MOVES_PER_EVENT) this.#open.delete(key);
      this.#moved.delete(move.ip);
      this.#moved.set(move.ip, move);
      const [oldest] = this.#moved.size > REMEMBERED_MAX ? this.#moved.keys() : [];
      if (oldest !== undefined) this.#moved.delete(oldest);
    }
  }

  /** Log fields for a returning host: where its former VIPs are now. */
  staying(member: MemberName): {
    readonly fields: Readonly<Record<string, unknown>>;
    readonly about?: LogSubjects;
  } {
    const left = [...this.#moved.values()].filter(({ from }) => from === member);
    for (const { ip } of left) this.#moved.delete(ip);
    // Skip VIPs that have moved again or lost their Service since.
    const moves = left.filter(({ ip, to }) => this.#options.ownerOf(ip) === to);
    if (moves.length === 0) return { fields: {} };
    const owners = [...new Set(moves.map(({ to }) => to))].slice(0, SHOWN_MAX);
    const what = moves.length === 1 ? { address: moves[0]?.ip } : { addresses: moves.length };
    return {
      fields: { ...what, owners },
      about: { ...this.#subjects(moves.slice(0, MOVES_PER_EVENT)), members: [member, ...owners] },
    };
  }

  /** Logs the pending batches. */
  close(): void {
    for (const waiting of [...this.#waiting]) this.#write(waiting);
  }

  #begin(key: string): Waiting {
    const [oldest] = this.#waiting.size === WAITING_MAX ? this.#waiting : [];
    if (oldest !== undefined) this.#write(oldest);
    const delayMs = TOGETHER_MS + this.#waiting.size * APART_MS;
    const timer = setTimeout(() => this.#write(waiting), delayMs).unref();
    const waiting: Waiting = { key, timer, moves: [] };
    this.#waiting.add(waiting);
    this.#open.set(key, waiting);
    return waiting;
  }

  #write(waiting: Waiting): void {
    const { key, timer, moves } = waiting;
    clearTimeout(timer);
    this.#waiting.delete(waiting);
    if (this.#open.get(key) === waiting) this.#open.delete(key);
    const [first] = moves;
    if (first === undefined) return;
    const { from, to, why, epoch, at } = first;
    const count = moves.length;
    const fields = {
      from,
      to,
      why,
      ...(count === 1 && { epoch }),
      count,
      addresses: moves.slice(0, SHOWN_MAX).map(({ ip }) => ip),
      ...(count > SHOWN_MAX && { more: count - SHOWN_MAX }),
      agoMs: Math.round(this.#options.now() - at),
    };
    this.#options.logger.info(fields, 'gossip.moved', { ...this.#subjects(moves), members: [from, to] });
  }

  #subjects(moves: readonly Move[]): LogSubjects {
    const ips = new Set(moves.map(({ ip }) => ip));
    return { addresses: [...ips], services: this.#options.servicesOf(ips).slice(0, MOVES_PER_EVENT) };
  }
}
