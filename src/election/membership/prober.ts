/**
 * One probe per interval (SWIM 4.1, Lifeguard). This host pings the next member of the schedule directly, then through others, then
 * over TCP. Without an ack, it suspects the member.
 *
 *   (idle) ──interval──► direct ──timeout──► indirect ──timeout──► tcp ──interval──► failed
 *      ▲                   └──────────────────┴──── answered ────────┘                  │
 *      └────────────────────────────────────────────────────────────────────────────────┘
 */

import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Member, MemberName } from '../types.ts';
import type { LocalHealth } from './local-health.ts';
import type { MemberTable } from './member-table.ts';

export type ProbeStep =
  /** The probe was skipped, because the member's heartbeats show that it is alive. */
  | { readonly kind: 'skipped' }
  | { readonly kind: 'ping'; readonly target: Member; readonly seq: number }
  /** The direct ping got no ack. Ping the target again, and have the members in `relays` ping it too. */
  | {
      readonly kind: 'ping-indirectly';
      readonly target: Member;
      readonly seq: number;
      readonly relays: readonly Member[];
    }
  | { readonly kind: 'connect'; readonly target: Member }
  | { readonly kind: 'failed'; readonly target: MemberName; readonly incarnation: number };

/** A member whose heartbeats arrive is probed by SWIM only once in this many rounds. That measures latency and tests its gossip IP. */
const ROUNDS_PER_NEIGHBOUR_PROBE = 4;

type Probe = {
  readonly target: MemberName;
  readonly incarnation: number;
  readonly seq: number;
  readonly startedAt: Instant;
  stage: 'direct' | 'indirect' | 'tcp';
  stageEndsAt: Instant;
  endsAt: Instant;
  relays: readonly Member[];
  nackCount: number;
  /** This host stalled during the probe, so the ack says nothing about the round-trip time. */
  wasPostponed: boolean;
};

export type ProberOptions = {
  readonly settings: ElectionSettings;
  readonly table: MemberTable;
  readonly health: LocalHealth;
  readonly nextSeq: () => number;
  /** When the failure detector last saw a member; undefined if never. */
  readonly lastSeenAt: (name: MemberName) => Instant | undefined;
};

export class Prober {
  readonly #settings: ElectionSettings;
  readonly #table: MemberTable;
  readonly #health: LocalHealth;
  readonly #nextSeq: () => number;
  readonly #lastSeenAt: ProberOptions['lastSeenAt'];
  #currentProbe: Probe | undefined;
  #nextProbeAt: Instant = NEVER;

  constructor({ settings, table, health, nextSeq, lastSeenAt }: ProberOptions) {
    this.#settings = settings;
    this.#table = table;
    this.#health = health;
    this.#nextSeq = nextSeq;
    this.#lastSeenAt = lastSeenAt;
  }

