import type { Report as ElectionReport } from '../../../src/election/effects.ts';
import type { Wanted } from '../../../src/election/types.ts';
import type { Report as LocalReport } from '../../../src/iface/layer2/layer2-types.ts';
import type { DesiredAddress, ProbeCandidate } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { type Random, seededRandom } from '../../../src/lib/prng.ts';
import { NO_NODE_RULES, nodeRulesOf } from '../../../src/placement/node-rules.ts';
import type { HostRule, NodeChoice } from '../../../src/placement/types.ts';
import { RULE } from './check.ts';
import { Client } from './client.ts';
import { Connections } from './connections.ts';
import { EventQueue } from './event-queue.ts';
import { claimOf, SimHost, type SimHostOptions } from './host.ts';
import { Invariants } from './invariants.ts';
import { Lan, type LanSettings, type PortId, QUIET_LAN } from './lan.ts';
import { GATEWAY_IP, GATEWAY_MAC, type Link, MANAGEMENT_NIC_INDEX } from './lan-plan.ts';
import { type LabelCopy, type Labelling, labelsOf, NO_LABELS } from './node-labels.ts';

/** A frame on the segment, reduced to the content of ARP and neighbour discovery. */
export type Frame = {
  /** `ask` requests the owner of `ip`; `tell` says that the sender has it. */
  readonly kind: 'ask' | 'tell';
  readonly ip: Ip;
  /** Undefined in a probe (sender 0.0.0.0, or the unspecified address). */
  readonly senderIp: Ip | undefined;
  readonly senderMac: Mac;
  /** Undefined for a broadcast. */
  readonly to: Mac | undefined;
  /** A probe that kernels answer, and that lbd's socket filter drops. */
  readonly isRoutine?: true;
};

export type WorldOptions = {
  readonly seed: number;
  readonly hosts: number;
  readonly lan?: Partial<LanSettings>;
  /** Whether the segment has a gateway that answers for its own address, on a port of its own. */
  readonly gateway?: boolean;
  readonly clients?: number;
  /** Whether there is a management network, and whether it may carry addresses (`segment`) or only gossip (`gossip`). */
  readonly management?: 'segment' | 'gossip';
  /** Whether the management network has a gateway, which hosts probe before they consider themselves isolated there. */
  readonly managementGateway?: boolean;
  /** Whether hosts have no address on the data network, which is then a VIP network. Needs `management`. */
  readonly isVipNetwork?: boolean;
  /** The configuration of the VIP network omits its gateway. */
  readonly hidesGateway?: boolean;
  /** The network over which hosts gossip. Default: the management network, if there is one. */
  readonly gossip?: Link;
  readonly host?: SimHostOptions;
};

/** The Services' addresses as a host knows them. */
export type Plan = {
  readonly electionInput: Wanted;
  readonly plannedVips: readonly DesiredAddress[];
  /** Free addresses to probe ahead. Default: none. */
  readonly ipsToProbe?: readonly ProbeCandidate[];
  /** The API server's version. A host never goes back to an earlier one. */
  readonly version: number;
};

/** One segment with hosts that run lbd, clients and perhaps a gateway. One seed determines everything. */
export class World {
  readonly seed: number;
  readonly queue = new EventQueue();
  readonly random: Random;
  readonly lan: Lan;
  readonly management: Lan | undefined;
  readonly invariants = new Invariants(this);
  readonly hosts: readonly SimHost[];
  readonly clients: readonly Client[];
  /** The networks that may carry addresses. */
  readonly segments: readonly Link[];
  readonly gossip: Link;
  readonly isVipNetwork: boolean;
  readonly hidesGateway: boolean;
  /** Whether isolated hosts keep their addresses. */
  readonly holdsIsolated: boolean;
  readonly #rule: HostRule | undefined;
  readonly gateway: PortId | undefined;
  readonly managementGateway: PortId | undefined;
  /** When a host's port last changed, or the host last resumed after a pause. */
  readonly #changedAt = new Map<SimHost, number>();
  readonly #byMac = new Map<Mac, SimHost>();
  readonly #byIp = new Map<Ip, { readonly host: SimHost; readonly link: Link }>();
  readonly connections = new Connections(this);
  /** Called with everything that a host reports. */
  onReport: ((host: SimHost, report: ElectionReport | LocalReport) => void) | undefined;
  /** Called when the plan of a host may come out differently. */
  onPlan: ((host: SimHost) => void) | undefined;
  /** How long the network delays the next heartbeat of a host, ms. */
  keepsPulse: (from: SimHost, to: SimHost) => number = () => 0;
  /** The label selectors of each address. The next `want()` applies them. */
  choiceOf: (ip: Ip) => NodeChoice | undefined = () => undefined;
  /** Applies from the next `want()`. */
  followsCordon = true;
  #labels = NO_LABELS;
  #wanted: Wanted = { addresses: new Map(), nodeRules: NO_NODE_RULES, isFresh: true };
  #desired: readonly DesiredAddress[] = [];
  #version = 0;

