import { after, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import { fallbackEndpoints } from '../member-addresses.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Endpoint, Member, MemberName } from '../types.ts';
import { updateBytes } from '../wire/codec-updates.ts';
import { MAX_UPDATES_BYTES, type Message, type Update } from '../wire/message.ts';
import { KeyedRateLimit } from './keyed-rate-limit.ts';
import type { Membership } from './membership.ts';

/** The most rounds of gossip packets in one gossip interval, when the queued updates do not fit into one packet. */
const PACKETS_PER_TICK = 8;
/** The minimum cluster-size factor for `retransmitMult`. It keeps one lost packet from losing an update in a small cluster. */
const MIN_RETRANSMIT_SCALE = 2;
/** After this many probe intervals without receiving a packet, this host stops gossiping queued updates. */
const ISOLATED_PROBE_INTERVALS = 4;
/** Rate limits, per member and in total, for notifying a member that we consider it suspect or dead. */
const NOTIFY_INTERVAL_MS = 100;
const NOTIFICATIONS_PER_S = 512;

/** Room for updates in a ping-request. It is less than in other packets, because the request also names its target and endpoint. */
const REQUEST_UPDATES_BYTES = MAX_UPDATES_BYTES - 32;

const NO_UPDATES: readonly Update[] = [];

/** Sends SWIM packets and piggybacks gossip updates on them: first any suspicion of the receiver itself, then the queued updates. */
export class PiggybackSender {
  readonly #name: MemberName;
  readonly #settings: ElectionSettings;
  readonly #membership: Membership;
  readonly #out: Effect[];
  readonly #areAllInSync: () => boolean;
  readonly #notifyRateLimit = new KeyedRateLimit<MemberName>(NOTIFY_INTERVAL_MS, NOTIFICATIONS_PER_S);
  #nextGossipAt: Instant = NEVER;
  #lastGossipAt: Instant = instant(Number.NEGATIVE_INFINITY);
  #lastReceivedAt: Instant;

  constructor(
    name: MemberName,
    settings: ElectionSettings,
    membership: Membership,
    out: Effect[],
    now: Instant,
    areAllInSync = () => false,
  ) {
    this.#areAllInSync = areAllInSync;
    this.#name = name;
    this.#settings = settings;
    this.#membership = membership;
    this.#out = out;
    this.#lastReceivedAt = now;
  }

  /** Records a received packet. After an isolation, our suspicions are unreliable, so stop gossiping them and extend their timeouts. */
  recordPacket(now: Instant): void {
    if (this.#isIsolated(now)) {
      this.#membership.queue.dropAccusations(this.#name);
      this.#membership.suspicions.postpone(this.#settings.suspicionMinMs);
    }
    this.#lastReceivedAt = now;
  }

  /** Call after this host has stalled, so that the time without packets does not count as isolation. */
  resumed(now: Instant): void {
    this.#lastReceivedAt = now;
  }

  /** Starts the gossip timer if updates are queued. After an idle period it fires at once, so that updates spread without delay. */
  startTimer(now: Instant): void {
    const { queue, table } = this.#membership;
    if (queue.size === 0 || this.#nextGossipAt !== NEVER || table.liveCount === 0) return;
    this.#nextGossipAt = latest(now, after(this.#lastGossipAt, this.#settings.gossipIntervalMs));
  }

  deadline(): Instant {
    return this.#nextGossipAt;
  }

  advance(now: Instant): void {
    if (now < this.#nextGossipAt) return;
    const { queue } = this.#membership;
    this.#nextGossipAt = NEVER;
    // Retransmissions guard against loss. They end early once the heartbeats of all members show that none was lost.
    if (this.#areAllInSync()) queue.dropOwnedClaims();
    if (queue.size === 0) return;
    this.#lastGossipAt = now;
    let queuedCount = this.#isIsolated(now) ? 0 : queue.size;
    for (let packets = PACKETS_PER_TICK; packets > 0 && queuedCount > 0; packets--) {
      const sent = this.gossip(this.#settings.gossipFanout, now);
      if (sent === 0) break;
      queuedCount -= sent;
    }
    if (queue.size > 0 && this.#membership.table.liveCount > 0) {
      this.#nextGossipAt = after(now, this.#settings.gossipIntervalMs);
    }
  }

  /** Sends one packet of updates to `fanout` random members. Returns the number of updates in it. */
  gossip(fanout: number, now: Instant): number {
    const targets = this.#membership.table.sampleLive(fanout, undefined);
    if (targets.length === 0) return 0;
    const updates = this.#takeQueued(MAX_UPDATES_BYTES, targets.length, now);
    if (updates.length === 0) return 0;
    const message: Message = { kind: 'gossip', from: this.#name, updates };
    for (const target of targets) this.send(target.meta.endpoint, message);
    return updates.length;
  }

  /** Sends the member `name` the state that this host has for it, so that the member can refute a suspicion. Rate-limited. */
  notify(name: MemberName, now: Instant): void {
    if (this.#notifyRateLimit.allows(name, now)) this.notifyNow(name, now);
  }

  /** Sends a member our record of it at once, without a rate limit. For a suspect that was just seen, and may have missed packets. */
  notifyNow(name: MemberName, now: Instant): void {
    const member = this.#membership.table.get(name);
    if (member === undefined) return;
    this.sendRecord(member, member.meta.endpoint, now);
    if (member.state !== 'alive')
      for (const to of fallbackEndpoints(member)) this.sendRecord(member, to, now);
  }

  sendRecord(member: Member, to: Endpoint, now: Instant): void {
    this.send(to, { kind: 'gossip', from: this.#name, updates: [this.#membership.toUpdate(member, now)] });
  }

  ping(target: MemberName, to: Endpoint, seq: number, now: Instant): void {
    this.send(to, { kind: 'ping', from: this.#name, seq, target, updates: this.#updatesFor(target, now) });
  }

  pingAllEndpoints(target: Member, seq: number, now: Instant): void {
    this.ping(target.name, target.meta.endpoint, seq, now);
    for (const to of fallbackEndpoints(target)) this.ping(target.name, to, seq, now);
  }

  pingRequest(relay: Member, target: Member, seq: number, now: Instant): void {
    const updates = this.#updatesFor(relay.name, now, REQUEST_UPDATES_BYTES);
    const request = { seq, target: target.name, targetEndpoint: target.meta.endpoint, updates };
    this.send(relay.meta.endpoint, { kind: 'ping-request', from: this.#name, ...request });
  }

  ack(receiver: MemberName | undefined, to: Endpoint, seq: number, now: Instant): void {
    this.send(to, { kind: 'ack', from: this.#name, seq, updates: this.#updatesFor(receiver, now) });
  }

  send(to: Endpoint, message: Message): void {
    this.#out.push({ kind: 'send', to, message, segment: undefined });
  }

  /** The updates to piggyback on a packet. If we consider the receiver suspect or dead, that update goes first, so it can refute it. */
  #updatesFor(
    receiver: MemberName | undefined,
    now: Instant,
    maxBytes = MAX_UPDATES_BYTES,
  ): readonly Update[] {
    const member = receiver === undefined ? undefined : this.#membership.table.get(receiver);
    const isIsolated = this.#isIsolated(now);
    if (member === undefined || member.state === 'alive') {
      return isIsolated ? NO_UPDATES : this.#takeQueued(maxBytes, 1, now);
    }
    const record = this.#membership.toUpdate(member, now);
    if (isIsolated) return [record];
    return [record, ...this.#takeQueued(maxBytes - updateBytes(record), 1, now)];
  }

  #takeQueued(maxBytes: number, copies: number, now: Instant): readonly Update[] {
    const { queue, table } = this.#membership;
    if (queue.size === 0) return NO_UPDATES;
    const scale = Math.max(MIN_RETRANSMIT_SCALE, Math.ceil(Math.log10(table.liveCount + 2)));
    return queue.take(maxBytes, copies, this.#settings.retransmitMult * scale, now);
  }

  #isIsolated(now: Instant): boolean {
    return now > after(this.#lastReceivedAt, ISOLATED_PROBE_INTERVALS * this.#settings.probeIntervalMs);
  }
}
