import type { Ip, Prefix } from '../lib/ip.ts';
import type { LabelSelector, LabelsByName } from '../lib/label-selector.ts';
import type { Mac } from '../lib/mac.ts';
import type { Instant } from '../lib/time.ts';

/** The shared types of src/election: members, claims, and its interface to the rest of lbd. Types only. */

/** A host's name among lbd hosts, 1 to 63 characters. If two hosts on a network use the same name, the log says so. */
export type MemberName = string & { readonly __brand: 'MemberName' };

/** One subnet of a NIC that is up, with the member's addresses on it. */
export type Segment = {
  readonly subnet: Prefix;
  /** The member's own address in it, to which others send heartbeats for this segment. */
  readonly ip: Ip;
  /** The NIC's hardware address: an answer from it on the wire shows that this member still serves. */
  readonly mac: Mac;
};

/** The text of a segment's subnet, `10.0.0.0/24`: a map key. */
export type SegmentKey = string & { readonly __brand: 'SegmentKey' };

/**
 * The key that signs the pulse of a process (`src/sys/sockets/pulse.ts`), 32 hex digits. Each process draws one at its start and
 * sends it to its neighbours.
 */
export type PulseKey = string & { readonly __brand: 'PulseKey' };

/** Where a member is reached by gossip. */
export type Endpoint = { readonly ip: Ip; readonly port: number };

/** What a member says of itself; changes come with a higher incarnation. At most MAX_META_BYTES encoded. */
export type MemberMeta = {
  readonly endpoint: Endpoint;
  /** The name of its Node object. */
  readonly node: string;
  readonly version: string;
  /** At most MAX_SEGMENTS, sorted by subnet. */
  readonly segments: readonly Segment[];
  /** Segments on which it hears nobody, while it hears others elsewhere. It serves nothing there for now. */
  readonly cutOff?: readonly Segment[];
  /**
   * Further addresses on its NICs that lbd did not put there. With the segments at most MAX_SEGMENTS; what does not fit is
   * left out.
   */
  readonly others?: readonly Pick<Segment, 'ip' | 'mac'>[];
  /**
   * Single addresses on which it lives, such as that of its router: free for no Service. With all addresses above at most
   * MAX_SEGMENTS; what does not fit is left out.
   */
  readonly needed?: readonly Ip[];
  readonly drained: boolean;
  /** It booted and cannot forward traffic to pods yet, so it ranks behind the others. */
  readonly isBooting?: boolean;
  /**
   * Addresses with `externalTrafficPolicy: Local` that it may not have, because its kube-proxy is not ready for them: the
   * `hashText()` of each, ascending, at most MAX_UNREADY; or `all` of them. Also what it says of [[address]] (`wire/member-tags.ts`).
   */
  readonly unready?: readonly number[] | 'all' | undefined;
  /** Its share of the addresses, 1 to 1000; 100 is the normal share. */
  readonly weight: number;
  /** Digest of its configuration in sixteen hex digits; older versions of lbd send only the first eight. */
  readonly configDigest: string;
  /** The revision of the ConfigMap that it goes by, eight hex digits; absent when there is none. */
  readonly configMap?: string;
  /** The names of its pools, or the first of them when there is no room for all; absent from older versions. */
  readonly pools?: readonly string[];
  /** Kernel lifetime of its addresses; 0 is permanent. */
  readonly lifetimeMs: number;
  /** Fields of a later version, by ascending type. This version forwards them unchanged and has none of its own. */
  readonly extensions?: readonly MetaExtension[];
};

export type MetaExtension = { readonly type: number; readonly value: Uint8Array };

/**
 *   alive ──nobody reaches it──► suspect ──no refutation in time──► dead
 *     ▲ ◄──refuted, higher incarnation──┘                            │
 *     └────────────higher incarnation: restarted, or healed──────────┘      alive ──said so──► left
 */
export type MemberState = 'alive' | 'suspect' | 'dead' | 'left';

