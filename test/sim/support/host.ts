import type { Endpoint, PersistentState, PulseKey } from '../../../src/election/types.ts';
import type { Message } from '../../../src/election/wire/message.ts';
import type { ArpNdpSender } from '../../../src/iface/wire/arp-ndp-sender.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { ipFromNumber } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { type Instant, instant } from '../../../src/lib/time.ts';
import type { PulseBeat } from '../../support/pulse-model.ts';
import { SimKernel } from './kernel.ts';
import type { PortId, Power } from './lan.ts';
import { HOSTS_FROM, type Link, NIC_INDEX } from './lan-plan.ts';
import { type LabelCopy, NO_LABELS } from './node-labels.ts';
import { SimProcess, type SimProcessOptions } from './process.ts';
import type { Frame, Plan, World } from './world.ts';

export type SimHostOptions = SimProcessOptions;

const PORT = 7946;
/** The kernel queues this many packets for a paused process, and drops the rest. */
const SOCKET_BUFFER_PACKETS = 256;
const ARP_ANSWER_MS = 0.02;
/** The longest uptime of a host when the simulation begins. Uptimes are random, so that clocks differ. */
const UPTIME_MS = 1e9;
/** The largest drift of a clock that is not synchronized. */
const DRIFT = 1e-4;

/** A machine: its kernel and NIC, and lbd while that runs. */
export class SimHost {
  readonly index: number;
  readonly name: string;
  readonly ip: Ip;
  readonly mac: Mac;
  /** On the segment that carries the Services' addresses. */
  readonly port: PortId;
  readonly managementPort: PortId | undefined;
  readonly managementIp: Ip;
  readonly managementMac: Mac;
  readonly #endpoint: Endpoint;
  readonly #managementEndpoint: Endpoint;
  readonly kernel: SimKernel;
  readonly world: World;
  process: SimProcess | undefined;
  /** Another program on this host that receives each frame. */
  listener: ((frame: Frame) => void) | undefined;
  /** The plan as this host last learnt it. A restarted process gets it as well. */
  plan: Plan;
  /** Its copy of the Nodes' labels, which is saved like the plan. */
  #labels = NO_LABELS;
  #hasApi = true;
  readonly #options: SimHostOptions;
  #power: Power = 'on';
  #isStopped = false;
  readonly #unplugged = new Set<Link>();
  #isFiltered: (ip: Ip) => boolean = () => false;
  /** What the clock showed when the simulation began, minus the pauses that a virtual machine did not notice. */
  #clockFrom: number;
  readonly #clockRate: number;
  #pausedAt = 0;
  #pausedAtClock = instant(0);
  /** How long the last pause of its process lasted; 0 if the host's clock did not show it. */
  pausedMs = 0;
  /** How long the last pause lasted, if the host's clock did not show it; else 0. */
  unseenPauseMs = 0;
  #waiting: (() => void)[] = [];
  #waitingPackets = 0;
  /** The saved state, which survives the process. */
  #disk: PersistentState | undefined;

  constructor(world: World, index: number, options: SimHostOptions) {
    this.world = world;
    this.index = index;
    this.name = `h${index}`;
    this.ip = ipFromNumber('v4', BigInt(HOSTS_FROM.data + index));
    this.managementIp = ipFromNumber('v4', BigInt(HOSTS_FROM.management + index));
    this.#endpoint = { ip: this.ip, port: PORT };
    this.#managementEndpoint = { ip: this.managementIp, port: PORT };
    this.mac = `02:00:00:00:${hex(index >> 8)}:${hex(index & 255)}` as Mac;
    this.managementMac = `02:00:00:01:${hex(index >> 8)}:${hex(index & 255)}` as Mac;
    this.port = world.lan.addPort();
    this.managementPort = world.management?.addPort();
    this.#clockFrom = UPTIME_MS * world.random();
    this.#clockRate = 1 + DRIFT * (2 * world.random() - 1);
    this.#options = options;
    this.plan = world.plan();
    this.kernel = new SimKernel({
      queue: world.queue,
      random: world.random,
      clock: () => this.clock(),
      simTime: (at) => this.simTime(at),
      isUp: () => this.isUp,
      onChange: (ip) => world.answersChanged(this, ip),
      onProgram: (request, isKnown) => world.invariants.programmed(this, request, isKnown),
      notify: (present, gone) => this.toProcess(() => this.process?.kernelChanged(present, gone)),
    });
  }

