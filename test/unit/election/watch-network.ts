import assert from 'node:assert/strict';
import type { Effect, Report } from '../../../src/election/effects.ts';
import type { CloseReason, DetectorEvent } from '../../../src/election/failure-detector/detector-types.ts';
import { FailureDetector } from '../../../src/election/failure-detector/failure-detector.ts';
import { type ElectionSettings, PROFILES } from '../../../src/election/settings.ts';
import type {
  Endpoint,
  Member,
  MemberMeta,
  MemberName,
  PulseKey,
  SegmentKey,
} from '../../../src/election/types.ts';
import { CAPABILITY } from '../../../src/election/wire/capability.ts';
import type { Message } from '../../../src/election/wire/message.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { type Random, seededRandom } from '../../../src/lib/prng.ts';
import { type Instant, instant } from '../../../src/lib/time.ts';
import { NO_FACTS } from '../../../src/placement/facts/facts.ts';
import { EventQueue } from '../../sim/support/event-queue.ts';
import { type PulseBeat, PulseModel } from '../../support/pulse-model.ts';

/**
 * Some hosts that watch each other over a network of a few switches, on one virtual clock, from one seed: the watch
 * alone, with a stand-in for SWIM (the relays of ping-requests) and for the claims (one versioned number a host).
 */

export const DATA = '10.0.0.0/24' as SegmentKey;
export const STORAGE = '10.0.1.0/24' as SegmentKey;
const PORT = 7946;
const LEASE_MS = 3_000;

/** Of addresses that are renewed each time that a quarter of their lifetime is over. */
function leaseEnd(renewedBy: number): number {
  const everyMs = LEASE_MS / 4;
  return Math.floor(renewedBy / everyMs) * everyMs + LEASE_MS;
}

/** Whether the lease of a host that was last heard then ends at that time, give or take some ms of network delay. */
export function isLeaseEnd(endsAt: number, lastHeardAt: number): boolean {
  return [-5, 0, 5].some((awayMs) => Math.abs(endsAt - leaseEnd(lastHeardAt + awayMs)) <= 20);
}

/** Allowed number of timer runs at one instant. More means a deadline that does not move. */
const STILL_LIMIT = 1_000;

export type Logged = { readonly at: number; readonly host: MemberName } & DetectorEvent;
export type LoggedReport = { readonly at: number; readonly host: MemberName } & Report;

/** How the network treats a packet from one host to another; `tcp` means a watch connection. */
export type Path = {
  readonly from: MemberName;
  readonly to: MemberName;
  readonly segment: SegmentKey;
  readonly tcp: boolean;
};

type Record = { digest: number; version: number };
type Carried =
  | Message
  /** The probe that a relay sends, and the answer to it. */
  | {
      readonly kind: 'probe' | 'probe-answer';
      readonly for: MemberName;
      readonly seq: number;
      readonly from: MemberName;
    };

export type Host = {
  readonly name: MemberName;
  readonly index: number;
  watch: FailureDetector;
  out: Effect[];
  life: number;
  state: 'running' | 'paused' | 'process-gone' | 'off';
  incarnation: number;
  /** Time that has passed although the clock of the host does not show it. */
  hiddenMs: number;
  waiting: (() => void)[];
  timerAt: number;
  /** Whether it waits for the end of another owner. */
  isTakingOver: boolean;
  members: Map<MemberName, Member>;
  readonly records: Map<MemberName, Record>;
  connections: Set<string>;
  pulse: PulseModel | undefined;
};

export type NetworkOptions = {
  readonly hosts: number;
  readonly seed?: number;
  readonly loss?: number;
  readonly segments?: readonly SegmentKey[];
  readonly reference?: boolean;
  readonly settings?: Partial<ElectionSettings>;
  /** The longest delay of a timer. */
  readonly jitterMs?: number;
  /** Which hosts send pulses (`PulseModel`). Without pulses, Watch relies on heartbeats. */
  readonly pulses?: 'all' | 'none' | 'even';
  /** One direction: from, to. */
  readonly latencyMs?: readonly [number, number];
};