/** One member's record of another. Immutable: a change makes a new record. */
export type Member = {
  readonly name: MemberName;
  readonly incarnation: number;
  readonly state: MemberState;
  readonly meta: MemberMeta;
  /** When this member learnt of the state. */
  readonly since: Instant;
};

/** Why a member no longer serves its addresses, or seems not to. */
export type Silence = {
  /**
   * `silent`: nobody on its segment hears it. `process-gone`: its watch connection ended, so lbd has ended while its kernel
   * lives and answers until the lifetime ends. `restarting`: it said so before. `isolated`: it says that it has let go.
   */
  readonly why: 'silent' | 'process-gone' | 'restarting' | 'isolated';
  /** The last time that anybody heard it, as far as known here. */
  readonly lastHeardAt: Instant;
  /** When the kernel of that host removes its addresses, if lbd no longer renews them; NEVER when they are permanent. */
  readonly lifetimeEndsAt: Instant;
};

/** Why two hosts that live do not understand each other: a member `refuses-key` of this host, or is `refused` by it. */
export type Refusal = 'refuses-key' | 'refused';

/** Who owns a local address. A higher epoch wins; of one epoch, the owner of higher rank for this address. */
export type Claim = {
  readonly ip: Ip;
  /** Undefined: released, so a host that is entitled to the address may take it. */
  readonly owner: MemberName | undefined;
  /** From 1; raised by every takeover, hand-over and release. */
  readonly epoch: number;
};

/** A local or virtual address of a Service, from the plan. The election handles those in a segment of any member. */
export type WantedAddress = {
  readonly ip: Ip;
  /** Nodes that may own it (externalTrafficPolicy Local: those with a usable endpoint); undefined is any. */
  readonly nodes: ReadonlySet<string> | undefined;
  /** No endpoint is ready anywhere; those on these nodes still serve while they terminate (KEP-1669). */
  readonly isLastResort?: boolean;
  /** Hosts serve its connections together. So a host that is no node may own it as well: it passes them on to `nodes`. */
  readonly isSpread?: boolean;
  /** For an address of [[address]]. The same object until the configuration changes. */
  readonly rule?: HostRule | undefined;
  /** Absent when neither its pool nor its Services have label selectors for nodes. */
  readonly choice?: NodeChoice | undefined;
};

/** Which nodes may serve a VIP and which come first, by their labels. */
export type NodeChoice = {
  /** Equal for equal choices, also on other hosts. */
  readonly key: string;
  /** A node must match all of them. */
  readonly required: readonly NodeSelector[];
  /** The most preferred first. */
  readonly preferred: readonly NodeSelector[];
  /** An annotation contributes, so other VIPs of the pool may be on other nodes. */
  readonly isOfService: boolean;
};

/** `name`: its text and where it was written, for messages. */
export type NodeSelector = { readonly name: string; readonly anyOf: readonly LabelSelector[] };

/** Decides which hosts may have an address of [[address]], instead of Nodes and endpoints. */
export type HostRule = {
  /** Whether the table has this host, by its name. */
  readonly allows: (host: string) => boolean;
  readonly hashes: AddressHashes;
};

/** How hosts tell each other whether they can take an address of [[address]]. */
export type AddressHashes = {
  readonly able: number;
  readonly unable: number;
  /**
   * Its check fails because answers were late. Hosts count these moves, so that they become rare. With `able`: it may fail soon, so the
   * host keeps the address and does not take it.
   */
  readonly late: number;
};

/** Why no traffic to virtual addresses reaches a host: it cannot have `kube-lb0`, or none of its BGP sessions is up. */
export type Outage = 'no-link' | 'no-router' | 'no-ipv6';

/** A network plugin whose eBPF programs serve Services in place of kube-proxy. They take packets before nf_tables sees them. */
export type EbpfProxy = 'cilium' | 'calico';

