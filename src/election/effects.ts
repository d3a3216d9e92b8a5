import type { Ip } from '../lib/ip.ts';
import type { ForwardingFault, MoveReason } from '../lib/text/move-reasons.ts';
import type { NodeFault } from '../lib/text/node-faults.ts';
import type { Instant } from '../lib/time.ts';
import type { Claim, Endpoint, Member, MemberFailure, MemberName, PulseKey, SegmentKey } from './types.ts';
import type { Message } from './wire/message.ts';

export type PulseNeighbour = {
  readonly name: MemberName;
  readonly to: Endpoint;
  /** The key that signs the neighbour's pulse (liveness) packets; undefined until the neighbour has sent it. */
  readonly key: PulseKey | undefined;
};

/** The I/O that the election, a pure state machine, requests from the daemon code that drives it. */
export type Effect =
  /** Send a UDP packet. If `segment` is set, send from this host's IP in that subnet, which proves that the NIC works. */
  | {
      readonly kind: 'send';
      readonly to: Endpoint;
      readonly message: Message;
      readonly segment: SegmentKey | undefined;
    }
  /** Exchange pulse (liveness) packets with these neighbours from now on. */
  | { readonly kind: 'pulse'; readonly segment: SegmentKey; readonly neighbours: readonly PulseNeighbour[] }
  /** Exchange full gossip state with a member over TCP (push/pull). The member's state arrives as a message. */
  | { readonly kind: 'exchange'; readonly with: Endpoint }
  /** Reply on the TCP connection on which a message arrived. */
  | { readonly kind: 'reply'; readonly connectionId: number; readonly message: Message }
  /** Keep a TCP connection to a neighbour. When it closes, the neighbour's lbd may have exited. */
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
  /** Probe the subnet's reference addresses, such as gateways, by ARP or NDP, to learn whether this host's link works. */
  | { readonly kind: 'ask-reference'; readonly segment: SegmentKey }
  /** The VIPs that this host should hold have changed: read `grants()` again. */
  | { readonly kind: 'grants-changed' }
  /** Call `mayRenew()` again. In `staleSegments`, send ARP or NDP probes before renewing the kernel lifetime of any VIP. */
  | { readonly kind: 'renewals-changed'; readonly staleSegments: readonly SegmentKey[] }
  /** Remove these VIPs: an earlier process left them in the kernel, and another member now owns them. */
  | { readonly kind: 'withdraw'; readonly ips: readonly Ip[] }
  /** Announce these VIPs again, because clients may have cached another host's MAC for them. */
  | { readonly kind: 'announce'; readonly ips: readonly Ip[] }
  /** The owners have released these VIPs, so no host should answer for them. */
  | { readonly kind: 'released'; readonly ips: readonly Ip[] }
  /** Write `persistentState()` to the state directory. */
  | { readonly kind: 'persist' }
  /** A member joined, left or changed its metadata. */
  | { readonly kind: 'members-changed' }
  | { readonly kind: 'report'; readonly report: Report };

/** A cluster event, for the log, Kubernetes Events and counters. */
export type Report =
  | {
      readonly kind: 'joined' | 'suspected' | 'died' | 'left' | 'returned' | 'refuted';
      readonly member: Member;
    }
  /** Two hosts use the same name. */
  | { readonly kind: 'name-conflict'; readonly name: MemberName; readonly endpoints: readonly Endpoint[] }
  | { readonly kind: 'verdict'; readonly name: MemberName; readonly silence: MemberFailure }
  /** A neighbour's TCP packets arrive, but its UDP packets are lost. */
  | { readonly kind: 'udp-lost'; readonly name: MemberName; readonly segment: SegmentKey }
  | { readonly kind: 'isolated' | 'reconnected'; readonly segment: SegmentKey }
  /** This host stalled for `forMs`. `by` is set if only that neighbour noticed the gap; the neighbour may have stalled instead. */
  | { readonly kind: 'paused'; readonly forMs: number; readonly by?: MemberName }
  /** A live member claims these VIPs, but does not answer ARP or NDP for them. `more` counts VIPs omitted from `addresses`. */
  | {
      readonly kind: 'no-answer';
      readonly name: MemberName;
      readonly addresses: readonly Ip[];
      readonly more?: number;
    }
  | { readonly kind: 'claimed' | 'superseded' | 'released'; readonly claim: Claim }
  | { readonly kind: 'handed-over'; readonly claim: Claim; readonly tookMs: number }
  /** VIPs that changed their owner, anywhere in the cluster. */
  | { readonly kind: 'moved'; readonly moves: readonly Move[] };

export type Move = {
  readonly ip: Ip;
  readonly from: MemberName;
  readonly to: MemberName;
  readonly epoch: number;
  /** When this host learned that the VIP has a new owner. */
  readonly at: Instant;
  /** Why the VIP moved, as this host infers it (`ownership/move-reasons.ts`). */
  readonly why: MoveReason;
  /** With the reason `yielding`: what was wrong with the previous owner's Node. */
  readonly nodeFault?: NodeFault;
  /** With the reason `not-forwarding`: why the previous owner was in doubt. */
  readonly forwardingFault?: ForwardingFault;
};
