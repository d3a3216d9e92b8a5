import type { Report as ElectionReport } from '../../election/effects.ts';
import type { Election } from '../../election/election.ts';
import { Layer2Driver, type Layer2DriverOptions, type NamedReport } from '../../iface/io/layer2-driver.ts';
import type { Layer2Settings } from '../../iface/layer2/layer2-types.ts';
import type { Reachability, Target } from '../../iface/probing/reachability.ts';
import type { IfIndex } from '../../iface/types.ts';
import type { ArpNdpSender } from '../../iface/wire/arp-ndp-sender.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { Layer2Coordinator } from '../layer2-coordinator.ts';
import type { Effect, Event, JoinOptions, MemberEffect, Pulses } from '../types.ts';

/** The network and disk I/O that the election needs. */
export type ElectionIo = {
  readonly takePulses: () => Pulses | undefined;
  readonly perform: (effect: MemberEffect) => void;
  readonly report: (report: ElectionReport) => void;
  /** Called for every fresh ARP or NDP packet, whatever its IP. Any packet proves that the NIC receives. */
  readonly frameReceived: (ifIndex: IfIndex, sender: ArpNdpSender) => void;
};

export type CoordinatorDriverOptions = Omit<Layer2DriverOptions, 'machine' | 'dispatch'> & {
  readonly settings: Layer2Settings;
  /** Whether another host is the allocator, and does not gossip with this one. Default: no. */
  readonly defersToAllocator?: () => boolean;
  /** Called when the ARP or NDP probes for an unallocated IP got no reply, so that a Service may get it. */
  readonly onAddressFree: () => void;
  /** Called when a host that lbd probes with `reachability.watch()` stops or resumes replying. */
  readonly onReachability: () => void;
  readonly onReport: (report: NamedReport) => void;
};

/** ARP and NDP probing of other hosts and of routers, for the rest of the daemon. */
export type HostProbes = Pick<Reachability, 'of' | 'silent'> & {
  /** Sets the IPs to probe on behalf of one caller, replacing its earlier list. `user` names the caller. */
  readonly watch: (user: string, targets: readonly Target[]) => void;
};

/** The most extra events that one `dispatch()` handles when events cause further events. The rest wait for the next event loop turn. */
export const MAX_FOLLOW_UP_EVENTS = 64;

type QueuedEvent = { readonly event: Event; readonly arrivedAt: Instant | undefined };

/**
 * Runs the `Layer2Coordinator` state machine with the real clock, kernel, ARP/NDP sockets and, after `join()`, gossip.
 */
