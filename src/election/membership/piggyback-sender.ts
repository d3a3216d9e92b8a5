import { after, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import { otherWays } from '../member-addresses.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Endpoint, Member, MemberName } from '../types.ts';
import { updateBytes } from '../wire/codec-updates.ts';
import { MAX_UPDATES_BYTES, type Message, type Update } from '../wire/message.ts';
import { KeyedRateLimit } from './keyed-rate-limit.ts';
import type { Membership } from './membership.ts';

/** Gossip packets for each target of a tick while more is queued than fits into one. */
const PACKETS_PER_TICK = 8;
/** Least factor for retransmissions: even among three members, one lost packet must not lose an update. */
const LEAST_ROUNDS = 2;
/** After this many probe intervals without hearing anybody, this host does not spread what it thinks of others. */
const DEAF_PROBE_INTERVALS = 4;
/** How often this host tells a member about its own record, and how many members a second. */
const NOTIFY_PAUSE_MS = 100;
const NOTIFICATIONS_PER_S = 512;

/** A ping-request also names the target and its endpoint, which leaves less room for updates. */
const REQUEST_UPDATES_BYTES = MAX_UPDATES_BYTES - 32;

const NO_UPDATES: readonly Update[] = [];

/** Sends packets, and decides which updates they carry: first what the receiver must refute, then the queue. */
export class PiggybackSender {
  readonly #name: MemberName;
  readonly #settings: ElectionSettings;
  readonly #membership: Membership;
  readonly #out: Effect[];
  readonly #notifications = new KeyedRateLimit<MemberName>(NOTIFY_PAUSE_MS, NOTIFICATIONS_PER_S);
  #gossipAt: Instant = NEVER;
  #gossipedAt: Instant = instant(Number.NEGATIVE_INFINITY);
  #heardAt: Instant;

  constructor(
    name: MemberName,
    settings: ElectionSettings,
    membership: Membership,
    out: Effect[],
    now: Instant,
  ) {
    this.#name = name;
    this.#settings = settings;
    this.#membership = membership;
    this.#out = out;
    this.#heardAt = now;
  }

  /**
   * This host hears somebody. If it was deaf until now, its suspicions are doubtful: it does not spread them, and
   * gives the suspects more time.
   */
  hears(now: Instant): void {
    if (this.#isDeaf(now)) {
      this.#membership.queue.dropAccusations(this.#name);
      this.#membership.suspicions.shift(this.#settings.suspicionMinMs);
    }
    this.#heardAt = now;
  }

  /** This host was paused: that it heard nobody meanwhile means nothing. */
  overrun(now: Instant): void {
    this.#heardAt = now;
  }

  /**
   * Starts the timer if there is something to gossip. After a quiet time the first tick comes at once, so that
   * news travels without delay.
   */
  wake(now: Instant): void {
    const { queue, table } = this.#membership;
    if (queue.size === 0 || this.#gossipAt !== NEVER || table.hereCount === 0) return;
    this.#gossipAt = latest(now, after(this.#gossipedAt, this.#settings.gossipIntervalMs));
  }

  deadline(): Instant {
    return this.#gossipAt;
  }

  advance(now: Instant): void {
    if (now < this.#gossipAt) return;
    const { queue } = this.#membership;
    this.#gossipedAt = now;
    this.#gossipAt = NEVER;
    let waiting = this.#isDeaf(now) ? 0 : queue.size;
    for (let packets = PACKETS_PER_TICK; packets > 0 && waiting > 0; packets--) {
      const sent = this.spread(this.#settings.gossipFanout, now);
      if (sent === 0) break;
      waiting -= sent;
    }
    if (queue.size > 0 && this.#membership.table.hereCount > 0) {
      this.#gossipAt = after(now, this.#settings.gossipIntervalMs);
    }
  }

  /** Sends one packet of news to `fanout` others. Returns how many updates it has. */
  spread(fanout: number, now: Instant): number {
    const targets = this.#membership.table.sampleHere(fanout, undefined);
    if (targets.length === 0) return 0;
    const updates = this.#take(MAX_UPDATES_BYTES, targets.length, now);
    if (updates.length === 0) return 0;
    const message: Message = { kind: 'gossip', from: this.#name, updates };
    for (const target of targets) this.send(target.meta.endpoint, message);
    return updates.length;
  }

  /** Sends `name` this host's record of it, so that it can refute. Rate-limited. */
  notify(name: MemberName, now: Instant): void {
    if (this.#notifications.allows(name, now)) this.notifyNow(name, now);
  }

  /** The same without a limit, for a member that is heard now: it may have missed what it was told before. */
  notifyNow(name: MemberName, now: Instant): void {
    const member = this.#membership.table.get(name);
    if (member === undefined) return;
    this.sendRecord(member, member.meta.endpoint, now);
    if (member.state !== 'alive') for (const to of otherWays(member)) this.sendRecord(member, to, now);
  }

  sendRecord(member: Member, to: Endpoint, now: Instant): void {
    this.send(to, { kind: 'gossip', from: this.#name, updates: [this.#membership.record(member, now)] });
  }

  ping(target: MemberName, to: Endpoint, seq: number, now: Instant): void {
    this.send(to, { kind: 'ping', from: this.#name, seq, target, updates: this.#updatesFor(target, now) });
  }

  /** Pings a member at all its known addresses. */
  pingEveryWay(target: Member, seq: number, now: Instant): void {
    this.ping(target.name, target.meta.endpoint, seq, now);
    for (const to of otherWays(target)) this.ping(target.name, to, seq, now);
  }

  pingRequest(helper: Member, target: Member, seq: number, now: Instant): void {
    const updates = this.#updatesFor(helper.name, now, REQUEST_UPDATES_BYTES);
    const request = { seq, target: target.name, targetEndpoint: target.meta.endpoint, updates };
    this.send(helper.meta.endpoint, { kind: 'ping-request', from: this.#name, ...request });
  }

  ack(receiver: MemberName | undefined, to: Endpoint, seq: number, now: Instant): void {
    this.send(to, { kind: 'ack', from: this.#name, seq, updates: this.#updatesFor(receiver, now) });
  }

  send(to: Endpoint, message: Message): void {
    this.#out.push({ kind: 'send', to, message, segment: undefined });
  }

  /** Updates for a receiver. If it is not alive here, its own record comes first, so that it can refute. */
  #updatesFor(
    receiver: MemberName | undefined,
    now: Instant,
    maxBytes = MAX_UPDATES_BYTES,
  ): readonly Update[] {
    const member = receiver === undefined ? undefined : this.#membership.table.get(receiver);
    const deaf = this.#isDeaf(now);
    if (member === undefined || member.state === 'alive') {
      return deaf ? NO_UPDATES : this.#take(maxBytes, 1, now);
    }
    const record = this.#membership.record(member, now);
    if (deaf) return [record];
    return [record, ...this.#take(maxBytes - updateBytes(record), 1, now)];
  }

  #take(maxBytes: number, copies: number, now: Instant): readonly Update[] {
    const { queue, table } = this.#membership;
    if (queue.size === 0) return NO_UPDATES;
    const rounds = Math.max(LEAST_ROUNDS, Math.ceil(Math.log10(table.hereCount + 2)));
    return queue.take(maxBytes, copies, this.#settings.retransmitMult * rounds, now);
  }

  #isDeaf(now: Instant): boolean {
    return now > after(this.#heardAt, DEAF_PROBE_INTERVALS * this.#settings.probeIntervalMs);
  }
}
