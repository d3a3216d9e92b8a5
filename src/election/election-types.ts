import type { Ip } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import type { Random } from '../lib/prng.ts';
import type { Instant } from '../lib/time.ts';
import type { NetworkScope, Proof } from '../placement/types.ts';
import type { CloseReason, PulseUpdate } from './failure-detector/detector-types.ts';
import type { Seed } from './membership/seeds.ts';
import type { ElectionSettings } from './settings.ts';
import type {
  AdoptionView,
  Endpoint,
  FreshTestOf,
  KeyMismatch,
  Member,
  MemberMeta,
  MemberName,
  PersistentState,
  PulseKey,
  SegmentKey,
  VipStateOnHost,
  Wanted,
} from './types.ts';
import type { Message } from './wire/message.ts';

export type ElectionOptions = {
  readonly name: MemberName;
  readonly meta: MemberMeta;
  readonly networks?: readonly NetworkScope[] | undefined;
  readonly settings: ElectionSettings;
  /** What an isolated host does with its VIPs. `auto` releases them if the cluster has three members or more, counting dead ones. */
  readonly isolation: 'release' | 'hold' | 'auto';
  readonly random: Random;
  readonly restored: PersistentState | undefined;
  /** The key that signs this host's pulse (liveness) packets; undefined if it sends none. */
  readonly pulseKey?: PulseKey | undefined;
  /** How long this host's VIPs stay in the kernel if lbd stops now; undefined if they are permanent. */
  readonly lifetimeLeftMs: (now: Instant) => number | undefined;
  /** Whether a member seems dead only because its gossip key differs from ours. Used only in messages for people. */
  readonly keyMismatchOf?: ((member: Member) => KeyMismatch | undefined) | undefined;
  /** Whether this host still forwards connections to a member. Such a member stays in the member table while it is dead. */
  readonly isForwardedTo?: ((name: MemberName) => boolean) | undefined;
  /** Whether the VIP's nftables rules are still missing. This host then declines hand-overs, because it would reset connections. */
  readonly lacksNftRules?: ((ip: Ip) => boolean) | undefined;
  /** This host repeats its forwarding test before it accepts a hand-over. */
  readonly freshTestOf?: FreshTestOf | undefined;
  /** Asked again and again while an optional move of the VIP to this host waits for it. */
  readonly proofOf?: ((ip: Ip) => Proof) | undefined;
  /** Set with `kubernetes.compat`. */
  readonly adoption?: AdoptionView | undefined;
  readonly now: Instant;
};

export type ElectionEvent =
  | {
      readonly kind: 'message';
      readonly message: Message;
      readonly from: Endpoint;
      /** This host's subnet that contains the packet's destination IP, if there is one. */
      readonly segment: SegmentKey | undefined;
      /** The TCP connection on which the message arrived, for the reply. */
      readonly connectionId: number | undefined;
      /** When the message reached the socket; by default now. The timeout of a hand-over offer counts from this time. */
      readonly arrivedAt?: Instant;
    }
  /** The native addon's report on neighbours' liveness, delivered before other events. Our next liveness packet is due at `dueAt`. */
  | { readonly kind: 'pulses'; readonly dueAt: Instant; readonly updates: readonly PulseUpdate[] }
  | { readonly kind: 'watch-opened'; readonly peer: MemberName; readonly segment: SegmentKey }
  | {
      readonly kind: 'watch-closed';
      readonly peer: MemberName;
      readonly segment: SegmentKey;
      readonly how: CloseReason;
    }
  /** An ARP or NDP packet came from a reference address, such as a gateway. `isReply`: it answers our probe. */
  | { readonly kind: 'reference-heard'; readonly segment: SegmentKey; readonly isReply: boolean }
  | { readonly kind: 'plan-changed'; readonly wanted: Wanted }
  /** This host's NICs, weight or configuration changed. */
  | {
      readonly kind: 'meta-changed';
      readonly meta: MemberMeta;
      readonly networks?: readonly NetworkScope[] | undefined;
    }
  /** The state of these VIPs on this host has changed, such as from probing to held. Includes VIPs left by an earlier process. */
  | { readonly kind: 'layer2-changed'; readonly changes: readonly (readonly [Ip, VipStateOnHost])[] }
  /** Another machine answers ARP or NDP for a VIP that this host holds. */
  | { readonly kind: 'rival-heard'; readonly ip: Ip; readonly mac: Mac }
  /** `AdoptionView.verdictOn()` has a new result for these VIPs. */
  | { readonly kind: 'verdicts-changed'; readonly ips: readonly Ip[] }
  | { readonly kind: 'seeds'; readonly endpoints: readonly Seed[]; readonly candidates?: readonly Seed[] }
  /** `isRelayed`: the operator ran the command on another host. */
  | {
      readonly kind: 'command';
      readonly command: 'drain' | 'undrain' | 'rebalance';
      readonly isRelayed?: boolean;
    }
  /** Claim or release a block of egress source ports (`ownership/port-blocks.ts`). */
  | { readonly kind: 'port-block'; readonly command: 'claim' | 'release'; readonly block: number }
  /** Permanently remove a member that is dead or has left. */
  | { readonly kind: 'remove-member'; readonly name: MemberName }
  /** lbd is exiting. With `restarting`, its VIPs stay in the kernel. With `leaving`, it has released them. */
  | { readonly kind: 'farewell'; readonly why: 'restarting' | 'leaving' }
  /** A timer is due. All packets up to the time `readSince` were read; by default, up to now. */
  | { readonly kind: 'time-passed'; readonly readSince?: Instant };