export class Network {
  readonly hosts: readonly Host[];
  readonly events: Logged[] = [];
  readonly reports: LoggedReport[] = [];
  /** How many events there were when a host restarted. */
  readonly restarts: { readonly host: MemberName; readonly after: number }[] = [];
  readonly settings: ElectionSettings;
  readonly random: Random;
  sent = 0;
  loss: number;
  reference: boolean;
  jitterMs: number;
  /** Whether a packet gets through, apart from loss. */
  passes: (path: Path) => boolean = () => true;
  /** For how long an attacker on the path delays a pulse, or data sent over TCP, ms. */
  keepsBack: (path: Path) => number = () => 0;
  referencePasses: (host: MemberName, segment: SegmentKey) => boolean = () => true;
  readonly #pulses: NonNullable<NetworkOptions['pulses']>;
  readonly #segments: readonly SegmentKey[];
  readonly #latencyMs: readonly [number, number];
  readonly #queue = new EventQueue();
  #ranAt = 0;
  #still = 0;

  constructor(options: NetworkOptions) {
    this.#queue.now = 1_000;
    this.random = seededRandom(options.seed ?? 1);
    this.loss = options.loss ?? 0;
    this.reference = options.reference ?? false;
    this.jitterMs = options.jitterMs ?? 0;
    this.#latencyMs = options.latencyMs ?? [0.1, 0.5];
    this.settings = { ...PROFILES.lan, ...options.settings };
    this.#segments = options.segments ?? [DATA];
    this.#pulses = options.pulses ?? 'none';
    this.hosts = Array.from({ length: options.hosts }, (_, index) => this.#boot(index));
    for (const host of this.hosts) {
      for (const { name } of this.hosts) host.records.set(name, { digest: 7, version: 1 });
      host.members = new Map(this.hosts.map((other) => [other.name, this.member(other, 'alive')]));
      this.#start(host);
    }
  }

  host(index: number): Host {
    const host = this.hosts[index];
    assert.ok(host);
    return host;
  }

  member(host: Host, state: Member['state'], segments = this.#segments): Member {
    const meta: MemberMeta = {
      endpoint: { ip: ipOf(host.index, this.#segments[0] ?? DATA), port: PORT },
      node: host.name,
      version: '1.0.0',
      segments: segments.map((key) => ({
        subnet: { network: key.slice(0, key.indexOf('/')) as Ip, length: 24 },
        ip: ipOf(host.index, key),
        mac: `02:00:00:00:00:${String(host.index + 10)}` as Mac,
      })),
      drained: false,
      weight: 100,
      configDigest: '00000000',
      capability: CAPABILITY,
      facts: NO_FACTS,
      lifetimeMs: LEASE_MS,
    };
    return { name: host.name, incarnation: host.incarnation, state, meta, since: instant(this.now) };
  }

  /** All members that run learn that `host` is in `state`. */
  tell(host: Host, state: Member['state'], to: readonly Host[] = this.hosts): void {
    for (const other of to) {
      if (other === host) continue;
      other.members.set(host.name, this.member(host, state));
      if (other.state !== 'running') continue;
      other.watch.membersChanged([host.name], other.members, this.clock(other));
      this.#settle(other);
    }
  }

  /** The claims of `host` changed while it was unreachable, and gossip has reached all other members. */
  supersede(host: Host): void {
    const known = this.host((host.index + 1) % this.hosts.length).records.get(host.name);
    assert.ok(known);
    const record = { digest: known.digest + 1, version: known.version + 1 };
    for (const other of this.hosts) if (other !== host) other.records.set(host.name, record);
  }

  kill(host: Host): void {
    host.state = 'off';
    host.life += 1;
  }

  /** The process ends, and the kernel of the host closes its connections. */
  killProcess(host: Host, how: CloseReason = 'fin'): void {
    host.state = 'process-gone';
    host.life += 1;
    for (const other of this.hosts) this.#end(other, host, how);
    host.connections = new Set();
  }

  /** Only a connection from `from` to `to` ends. */
  cutConnection(from: Host, to: Host, how: CloseReason = 'rst'): void {
    this.#end(from, to, how);
  }

  restart(host: Host, incarnation = host.incarnation): void {
    host.incarnation = incarnation;
    host.life += 1;
    this.restarts.push({ host: host.name, after: this.events.length });
    this.#start(host);
  }

  pause(host: Host): void {
    host.state = 'paused';
  }

  resume(host: Host, pausedMs: number, hidden: boolean): void {
    if (hidden) host.hiddenMs += pausedMs;
    host.state = 'running';
    const { waiting } = host;
    host.waiting = [];
    for (const deliver of waiting) deliver();
    host.watch.advance(this.clock(host));
    this.#settle(host);
  }

  of<K extends Logged['kind']>(kind: K): readonly Extract<Logged, { kind: K }>[] {
    return this.events.filter((event): event is Extract<Logged, { kind: K }> => event.kind === kind);
  }

  clock(host: Host): Instant {
    return instant(this.now - host.hiddenMs);
  }

  get now(): number {
    return this.#queue.now;
  }

  run(forMs: number): void {
    this.#queue.runUntil(this.now + forMs);
  }

  // --- hosts ----------------------------------------------------------------------------------------------------

  #boot(index: number): Host {
    const name = `host-${index}` as MemberName;
    const out: Effect[] = [];
    const host: Host = {
      name,
      index,
      watch: undefined as unknown as FailureDetector,
      out,
      life: 0,
      state: 'off',
      incarnation: 1,
      hiddenMs: 0,
      isTakingOver: false,
      waiting: [],
      timerAt: Number.POSITIVE_INFINITY,
      members: new Map(),
      records: new Map(),
      connections: new Set(),
      pulse: undefined,
    };
    return host;
  }

  #start(host: Host): void {
    const digest = (name: MemberName) => host.records.get(name)?.digest ?? 0;
    host.out = [];
    host.connections = new Set();
    host.state = 'running';
    host.timerAt = Number.POSITIVE_INFINITY;
    const isPulsing = this.#pulses === 'all' || (this.#pulses === 'even' && host.index % 2 === 0);
    host.pulse = isPulsing ? this.#newPulse(host) : undefined;
    host.watch = new FailureDetector({
      name: host.name,
      settings: this.settings,
      random: seededRandom(Math.floor(this.random() * 2 ** 32)),
      out: host.out,
      digests: { own: () => digest(host.name), table: () => 0, of: digest },
      lifetimeLeftMs: (now) => leaseEnd(now) - now,
      lifetimeMs: () => LEASE_MS,
      incarnation: () => host.incarnation,
      hasPendingFailover: () => host.isTakingOver,
      pulseKey: host.pulse?.key,
    });
    const own = this.member(host, 'alive').meta.segments;
    host.watch.segmentsChanged(own, host.members, this.clock(host));
    this.#settle(host);
  }

  #newPulse(host: Host): PulseModel {
    const { name, life } = host;
    const pulse = new PulseModel({
      key: `${name} ${life}` as PulseKey,
      settings: this.settings,
      clock: () => this.clock(host),
      send: ({ to }, segment, beat) => this.#sendPulse(host, this.#at_(to), segment, beat),
      onNews: () => {
        this.#hearPulses(host);
        host.watch.advance(this.clock(host));
        this.#settle(host);
      },
    });
    this.#beat(host, pulse);
    return pulse;
  }

