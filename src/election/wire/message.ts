import type {
  Claim,
  Endpoint,
  MemberFailure,
  MemberMeta,
  MemberName,
  MemberState,
  PulseKey,
  SegmentKey,
} from '../types.ts';

/** The gossip messages. `io/` authenticates them, and `codec.ts` decodes them. They carry durations, because hosts do not share a clock. */

export type MemberUpdate = {
  readonly kind: 'member';
  readonly name: MemberName;
  readonly incarnation: number;
  readonly state: MemberState;
  /** Undefined in a suspect or dead update; the receiver keeps its copy. */
  readonly meta: MemberMeta | undefined;
  /** The accuser. Independent accusers shorten the suspicion timeout. */
  readonly by: MemberName | undefined;
  /** The failure report about a suspect or dead member, if there is one. */
  readonly failure: FailureUpdate | undefined;
};

/** A failure report on the wire, with times relative to the moment of sending. */
export type FailureUpdate = {
  readonly why: MemberFailure['why'];
  readonly silentMs: number;
  /** How long until the member's VIPs expire; undefined if they are permanent. */
  readonly lifetimeLeftMs: number | undefined;
};

export type ClaimUpdate = { readonly kind: 'claim' } & Claim;

export type Update = MemberUpdate | ClaimUpdate;

/**
 * Sent between neighbours on a segment when its content changes, and every 50 ms during trouble; pulse packets prove liveness in
 * between. It is small and carries no piggybacked updates, because its timing matters.
 */
export type Heartbeat = {
  readonly kind: 'heartbeat';
  readonly from: MemberName;
  readonly incarnation: number;
  readonly segment: SegmentKey;
  readonly seq: number;
  /** The last `seq` received from the recipient; 0 for none. */
  readonly ackSeq: number;
  /** How long the recipient was silent before `ackSeq`. It reveals a stall that the recipient's own clock may not show. */
  readonly gapMs: number;
  /** Requests an immediate reply. */
  readonly urgent: boolean;
  /** The sender is isolated and has released its VIPs on this segment. */
  readonly isolated: boolean;
  /** The sender's copy of the recipient's claims matches the recipient's last `ownDigest`. */
  readonly claimsMatch: boolean;
  /** Digests of the sender's own claims and of its whole claim table (`claims.ts`). */
  readonly ownDigest: number;
  readonly tableDigest: number;
  /** How long the sender's VIPs stay in its kernel if lbd stops now; undefined if they are permanent. */
  readonly lifetimeLeftMs: number | undefined;
};

/** Gives a neighbour the key that signs the sender's pulse packets. Not in heartbeats: older versions reject unknown fields. */
export type PulseKeyNotice = {
  readonly kind: 'pulse-key';
  readonly from: MemberName;
  readonly key: PulseKey;
  /** Requests the recipient's key in return. */
  readonly wantsReply: boolean;
};

/** SWIM's probe. */
export type Ping = {
  readonly kind: 'ping';
  readonly from: MemberName;
  readonly seq: number;
  /** The member that should ack. Another member that now has its IP must not. */
  readonly target: MemberName;
  readonly updates: readonly Update[];
};

export type PingRequest = {
  readonly kind: 'ping-request';
  readonly from: MemberName;
  readonly seq: number;
  readonly target: MemberName;
  readonly targetEndpoint: Endpoint;
  readonly updates: readonly Update[];
};

export type Ack = {
  readonly kind: 'ack';
  readonly from: MemberName;
  readonly seq: number;
  readonly updates: readonly Update[];
};

/** A relay's notice that the target has not acked yet. It shows that the requester's own link works. */
export type Nack = { readonly kind: 'nack'; readonly from: MemberName; readonly seq: number };

export type Gossip = {
  readonly kind: 'gossip';
  readonly from: MemberName;
  readonly updates: readonly Update[];
};

/** A neighbour's report that `target` has failed, sent directly to the members that may have to act. */
export type FailureReportMessage = {
  readonly kind: 'verdict';
  readonly from: MemberName;
  readonly target: MemberName;
  readonly incarnation: number;
  readonly segment: SegmentKey;
  readonly failure: FailureUpdate;
};

/** The owner sends `offer`. The standby adds and announces the VIP, and sends `taken`. The owner then removes the VIP. */
export type HandOver = {
  readonly kind: 'offer' | 'taken' | 'declined' | 'request';
  readonly from: MemberName;
  /** Identifies the hand-over. The message is repeated until it gets a reply. */
  readonly seq: number;
  /** At most MAX_HANDOVER_CLAIMS. `taken` has the new owner and epoch, the others have the current claims. */
  readonly claims: readonly Claim[];
};

export type HandOverDone = { readonly kind: 'released'; readonly from: MemberName; readonly seq: number };

/** Either direction of a push/pull. TCP only, up to MAX_STATE_BYTES. */
export type StateMessage = {
  readonly kind: 'state';
  readonly from: MemberName;
  /** Whether the recipient should reply with its own state. */
  readonly wantsReply: boolean;
  readonly members: readonly MemberUpdate[];
  readonly claims: readonly Claim[];
};

/** The first message on a neighbour's TCP connection, which identifies the sender. */
export type Hello = { readonly kind: 'hello'; readonly from: MemberName; readonly incarnation: number };

/** Sent to all neighbours before a planned exit. With `restarting`, the VIPs stay in the kernel. */
export type Farewell = {
  readonly kind: 'farewell';
  readonly from: MemberName;
  readonly incarnation: number;
  readonly why: 'restarting' | 'leaving';
  readonly lifetimeLeftMs: number | undefined;
};

export type Message =
  | Heartbeat
  | Ping
  | PingRequest
  | Ack
  | Nack
  | Gossip
  | FailureReportMessage
  | HandOver
  | HandOverDone
  | StateMessage
  | Hello
  | Farewell
  | PulseKeyNotice;

/** With all headers, a packet of this size passes every path without fragmentation. */
export const MAX_PACKET_BYTES = 1_400;
/** Room for the updates in one packet, after the overhead and the message's own fields. */
export const MAX_UPDATES_BYTES = 1_200;
/** Fits MAX_SEGMENTS IPv6 segments and the longest host and Node names. Includes extension fields, so that every update fits a packet. */
export const MAX_META_BYTES = 1_024;
export const MAX_EXTENSIONS = 16;
export const MAX_SEGMENTS = 16;
/** Limits `MemberMeta.unready`. A host with more unready VIPs reports that it is unready for all. */
export const MAX_UNREADY = 64;
export const MAX_HANDOVER_CLAIMS = 64;
export const MAX_STATE_BYTES = 12 * 1024 * 1024;
