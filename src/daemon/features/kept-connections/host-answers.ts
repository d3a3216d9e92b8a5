import type { Ip } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';

/**
 * Knows which hosts can still serve the connections that began there. While lbd runs on a host, gossip says so. Otherwise ARP or NDP probes
 * decide: a host whose lbd has exited still forwards, and one that froze for a moment, as a VM does for a snapshot, comes back with its
 * connections. So a host is `silent` only after 0.7 s without a reply. That rules out a short freeze.
 *
 *   runs ──gossip misses its lbd──► answers ──3 probes without a reply──► silent
 *    ▲                               │   ▲                                  │
 *    └──lbd is back, in any state────┘   └────────heard on the wire─────────┘
 *
 * Only hosts in use are probed: those that have connections to VIPs of this host. Any other stays in `answers` until it is in use.
 */

const ASK_EVERY_MS = 1_000;
/** With more hosts in use, lbd asks each of them less often: switches limit the ARP frames of a port. */
const ASKED_PER_SECOND = 4;
/** A question that had no answer for this long is asked again. Each next one may take twice as long: a busy host is not off. */
const ANSWER_WITHIN_MS = 100;
const QUESTIONS = 3;

/** How gossip sees a host. `ended`: its lbd said so, or its kernel closed the connection. */
export type Life = 'runs' | 'ended' | 'silent';

type Former = {
  state: 'answers' | 'silent';
  /** How many questions in a row had no answer. */
  unanswered: number;
  askAt: Instant;
};

export class HostAnswers {
  /** Hosts on which lbd does not run. Members and hosts in use bound them. */
  readonly #formers = new Map<Ip, Former>();
  readonly #inUse: ReadonlyMap<Ip, unknown>;

  /** `inUse`: the hosts that have connections to addresses of this host. The map is live. */
  constructor(inUse: ReadonlyMap<Ip, unknown>) {
    this.#inUse = inUse;
  }

  /**
   * All that gossip knows. A host that it does not know, as after a restart of this lbd, counts as `ended`. Returns the hosts for which
   * `answers()` changed.
   */
  update(lives: ReadonlyMap<Ip, Life>, now: Instant): ReadonlySet<Ip> {
    const changed = new Set<Ip>();
    for (const [host, life] of lives) {
      if (life === 'runs') this.#forget(host, changed);
      else this.#end(host, now);
    }
    for (const host of this.#inUse.keys()) if (!lives.has(host)) this.#end(host, now);
    for (const host of this.#formers.keys())
      if (!lives.has(host) && !this.#inUse.has(host)) this.#forget(host, changed);
    return changed;
  }

  /** False once a short freeze is ruled out. That takes probes, so it needs the host to be in use. */
  answers(host: Ip): boolean {
    return this.#formers.get(host)?.state !== 'silent';
  }

  /** A station with the address `host` was heard on the wire. Returns whether that changes `answers()`. */
  heard(host: Ip, now: Instant): boolean {
    const former = this.#formers.get(host);
    if (former === undefined) return false;
    const isNews = former.state === 'silent';
    former.state = 'answers';
    former.unanswered = 0;
    former.askAt = after(now, ASK_EVERY_MS * Math.max(1, this.#inUse.size / ASKED_PER_SECOND));
    return isNews;
  }

  /** The hosts to ask now, and those that have just fallen silent. */
  advance(now: Instant): { readonly ask: readonly Ip[]; readonly silent: ReadonlySet<Ip> } {
    const ask: Ip[] = [];
    const silent = new Set<Ip>();
    for (const [host, former] of this.#asked()) {
      if (now < former.askAt) continue;
      if (former.unanswered >= QUESTIONS) {
        former.state = 'silent';
        silent.add(host);
        continue;
      }
      former.askAt = after(now, ANSWER_WITHIN_MS * 2 ** former.unanswered);
      former.unanswered += 1;
      ask.push(host);
    }
    return { ask, silent };
  }

  deadline(): Instant {
    let at: Instant = NEVER;
    for (const [, { askAt }] of this.#asked()) at = earliest(at, askAt);
    return at;
  }

  *#asked(): Iterable<readonly [Ip, Former]> {
    for (const entry of this.#formers)
      if (entry[1].state === 'answers' && this.#inUse.has(entry[0])) yield entry;
  }

  #end(host: Ip, now: Instant): void {
    if (!this.#formers.has(host)) this.#formers.set(host, { state: 'answers', unanswered: 0, askAt: now });
  }

  #forget(host: Ip, changed: Set<Ip>): void {
    if (!this.answers(host)) changed.add(host);
    this.#formers.delete(host);
  }
}
