import type { Effect, Report } from '../../../src/election/effects.ts';
import { Swim } from '../../../src/election/membership/swim.ts';
import { type ElectionSettings, PROFILES } from '../../../src/election/settings.ts';
import type {
  Endpoint,
  MemberFailure,
  MemberMeta,
  MemberName,
  MemberState,
} from '../../../src/election/types.ts';
import { CAPABILITY } from '../../../src/election/wire/capability.ts';
import type { Message } from '../../../src/election/wire/message.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { type Random, seededRandom } from '../../../src/lib/prng.ts';
import { after, type Instant, instant, NEVER } from '../../../src/lib/time.ts';
import { NO_FACTS } from '../../../src/placement/facts/facts.ts';
import { EventQueue } from '../../sim/support/event-queue.ts';

/** Some `Swim`s on one virtual clock, and a network that delays, loses and blocks packets. */

export type Host = {
  readonly name: MemberName;
  readonly endpoint: Endpoint;
  swim: Swim;
  out: Effect[];
  up: boolean;
  /** The host is paused until then; packets that arrive meanwhile wait in its socket. */
  pausedUntil: Instant;
  timerAt: Instant;
  readonly reports: Report[];
  readonly inbox: (() => void)[];
};

export class SwimNetwork {
  readonly hosts: Host[] = [];
  readonly settings: ElectionSettings;
  readonly random: Random;
  loss = 0;
  /** Whether packets and connections get from one host to another. */
  passes: (from: Host, to: Host) => boolean = () => true;
  tcpPasses: (from: Host, to: Host) => boolean = (from, to) => this.passes(from, to) && this.passes(to, from);
  packets = 0;
  exchanges = 0;
  keepReports = true;
  /** Encodes and decodes each packet, as on a real network. */
  wire: (message: Message) => Message = (message) => message;
  readonly #byEndpoint = new Map<string, Host>();
  readonly #events = new EventQueue();

  constructor(seed: number, settings: Partial<ElectionSettings> = {}) {
    this.settings = { ...PROFILES.lan, ...settings };
    this.random = seededRandom(seed);
  }