  #beat(host: Host, pulse: PulseModel): void {
    const soonest = this.now + (host.state === 'paused' ? 1 : 0);
    this.#at(Math.max(soonest, pulse.nextAt() + host.hiddenMs), () => {
      if (host.pulse !== pulse || host.state === 'off') return;
      if (host.state === 'running') pulse.fire();
      this.#beat(host, pulse);
    });
  }

  #sendPulse(from: Host, to: Host | undefined, segment: SegmentKey, beat: PulseBeat): void {
    if (to === undefined || to.state === 'off' || this.random() < this.loss) return;
    const path = { from: from.name, to: to.name, segment, tcp: false };
    if (!this.passes(path)) return;
    const { pulse } = from;
    this.#at(this.now + this.#latency() + this.keepsBack(path), () => {
      if (pulse !== undefined && to.state === 'running')
        to.pulse?.arrived(from.name, segment, pulse.key, beat);
    });
  }

  /** What came before comes first. */
  #hearPulses(host: Host): void {
    const pulses = host.pulse?.take();
    if (pulses === undefined) return;
    host.watch.setPulseDue(pulses.dueAt);
    host.watch.detectStall(this.clock(host));
    for (const heard of pulses.updates) host.watch.recordPulse(heard);
  }

  /** Carries out the effects that the host asks for, and sets its timer. */
  #settle(host: Host): void {
    const { watch, out } = host;
    for (const effect of out) this.#carry(host, effect);
    out.length = 0;
    for (const event of watch.takeEvents()) this.events.push({ at: this.now, host: host.name, ...event });
    // Adding and subtracting the hidden time causes rounding errors.
    const deadline = watch.deadline() + host.hiddenMs + (host.hiddenMs > 0 ? 1e-6 : 0);
    if (deadline >= host.timerAt) return;
    host.timerAt = deadline;
    const { life } = host;
    this.#at(Math.max(this.now, deadline) + this.random() * this.jitterMs, () => {
      if (host.life !== life || host.timerAt !== deadline) return;
      host.timerAt = Number.POSITIVE_INFINITY;
      if (host.state !== 'running') return;
      this.#hearPulses(host);
      host.watch.advance(this.clock(host));
      host.watch.checkInvariants();
      this.#settle(host);
    });
  }

  #carry(host: Host, effect: Effect): void {
    switch (effect.kind) {
      case 'send': {
        assert.ok(effect.segment);
        this.#transmit(host, this.#at_(effect.to), effect.segment, effect.message);
        return;
      }
      case 'reply': {
        const opener = this.hosts[effect.connectionId];
        const segment = 'segment' in effect.message ? effect.message.segment : undefined;
        if (opener === undefined || segment === undefined) return;
        this.#stream(host, opener, segment, effect.message, host.index);
        return;
      }
      case 'watch-send': {
        const peer = this.#named(effect.peer);
        if (!host.connections.has(connectionKey(peer, effect.segment))) return;
        this.#stream(host, peer, effect.segment, effect.message, host.index);
        return;
      }
      case 'watch-open':
        return this.#connect(host, this.#named(effect.peer), effect.segment);
      case 'watch-close':
        host.connections.delete(connectionKey(this.#named(effect.peer), effect.segment));
        return;
      case 'ask-reference': {
        if (!this.reference || !this.referencePasses(host.name, effect.segment)) return;
        if (this.random() < this.loss || this.random() < this.loss) return;
        this.#deliver(host, this.#latency() * 2, () =>
          host.watch.recordGatewayPacket(effect.segment, true, this.clock(host)),
        );
        return;
      }
      case 'exchange':
        return this.#exchange(host, this.#at_(effect.with));
      case 'report':
        this.reports.push({ at: this.now, host: host.name, ...effect.report });
        return;
      case 'pulse':
        return host.pulse?.set(effect.segment, effect.neighbours);
      case 'grants-changed':
      case 'persist':
      case 'members-changed':
        return;
    }
  }

  // --- the network ----------------------------------------------------------------------------------------------

  #transmit(from: Host, to: Host | undefined, segment: SegmentKey, message: Carried): void {
    this.sent += 1;
    if (to === undefined || to.state === 'off' || this.random() < this.loss) return;
    if (!this.passes({ from: from.name, to: to.name, segment, tcp: false })) return;
    this.#deliver(to, this.#latency(), () => this.#receive(from, to, segment, message));
  }

  #receive(from: Host, to: Host, segment: SegmentKey, message: Carried): void {
    const now = this.clock(to);
    if (message.kind === 'heartbeat') {
      to.watch.receiveHeartbeat(
        message,
        { ip: ipOf(from.index, segment), port: PORT },
        segment,
        undefined,
        now,
      );
      return;
    }
    to.watch.recordPacket(from.name, segment, now);
    switch (message.kind) {
      case 'ping-request': {
        const target = this.#at_(message.targetEndpoint);
        const probe = { kind: 'probe', for: message.from, seq: message.seq, from: to.name } as const;
        return this.#transmit(to, target, segment, probe);
      }
      case 'probe':
        return this.#transmit(to, from, segment, { ...message, kind: 'probe-answer' });
      case 'probe-answer':
        return this.#transmit(to, this.#named(message.for), segment, {
          kind: 'ack',
          from: to.name,
          seq: message.seq,
          updates: [],
        });
      case 'ack':
        assert.equal(to.watch.receiveAck(message.seq, now), true);
        return;
      case 'pulse-key':
        // An lbd without support for pulses refuses it.
        return to.pulse === undefined ? undefined : to.watch.receivePulseKey(message, segment);
    }
  }

  #stream(from: Host, to: Host, segment: SegmentKey, message: Message, connection: number): void {
    if (message.kind !== 'heartbeat' || to.state === 'off') return;
    const path = { from: from.name, to: to.name, segment, tcp: true };
    if (!this.passes(path)) return;
    const retransmissionMs = this.random() < this.loss ? 200 : 0;
    this.#deliver(to, this.#latency() + retransmissionMs + this.keepsBack(path), () => {
      const endpoint = { ip: ipOf(from.index, segment), port: PORT };
      to.watch.receiveHeartbeat(message, endpoint, segment, connection, this.clock(to));
    });
  }

  #connect(from: Host, to: Host, segment: SegmentKey): void {
    const path = { from: from.name, to: to.name, segment, tcp: true };
    const back = { from: to.name, to: from.name, segment, tcp: true };
    const { life } = from;
    this.#at(this.now + this.#latency() * 2, () => {
      const reached = to.state !== 'off' && this.passes(path) && this.passes(back);
      const how = reached && to.state === 'process-gone' ? 'rst' : 'timeout';
      if (reached && to.state !== 'process-gone') {
        this.#deliver(from, 0, () => {
          from.connections.add(connectionKey(to, segment));
          from.watch.watchOpened(to.name, segment, this.clock(from));
        });
        return;
      }
      this.#at(this.now + (how === 'timeout' ? 1_000 : 0), () => {
        if (from.life !== life) return;
        this.#deliver(from, 0, () => from.watch.watchClosed(to.name, segment, how, this.clock(from)));
      });
    });
  }

  #end(from: Host, to: Host, how: CloseReason): void {
    for (const segment of this.#segments) {
      if (!from.connections.delete(connectionKey(to, segment))) continue;
      if (!this.passes({ from: to.name, to: from.name, segment, tcp: true })) continue;
      this.#deliver(from, this.#latency(), () =>
        from.watch.watchClosed(to.name, segment, how, this.clock(from)),
      );
    }
  }

  #exchange(from: Host, to: Host | undefined): void {
    if (to === undefined || to.state !== 'running') return;
    this.#deliver(from, this.#latency() * 3, () => {
      for (const { name } of this.hosts) {
        const [mine, theirs] = [from.records.get(name), to.records.get(name)];
        if (mine === undefined || theirs === undefined) continue;
        const newer = mine.version > theirs.version ? mine : theirs;
        from.records.set(name, newer);
        to.records.set(name, newer);
      }
    });
  }

  #deliver(to: Host, inMs: number, deliver: () => void): void {
    const { life } = to;
    const run = () => {
      if (to.life !== life) return;
      if (to.state === 'paused') {
        to.waiting.push(deliver);
        return;
      }
      if (to.state !== 'running') return;
      this.#hearPulses(to);
      deliver();
      this.#settle(to);
    };
    this.#at(this.now + inMs, run);
  }

  #latency(): number {
    const [from, to] = this.#latencyMs;
    return from + this.random() * (to - from);
  }

  #at_({ ip }: Endpoint): Host | undefined {
    return this.hosts[Number(ip.slice(ip.lastIndexOf('.') + 1)) - 1];
  }

  #named(name: MemberName): Host {
    const host = this.hosts[Number(name.slice('host-'.length))];
    assert.ok(host);
    return host;
  }

  #at(at: number, run: () => void): void {
    this.#queue.at(at, () => {
      this.#still = this.now > this.#ranAt ? 0 : this.#still + 1;
      this.#ranAt = this.now;
      assert.ok(this.#still < STILL_LIMIT, 'it stands still');
      run();
    });
  }
}

function connectionKey(peer: Host, segment: SegmentKey): string {
  return `${peer.name} ${segment}`;
}

function ipOf(index: number, segment: SegmentKey): Ip {
  return `${segment.slice(0, segment.lastIndexOf('.'))}.${index + 1}` as Ip;
}
