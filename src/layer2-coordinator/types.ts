/** The events and effects of `Layer2Coordinator`. */

import type { Effect as ElectionEffect, Report as ElectionReport } from '../election/effects.ts';
import type { ElectionEvent, ElectionOptions } from '../election/election-types.ts';
import type { Wanted } from '../election/types.ts';
import type {
  AddressReport,
  DriverEvent,
  Frame,
  Event as Layer2Event,
  VipRequest,
} from '../iface/layer2/layer2-types.ts';
import type { Target } from '../iface/probing/reachability.ts';
import type { DesiredAddress, IfIndex, ProbeCandidate } from '../iface/types.ts';
import type { Compat } from '../lib/compat.ts';
import type { Ip, Prefix } from '../lib/ip.ts';
import type { Instant } from '../lib/time.ts';
import type { OwnMeta } from './own-meta.ts';

/** Events that only the election needs. */
export type MemberEvent = Extract<
  ElectionEvent,
  {
    kind:
      | 'message'
      | 'watch-opened'
      | 'watch-closed'
      | 'reference-heard'
      | 'seeds'
      | 'command'
      | 'remove-member'
      | 'port-block';
  }
>;

/** An ARP or NDP packet about one of this host's VIPs; see `Layer2Coordinator.recordFrame()`. */
export type SenderEvent = Omit<Extract<Layer2Event, { kind: 'sender-seen' }>, 'member'>;

export type Event =
  | MemberEvent
  | DriverEvent
  | SenderEvent
  /** A new `VipPlan`: the hosts that may serve each layer 2 VIP, the VIPs that this host may hold, and free IPs to probe in advance. */
  | {
      readonly kind: 'plan-changed';
      readonly electionInput: Wanted;
      readonly plannedVips: readonly DesiredAddress[];
      readonly ipsToProbe: readonly ProbeCandidate[];
    }
  /** Sets the IPs to probe by ARP or NDP on behalf of the caller named `user`, replacing its earlier list. */
  | { readonly kind: 'targets-changed'; readonly user: string; readonly targets: readonly Target[] }
  | { readonly kind: 'own-meta-changed'; readonly own: OwnMeta }
  /** lbd is exiting, so the election gets no further events. The VIPs stay in the kernel until a `stopped` event, or until they expire. */
  | Extract<ElectionEvent, { kind: 'farewell' }>
  /** A timer is due. All packets up to the time `readSince` were read, so probes may time out. If it is absent, only the election runs. */
  | { readonly kind: 'time-passed'; readonly readSince?: Instant };

/** The heartbeat results that the native addon has collected since it was last polled. */
export type Pulses = Omit<Extract<ElectionEvent, { kind: 'pulses' }>, 'kind'> & { readonly readAt: Instant };

export type StepContext = {
  readonly now: Instant;
  /** When a gossip message reached the socket, if that was before `now`. */
  readonly arrivedAt?: Instant | undefined;
  readonly pulses?: Pulses | undefined;
};

/** The I/O that `Layer2Coordinator.step()` requests from its driver. Netlink and ARP/NDP come first, then gossip, disk and log. */
export type Effect =
  /** A batch of netlink requests that expires at `deadline`. The next batch waits until the driver has replied with `programmed`. */
  | {
      readonly kind: 'program';
      readonly requests: readonly VipRequest[];
      readonly deadline: Instant | undefined;
    }
  | { readonly kind: 'frames'; readonly frames: readonly Frame[] }
  | MemberEffect
  | { readonly kind: 'report'; readonly report: ElectionReport }
  | ({ readonly kind: 'report-address' } & AddressReport)
  /** The daemon must reconcile, because an input of the plan has changed. */
  | { readonly kind: 'vips-changed' }
  /** An IP that lbd probes for a `targets-changed` caller has stopped or resumed replying to ARP or NDP. */
  | { readonly kind: 'reachability-changed' }
  /** The ARP or NDP probes for an unallocated IP got no reply, so a Service may get it. */
  | { readonly kind: 'address-free' };

/** The election's effects that `Gossip` performs: network I/O, and saving the state file. */
export type MemberEffect = Extract<
  ElectionEffect,
  {
    kind:
      | 'send'
      | 'pulse'
      | 'exchange'
      | 'reply'
      | 'watch-open'
      | 'watch-close'
      | 'watch-send'
      | 'ask-reference'
      | 'persist'
      | 'members-changed';
  }
>;

export type JoinOptions = Omit<
  ElectionOptions,
  'meta' | 'networks' | 'lifetimeLeftMs' | 'adoption' | 'now'
> & {
  /** `kubernetes.compat`: the load balancers whose VIPs lbd adopts in place. */
  readonly compat?: Compat | undefined;
  readonly own: OwnMeta;
  /** The IPs to probe to test this host's link to a subnet: those in `gossip.reference`, or else the NIC's gateways. */
  readonly references: (ifIndex: IfIndex, subnet: Prefix) => readonly Ip[];
};