  constructor(options: WorldOptions) {
    this.seed = options.seed;
    this.hidesGateway = options.hidesGateway === true;
    this.isVipNetwork = options.isVipNetwork === true;
    this.segments = [
      ...(this.isVipNetwork ? [] : (['data'] as const)),
      ...(options.management === 'segment' ? (['management'] as const) : []),
    ];
    this.gossip = options.gossip ?? (options.management === undefined ? 'data' : 'management');
    this.holdsIsolated = options.host?.isolation === 'hold';
    this.#rule = options.host?.check && RULE;
    this.random = seededRandom(options.seed);
    this.lan = new Lan(this.queue, seededRandom(options.seed ^ 0x5bd1e995), { ...QUIET_LAN, ...options.lan });
    if (options.management !== undefined)
      this.management = new Lan(this.queue, seededRandom(options.seed ^ 0x2c1b3c6d), QUIET_LAN);
    const hosts: SimHost[] = [];
    for (let index = 0; index < options.hosts; index++) {
      const host = new SimHost(this, index, options.host ?? {});
      hosts.push(host);
      this.#byMac.set(host.mac, host);
      this.#byIp.set(host.ip, { host, link: 'data' });
      this.#byIp.set(host.managementIp, { host, link: 'management' });
    }
    this.hosts = hosts;
    this.clients = Array.from(
      { length: options.clients ?? 1 },
      () => new Client(this.lan, () => this.queue.now),
    );
    this.gateway = options.gateway === true ? this.lan.addPort() : undefined;
    this.managementGateway = options.managementGateway === true ? this.management?.addPort() : undefined;
    this.lan.onChange = (port) => this.#reachChanged(port);
  }

  /** The network whose heartbeats decide whether a host may hold the addresses. */
  get mainLink(): Link {
    return this.isVipNetwork ? 'management' : 'data';
  }

  get now(): number {
    return this.queue.now;
  }

  get client(): Client {
    const client = this.clients[0];
    if (client === undefined) throw new Error('the world has no client');
    return client;
  }

  host(index: number): SimHost {
    const host = this.hosts[index];
    if (host === undefined) throw new Error(`there is no host ${index}`);
    return host;
  }

  /** The host and the network of a host's own address. */
  placeOf(ip: Ip): { readonly host: SimHost; readonly link: Link } | undefined {
    return this.#byIp.get(ip);
  }

  hostByMac(mac: Mac): SimHost | undefined {
    return this.#byMac.get(mac);
  }

  lanOf(link: Link): Lan {
    if (link === 'data') return this.lan;
    if (this.management === undefined) throw new Error('the world has no network for management');
    return this.management;
  }

  /** A hash of all events so far. Identical runs have the same hash. */
  get trace(): number {
    return this.queue.trace;
  }

