import type { Ip } from '../lib/ip.ts';
import type { MoveReason } from '../lib/text/move-reasons.ts';
import type { Instant } from '../lib/time.ts';
import type { Claim, Endpoint, Member, MemberName, PulseKey, SegmentKey, Silence } from './types.ts';
import type { Message } from './wire/message.ts';

export type PulseNeighbour = {
  readonly name: MemberName;
  readonly to: Endpoint;
  /** Undefined until the neighbour has sent it. */
  readonly key: PulseKey | undefined;
};

/** What the election asks of its shell, as data. */
export type Effect =
  /** Send one UDP packet. With a segment, send it from this host's own address there, which shows that this NIC works. */
  | {
      readonly kind: 'send';
      readonly to: Endpoint;
      readonly message: Message;
      readonly segment: SegmentKey | undefined;
    }
  /** From now on, send this host's pulse to these neighbours on that segment, and listen for theirs. */
  | { readonly kind: 'pulse'; readonly segment: SegmentKey; readonly neighbours: readonly PulseNeighbour[] }
  /** Start a push/pull over TCP: send this host's state; the other's comes back as a message. */
  | { readonly kind: 'exchange'; readonly with: Endpoint }
  /** Answer on the TCP connection that a message came on. */
  | { readonly kind: 'reply'; readonly connection: number; readonly message: Message }
  /** Keep a TCP connection to a neighbour. Its end shows that the neighbour's process has ended. */
  | {
      readonly kind: 'watch-open';
      readonly peer: MemberName;
      readonly to: Endpoint;
      readonly segment: SegmentKey;
    }
  | { readonly kind: 'watch-close'; readonly peer: MemberName; readonly segment: SegmentKey }
  | {
      readonly kind: 'watch-send';
      readonly peer: MemberName;
      readonly segment: SegmentKey;
      readonly message: Message;
    }
  /** Ask the reference addresses of that segment by ARP or ND. */
  | { readonly kind: 'ask-reference'; readonly segment: SegmentKey }
  /** Read `grants()` again at once. */
  | { readonly kind: 'grants-changed' }
  /**
   * Ask `mayRenew()` again at once. On `doubted` segments, probe the wire before you renew anything,
   * whatever `mayRenew()` says.
   */
  | { readonly kind: 'renewals-changed'; readonly doubted: readonly SegmentKey[] }
  /** Remove these addresses: an earlier process left them in the kernel, and another member has them by now. */
  | { readonly kind: 'withdraw'; readonly ips: readonly Ip[] }
  /** Announce these addresses, which this host holds: clients may have learnt another host's hardware address for them. */
  | { readonly kind: 'announce'; readonly ips: readonly Ip[] }
  /** The owners of these addresses have released them: nobody should answer for them any more. */
  | { readonly kind: 'released'; readonly ips: readonly Ip[] }
  /** `persistent()` changed. */
  | { readonly kind: 'persist' }
  /** Members came, went or say something else of themselves. */
  | { readonly kind: 'members-changed' }
  | { readonly kind: 'report'; readonly report: Report };

/** What happened among the members, for the log, for Events and for counters. */
export type Report =
  | {
      readonly kind: 'joined' | 'suspected' | 'died' | 'left' | 'returned' | 'refuted';
      readonly member: Member;
    }
  /** Two hosts use the same name. */
  | { readonly kind: 'name-conflict'; readonly name: MemberName; readonly endpoints: readonly Endpoint[] }
  | { readonly kind: 'verdict'; readonly name: MemberName; readonly silence: Silence }
  /** A neighbour is heard over TCP only. */
  | { readonly kind: 'udp-lost'; readonly name: MemberName; readonly segment: SegmentKey }
  | { readonly kind: 'isolated' | 'reconnected'; readonly segment: SegmentKey }
  /** This host was paused for `forMs`, by its own clock, or else the neighbour `by` was: it did not hear this host for so long. */
  | { readonly kind: 'paused'; readonly forMs: number; readonly by?: MemberName }
  /** A live member claims these VIPs, and `more`, but a neighbour's probes for them get no answer. */
  | {
      readonly kind: 'no-answer';
      readonly name: MemberName;
      readonly addresses: readonly Ip[];
      readonly more?: number;
    }
  | { readonly kind: 'claimed' | 'superseded' | 'released'; readonly claim: Claim }
  | { readonly kind: 'handed-over'; readonly claim: Claim; readonly tookMs: number }
  /** Addresses that went from one host to another, here or elsewhere. */
  | { readonly kind: 'moved'; readonly moves: readonly Move[] };

export type Move = {
  readonly ip: Ip;
  readonly from: MemberName;
  readonly to: MemberName;
  readonly epoch: number;
  /** When this host learnt of it. */
  readonly at: Instant;
  /** As far as this host knows (`ownership/move-reasons.ts`). */
  readonly why: MoveReason;
};
