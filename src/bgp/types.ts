import type { Family, Ip, Prefix } from '../lib/ip.ts';

/** An autonomous system number, 1 to 4,294,967,294 (RFC 6793, RFC 7607, RFC 7300). */
export type Asn = number & { readonly __brand: 'Asn' };

export type LargeCommunity = readonly [asn: number, first: number, second: number];

/** The path attributes that an export rule can set. Routes with equal attributes share an UPDATE. */
export type RouteAttributes = {
  readonly communities: readonly number[];
  readonly largeCommunities: readonly LargeCommunity[];
  readonly med: number | undefined;
  /** LOCAL_PREF. It is sent only to iBGP peers, and defaults to 100. */
  readonly localPref: number | undefined;
  /** How many extra times to put the local ASN in the AS_PATH. */
  readonly prepend: number;
  /** Link bandwidth in bytes per second (RFC 10005). */
  readonly bandwidth: number | undefined;
};

export type Route = { readonly prefix: Prefix; readonly attributes: RouteAttributes };

/** The negotiated parameters of a BGP session, which determine how UPDATEs are encoded. */
export type Session = {
  readonly localAsn: Asn;
  readonly peerAsn: Asn;
  /** Families that both sides support. */
  readonly families: readonly Family[];
  readonly isFourByteAsn: boolean;
  /** Whether IPv4 routes may have an IPv6 next hop (RFC 8950). */
  readonly hasExtendedNextHop: boolean;
  readonly holdTimeMs: number;
};

/** Why an allowed route is not advertised to any established peer. `isOverLimit` is true if the cause is `max_prefixes`. */
export type UnsentReason = { readonly reason: string; readonly isOverLimit: boolean };

/** This host's next hop for each address family. Routes of a family without a next hop are not advertised. */
export type NextHops = Readonly<Record<Family, Ip | undefined>>;

/** An error that ends a BGP session: the fields of the NOTIFICATION, and a description. */
export type BgpError = {
  readonly code: number;
  readonly subcode: number;
  readonly data: Uint8Array;
  /** A description for operators: what lbd expected and what it got. */
  readonly detail: string;
  readonly setting?: PeerSetting | undefined;
};

/** The `[[bgp.peer]]` setting whose value probably made a session fail. */
export type PeerSetting = 'asn' | 'local_asn' | 'hold_time';
