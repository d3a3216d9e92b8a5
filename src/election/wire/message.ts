import type {
  Claim,
  Endpoint,
  MemberMeta,
  MemberName,
  MemberState,
  PulseKey,
  SegmentKey,
  Silence,
} from '../types.ts';

/**
 * The messages between members. Every message is authentic: `io/` opens packets, and `codec.ts` decodes them and refuses
 * what is malformed. Messages have durations instead of instants, because hosts do not share a clock.
 */

export type MemberUpdate = {
  readonly kind: 'member';
  readonly name: MemberName;
  readonly incarnation: number;
  readonly state: MemberState;
  /** Undefined in a suspicion or a death: the receiver keeps what it knows. */
  readonly meta: MemberMeta | undefined;
  /** Who suspects it; independent suspicions shorten the wait. */
  readonly by: MemberName | undefined;
  /** A watcher's verdict, if there is one, on a suspect or dead member. */
  readonly silence: SilenceUpdate | undefined;
};

/** `Silence` with ages instead of instants, as of the time of sending. */
export type SilenceUpdate = {
  readonly why: Silence['why'];
  readonly silentMs: number;
  /** Undefined: permanent addresses. */
  readonly lifetimeLeftMs: number | undefined;
};

export type ClaimUpdate = { readonly kind: 'claim' } & Claim;

export type Update = MemberUpdate | ClaimUpdate;

/**
 * Sent between neighbours on a segment's ring, over that segment: when it has news, and every 50 ms while something
 * is wrong. It is small and has no piggyback, because its timing shows whether the sender lives. Between heartbeats
 * the sender's pulse goes on.
 */
export type Heartbeat = {
  readonly kind: 'heartbeat';
  readonly from: MemberName;
  readonly incarnation: number;
  readonly segment: SegmentKey;
  readonly seq: number;
  /** The last `seq` that came from the receiver; 0 for none. */
  readonly ackSeq: number;
  /**
   * How long the receiver had been silent before that one. It tells a host that it was paused, even if its
   * own clock does not show it.
   */
  readonly gapMs: number;
  /** Asks the receiver to answer at once. */
  readonly urgent: boolean;
  /** The sender has let go of its addresses on this segment. */
  readonly isolated: boolean;
  /** The sender's view of the receiver's claims equals what the receiver last said of them in `ownDigest`. */
  readonly claimsMatch: boolean;
  /** Digests of the sender's own claims and of its whole table of claims (`claims.ts`). */
  readonly ownDigest: number;
  readonly tableDigest: number;
  /** How long the sender's addresses stay in its kernel if its lbd stops now; undefined when permanent. */
  readonly lifetimeLeftMs: number | undefined;
};

/**
 * The key that signs the sender's pulse, for a neighbour on the segment on which the message comes. It is not in
 * heartbeats, because older versions of lbd, which have no pulse, refuse fields that they do not know.
 */
export type PulseKeyNotice = {
  readonly kind: 'pulse-key';
  readonly from: MemberName;
  readonly key: PulseKey;
  /** Asks for the receiver's key. */
  readonly asks: boolean;
};

/** SWIM's probe. */
export type Ping = {
  readonly kind: 'ping';
  readonly from: MemberName;
  readonly seq: number;
  /** The member that is to answer. Another member that has got its address must not. */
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

/** From a member that was asked to ping another and has no answer so far. It shows that the asker's own link works. */
export type Nack = { readonly kind: 'nack'; readonly from: MemberName; readonly seq: number };

export type Gossip = {
  readonly kind: 'gossip';
  readonly from: MemberName;
  readonly updates: readonly Update[];
};

/** A watcher's verdict on a silent member, to those that may have to act on it. */
export type VerdictMessage = {
  readonly kind: 'verdict';
  readonly from: MemberName;
  readonly target: MemberName;
  readonly incarnation: number;
  readonly segment: SegmentKey;
  readonly silence: SilenceUpdate;
};

/** The owner sends `offer`. The heir adds the address, announces it and sends `taken`. Then the owner lets go. */
export type HandOver = {
  readonly kind: 'offer' | 'taken' | 'declined' | 'request';
  readonly from: MemberName;
  /** Identifies the exchange. The message is repeated until it is answered. */
  readonly seq: number;
  /** At most MAX_HANDOVER_CLAIMS. `taken` has the new owner and epoch, the others have the current claims. */
  readonly claims: readonly Claim[];
};

export type HandOverDone = { readonly kind: 'released'; readonly from: MemberName; readonly seq: number };

/** Both sides of a push/pull; TCP only, any size up to MAX_STATE_BYTES. */
export type State = {
  readonly kind: 'state';
  readonly from: MemberName;
  /** Whether the receiver should send its own in return. */
  readonly wantsReply: boolean;
  readonly members: readonly MemberUpdate[];
  readonly claims: readonly Claim[];
};

/** The first message on a watch connection, which says who watches. */
export type Hello = { readonly kind: 'hello'; readonly from: MemberName; readonly incarnation: number };

/** To all neighbours before a planned end: `restarting` keeps the addresses in the kernel. */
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
  | VerdictMessage
  | HandOver
  | HandOverDone
  | State
  | Hello
  | Farewell
  | PulseKeyNotice;

/** With all headers, a packet of this size passes every path without fragmentation. */
export const MAX_PACKET_BYTES = 1_400;
/** Room for the updates in one packet, after the overhead and the message's own fields. */
export const MAX_UPDATES_BYTES = 1_200;
/**
 * Enough for MAX_SEGMENTS of v6 and the longest names of a host and its Node. Extension fields count towards it, so that
 * every update fits a packet.
 */
export const MAX_META_BYTES = 1_024;
export const MAX_EXTENSIONS = 16;
export const MAX_SEGMENTS = 16;
/** A host with more of them says that it is unready for all. */
export const MAX_UNREADY = 64;
export const MAX_HANDOVER_CLAIMS = 64;
export const MAX_STATE_BYTES = 12 * 1024 * 1024;
