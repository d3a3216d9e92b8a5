import type { Acquisition, VipStateOnHost } from '../../src/election/types.ts';
import { buildHostView, type HostView, hasLbdTag } from '../../src/iface/host/nic-selection.ts';
import { frameCount } from '../../src/iface/layer2/announcing.ts';
import type {
  Effect,
  Event,
  Layer2Settings,
  Report,
  VipOutcome,
  VipRequest,
} from '../../src/iface/layer2/layer2-types.ts';
import { Layer2Vips } from '../../src/iface/layer2/layer2-vips.ts';
import {
  IFA_F_NODAD,
  IFA_F_NOPREFIXROUTE,
  IFA_F_SECONDARY,
} from '../../src/iface/netlink/netlink-constants.ts';
import type { Precedence } from '../../src/iface/probing/address-probes.ts';
import {
  type DesiredAddress,
  type IfIndex,
  type KernelAddress,
  type KernelRoute,
  LBD_PROTOCOL,
  type Link,
  type MemberDaemonState,
  type ProbeCandidate,
} from '../../src/iface/types.ts';
import type { ArpNdpSender } from '../../src/iface/wire/arp-ndp-sender.ts';
import { familyOf, type Ip } from '../../src/lib/ip.ts';
import type { Mac } from '../../src/lib/mac.ts';
import { after, type Instant, instant, NEVER } from '../../src/lib/time.ts';

/**
 * A simulated host for tests of `Layer2Vips`: a kernel with addresses and lifetimes, a network with neighbours that
 * answer, and a clock that jumps from deadline to deadline.
 */
export const ETH0 = 2 as IfIndex;
export const ETH1 = 3 as IfIndex;
export const NEIGHBOUR = '02:00:00:00:00:99' as Mac;

const IFF_UP_RUNNING = 0x1 | 0x2 | 0x1000 | 0x10000;

export class FakeHost {
  now: Instant = instant(1_000);
  readonly machine: Layer2Vips;
  readonly kernel = new Map<string, KernelAddress & { readonly expiresAt: Instant }>();
  readonly reports: Report[] = [];
  readonly frames: {
    readonly at: Instant;
    readonly frame: 'probe' | 'announce';
    readonly ip: Ip;
    /** Destination of a unicast probe. */
    readonly to: Mac | undefined;
    /** The second form of an announcement whose first form left before. */
    readonly isRest?: true;
    readonly isRoutine?: true;
  }[] = [];
  /** When each ARP frame was sent. */
  readonly arpSentAt: Instant[] = [];
  readonly states: { readonly at: Instant; readonly ip: Ip; readonly state: VipStateOnHost }[] = [];
  readonly programs: { readonly at: Instant; readonly requests: readonly VipRequest[] }[] = [];
  evidenceChanges = 0;
  /** The process is paused for this long between its next decision and the system call for it. */
  freezeMs = 0;
  /** Addresses that a neighbour answers for. */
  readonly neighbours = new Map<Ip, Mac>();
  /** The neighbours that are members, and whether lbd runs on them. */
  readonly members = new Map<Mac, MemberDaemonState>();
  /** Requests that the kernel refuses, by address. */
  readonly refusals = new Map<Ip, { readonly errno: string; readonly message: string }>();
  /** Whether the NIC sends frames. */
  sends = true;
  links: readonly Link[] = [link(ETH0, 'eth0')];
  routes: readonly KernelRoute[] = [defaultRoute(ETH0, '192.0.2.1' as Ip)];
  patterns: readonly string[] = [];
  isAlone = false;

  constructor(settings: Layer2Settings = { prefix: 'host', lifetimeMs: 30_000 }, precedence?: Precedence) {
    this.machine = new Layer2Vips(
      settings,
      { memberOf: (mac) => this.members.get(mac) },
      undefined,
      precedence,
    );
    this.putHostAddress(ETH0, '192.0.2.2' as Ip, 24);
  }

  /** Passes the kernel's state to the machine, as at start. */
  start(): this {
    this.observe();
    const ours = [...this.kernel.values()].filter(hasLbdTag);
    this.deliver({ kind: 'addresses-changed', present: ours, gone: [] });
    return this;
  }

  want(...ips: readonly string[]): this {
    return this.plan(ips, []);
  }

  /** Plans these addresses, which this host may take as `entry` says. */
  grant(entry: Acquisition, ...ips: readonly string[]): this {
    return this.plan(ips, [], entry);
  }

  plan(ips: readonly string[], candidates: readonly string[], acquisition?: Acquisition): this {
    const manner = acquisition === undefined ? {} : { acquisition };
    const addresses = ips.map((ip) => ({ ip: ip as Ip, services: [`default/${ip}`], ...manner }));
    return this.planCandidates(
      addresses,
      candidates.map((ip) => ({ ip: ip as Ip, urgency: 'now' })),
    );
  }

