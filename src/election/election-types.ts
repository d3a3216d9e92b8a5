import type { Ip } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import type { Random } from '../lib/prng.ts';
import type { Instant } from '../lib/time.ts';
import type { PulseHeard, WatchEnd } from './failure-detector/watch-types.ts';
import type { ElectionSettings } from './settings.ts';
import type {
  Endpoint,
  LocalState,
  Member,
  MemberMeta,
  MemberName,
  PersistentState,
  PulseKey,
  Refusal,
  SegmentKey,
  Wanted,
} from './types.ts';
import type { Message } from './wire/message.ts';

/** What the election takes from its shell. Types only. */

export type ElectionOptions = {
  readonly name: MemberName;
  readonly meta: MemberMeta;
  readonly settings: ElectionSettings;
  /** `auto`: release addresses when isolated, if there were ever three members or more. */
  readonly isolation: 'release' | 'hold' | 'auto';
  readonly random: Random;
  readonly restored: PersistentState | undefined;
  /** Undefined when this host has no pulse. */
  readonly pulseKey?: PulseKey | undefined;
  /** How long this host's addresses stay in its kernel if lbd stops now, in ms; undefined when they are permanent. */
  readonly lifetimeLeftMs: (now: Instant) => number | undefined;
  /** Only texts ask for it: a member that counts as gone may live. */
  readonly refusal?: ((member: Member) => Refusal | undefined) | undefined;
  /** Whether this host passes packets on to a member, also when that has been dead for long. Then the election does not forget it. */
  readonly isNeeded?: ((name: MemberName) => boolean) | undefined;
  /** Whether this host would reset connections to the address for now. Then it declines offers. An owner that must give the address away offers it again. */
  readonly lacksRules?: ((ip: Ip) => boolean) | undefined;
  readonly now: Instant;
};

export type ElectionEvent =
  | {
      readonly kind: 'message';
      readonly message: Message;
      readonly from: Endpoint;
      /** The segment of the address that it came to; undefined when that is in none of this host's segments. */
      readonly segment: SegmentKey | undefined;
      /** The TCP connection that it came on, for a reply. */
      readonly connection: number | undefined;
      /** For an offer, whose time limit runs while it waits in the socket. Default: now. */
      readonly arrivedAt?: Instant;
    }
  /**
   * News from the pulse listener, which the shell delivers before any other event. `dueAt`: when this host's
   * own next beat is or was due.
   */
  | { readonly kind: 'pulses'; readonly dueAt: Instant; readonly heard: readonly PulseHeard[] }
  | { readonly kind: 'watch-opened'; readonly peer: MemberName; readonly segment: SegmentKey }
  | {
      readonly kind: 'watch-closed';
      readonly peer: MemberName;
      readonly segment: SegmentKey;
      readonly how: WatchEnd;
    }
  /** A reference address was heard on that segment; `isReply`: in answer to a request of this host. */
  | { readonly kind: 'reference-heard'; readonly segment: SegmentKey; readonly isReply: boolean }
  | { readonly kind: 'wanted-changed'; readonly wanted: Wanted }
  /** The host's own NICs, weight or configuration. */
  | { readonly kind: 'meta-changed'; readonly meta: MemberMeta }
  /** New states of granted addresses, or of addresses that an earlier process left in the kernel. */
  | { readonly kind: 'local-changed'; readonly changes: readonly (readonly [Ip, LocalState])[] }
  /** Another machine on the wire says that it has an address that this host holds. */
  | { readonly kind: 'rival-heard'; readonly ip: Ip; readonly mac: Mac }
  | { readonly kind: 'seeds'; readonly endpoints: readonly Endpoint[] }
  | { readonly kind: 'command'; readonly command: 'drain' | 'undrain' | 'rebalance' }
  /** This host takes a block of ports (`port-blocks.ts`), or gives its own up. */
  | { readonly kind: 'port-block'; readonly command: 'claim' | 'release'; readonly block: number }
  /** A member that is dead or has left will not return. */
  | { readonly kind: 'remove-member'; readonly name: MemberName }
  /** lbd ends: `restarting` keeps the addresses, `leaving` has given them up. */
  | { readonly kind: 'farewell'; readonly why: 'restarting' | 'leaving' }
  | { readonly kind: 'time-passed' };