/**
 * What a host says of an [[address]] that it knows: whether its check passes there. `keeps`: it passes for what the host has, but the
 * host takes none, as a good answer is due. `late`: it fails because answers were late. Without a check, the host is always able.
 */
export type AddressState = 'able' | 'keeps' | 'unable' | 'late';

/** What the plan says of the cluster. Level-triggered: always complete. */
export type Wanted = {
  readonly addresses: ReadonlyMap<Ip, WantedAddress>;
  /** Nodes that must not own any address: labelled out of load balancing, or their network is unavailable. */
  readonly excludedNodes: ReadonlySet<string>;
  /**
   * Nodes whose hosts own only what no other host may have, and why, such as `was deleted`. They hand over the rest, as in a
   * drain.
   */
  readonly yieldingNodes?: ReadonlyMap<string, string>;
  /** The labels of each Node; undefined while lbd does not know them. The same object until they change. */
  readonly labels?: LabelsByName | undefined;
  /** The choice that a new Service would have for a free address. */
  readonly poolChoiceOf?: ((ip: Ip) => NodeChoice | undefined) | undefined;
  /** False while the API server is away. Then this host trusts a member with a fresh view that asks for an address. */
  readonly fresh: boolean;
  /** Addresses that this host may not have by its own checks, and why. */
  readonly unready?: ReadonlyMap<Ip, string>;
};

/** How an address that this host is entitled to may be taken. */
export type Acquisition =
  /** Nobody had it: probe the wire as for any first use. */
  | { readonly kind: 'first' }
  /** This host owned it and let go, and its claim still stands: probe the wire quickly, and trust no older answer. */
  | { readonly kind: 'return' }
  /** Its owner agreed and still answers: take it at once. Do not take it after `until`, when the owner asks others. */
  | { readonly kind: 'hand-over'; readonly from: MemberName; readonly until: Instant }
  /** Its owner is gone: the wire decides when. */
  | { readonly kind: 'take-over'; readonly predecessor: Predecessor };

/** The former owner of an address that this host is to take over. */
export type Predecessor = {
  readonly name: MemberName;
  /** Its hardware address on the segment; any other that answers is a conflict. */
  readonly mac: Mac;
  /**
   * Its own address on the segment. A host that does not answer for this one serves no other either, even
   * if a switch answers for it.
   */
  readonly ip: Ip;
  /** No address is added before this. */
  readonly notBefore: Instant;
  /** Nor sooner than this after its last answer on the wire, which may be later than anybody else heard it. */
  readonly floorMs: number;
  readonly lifetimeEndsAt: Instant;
  /** How long after `lifetimeEndsAt` its kernel may still have the addresses. */
  readonly lifetimeLateMs: number;
};

/** Whether others hear this host, on a segment where there are others. */
export type Answered = {
  /** When this host last sent something that was answered, as far as it knows. */
  readonly until: Instant;
  /**
   * True for one of three hosts or more: without an answer it is cut off itself. Two hosts cannot tell
   * which of them is cut off.
   */
  readonly isExpected: boolean;
};

/** An address that this host should hold now. */
export type Grant = { readonly ip: Ip; readonly epoch: number; readonly entry: Acquisition };

/** The state of a local address on this host, as far as the election needs it. */
export type LocalState = 'absent' | 'taking' | 'held' | 'conflict' | 'failed';

/** What lbd saves in the state directory. */
export type PersistentState = {
  /** The next start begins with it. If the others have seen a higher one, this host goes above that. */
  readonly incarnation: number;
  /**
   * The most members ever seen at once, less those that left for good. With fewer than three, a host cannot tell a dead
   * peer from its own isolation.
   */
  readonly memberCount: number;
  /** Endpoints of members, for a start while no seed answers. */
  readonly peers: readonly Endpoint[];
  /** The claims last known. Those of members that are dead at the next start do not count. */
  readonly claims: readonly Claim[];
};

/** A member's tags as a set, for the codecs in `wire/`. */
export type TagSet = { readonly hashes: ReadonlySet<number> };