export class CoordinatorDriver {
  readonly layer2Driver: Layer2Driver;
  readonly reachability: HostProbes;
  /** The callers of `reachability.watch()` that currently have IPs to probe. */
  readonly #probeCallers = new Set<string>();
  readonly #options: CoordinatorDriverOptions;
  readonly #coordinator: Layer2Coordinator;
  #electionIo: ElectionIo | undefined;
  readonly #eventQueue: QueuedEvent[] = [];
  #isStepping = false;
  readonly #deadlineTimer = new DeadlineTimer((readSince) => {
    this.#options.wire.readBacklog();
    this.dispatch({ kind: 'time-passed', readSince });
  });
  #isClosed = false;

  constructor(options: CoordinatorDriverOptions) {
    this.#options = options;
    this.#coordinator = new Layer2Coordinator(options.settings, options.defersToAllocator);
    this.layer2Driver = new Layer2Driver({
      ...options,
      machine: this.#coordinator.layer2Vips,
      dispatch: (event) => this.dispatch(event),
    });
    const { reachability } = this.#coordinator;
    this.reachability = {
      of: (ip) => reachability.of(ip),
      silent: () => reachability.silent(),
      watch: (user, targets) => {
        if (targets.length > 0) this.#probeCallers.add(user);
        else if (!this.#probeCallers.delete(user)) return;
        this.dispatch({ kind: 'targets-changed', user, targets });
      },
    };
  }

  /** Joins the election of layer 2 VIP owners, starting with the next event. */
  join(options: JoinOptions, electionIo: ElectionIo): Election {
    this.#electionIo = electionIo;
    return this.#coordinator.join(options, bootTimeMs());
  }

  /** Runs an event through `Layer2Coordinator` and performs the effects. Queues the event during a step. `arrivedAt` is for gossip messages. */
  dispatch(event: Event, arrivedAt?: Instant): void {
    if (this.#isClosed) return;
    this.#eventQueue.push({ event, arrivedAt });
    if (this.#isStepping) return;
    this.#isStepping = true;
    try {
      // Limit the loop. On a CPU-starved host, each step can detect a stall and cause more events.
      for (let budget = this.#eventQueue.length + MAX_FOLLOW_UP_EVENTS; budget > 0; budget--) {
        const next = this.#eventQueue.shift();
        if (next === undefined) break;
        const stepContext = {
          now: bootTimeMs(),
          arrivedAt: next.arrivedAt,
          pulses: this.#electionIo?.takePulses(),
        };
        this.#perform(this.#coordinator.step(next.event, stepContext));
      }
    } catch (error) {
      // A half-finished step leaves inconsistent state. Crash the process, even if the caller catches the error.
      setImmediate(() => {
        throw error;
      });
      throw error;
    }
    this.#isStepping = false;
    this.#setTimer();
  }

  #setTimer(): void {
    this.#deadlineTimer.set(this.#eventQueue.length > 0 ? bootTimeMs() : this.#coordinator.deadline());
  }

  /** Handles a received ARP or NDP packet. `sender` is its sender's IP and MAC. */
  frameReceived(ifIndex: IfIndex, sender: ArpNdpSender, at: Instant, wasQueued: boolean): void {
    // A frame that waited in the socket does not prove that the NIC still receives. Trusting it would delay the release of an
    // isolated host's VIPs (safety rule 1).
    if (!wasQueued) this.#electionIo?.frameReceived(ifIndex, sender);
    this.layer2Driver.recordSender(sender);
    if (this.#coordinator.recordFrame(sender, ifIndex, at))
      this.dispatch({ kind: 'sender-seen', ifIndex, sender });
    // A reply ends the timeout of its probe, whose timer would wake lbd for nothing.
    else if (sender.isReply && !this.#isStepping) this.#setTimer();
  }

  /** Handles a reply to a `GET /v1/wire` probe. `Layer2Vips` must not see it, but it still shows that its sender is reachable. */
  replyReceived(ifIndex: IfIndex, sender: ArpNdpSender, at: Instant): void {
    if (this.#coordinator.reachability.onArpNdpSender(sender, ifIndex, at))
      this.dispatch({ kind: 'time-passed' });
  }

  silentVipStatus(): ReturnType<Layer2Coordinator['silentVipStatus']> {
    return this.#coordinator.silentVipStatus();
  }

  networkReports(): ReturnType<Layer2Coordinator['networkReports']> {
    return this.#coordinator.networkReports();
  }

  /** The name of the other lbd host that has a NIC with this MAC, if any. */
  memberWith(mac: Mac): ReturnType<Layer2Coordinator['memberWith']> {
    return this.#coordinator.memberWith(mac);
  }

  /** Stops renewing VIPs. They stay in the kernel until they expire. */
  close(): void {
    this.#isClosed = true;
    this.#deadlineTimer.close();
    this.layer2Driver.close();
  }

  #perform(effects: readonly Effect[]): void {
    const names = new Map<number, string | undefined>();
    for (const effect of effects) {
      switch (effect.kind) {
        case 'program':
          this.layer2Driver.writeToKernel(effect.requests, effect.deadline);
          break;
        case 'frames':
          this.layer2Driver.send(effect.frames);
          break;
        case 'report-address':
          this.#options.onReport(this.layer2Driver.withNames(effect, names));
          break;
        case 'report':
          this.#electionIo?.report(effect.report);
          break;
        case 'vips-changed':
          this.#options.onVipsChanged();
          break;
        case 'reachability-changed':
          this.#options.onReachability();
          break;
        case 'address-free':
          this.#options.onAddressFree();
          break;
        default:
          this.#electionIo?.perform(effect);
      }
    }
  }
}
