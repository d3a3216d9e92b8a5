/** BGP-4 protocol constants, named as in their RFCs and IANA's registry. */

/** Message sizes, the protocol version and the message types (RFC 4271 4). */
export const MARKER_BYTES = 16;
export const HEADER_BYTES = 19;
export const MAX_MESSAGE_BYTES = 4_096;
export const BGP_VERSION = 4;

export const OPEN = 1;
export const UPDATE = 2;
export const NOTIFICATION = 3;
export const KEEPALIVE = 4;
/** The message type with which a peer asks for all routes again (RFC 2918). */
export const ROUTE_REFRESH = 5;

/** Optional parameters of OPEN: RFC 5492, RFC 9072. */
export const PARAMETER_CAPABILITIES = 2;
export const PARAMETER_EXTENDED_LENGTH = 255;

/** Capability codes. */
export const CAPABILITY_MULTIPROTOCOL = 1; // RFC 4760
export const CAPABILITY_ROUTE_REFRESH = 2; // RFC 2918
export const CAPABILITY_EXTENDED_NEXT_HOP = 5; // RFC 8950
export const CAPABILITY_GRACEFUL_RESTART = 64; // RFC 4724
export const CAPABILITY_FOUR_BYTE_ASN = 65; // RFC 6793
export const CAPABILITY_HOST_NAME = 73; // draft-walton-bgp-hostname-capability

/** Graceful restart (RFC 4724 3): the Restart State flag, and the Forwarding State flag of each address family. */
export const RESTART_STATE = 0x8;
export const FORWARDING_STATE = 0x80;
/** The longest graceful restart time that OPEN can carry: the field has twelve bits. */
export const MAX_RESTART_TIME_S = 4_095;

/** Address families (RFC 4760). */
export const AFI_IPV4 = 1;
export const AFI_IPV6 = 2;
export const SAFI_UNICAST = 1;

/** The two-byte placeholder for a four-byte ASN (RFC 6793). */
export const AS_TRANS = 23_456;

/** Flags of path attributes (RFC 4271 4.3). */
export const FLAG_OPTIONAL = 0x80;
export const FLAG_TRANSITIVE = 0x40;
export const FLAG_EXTENDED_LENGTH = 0x10;

/** Type codes of path attributes. */
export const ORIGIN = 1;
export const AS_PATH = 2;
export const NEXT_HOP = 3;
export const MULTI_EXIT_DISC = 4;
export const LOCAL_PREF = 5;
export const COMMUNITIES = 8; // RFC 1997
export const MP_REACH_NLRI = 14; // RFC 4760
export const MP_UNREACH_NLRI = 15; // RFC 4760
export const EXTENDED_COMMUNITIES = 16; // RFC 4360
export const AS4_PATH = 17; // RFC 6793
export const LARGE_COMMUNITIES = 32; // RFC 8092

export const ORIGIN_IGP = 0;
export const AS_SEQUENCE = 2;

/** The well-known community that asks routers to prefer other paths, because this one will be withdrawn (RFC 8326). */
export const GRACEFUL_SHUTDOWN = 0xffff_0000;

/** NOTIFICATION error codes (RFC 4271 4.5). */
export const MESSAGE_HEADER_ERROR = 1;
export const OPEN_MESSAGE_ERROR = 2;
export const UPDATE_MESSAGE_ERROR = 3;
export const HOLD_TIMER_EXPIRED = 4;
export const FINITE_STATE_MACHINE_ERROR = 5;
export const CEASE = 6;
export const ROUTE_REFRESH_MESSAGE_ERROR = 7; // RFC 7313
export const SEND_HOLD_TIMER_EXPIRED = 8; // RFC 9687

/** Message Header Error subcodes. */
export const CONNECTION_NOT_SYNCHRONIZED = 1;
export const BAD_MESSAGE_LENGTH = 2;
export const BAD_MESSAGE_TYPE = 3;

/** OPEN Message Error subcodes. */
export const UNSPECIFIC = 0;
export const UNSUPPORTED_VERSION_NUMBER = 1;
export const BAD_PEER_AS = 2;
export const BAD_BGP_IDENTIFIER = 3;
export const UNSUPPORTED_OPTIONAL_PARAMETER = 4;
export const UNACCEPTABLE_HOLD_TIME = 6;

/** UPDATE Message Error subcodes. */
export const MALFORMED_ATTRIBUTE_LIST = 1;

/** Finite State Machine Error subcodes (RFC 6608). */
export const UNEXPECTED_IN_OPEN_SENT = 1;
export const UNEXPECTED_IN_OPEN_CONFIRM = 2;
export const UNEXPECTED_IN_ESTABLISHED = 3;

/** Cease subcodes (RFC 4486, RFC 9384). */
export const MAXIMUM_PREFIXES = 1;
export const ADMINISTRATIVE_SHUTDOWN = 2;
export const PEER_DE_CONFIGURED = 3;
export const ADMINISTRATIVE_RESET = 4;
export const CONNECTION_REJECTED = 5;
export const OTHER_CONFIGURATION_CHANGE = 6;
export const CONNECTION_COLLISION = 7;
export const BFD_DOWN = 10;

/** ROUTE-REFRESH Message Error subcodes (RFC 7313). */
export const INVALID_REFRESH_LENGTH = 1;

/** The maximum length of the text that a Cease NOTIFICATION can carry to explain a shutdown (RFC 9003). */
export const MAX_SHUTDOWN_TEXT_BYTES = 255;
