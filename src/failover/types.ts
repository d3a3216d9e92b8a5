import type { Effect as ElectionEffect, Report as ElectionReport } from '../election/effects.ts';
import type { ElectionEvent, ElectionOptions } from '../election/election-types.ts';
import type { Wanted } from '../election/types.ts';
import type {
  AddressReport,
  Frame,
  HostEvent,
  Event as LocalEvent,
  VipRequest,
} from '../iface/layer2/layer2-types.ts';
import type { Target } from '../iface/probing/reachability.ts';
import type { Candidate, DesiredAddress, IfIndex } from '../iface/types.ts';
import type { Ip, Prefix } from '../lib/ip.ts';
import type { Instant } from '../lib/time.ts';
import type { OwnMeta } from './own-meta.ts';

/** The events and effects of `Failover`. */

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

/** An ARP or NDP packet about one of this host's VIPs; see `Failover.isConcernedBy()`. */
export type ClaimEvent = Omit<Extract<LocalEvent, { kind: 'claim-heard' }>, 'member'>;

export type Event =
  | MemberEvent
  | HostEvent
  | ClaimEvent
  /** A new plan. `desired`: the layer 2 VIPs that this host may hold. */
  | {
      readonly kind: 'planned';
      readonly wanted: Wanted;
      readonly desired: readonly DesiredAddress[];
      readonly candidates: readonly Candidate[];
    }
  /** Replaces the addresses that `Reachability` probes for the caller named `user`. */
  | { readonly kind: 'targets-changed'; readonly user: string; readonly targets: readonly Target[] }
  | { readonly kind: 'own-meta-changed'; readonly own: OwnMeta }
  /** lbd is exiting. The election gets no further events; the VIPs stay until `stopped`, or until they expire. */
  | Extract<ElectionEvent, { kind: 'farewell' }>
  /** `readSince`: the sockets were drained after this time, so ARP probes may time out up to it. Without it, only the election advances. */
  | { readonly kind: 'time-passed'; readonly readSince?: Instant };

/** The native pulse code's updates since they were last read. */
export type Pulses = Omit<Extract<ElectionEvent, { kind: 'pulses' }>, 'kind'> & { readonly readAt: Instant };

export type StepContext = {
  readonly now: Instant;
  /** When a message reached the socket, if that was before `now`. */
  readonly arrivedAt?: Instant | undefined;
  readonly pulses?: Pulses | undefined;
};

/** The effects of one step, in this order: netlink and ARP/NDP come before gossip, disk and log. */
export type Effect =
  /** A batch of netlink requests, not to be sent after `deadline`. No other batch follows until the driver replies with `programmed`. */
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
  | { readonly kind: 'plan' }
  /** A target of `targets-changed` has stopped or resumed replying. */
  | { readonly kind: 'reachability-changed' }
  /** The probes for a free address got no reply. */
  | { readonly kind: 'silence-found' };

/** Effects for the network and the state file. */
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

export type JoinOptions = Omit<ElectionOptions, 'meta' | 'lifetimeLeftMs' | 'now'> & {
  readonly own: OwnMeta;
  /** The subnet's gateways on a NIC, or the addresses configured in `reference`. */
  readonly references: (ifIndex: IfIndex, subnet: Prefix) => readonly Ip[];
};