  planCandidates(addresses: readonly DesiredAddress[], candidates: readonly ProbeCandidate[]): this {
    this.deliver({ kind: 'grants-changed', addresses, candidates });
    return this;
  }

  view(): HostView {
    return buildHostView(
      { links: this.links, addresses: this.kernel.values(), routes: this.routes },
      { interfaces: this.patterns, isAlone: this.isAlone },
      hasLbdTag,
    );
  }

  observe(): this {
    this.deliver({ kind: 'host-changed', host: this.view() });
    return this;
  }

  putHostAddress(ifIndex: IfIndex, ip: Ip, prefixLength: number): void {
    const address = kernelAddress(ifIndex, ip, prefixLength, undefined, Number.POSITIVE_INFINITY);
    this.kernel.set(`${ifIndex} ${ip}/${prefixLength}`, { ...address, expiresAt: NEVER });
  }

  putOwnAddress(ifIndex: IfIndex, ip: Ip, prefixLength: number, validSeconds: number): void {
    const address = ownAddress(ifIndex, ip, prefixLength, validSeconds);
    const expiresAt = instant(this.now + validSeconds * 1000);
    this.kernel.set(`${ifIndex} ${ip}/${prefixLength}`, { ...address, expiresAt });
  }

  /** Another program removes an address; the kernel sends a notification. */
  removeByHand(ip: string): void {
    const gone = [...this.kernel.values()].filter((address) => address.ip === ip);
    for (const address of gone)
      this.kernel.delete(`${address.ifIndex} ${address.ip}/${address.prefixLength}`);
    this.deliver({ kind: 'addresses-changed', present: [], gone: gone.filter(hasLbdTag) });
    this.observe();
  }

  /** Another program changes an address of ours; the kernel sends a notification. */
  changeByHand(ip: string, change: Partial<KernelAddress>): void {
    // Iterate over a copy: the machine may react by adding the address again.
    for (const [key, address] of [...this.kernel]) {
      if (address.ip !== ip || !hasLbdTag(address)) continue;
      const changed = { ...address, ...change };
      const expiresAt = after(this.now, changed.validSeconds * 1000);
      this.kernel.set(key, { ...changed, expiresAt });
      this.deliver({ kind: 'addresses-changed', present: [changed], gone: [] });
    }
  }

  status(ip: string): string | undefined {
    return this.machine.entries().get(ip as Ip)?.status;
  }

  holds(ip: string): boolean {
    return [...this.kernel.values()].some((address) => address.ip === ip && hasLbdTag(address));
  }

  /** Lets time pass; the machine runs at each of its deadlines and the kernel expires what is due. */
  advance(ms: number): this {
    const until = instant(this.now + ms);
    for (let steps = 0; steps < 100_000; steps++) {
      let expiry = Number.POSITIVE_INFINITY;
      for (const { expiresAt } of this.kernel.values()) expiry = Math.min(expiry, expiresAt);
      const next = Math.max(this.now, Math.min(this.machine.deadline(), expiry, until));
      this.now = instant(next);
      if (expiry <= this.now) this.#expire();
      if (this.machine.deadline() <= this.now) this.deliver({ kind: 'time-passed' });
      if (this.now >= until && this.machine.deadline() > this.now) return this;
    }
    throw new Error(`the machine never rests: its deadline stays at ${this.machine.deadline()}`);
  }

  /** The process does not run for `ms`; the kernel and the wire go on. */
  pause(ms: number): this {
    this.now = instant(this.now + ms);
    this.#expire();
    this.deliver({ kind: 'time-passed' });
    return this;
  }

  /** Delivers an ARP frame from a neighbour. */
  hear(ip: string, mac: Mac, kind: ArpNdpSender['kind'] = 'has', ifIndex = ETH0): this {
    this.deliver({ kind: 'sender-seen', ifIndex, sender: { ip: ip as Ip, mac, kind } });
    return this;
  }

  deliver(event: Event): void {
    const queue: Event[] = [event];
    for (let next = queue.shift(); next !== undefined; next = queue.shift()) {
      for (const effect of this.machine.step(next, this.now)) queue.push(...this.#carryOut(effect));
    }
  }

  #carryOut(effect: Effect): readonly Event[] {
    switch (effect.kind) {
      case 'program':
        return this.#program(effect.requests, effect.deadline);
      case 'send':
        return this.#send(effect);
      case 'state-changed':
        this.states.push({ at: this.now, ip: effect.ip, state: effect.state });
        return [];
      case 'report':
        this.reports.push(effect.report);
        return [];
      case 'probe-result-changed':
        this.evidenceChanges += 1;
        return [];
      default:
        return effect satisfies never;
    }
  }