  /**
   * Sets the Services' addresses and reports them to every running host. `nodesOf` gives the nodes that may have an address
   * (externalTrafficPolicy Local), undefined for all. `lateMs` is how long a host takes to learn of the change.
   */
  want(
    addresses: readonly Ip[],
    nodesOf: (ip: Ip) => ReadonlySet<string> | undefined = () => undefined,
    excludedNodes: ReadonlySet<string> = new Set(),
    lateMs: (host: SimHost) => number = () => 0,
  ): void {
    const wanted = new Map(
      addresses.map((ip) => [
        ip,
        {
          ip,
          nodes: nodesOf(ip),
          rule: this.#rule,
          choice: this.choiceOf(ip),
          followsCordon: this.followsCordon,
        },
      ]),
    );
    // Addresses with a check are there before the cluster.
    this.#wanted = {
      addresses: wanted,
      nodeRules: nodeRulesOf({ isExcluded: excludedNodes }),
      poolChoiceOf: this.choiceOf,
      isFresh: this.#rule === undefined,
    };
    this.#desired = addresses.map((ip) => ({ ip, services: [] }));
    this.#version += 1;
    const plan = this.plan();
    for (const host of this.hosts) {
      const ms = lateMs(host);
      if (ms === 0) host.planned(plan);
      else this.queue.in(ms, () => host.planned(plan));
    }
  }

  /** Replaces the labels of all Nodes. `lateMs` is how long a host takes to learn of that; infinite: until its `setApi(true)`. */
  label(labelling: Labelling, lateMs: (host: SimHost) => number = () => 0): void {
    const copy = { labels: labelsOf(this.hosts, labelling), version: this.#labels.version + 1 };
    this.#labels = copy;
    for (const host of this.hosts) {
      const ms = lateMs(host);
      if (ms === 0) host.labelled(copy);
      else if (Number.isFinite(ms)) this.queue.in(ms, () => host.labelled(copy));
    }
  }

  /** The labels that the API server has. */
  get labels(): LabelCopy {
    return this.#labels;
  }

  plan(): Plan {
    return { electionInput: this.#wanted, plannedVips: this.#desired, version: this.#version };
  }

  run(ms: number): void {
    this.queue.runUntil(this.queue.now + ms);
  }

  /** Runs until the condition holds, and checks it every `everyMs`. Returns how long that took, or throws. */
  runUntil(condition: () => boolean, timeoutMs: number, everyMs = 1): number {
    const startedAt = this.queue.now;
    while (!condition()) {
      if (this.queue.now - startedAt > timeoutMs) {
        throw new Error(`seed ${this.seed}: not so within ${timeoutMs} ms of simulated time`);
      }
      this.queue.runUntil(this.queue.now + everyMs);
    }
    return this.queue.now - startedAt;
  }

  /** Starts a measurement: drops earlier gaps and double answers. */
  measure(): void {
    for (const client of this.clients) client.reset();
  }

  /** Puts a frame on the segment. */
  transmit(from: SimHost, frame: Frame): void {
    if (frame.kind === 'ask') this.invariants.asked(from, frame.ip);
    if (frame.to !== undefined) {
      const host = this.#byMac.get(frame.to);
      if (host !== undefined) this.lan.send(from.port, host.port, () => host.receive(frame), false);
      else if (frame.to === GATEWAY_MAC) this.#askGateway(from, frame);
      return;
    }
    if (frame.ip === GATEWAY_IP && frame.kind === 'ask') this.#askGateway(from, frame);
    const claim = claimOf(frame);
    this.lan.broadcast(() => {
      for (const host of this.hosts) {
        if (host === from || !this.lan.passes(from.port, host.port) || this.lan.losesCopy()) continue;
        host.receive(frame, claim);
      }
      if (frame.kind !== 'tell') return;
      for (const client of this.clients) {
        // An announcement is two frames, and either form is enough (RFC 5227 3).
        const isLost = this.lan.losesCopy() && this.lan.losesCopy();
        if (this.lan.passes(from.port, client.port) && !isLost) client.heard(frame.ip, from.index);
      }
    });
  }

  /** An ARP request for a host's own address on the management network, which carries no VIPs. */
  requestOnManagement(from: SimHost, ip: Ip): void {
    const { host, link } = this.placeOf(ip) ?? {};
    if (host === undefined || link !== 'management') return;
    const [lan, one, other] = [this.lanOf(link), from.portOn(link), host.portOn(link)];
    const reply = { ip, mac: host.managementMac, kind: 'has', isReply: true } as const;
    const replied = () => from.deliver(() => from.process?.claimHeard(MANAGEMENT_NIC_INDEX, reply));
    lan.send(one, other, () => host.isUp && lan.send(other, one, replied, false), false);
  }

  /** Calls `onReply` when the management network's gateway has answered a probe of the host. */
  askManagementGateway(from: SimHost, onReply: () => void): void {
    const { management: lan, managementGateway: gateway } = this;
    if (lan === undefined || gateway === undefined) return;
    const port = from.portOn('management');
    lan.send(port, gateway, () => lan.send(gateway, port, () => from.deliver(onReply), false), false);
  }

  /** The host may have started or stopped answering for `ip`. */
  answersChanged(host: SimHost, ip: Ip): void {
    this.queue.note(host.index);
    for (const client of this.clients) {
      const does =
        host.answersFor(ip) &&
        this.lan.passes(host.port, client.port) &&
        this.lan.passes(client.port, host.port);
      client.judge.answers(ip, host.index, does);
      client.look(ip);
      this.invariants.answered(client, ip);
    }
  }

  changedAt(host: SimHost): number {
    return this.#changedAt.get(host) ?? Number.NEGATIVE_INFINITY;
  }

  /** Notes that probes may now reach this host although they just got no answer. */
  noteChange(host: SimHost): void {
    this.#changedAt.set(host, this.now);
  }

  #askGateway(from: SimHost, frame: Frame): void {
    const gateway = this.gateway;
    if (gateway === undefined || frame.kind !== 'ask' || frame.ip !== GATEWAY_IP) return;
    this.lan.send(
      from.port,
      gateway,
      () => {
        const answer: Frame = {
          kind: 'tell',
          ip: GATEWAY_IP,
          senderIp: GATEWAY_IP,
          senderMac: GATEWAY_MAC,
          to: from.mac,
        };
        this.lan.send(gateway, from.port, () => from.receive(answer), false);
      },
      false,
    );
  }

  /** A port reaches other ports than before: checks every address of that host, or of all hosts, again. */
  #reachChanged(port: PortId | undefined): void {
    const isHost = this.hosts.some((host) => host.port === port);
    for (const host of this.hosts) {
      if (isHost && host.port !== port) continue;
      this.noteChange(host);
      for (const ip of host.kernel.addresses()) this.answersChanged(host, ip);
    }
  }
}
