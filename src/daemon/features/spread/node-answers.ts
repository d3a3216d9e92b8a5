import { type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../../lib/time.ts';

/**
 * Knows which nodes without lbd are there, of which gossip hears nothing. It asks them all the time.
 *
 *   new ──heard by ARP──► answers ──3 questions without an answer, and another node has answered──► silent
 *   new ──3 questions without an answer──► silent
 *   silent ──heard, and no kube-proxy has ever accepted a connection──► answers
 *   silent ──heard──► returned ──kube-proxy accepts a connection, or 2 min──► answers
 *
 * `returned`: the node may have booted, and answers before its kube-proxy has written rules. Until then it gets no connections.
 *
 * A new node counts as there: a host that starts would otherwise share addresses out again with each node that it hears. A node that joins
 * later begins as `silent`, because it may have no kube-proxy yet.
 *
 * While no node answers, this host is most likely cut off itself, so all stay as they are.
 *
 * Switches limit the ARP frames of a port, and no IPv6 frames. So lbd connects to a port of the node, and asks by ARP only where a firewall drops that, and once
 * more before it takes a node for dead.
 */

const ASK_EVERY_MS = 250;
/** Limit of connections: with more than 25 nodes, lbd asks each of them less often. */
const ASKED_PER_SECOND = 100;
const ARP_EVERY_MS = 200;
const ANSWER_WITHIN_MS = 120;
const QUESTIONS = 3;
/** A node that returned counts after this time, whatever its kube-proxy says: the port may have been closed for good. */
const RETURNED_MS = 120_000;

export type Question = {
  readonly ip: Ip;
  /** Undefined before the first answer. */
  readonly mac: Mac | undefined;
  /** Or by neighbour discovery. */
  readonly byArp: boolean;
  /** False for a node that does not answer: the kernel would ask for its MAC again and again. */
  readonly byPort: boolean;
};

type Node = {
  readonly family: Family;
  state: 'new' | 'answers' | 'silent' | 'returned';
  /** When it was heard again. */
  returnedAt: Instant;
  mac: Mac | undefined;
  /** It accepts or refuses connections; a firewall may drop them. */
  hasPort: boolean;
  /** Its kube-proxy has accepted a connection. */
  hasProxy: boolean;
  /** How many questions in a row had no answer. */
  unanswered: number;
  /** When the first of them was asked. */
  doubtedAt: Instant;
  askAt: Instant;
};

export class NodeAnswers {
  /** Bounded by the Nodes of the cluster. */
  readonly #nodes = new Map<Ip, Node>();
  #answeredAt: Instant = instant(0);
  #arpAt: Instant = instant(0);
  /** The last ARP frame asked a node that may have just died. */
  #wasInDoubt = false;

  /** The nodes to ask from now on. */
  update(ips: ReadonlySet<Ip>, now: Instant): void {
    for (const ip of this.#nodes.keys()) if (!ips.has(ip)) this.#nodes.delete(ip);
    const state = this.#hasProxy ? 'silent' : 'new';
    for (const ip of ips) {
      if (this.#nodes.has(ip)) continue;
      const fresh = {
        family: familyOf(ip),
        mac: undefined,
        returnedAt: now,
        hasPort: false,
        hasProxy: false,
        unanswered: 0,
        doubtedAt: now,
        askAt: now,
      };
      this.#nodes.set(ip, { state, ...fresh });
    }
  }

  /** The MAC of a node that answers; undefined for others. */
  macOf(ip: Ip): Mac | undefined {
    const node = this.#nodes.get(ip);
    return node?.state === 'answers' ? node.mac : undefined;
  }

  /** Whether the node answers, or may still do so. */
  isThere(ip: Ip): boolean {
    const state = this.#nodes.get(ip)?.state;
    return state === 'new' || state === 'answers';
  }

  /** False while a new node may still answer. */
  get isSettled(): boolean {
    return !this.#nodes.values().some(({ state }) => state === 'new');
  }

  /** An ARP frame or a neighbour advertisement came from the node. Returns whether `macOf()` changes. */
  heard(ip: Ip, mac: Mac, now: Instant): boolean {
    const node = this.#nodes.get(ip);
    if (node === undefined) return false;
    const before = this.macOf(ip);
    if (node.unanswered === QUESTIONS) node.hasPort = false;
    node.mac = mac;
    this.#answered(node, now);
    if (node.state === 'silent' && this.#hasProxy) {
      node.state = 'returned';
      node.returnedAt = now;
      node.askAt = now;
    } else if (node.state !== 'returned' || now >= after(node.returnedAt, RETURNED_MS))
      node.state = 'answers';
    return before !== this.macOf(ip);
  }

  /** The node accepted or refused a connection to its kube-proxy. Returns whether `macOf()` changes. */
  reached(ip: Ip, isAccepted: boolean, now: Instant): boolean {
    const node = this.#nodes.get(ip);
    if (node === undefined) return false;
    node.hasPort = true;
    node.hasProxy ||= isAccepted;
    if (!isUp(node)) return false;
    this.#answered(node, now);
    const isReady = isAccepted || now >= after(node.returnedAt, RETURNED_MS);
    if (node.state === 'answers' || !isReady) return false;
    node.state = 'answers';
    return true;
  }

  /** The questions to ask now. `isNews`: a node has fallen silent. Call it at `deadline()`. */
  advance(now: Instant): { readonly ask: readonly Question[]; readonly isNews: boolean } {
    const ask: Question[] = [];
    let isNews = false;
    const due = [...this.#nodes].filter(([, node]) => this.#dueAt(node) <= now);
    // Every second ARP frame asks a node that may have just died. The others ask the rest, whose answers show that this host is not cut off.
    const isFirst = (node: Node): number => Number(isInDoubt(node) !== this.#wasInDoubt);
    due.sort(([, left], [, right]) => isFirst(right) - isFirst(left) || left.askAt - right.askAt);
    for (const [ip, node] of due) {
      if (node.unanswered >= QUESTIONS) {
        isNews = this.#judge(node) || isNews;
        node.unanswered = 0;
        node.askAt = after(now, this.#pauseMs);
        continue;
      }
      const byArp = needsArp(node);
      if (byArp && node.family === 'v4') {
        if (now < this.#arpAt) continue;
        this.#arpAt = after(now, ARP_EVERY_MS);
        this.#wasInDoubt = isInDoubt(node);
      }
      if (node.unanswered === 0) node.doubtedAt = now;
      node.unanswered += 1;
      node.askAt = after(now, ANSWER_WITHIN_MS);
      ask.push({ ip, mac: node.mac, byArp, byPort: isUp(node) });
    }
    return { ask, isNews };
  }

  deadline(): Instant {
    let at: Instant = NEVER;
    for (const node of this.#nodes.values()) at = earliest(at, this.#dueAt(node));
    return at;
  }

  /** Whether kube-proxy listens at the port in this cluster. Only then does a closed port say something of a node. */
  get #hasProxy(): boolean {
    return this.#nodes.values().some(({ hasProxy }) => hasProxy);
  }

  get #pauseMs(): number {
    return Math.max(ASK_EVERY_MS, (this.#nodes.size * 1_000) / ASKED_PER_SECOND);
  }

  #dueAt(node: Node): Instant {
    const mustWait = node.family === 'v4' && node.unanswered < QUESTIONS && needsArp(node);
    return mustWait ? latest(node.askAt, this.#arpAt) : node.askAt;
  }

  #answered(node: Node, now: Instant): void {
    this.#answeredAt = now;
    node.unanswered = 0;
    node.askAt = after(now, this.#pauseMs);
  }

  /** Returns whether the node has fallen silent now. */
  #judge(node: Node): boolean {
    const { state } = node;
    if (state !== 'new' && !(isUp(node) && this.#answeredAt > node.doubtedAt)) return false;
    node.state = 'silent';
    return state !== 'returned';
  }
}

function isUp({ state }: Node): boolean {
  return state === 'answers' || state === 'returned';
}

function needsArp(node: Node): boolean {
  return !isUp(node) || !node.hasPort || node.unanswered === QUESTIONS - 1;
}

function isInDoubt(node: Node): boolean {
  return isUp(node) && node.unanswered > 0;
}
