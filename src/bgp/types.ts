import type { Family, Ip, Prefix } from '../lib/ip.ts';

/** An autonomous system number, 1 to 4,294,967,294 (RFC 6793, RFC 7607, RFC 7300). */
export type Asn = number & { readonly __brand: 'Asn' };

export type LargeCommunity = readonly [asn: number, first: number, second: number];

/** The attributes that a rule sets for one peer, beyond those of every route. Equal attributes share an UPDATE. */
export type RouteAttributes = {
  readonly communities: readonly number[];
  readonly largeCommunities: readonly LargeCommunity[];
  readonly med: number | undefined;
  /** For iBGP only; there, 100 when not set. */
  readonly localPref: number | undefined;
  /** How often to repeat the own ASN in the path, beyond the first time. */
  readonly prepend: number;
  /** Link bandwidth in bytes a second (RFC 10005). */
  readonly bandwidth: number | undefined;
};

export type Route = { readonly prefix: Prefix; readonly attributes: RouteAttributes };

/** The parameters on which both sides of a session agreed. Every UPDATE depends on them. */
export type Session = {
  readonly localAsn: Asn;
  readonly peerAsn: Asn;
  /** Families that both sides support. */
  readonly families: readonly Family[];
  readonly isFourByteAsn: boolean;
  /** Whether IPv4 routes may have an IPv6 next hop (RFC 8950). */
  readonly hasExtendedNextHop: boolean;
  /** The negotiated hold time. */
  readonly holdTimeMs: number;
};

/** Which peers get a route when this host has its VIP. `some`: not all of the configuration. `isUp`: it can send the route to one now. */
export type PeerReach = {
  readonly peers: 'all' | 'some' | 'none';
  readonly isUp: boolean;
  /** With `none`: the rules allow the route, but no session can carry its address family. */
  readonly isBlocked?: true;
};

/** Why no peer has a route that the rules allow, although the sessions are up. `isOverLimit`: because of `max_prefixes`. */
export type Unsent = { readonly reason: string; readonly isOverLimit: boolean };

/** This host's next hop for each family. lbd does not announce routes of a family without one. */
export type NextHops = Readonly<Record<Family, Ip | undefined>>;

/** An error that ends a session: the NOTIFICATION to send, with its RFC codes, and a text. */
export type BgpError = {
  readonly code: number;
  readonly subcode: number;
  readonly data: Uint8Array;
  /** For operators: what lbd expected and what it got. */
  readonly detail: string;
  readonly setting?: PeerSetting | undefined;
};

/** The key of `[[bgp.peer]]` that an error is about. */
export type PeerSetting = 'asn' | 'local_asn' | 'hold_time';
