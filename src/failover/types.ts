import type { Effect as ElectionEffect, Report as ElectionReport } from '../election/effects.ts';
import type { ElectionEvent, ElectionOptions } from '../election/election-types.ts';
import type { Wanted } from '../election/types.ts';
import type {
  AddressReport,
  Frame,
  HostEvent,
  Event as LocalEvent,
  Program,
} from '../iface/layer2/layer2-types.ts';
import type { Target } from '../iface/probing/reachability.ts';
import type { Candidate, DesiredAddress, IfIndex } from '../iface/types.ts';
import type { Ip, Prefix } from '../lib/ip.ts';
import type { Instant } from '../lib/time.ts';
import type { OwnMeta } from './own-meta.ts';

/** What `Failover` takes and returns. Types only. */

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

/** A claim that concerns an address of this host; see `Failover.isConcernedBy()`. */
export type ClaimEvent = Omit<Extract<LocalEvent, { kind: 'claim-heard' }>, 'member'>;

export type Event =
  | MemberEvent
  | HostEvent
  | ClaimEvent
  /** A new plan. `desired`: the local addresses that this host may have. */
  | {
      readonly kind: 'planned';
      readonly wanted: Wanted;
      readonly desired: readonly DesiredAddress[];
      readonly candidates: readonly Candidate[];
    }
  /** Replaces the addresses that `Reachability` probes for this user. */
  | { readonly kind: 'targets-changed'; readonly user: string; readonly targets: readonly Target[] }
  | { readonly kind: 'own-meta-changed'; readonly own: OwnMeta }
  /** lbd ends. After this the election hears nothing more; the addresses stay until `stopped`, or until they expire. */
  | Extract<ElectionEvent, { kind: 'farewell' }>
  /**
   * `readSince`: the sockets were read after this instant. Only the silence until then counts for the addresses. Without it,
   * only the election looks at the time.
   */
  | { readonly kind: 'time-passed'; readonly readSince?: Instant };

/** What the pulse listener has heard since it was last asked. */
export type Pulses = Omit<Extract<ElectionEvent, { kind: 'pulses' }>, 'kind'> & { readonly readAt: Instant };

export type Moment = {
  readonly now: Instant;
  /** When a message arrived, if that was earlier. */
  readonly arrivedAt?: Instant | undefined;
  readonly pulses?: Pulses | undefined;
};

/** The effects of one step, in this order: the kernel and the wire come before other hosts, the disk and the log. */
export type Effect =
  /** One batch for the kernel. Answer with `programmed`; until then there is no other. Don't send it after `deadline`. */
  | {
      readonly kind: 'program';
      readonly requests: readonly Program[];
      readonly deadline: Instant | undefined;
    }
  | { readonly kind: 'frames'; readonly frames: readonly Frame[] }
  | MemberEffect
  | { readonly kind: 'report'; readonly report: ElectionReport }
  | ({ readonly kind: 'report-address' } & AddressReport)
  /** The plan may come out differently now. */
  | { readonly kind: 'plan' }
  /** A target of `targets-changed` has stopped replying, or replies again. */
  | { readonly kind: 'reachability-changed' }
  /** Nobody answered the probes for a free address. */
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
  /** The gateways of a subnet on a NIC, or its addresses in `reference`. */
  readonly references: (ifIndex: IfIndex, subnet: Prefix) => readonly Ip[];
};