  start(firstAt: Instant): void {
    if (this.#nextProbeAt === NEVER) this.#nextProbeAt = firstAt;
  }

  stop(): void {
    this.#currentProbe = undefined;
    this.#nextProbeAt = NEVER;
  }

  deadline(): Instant {
    const stageEndsAt = this.#currentProbe?.stageEndsAt ?? NEVER;
    return stageEndsAt < this.#nextProbeAt ? stageEndsAt : this.#nextProbeAt;
  }

  /** Returns the next step that is due. Call until it returns undefined. */
  step(now: Instant): ProbeStep | undefined {
    const probe = this.#currentProbe;
    if (probe !== undefined) {
      if (now >= probe.endsAt) return this.#failProbe(probe);
      if (now >= probe.stageEndsAt) return this.#nextStage(probe);
      return undefined;
    }
    return now >= this.#nextProbeAt ? this.#startProbe(now) : undefined;
  }

  /** Handles an ack, from the probed member or through another one. Returns whether it answers the current probe. */
  acked(seq: number, from: MemberName, now: Instant): boolean {
    const probe = this.#currentProbe;
    if (probe === undefined || probe.seq !== seq) return false;
    if (from === probe.target && probe.stage === 'direct' && !probe.wasPostponed) {
      this.#table.recordRtt(from, now - probe.startedAt);
    }
    this.#health.improve();
    this.#currentProbe = undefined;
    return true;
  }

  nacked(seq: number): void {
    if (this.#currentProbe?.seq === seq) this.#currentProbe.nackCount += 1;
  }

  /** Cancels the current probe if it is for `name`, which has proved by other means that it is alive. */
  reached(name: MemberName): void {
    if (this.#currentProbe?.target === name) this.#currentProbe = undefined;
  }

  /** Extends the timeouts by `ms`, because this host stalled, which must not count against the probed member. */
  postpone(ms: number): void {
    this.#nextProbeAt = after(this.#nextProbeAt, ms);
    const probe = this.#currentProbe;
    if (probe === undefined) return;
    probe.stageEndsAt = after(probe.stageEndsAt, ms);
    probe.endsAt = after(probe.endsAt, ms);
    probe.wasPostponed = true;
  }

  #startProbe(now: Instant): ProbeStep | undefined {
    const target = this.#table.nextToProbe();
    if (target === undefined) {
      this.#nextProbeAt = NEVER;
      return undefined;
    }
    if (this.#canSkip(target.name, now)) {
      this.#nextProbeAt = after(now, this.#settings.probeIntervalMs);
      return { kind: 'skipped' };
    }
    const seq = this.#nextSeq();
    const endsAt = after(now, this.#health.scale(this.#settings.probeIntervalMs));
    this.#currentProbe = {
      target: target.name,
      incarnation: target.incarnation,
      seq,
      startedAt: now,
      stage: 'direct',
      stageEndsAt: after(now, this.#health.scale(this.#settings.probeTimeoutMs)),
      endsAt,
      relays: [],
      nackCount: 0,
      wasPostponed: false,
    };
    this.#nextProbeAt = endsAt;
    return { kind: 'ping', target, seq };
  }

  /** Whether to skip probing a member that was just seen. A host with a bad Lifeguard score never skips: only acks improve the score. */
  #canSkip(name: MemberName, now: Instant): boolean {
    if (this.#health.score > 0 || this.#table.probeRound % ROUNDS_PER_NEIGHBOUR_PROBE === 0) return false;
    const lastSeenAt = this.#lastSeenAt(name);
    return lastSeenAt !== undefined && now <= after(lastSeenAt, this.#settings.probeTimeoutMs);
  }

  #nextStage(probe: Probe): ProbeStep | undefined {
    const target = this.#table.get(probe.target);
    if (target === undefined || probe.stage === 'tcp') {
      probe.stageEndsAt = probe.endsAt;
      return undefined;
    }
    const { probeTimeoutMs, indirect } = this.#settings;
    if (probe.stage === 'indirect') {
      probe.stage = 'tcp';
      probe.stageEndsAt = probe.endsAt;
      return { kind: 'connect', target };
    }
    probe.stage = 'indirect';
    probe.relays = this.#table.sampleAlive(indirect, probe.target);
    probe.stageEndsAt = instant(
      Math.min(probe.endsAt, probe.stageEndsAt + this.#health.scale(probeTimeoutMs)),
    );
    return { kind: 'ping-indirectly', target, seq: probe.seq, relays: probe.relays };
  }

  /** Ends an unanswered probe. Each relay that sent no nack worsens our Lifeguard score, as the packet loss may be on our side. */
  #failProbe(probe: Probe): ProbeStep {
    this.#currentProbe = undefined;
    const silentRelays = probe.relays.length - probe.nackCount;
    if (probe.relays.length === 0) this.#health.worsen();
    else if (silentRelays > 0) this.#health.worsen(silentRelays);
    return { kind: 'failed', target: probe.target, incarnation: probe.incarnation };
  }
}