  get now(): Instant {
    return instant(this.#events.now);
  }

  add(name: string, options: { readonly ip?: string; readonly incarnation?: number } = {}): Host {
    const number = this.hosts.length + 1;
    const ip = options.ip ?? `10.0.${number >> 8}.${number & 255}`;
    const endpoint = { ip: ip as Ip, port: 7946 };
    const out: Effect[] = [];
    const swim = this.#swim(name as MemberName, endpoint, options.incarnation ?? 1, out);
    const host: Host = {
      name: name as MemberName,
      endpoint,
      swim,
      out,
      up: true,
      pausedUntil: this.now,
      timerAt: NEVER,
      reports: [],
      inbox: [],
    };
    this.hosts.push(host);
    this.#byEndpoint.set(endpoint.ip, host);
    return host;
  }

  /** `count` hosts that know each other from the start. */
  joined(count: number): Host[] {
    for (let index = 0; index < count; index++) this.add(`host-${index}`);
    const everybody = this.hosts.flatMap(({ swim }) => swim.state(this.now));
    for (const host of this.hosts) this.act(host, () => host.swim.merge(everybody, this.now));
    return this.hosts;
  }

  restart(host: Host, incarnation: number): void {
    host.out = [];
    host.swim = this.#swim(host.name, host.endpoint, incarnation, host.out);
    host.up = true;
    host.timerAt = NEVER;
  }

  /** Runs an action on the Swim of a host and carries out the effects. */
  act(host: Host, action: () => void): void {
    if (!host.up) return;
    action();
    this.#carryOut(host);
  }

  pause(host: Host, ms: number): void {
    host.pausedUntil = after(this.now, ms);
    this.#events.in(ms, () => {
      // The host reads packets queued in its socket before its timers run.
      for (const deliver of host.inbox.splice(0)) this.act(host, deliver);
      this.act(host, () => host.swim.advance(this.now));
    });
  }

  run(ms: number): void {
    this.runUntil(() => false, ms);
  }

  /** Runs until `done`, checked every `everyMs`. Returns the time it took, or NaN if that is more than `ms`. */
  runUntil(done: () => boolean, ms: number, everyMs = ms): number {
    const start = this.now;
    const end = after(start, ms);
    for (let mark = after(start, everyMs); ; mark = after(mark, everyMs)) {
      const stop = mark < end ? mark : end;
      this.#events.runUntil(stop);
      if (done()) return this.now - start;
      if (stop >= end) return Number.NaN;
    }
  }

  /** Whether all running hosts have `subject` in that state. */
  allHold(subject: Host, state: MemberState, among: readonly Host[] = this.hosts): boolean {
    return among.every(
      (host) => !host.up || host === subject || host.swim.member(subject.name)?.state === state,
    );
  }

  converged(among: readonly Host[] = this.hosts): boolean {
    return among.every((host) => this.allHold(host, 'alive', among));
  }

  reported(kind: Report['kind']): number {
    return this.hosts.reduce((sum, host) => sum + host.reports.filter((r) => r.kind === kind).length, 0);
  }

  silence(lastSeenAt: Instant): MemberFailure {
    return { why: 'silent', lastSeenAt, lifetimeEndsAt: after(this.now, 10_000) };
  }

  #swim(name: MemberName, endpoint: Endpoint, incarnation: number, out: Effect[]): Swim {
    const random = seededRandom(Math.floor(this.random() * 2 ** 32));
    const { settings, now } = this;
    return new Swim({ name, meta: metaAt(endpoint), incarnation, settings, random, out, now });
  }

  #carryOut(host: Host): void {
    for (const effect of host.out.splice(0)) {
      switch (effect.kind) {
        case 'send':
          this.#deliver(host, effect.to, effect.message);
          break;
        case 'exchange':
          this.#exchange(host, effect.with);
          break;
        case 'report':
          if (this.keepReports) host.reports.push(effect.report);
          break;
        default:
      }
    }
    const deadline = host.swim.deadline();
    if (deadline < host.timerAt) this.#setTimer(host, deadline);
  }

  #setTimer(host: Host, at: Instant): void {
    host.timerAt = at;
    this.#events.in(at - this.now, () => {
      if (host.timerAt !== at) return;
      host.timerAt = NEVER;
      if (this.now < host.pausedUntil) return;
      this.act(host, () => host.swim.advance(this.now));
    });
  }

  #deliver(from: Host, to: Endpoint, message: Message): void {
    this.packets += 1;
    const received = this.wire(message);
    const target = this.#byEndpoint.get(to.ip);
    if (target === undefined || this.random() < this.loss || !this.passes(from, target)) return;
    this.#at(target, 0.1 + this.random(), () => {
      switch (received.kind) {
        case 'ping':
        case 'ping-request':
        case 'ack':
        case 'nack':
        case 'gossip':
          target.swim.receive(received, from.endpoint, this.now);
          break;
        default:
      }
    });
  }

  #exchange(from: Host, to: Endpoint): void {
    this.exchanges += 1;
    const target = this.#byEndpoint.get(to.ip);
    if (target === undefined || target === from || !this.tcpPasses(from, target)) return;
    const ours = from.swim.state(this.now);
    this.#at(target, 2, () => {
      target.swim.merge(ours, this.now, from.name);
      const theirs = target.swim.state(this.now);
      this.#at(from, 1, () => from.swim.merge(theirs, this.now, target.name));
    });
  }

  #at(host: Host, ms: number, action: () => void): void {
    this.#events.in(ms, () => {
      if (!host.up) return;
      if (this.now < host.pausedUntil) host.inbox.push(action);
      else this.act(host, action);
    });
  }
}

export function metaAt(endpoint: Endpoint, more: Partial<MemberMeta> = {}): MemberMeta {
  return {
    endpoint,
    node: 'node',
    version: '1.0.0',
    segments: [],
    drained: false,
    weight: 100,
    configDigest: '00000000',
    capability: CAPABILITY,
    facts: NO_FACTS,
    lifetimeMs: 10_000,
    ...more,
  };
}