  #program(requests: readonly VipRequest[], deadline: Instant | undefined): readonly Event[] {
    this.programs.push({ at: this.now, requests });
    this.now = instant(this.now + this.freezeMs);
    this.freezeMs = 0;
    const late = deadline !== undefined && this.now > deadline;
    const present: KernelAddress[] = [];
    const gone: KernelAddress[] = [];
    const outcomes = requests.map((request): VipOutcome => {
      if (late) return { ok: false, request, errno: 'ETIME', message: 'deadline passed' };
      return this.#apply(request, present, gone);
    });
    return [
      { kind: 'programmed', outcomes, sentAt: this.now },
      { kind: 'addresses-changed', present, gone },
    ];
  }

  #apply(request: VipRequest, present: KernelAddress[], gone: KernelAddress[]): VipOutcome {
    const refusal = this.refusals.get(request.ip);
    if (refusal !== undefined) return { ok: false, request, ...refusal };
    const key = `${request.ifIndex} ${request.ip}/${request.prefixLength}`;
    const existing = this.kernel.get(key);
    if (request.op === 'remove') {
      if (existing === undefined) return { ok: false, request, errno: 'EADDRNOTAVAIL', message: 'not there' };
      if (!hasLbdTag(existing)) throw new Error(`removed an address that is not lbd's: ${key}`);
      this.kernel.delete(key);
      gone.push(existing);
      return { ok: true, request };
    }
    if (request.op === 'add' && existing !== undefined) {
      return { ok: false, request, errno: 'EEXIST', message: 'exists' };
    }
    if (existing !== undefined && !hasLbdTag(existing))
      throw new Error(`changed an address not lbd's: ${key}`);
    const seconds = request.lifetimeMs === 0 ? Number.POSITIVE_INFINITY : request.lifetimeMs / 1000;
    this.putOwnAddress(request.ifIndex, request.ip, request.prefixLength, seconds);
    const put = this.kernel.get(key);
    if (put !== undefined) present.push(put);
    return { ok: true, request };
  }

  #send(effect: Extract<Effect, { kind: 'send' }>): readonly Event[] {
    const { frame, ip, ifIndex, to, form = 'first', isRoutine } = effect;
    if (!this.sends) return [unsent(frame, ip)];
    const arpFrames = familyOf(ip) === 'v4' ? frameCount({ ip, form }) : 0;
    for (let sent = 0; sent < arpFrames; sent++) this.arpSentAt.push(this.now);
    const marks = { ...(form === 'second' && { isRest: true as const }), ...(isRoutine && { isRoutine }) };
    this.frames.push({ at: this.now, frame, ip, to, ...marks });
    const mac = this.neighbours.get(ip);
    if (frame !== 'probe' || mac === undefined || (to !== undefined && to !== mac)) return [];
    const sender = { ip, mac, kind: 'has', isReply: true } as const;
    return [{ kind: 'sender-seen', ifIndex, sender, member: this.members.get(mac) }];
  }

  #expire(): void {
    const gone = [...this.kernel.values()].filter((address) => address.expiresAt <= this.now);
    if (gone.length === 0) return;
    for (const address of gone)
      this.kernel.delete(`${address.ifIndex} ${address.ip}/${address.prefixLength}`);
    this.deliver({ kind: 'addresses-changed', present: [], gone });
  }
}

/** The event for a frame that was not sent. For an announcement, only its first form has one. */
function unsent(frame: 'probe' | 'announce', ip: Ip): Event {
  if (frame === 'probe') return { kind: 'probes-unsent', ips: [ip] };
  return { kind: 'announcements-unsent', frames: [{ ip, form: 'first' }] };
}

export function link(index: IfIndex, name: string, overrides: Partial<Link> = {}): Link {
  return {
    index,
    name,
    flags: IFF_UP_RUNNING,
    type: 1,
    mac: `02:00:00:00:00:0${index}` as Mac,
    master: undefined,
    kind: undefined,
    ...overrides,
  };
}

export function defaultRoute(ifIndex: IfIndex, gateway: Ip): KernelRoute {
  const family = gateway.includes(':') ? 'v6' : 'v4';
  const destination = { network: (family === 'v4' ? '0.0.0.0' : '::') as Ip, length: 0 };
  return { family, destination, gateway, ifIndex, metric: 0, table: 254, protocol: 3, type: 1 };
}

/** An address as lbd adds it. */
export function ownAddress(
  ifIndex: IfIndex,
  ip: Ip,
  prefixLength: number,
  validSeconds: number,
): KernelAddress {
  const address = kernelAddress(ifIndex, ip, prefixLength, LBD_PROTOCOL, validSeconds);
  if (familyOf(ip) === 'v4') return { ...address, flags: IFA_F_NOPREFIXROUTE | IFA_F_SECONDARY };
  return { ...address, flags: IFA_F_NOPREFIXROUTE | IFA_F_NODAD, preferredSeconds: 0 };
}

export function kernelAddress(
  ifIndex: IfIndex,
  ip: Ip,
  prefixLength: number,
  protocol: number | undefined,
  validSeconds: number,
): KernelAddress {
  return {
    ifIndex,
    ip,
    prefixLength,
    scope: 0,
    flags: 0,
    protocol,
    preferredSeconds: validSeconds,
    validSeconds,
  };
}