  /** The host's own monotonic clock. */
  clock(): Instant {
    return instant(this.#clockFrom + this.world.queue.now * this.#clockRate);
  }

  /** Converts an instant of the host's clock to the time of the simulation. */
  simTime(at: Instant): number {
    return (at - this.#clockFrom) / this.#clockRate;
  }

  get power(): Power {
    return this.#power;
  }

  get isUp(): boolean {
    return this.#power === 'on';
  }

  /** Runs and is not paused. */
  get isRunning(): boolean {
    return this.#power === 'on' && !this.#isStopped && this.process !== undefined;
  }

  portOn(link: Link): PortId {
    if (link === 'data') return this.port;
    if (this.managementPort === undefined) throw new Error(`${this.name} has no NIC for management`);
    return this.managementPort;
  }

  endpointOn(link: Link): Endpoint {
    return link === 'data' ? this.#endpoint : this.#managementEndpoint;
  }

  /** The carrier of the NIC that has the Services' addresses, as its kernel shows it. */
  get hasCarrier(): boolean {
    return this.hasCarrierOn('data');
  }

  hasCarrierOn(link: Link): boolean {
    return !this.#unplugged.has(link);
  }

  /** Pulls or plugs the cable, which the kernel notices. For a port that fails behind a switch, use `lan.setPort()`. */
  setCarrier(hasCarrier: boolean, link: Link = 'data'): void {
    if (hasCarrier) this.#unplugged.delete(link);
    else this.#unplugged.add(link);
    this.world.lanOf(link).setPort(this.portOn(link), { up: hasCarrier });
    if (!hasCarrier) this.world.invariants.carrierLost();
    this.toProcess(() => this.process?.hostChanged());
  }

  answersFor(ip: Ip): boolean {
    return this.#power === 'on' && this.kernel.has(ip) && !this.#isFiltered(ip);
  }

  /** The host stops answering ARP for these VIPs, as with a filter in its kernel or switch port. lbd there cannot notice that. */
  filter(isFiltered: (ip: Ip) => boolean): void {
    this.#isFiltered = isFiltered;
    this.world.noteChange(this);
    this.#allChanged();
  }

  save(state: PersistentState): void {
    this.#disk = state;
  }

  /** The state directory is lost, or was not written in time. */
  forget(): void {
    this.#disk = undefined;
  }

  /** Starts lbd; `seeds` are hosts that it knows by configuration. */
  start(seeds: readonly SimHost[]): void {
    if (this.process !== undefined || this.#power !== 'on') throw new Error(`${this.name} cannot start lbd`);
    // The copy lists the claims, so it keeps no reference to the process that saved them.
    const restored = this.#disk && { ...this.#disk };
    this.process = new SimProcess(this, this.#options, restored, seeds);
    this.world.invariants.started(this);
    this.process.start();
  }

  /** Kills lbd. The kernel keeps the addresses and closes lbd's connections. */
  kill(): void {
    this.process?.end('killed');
    this.process = undefined;
    this.#isStopped = false;
    this.#waiting = [];
    this.#waitingPackets = 0;
  }

  /** Stops lbd for a restart. The addresses stay in the kernel for the next process. */
  stopForRestart(): void {
    this.process?.farewell('restarting');
    this.kill();
  }

  /** Pauses the process while the kernel keeps running, like SIGSTOP or a long garbage collection. */
  stopProcess(): void {
    this.#pausedAt = this.world.now;
    this.#pausedAtClock = this.clock();
    this.#isStopped = true;
  }

  continueProcess(): void {
    this.pausedMs = this.world.now - this.#pausedAt;
    this.#isStopped = false;
    this.#wake();
  }

  /** The whole machine stops, kernel and all. */
  pause(): void {
    this.#power = 'paused';
    this.#pausedAt = this.world.now;
    this.#pausedAtClock = this.clock();
    this.#allChanged();
  }

  /** @param clockNotices whether the machine's clock shows how long it was. */
  resume(clockNotices: boolean): void {
    if (!clockNotices) this.#clockFrom -= (this.world.now - this.#pausedAt) * this.#clockRate;
    this.#power = 'on';
    this.world.noteChange(this);
    // If its own clock does not show the pause, the host learns of it only from a peer.
    this.pausedMs = clockNotices ? this.world.now - this.#pausedAt : 0;
    this.unseenPauseMs = clockNotices ? 0 : this.world.now - this.#pausedAt;
    if (this.isRunning) this.world.invariants.woke(this);
    this.kernel.resumed();
    this.#allChanged();
    this.#wake();
  }

  powerOff(): void {
    this.process?.end('vanished');
    this.process = undefined;
    this.#waiting = [];
    this.#waitingPackets = 0;
    this.#isStopped = false;
    const ips = [...this.kernel.addresses()];
    this.#power = 'off';
    this.kernel.clear();
    for (const ip of ips) this.world.answersChanged(this, ip);
  }

  powerOn(): void {
    this.#power = 'on';
  }

  /** The host receives an update of the Services from the API server. */
  planned(plan: Plan): void {
    if (!this.#hasApi || plan.version < this.plan.version) return;
    this.plan = plan;
    this.#viewChanged();
  }

  /** The host receives an update of the Nodes from the API server. */
  labelled(copy: LabelCopy): void {
    if (!this.#hasApi || copy.version < this.#labels.version) return;
    this.#labels = copy;
    this.#viewChanged();
  }

  /** Without the API server, the host gets no updates and knows that. With it, the host catches up at once. */
  setApi(hasApi: boolean): void {
    this.#hasApi = hasApi;
    if (hasApi) [this.plan, this.#labels] = [this.world.plan(), this.world.labels];
    this.#viewChanged();
  }

  /** The saved labels are lost, or were never written. */
  forgetLabels(): void {
    this.#labels = NO_LABELS;
  }

  /** What lbd on this host knows of the cluster. */
  view(): Plan {
    const { electionInput } = this.plan;
    const isFresh = electionInput.isFresh && this.#hasApi;
    const nodeRules = { ...electionInput.nodeRules, labels: this.#labels.labels };
    return { ...this.plan, electionInput: { ...electionInput, isFresh, nodeRules } };
  }

  #viewChanged(): void {
    const view = this.view();
    this.toProcess(() => this.process?.planned(view));
  }

  /** Runs `task` in the process: now, or when the process resumes. */
  toProcess(task: () => void): void {
    if (this.process === undefined || this.#power === 'off') return;
    if (this.#power === 'on' && !this.#isStopped) task();
    else this.#waiting.push(task);
  }

  /** Like `toProcess()`, for packets: the queue of a paused process is limited. */
  #packetToProcess(task: () => void): void {
    if (this.isRunning) return task();
    if (this.#waitingPackets >= SOCKET_BUFFER_PACKETS) return;
    this.#waitingPackets += 1;
    this.toProcess(task);
  }

  /** A datagram reaches the NIC. A paused machine loses it. */
  deliver(task: () => void): void {
    if (this.#power === 'on') this.toProcess(task);
  }

  /** `claim` is what the frame claims; a broadcast reaches many hosts with the same. */
  receive(frame: Frame, claim = claimOf(frame)): void {
    if (this.#power !== 'on') return;
    this.world.queue.note(this.index);
    if (
      frame.kind === 'ask' &&
      (this.answersFor(frame.ip) || (frame.ip === this.ip && !this.world.isVipNetwork))
    ) {
      const answer: Frame = {
        kind: 'tell',
        ip: frame.ip,
        senderIp: frame.ip,
        senderMac: this.mac,
        to: frame.senderMac,
      };
      this.world.queue.in(ARP_ANSWER_MS, () => this.world.transmit(this, answer));
    }
    this.listener?.(frame);
    const { process } = this;
    if (process === undefined || frame.isRoutine) return;
    if (this.isRunning) process.claimHeard(NIC_INDEX, claim);
    else if (process.isInterestedIn(claim))
      this.#packetToProcess(() => this.process?.claimHeard(NIC_INDEX, claim));
  }

  /** A gossip message arrives. The process gets it when it runs; a datagram has the time of its arrival. */
  take(
    message: Message,
    from: SimHost,
    link: Link,
    connection: number | undefined,
    sentAt: number,
    arrivedAt = this.clock(),
  ): void {
    if (this.isRunning) {
      this.world.invariants.heard(this, from, sentAt, link);
      this.process?.message(
        message,
        from,
        link,
        connection,
        connection === undefined ? arrivedAt : undefined,
      );
    } else if (this.#power === 'on')
      this.#packetToProcess(() => this.take(message, from, link, connection, sentAt, arrivedAt));
  }

  /** Like `take()`, for a heartbeat. */
  takePulse(key: PulseKey, pulse: PulseBeat, from: SimHost, link: Link, sentAt: number): void {
    if (this.isRunning) {
      if (this.process?.pulseHeard(from, link, key, pulse))
        this.world.invariants.heard(this, from, sentAt, link);
    } else if (this.#power === 'on')
      this.#packetToProcess(() => this.takePulse(key, pulse, from, link, sentAt));
  }

  #wake(): void {
    if (!this.isRunning) return;
    this.world.invariants.woke(this);
    const { process } = this;
    // The event loop may go on with its timers, and has then read nothing since the pause began.
    const isTimerFirst = this.world.random() < 0.5;
    if (isTimerFirst) process?.timePassed(this.#pausedAtClock);
    const waiting = this.#waiting;
    this.#waiting = [];
    this.#waitingPackets = 0;
    for (const task of waiting) if (this.process === process) task();
    if (!isTimerFirst && this.process === process) process?.timePassed();
  }

  #allChanged(): void {
    for (const ip of this.kernel.addresses()) this.world.answersChanged(this, ip);
  }
}

export function claimOf({ kind, ip, senderIp, senderMac: mac, to }: Frame): ArpNdpSender {
  if (kind === 'ask')
    return senderIp === undefined
      ? { ip, mac, kind: 'wants' }
      : { ip: senderIp, mac, kind: 'has', asksFor: ip };
  return { ip, mac, kind: 'has', ...(to === undefined ? {} : { isReply: true }) };
}

function hex(value: number): string {
  return value.toString(16).padStart(2, '0');
}
