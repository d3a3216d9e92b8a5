import type { Random } from '../../../src/lib/prng.ts';
import type { EventQueue } from './event-queue.ts';

/** One switched segment with loss and delay. Ports may fail in one or both directions, and groups of ports may be partitioned. */

export type PortId = number;

type Port = {
  up: boolean;
  /** Frames from the segment reach it. */
  hears: boolean;
  /** Its frames reach the segment. */
  speaks: boolean;
  /** Frames reach only ports of the same group, which models a partition. */
  group: number;
};

/** The power state of a machine. A paused machine resumes where it was. */
export type Power = 'on' | 'paused' | 'off';

export type StreamOptions = {
  readonly fail?: () => void;
  readonly timeoutMs?: number;
  /** The power state of the sender, whose kernel retransmits while it runs. */
  readonly power?: () => Power;
};

export type LanSettings = {
  /** One way, milliseconds: `latencyMs` plus an exponential tail of `jitterMs`. */
  readonly latencyMs: number;
  readonly jitterMs: number;
  readonly loss: number;
  readonly duplication: number;
  /** The share of packets that take up to ten times as long, so that later ones overtake them. */
  readonly reordering: number;
};

export const QUIET_LAN: LanSettings = {
  latencyMs: 0.1,
  jitterMs: 0.05,
  loss: 0,
  duplication: 0.001,
  reordering: 0.001,
};

const RETRANSMIT_MS = 200;
const MAX_RETRANSMIT_MS = 3_200;

export class Lan {
  settings: LanSettings;
  readonly #queue: EventQueue;
  readonly #random: Random;
  readonly #ports: Port[] = [];
  /** Pairs of ports between which gossip is blocked while other frames pass: `from * 65,536 + to`. */
  readonly #blocked = new Set<number>();
  /** Pairs of ports between which no frame passes, as between protected ports of a switch. */
  readonly #cut = new Set<number>();
  /** Called when it changes which ports reach each other. */
  onChange: (port: PortId | undefined) => void = () => {};

  constructor(queue: EventQueue, random: Random, settings: LanSettings = QUIET_LAN) {
    this.#queue = queue;
    this.#random = random;
    this.settings = settings;
  }

  addPort(): PortId {
    this.#ports.push({ up: true, hears: true, speaks: true, group: 0 });
    return this.#ports.length - 1;
  }

  setPort(id: PortId, change: Partial<Port>): void {
    Object.assign(this.#port(id), change);
    this.onChange(id);
  }

  /** Blocks gossip one way; frames still pass. */
  block(from: PortId, to: PortId): void {
    this.#blocked.add(from * 65_536 + to);
  }

  unblock(from: PortId, to: PortId): void {
    this.#blocked.delete(from * 65_536 + to);
  }

  /** Drops all frames one way, or lets them pass again. */
  setCut(from: PortId, to: PortId, isCut: boolean): void {
    if (isCut) this.#cut.add(from * 65_536 + to);
    else this.#cut.delete(from * 65_536 + to);
    this.onChange(undefined);
  }

  /** Whether the port carries frames both ways. */
  isIntact(id: PortId): boolean {
    const { up, hears, speaks } = this.#port(id);
    return up && hears && speaks;
  }

  hears(id: PortId): boolean {
    return this.#port(id).up && this.#port(id).hears;
  }

  /** Whether both are on the same side of a cut. */
  areTogether(one: PortId, other: PortId): boolean {
    return this.#port(one).group === this.#port(other).group;
  }

  /** Whether a frame from one port reaches the other. */
  passes(from: PortId, to: PortId): boolean {
    if (this.#cut.size > 0 && this.#cut.has(from * 65_536 + to)) return false;
    const sender = this.#port(from);
    const receiver = this.#port(to);
    return sender.up && receiver.up && sender.speaks && receiver.hears && sender.group === receiver.group;
  }

  /** Whether gossip from one port reaches the other. */
  carriesGossip(from: PortId, to: PortId): boolean {
    return this.passes(from, to) && !this.#blocked.has(from * 65_536 + to);
  }

  /** A datagram or unicast frame: delivered once, twice or never. */
  send(from: PortId, to: PortId, deliver: () => void, isGossip = true): void {
    const { loss, duplication } = this.settings;
    if (loss > 0 && this.#random() < loss) return;
    if (isGossip && this.#blocked.size > 0 && this.#blocked.has(from * 65_536 + to)) return;
    if (!this.passes(from, to)) return;
    this.#queue.in(this.#delay(), deliver);
    if (duplication > 0 && this.#random() < duplication) this.#queue.in(this.#delay(), deliver);
  }

  /** A frame to everybody; `deliver` is called once and asks `passes()` for each port itself. */
  broadcast(deliver: () => void): void {
    this.#queue.in(this.#delay(), deliver);
  }

  /** Whether this copy of a broadcast frame is lost on its way to one port. */
  losesCopy(): boolean {
    return this.settings.loss > 0 && this.#random() < this.settings.loss;
  }

  /**
   * Sends a TCP segment, and retransmits it until it arrives. After `timeoutMs` it calls `fail` instead. `isOpen` says
   * whether both ends still have the connection.
   */
  stream(from: PortId, to: PortId, deliver: () => void, options: StreamOptions = {}): void {
    const { fail, timeoutMs = 15_000, power = () => 'on' } = options;
    const startedAt = this.#queue.now;
    const attempt = (retransmitMs: number): void => {
      if (power() === 'off') return;
      if (power() === 'paused') return this.#queue.in(retransmitMs, () => attempt(retransmitMs));
      const lost = this.settings.loss > 0 && this.#random() < this.settings.loss * 2;
      const isBlocked =
        this.#blocked.size > 0 &&
        (this.#blocked.has(from * 65_536 + to) || this.#blocked.has(to * 65_536 + from));
      if (!lost && !isBlocked && this.passes(from, to) && this.passes(to, from)) {
        this.#queue.in(this.#delay(), deliver);
      } else if (this.#queue.now - startedAt > timeoutMs) fail?.();
      else this.#queue.in(retransmitMs, () => attempt(Math.min(MAX_RETRANSMIT_MS, 2 * retransmitMs)));
    };
    attempt(RETRANSMIT_MS);
  }

  #delay(): number {
    const { latencyMs, jitterMs, reordering } = this.settings;
    const delay = latencyMs - jitterMs * Math.log(1 - this.#random());
    if (reordering > 0 && this.#random() < reordering) return delay * (1 + 9 * this.#random());
    return delay;
  }

  #port(id: PortId): Port {
    const port = this.#ports[id];
    if (port === undefined) throw new Error(`there is no port ${id}`);
    return port;
  }
}
