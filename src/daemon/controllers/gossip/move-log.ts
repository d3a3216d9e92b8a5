/** Logs VIP moves. Moves between the same hosts for the same reason are batched, so that a failover of 1,000 VIPs is one event. */

import type { Move } from '../../../election/effects.ts';
import type { MemberName } from '../../../election/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { LogSubjects } from '../../../lib/log/log-subjects.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';

const BATCH_WINDOW_MS = 1_000;
/** The most VIP moves in one log entry. journald accepts 1,024 fields per entry, and each VIP and each Service takes one. */
export const MOVES_PER_EVENT = 500;
/** The most batches of moves that wait to be logged; enough for all layer 2 VIPs. Beyond that, the oldest is logged at once. */
export const MAX_BATCHES = 128;
/** The delay between logging two batches of moves, which leaves time for heartbeats and VIP renewals. */
const BATCH_GAP_MS = 10;
/** The most VIPs shown in a log line's text. The journal fields list all VIPs of the batch, so a search finds each one. */
const MAX_LISTED_VIPS = 10;
/** How many VIP moves to remember. When a host rejoins, the log uses them to say where its VIPs went. */
const MAX_REMEMBERED_MOVES = 10_000;

export type MoveLogOptions = {
  readonly logger: Logger;
  readonly servicesOf: (ips: ReadonlySet<Ip>) => readonly string[];
  readonly ownerOf: (ip: Ip) => MemberName | undefined;
  readonly now: () => Instant;
};

/** VIP moves that will share one log line. `key` is their common old owner, new owner and reason. */
type Batch = { readonly key: string; readonly timer: NodeJS.Timeout; readonly moves: Move[] };

export class MoveLog {
  readonly #options: MoveLogOptions;
  readonly #pendingBatches = new Set<Batch>();
  /** The batches that have room for more moves, by their `key`. */
  readonly #openBatches = new Map<string, Batch>();
  readonly #lastMoveByVip = new Map<Ip, Move>();

  constructor(options: MoveLogOptions) {
    this.#options = options;
  }

  add(moves: readonly Move[]): void {
    for (const move of moves) {
      const key = `${move.from} ${move.to} ${move.why} ${move.nodeFault ?? move.forwardingFault ?? ''}`;
      const { moves: batchMoves } = this.#openBatches.get(key) ?? this.#startBatch(key);
      batchMoves.push(move);
      if (batchMoves.length === MOVES_PER_EVENT) this.#openBatches.delete(key);
      this.#lastMoveByVip.delete(move.ip);
      this.#lastMoveByVip.set(move.ip, move);
      const [oldest] = this.#lastMoveByVip.size > MAX_REMEMBERED_MOVES ? this.#lastMoveByVip.keys() : [];
      if (oldest !== undefined) this.#lastMoveByVip.delete(oldest);
    }
  }

  /** Log fields for a host that has rejoined: how many VIPs moved away from it, and which hosts own them now. */
  formerVipFields(member: MemberName): {
    readonly fields: Readonly<Record<string, unknown>>;
    readonly about?: LogSubjects;
  } {
    const movedAway = [...this.#lastMoveByVip.values()].filter(({ from }) => from === member);
    for (const { ip } of movedAway) this.#lastMoveByVip.delete(ip);
    // Skip VIPs that have moved again or lost their Service since.
    const moves = movedAway.filter(({ ip, to }) => this.#options.ownerOf(ip) === to);
    if (moves.length === 0) return { fields: {} };
    const owners = [...new Set(moves.map(({ to }) => to))].slice(0, MAX_LISTED_VIPS);
    const vipFields = moves.length === 1 ? { address: moves[0]?.ip } : { addresses: moves.length };
    return {
      fields: { ...vipFields, owners },
      about: { ...this.#logSubjectsOf(moves.slice(0, MOVES_PER_EVENT)), members: [member, ...owners] },
    };
  }

  /** Logs all moves that are still waiting in batches. */
  close(): void {
    for (const batch of [...this.#pendingBatches]) this.#logBatch(batch);
  }

  #startBatch(key: string): Batch {
    const [oldest] = this.#pendingBatches.size === MAX_BATCHES ? this.#pendingBatches : [];
    if (oldest !== undefined) this.#logBatch(oldest);
    const delayMs = BATCH_WINDOW_MS + this.#pendingBatches.size * BATCH_GAP_MS;
    const timer = setTimeout(() => this.#logBatch(batch), delayMs).unref();
    const batch: Batch = { key, timer, moves: [] };
    this.#pendingBatches.add(batch);
    this.#openBatches.set(key, batch);
    return batch;
  }

  #logBatch(batch: Batch): void {
    const { key, timer, moves } = batch;
    clearTimeout(timer);
    this.#pendingBatches.delete(batch);
    if (this.#openBatches.get(key) === batch) this.#openBatches.delete(key);
    const [first] = moves;
    if (first === undefined) return;
    const { from, to, why, nodeFault, forwardingFault, epoch, at } = first;
    const count = moves.length;
    const fields = {
      from,
      to,
      why,
      ...(nodeFault && { nodeFault }),
      ...(forwardingFault && { forwardingFault }),
      ...(count === 1 && { epoch }),
      count,
      addresses: moves.slice(0, MAX_LISTED_VIPS).map(({ ip }) => ip),
      ...(count > MAX_LISTED_VIPS && { more: count - MAX_LISTED_VIPS }),
      agoMs: Math.round(this.#options.now() - at),
    };
    this.#options.logger.info(fields, 'gossip.moved', { ...this.#logSubjectsOf(moves), members: [from, to] });
  }

  #logSubjectsOf(moves: readonly Move[]): LogSubjects {
    const ips = new Set(moves.map(({ ip }) => ip));
    return { addresses: [...ips], services: this.#options.servicesOf(ips).slice(0, MOVES_PER_EVENT) };
  }
}
