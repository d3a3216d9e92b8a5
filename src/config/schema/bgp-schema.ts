/** The schema of `[bgp]`, `[[bgp.peer]]` and `[[bgp.advertise]]` in lbd.toml. */

import * as z from 'zod/mini';
import { familyOf, parseIp, parsePrefix } from '../../lib/ip.ts';
import { communityProblem } from '../community.ts';
import { parseFineDuration } from '../duration.ts';
import {
  absolutePath,
  checkedText,
  listOf,
  optional,
  patterns,
  selector,
  text,
  wholeNumber,
  withDefault,
} from './schema-text.ts';

export type BgpDocument = z.output<ReturnType<typeof bgpSchema>>;

export function bgpSchema() {
  return z.strictObject(bgpKeys());
}

export const MAX_PEERS = 100;
export const BGP_PORT = 179;
export const MAX_PREPEND = 10;
const MAX_RULES = 200;
const MAX_COMMUNITIES = 32;
/** The highest usable AS number: the one above it is reserved (RFC 7300). */
const MAX_ASN = 4_294_967_294;
const MAX_U32 = 4_294_967_295;
const MIN_HOLD_MS = 3_000;
const MAX_HOLD_MS = 65_535_000;
const MIN_BFD_MS = 50;
const MAX_BFD_MS = 10_000;
const BFD_EXPECTED = 'expected a duration from "50ms" to "10s", such as "500ms"';
/** Peer names have no wildcards, and no commas, which separate peers in lbctl's output. */
const PEER_NAME = /^[-_.:A-Za-z0-9]{1,63}$/;
/** Interface names that the kernel accepts (dev_valid_name), minus the separators in the output of `ip`. Alternative names are longer. */
const INTERFACE_NAME = /^(?:[^\s/:,;@]{1,15}|[\w.-]{16,127})$/;

function bgpKeys() {
  return {
    asn: asn().check(z.describe('The autonomous system number of this host, 1 to 4294967294.')),
    router_id: optional(
      checkedText(routerIdProblem),
      'The router ID, written as an IPv4 address and unique within the AS. Default: the IPv4 address of the interface with the default route, or else a number derived from host.name.',
    ),
    peer: withDefault(
      listOf(peerSchema(), MAX_PEERS, 'peers'),
      [],
      'The routers to advertise VIPs to. Write one [[bgp.peer]] for each router.',
    ),
    advertise: withDefault(
      listOf(z.strictObject(advertiseKeys()), MAX_RULES, 'rules'),
      [],
      'Rules that control what lbd advertises. For each route and peer, the first matching [[bgp.advertise]] applies. If none matches, lbd advertises routed VIPs without attributes, and does not advertise layer 2 VIPs.',
    ),
  };
}

export function peerSchema() {
  return z.strictObject(peerKeys());
}

function peerKeys() {
  return {
    name: optional(
      text(PEER_NAME, 'expected 1 to 63 letters, digits, "-", "_", "." and ":"'),
      'The name of the peer in rules, messages and metrics. Default: its address.',
    ),
    address: optional(
      checkedText(routerProblem),
      'The address of the router. Default: the default gateway of the host, unless interface is set.',
    ),
    interface: optional(
      checkedText(interfaceProblem),
      'For unnumbered BGP, instead of address: peer with the router on each matching network interface, which lbd discovers from IPv6 router advertisements. The value is a name, an alternative name or a pattern.',
    ),
    gateway: optional(
      z.enum(['v4', 'v6']),
      'Which default gateway to peer with if neither address nor interface is set: "v4" or "v6". Default: the IPv4 gateway, or the IPv6 gateway if there is none.',
    ),
    port: withDefault(wholeNumber(1, 65_535), BGP_PORT, 'The TCP port of the router.'),
    asn: optional(asn(), 'The expected ASN of the router. Default: any.'),
    local_asn: optional(asn(), 'The ASN of this host in this session. Default: asn of [bgp].'),
    source: optional(
      checkedText(sourceProblem),
      'The source address of the session, or a CIDR prefix that contains it. Default: chosen by the kernel.',
    ),
    password_file: optional(
      absolutePath(),
      'The file with the session password (TCP MD5, RFC 2385). Give it owner root, group lbd and mode 0640; lbd refuses a world-readable file.',
    ),
    hold_time: withDefault(
      checkedText(holdTimeProblem),
      '9s',
      'The BGP hold time, in whole seconds and at least 3s. The session uses the lower of the values that lbd and the router propose.',
    ),
    bfd: optional(
      z.union([checkedText(bfdProblem), z.boolean()], BFD_EXPECTED),
      'The BFD interval, 50ms to 10s; true means 300ms. The session goes down after three missed packets. 500ms gives a slow host time to restart lbd after a crash. Default: BFD is disabled.',
    ),
    ttl_security: withDefault(
      z.boolean(),
      false,
      'Reject packets from more than one hop away (GTSM, RFC 5082).',
    ),
    max_prefixes: optional(
      wholeNumber(1, 1_000_000),
      "The router's prefix limit per address family. Above it, lbd does not advertise the routes of the newest Services. Default: no limit.",
    ),
    hosts: patterns(
      'Restrict the peer to these hosts: values of host.name, or patterns with * and ?. If empty, all hosts.',
    ),
    node_selector: optional(
      selector(),
      'Restrict the peer to nodes with these labels, in the syntax of "kubectl get -l". In a list, any entry may match. If hosts is also set, both must match. Default: all hosts.',
    ),
  };
}

function advertiseKeys() {
  return {
    pools: patterns(
      'Apply the rule to the VIPs of these pools: names, or patterns with * and ?. If empty, all VIPs.',
    ),
    peers: patterns('Apply the rule to these peers: names, or patterns with * and ?. If empty, all peers.'),
    family: optional(
      z.enum(['v4', 'v6']),
      'Apply the rule to this address family: "v4" or "v6". Default: both.',
    ),
    hosts: patterns(
      'Apply the rule on these hosts: values of host.name, or patterns with * and ?. If empty, all hosts.',
    ),
    node_selector: optional(
      selector(),
      'Apply the rule on nodes with these labels, in the syntax of "kubectl get -l". In a list, any entry may match. If hosts is also set, both must match. Default: all hosts.',
    ),
    service_selector: optional(
      selector(),
      'Apply the rule to Services with these labels, in the syntax of "kubectl get -l". In a list, any entry may match. Default: all routes.',
    ),
    communities: withDefault(
      listOf(checkedText(communityProblem), MAX_COMMUNITIES, 'communities'),
      [],
      'Communities to attach: standard ones such as "64512:100", large ones such as "64512:1:2", or well-known ones such as "no-export", "no-peer", "blackhole" and "graceful-shutdown".',
    ),
    med: optional(
      wholeNumber(0, MAX_U32),
      'MULTI_EXIT_DISC. Routers prefer the path into this AS with the lowest value.',
    ),
    local_pref: optional(
      wholeNumber(0, MAX_U32),
      'LOCAL_PREF, for iBGP peers only. Routers prefer the highest value.',
    ),
    prepend: withDefault(
      wholeNumber(0, MAX_PREPEND),
      0,
      "How many extra times to prepend this host's ASN to the AS path, for eBGP peers only. Routers prefer shorter paths.",
    ),
    weight: optional(
      z.enum(['endpoints']),
      'With "endpoints", lbd advertises the number of ready endpoints on this host as link bandwidth, so that routers can use weighted ECMP. Applies to Services with externalTrafficPolicy Local.',
    ),
    local: withDefault(
      z.boolean(),
      false,
      'Also apply the rule to layer 2 VIPs. Only the owner of such a VIP advertises it.',
    ),
    withhold: withDefault(z.boolean(), false, 'Do not advertise the matching routes.'),
  };
}

function asn() {
  return wholeNumber(1, MAX_ASN);
}

function ipProblem(value: string): string | undefined {
  return parseIp(value) === undefined ? 'expected an address such as 10.0.0.1' : undefined;
}

/** Matches a link-local IPv6 address, with or without a zone as in `fe80::1%eth0`. */
const LINK_LOCAL_IP = /^fe[89ab][0-9a-f]:/i;
/** Matches an IP with a port: `192.0.2.1:179` or `[2001:db8::1]:179`. */
const IP_WITH_PORT = /^(?:[\d.]+|\[[^\]]+\]):(\d{1,5})$/;

function routerProblem(value: string): string | undefined {
  const port = IP_WITH_PORT.exec(value)?.[1];
  if (port !== undefined)
    return `expected an address without a port, ${Number(port) === BGP_PORT ? `which is ${BGP_PORT} by default` : `and the separate key port = ${port}`}`;
  if (!LINK_LOCAL_IP.test(value)) return ipProblem(value);
  return 'expected an address that is not link-local; for this router, set interface = "eth0" instead of address';
}

function interfaceProblem(value: string): string | undefined {
  if (INTERFACE_NAME.test(value) && parseIp(value) === undefined) return undefined;
  return 'expected the name of a network interface or a pattern such as "eth*"';
}

function routerIdProblem(value: string): string | undefined {
  const ip = parseIp(value);
  const isValid = ip !== undefined && familyOf(ip) === 'v4' && ip !== '0.0.0.0';
  return isValid ? undefined : 'expected a number written as an IPv4 address, such as 10.0.0.11';
}

function sourceProblem(value: string): string | undefined {
  if (!value.includes('/')) return ipProblem(value);
  const prefix = parsePrefix(value);
  return prefix.ok ? undefined : prefix.error;
}

function holdTimeProblem(value: string): string | undefined {
  const ms = parseFineDuration(value);
  if (ms === undefined) return 'expected a duration such as "9s" or "1m30s"';
  if (ms < MIN_HOLD_MS) return 'expected at least "3s" (RFC 4271 4.2)';
  if (ms > MAX_HOLD_MS) return 'expected at most "65535s", the largest hold time in BGP';
  return ms % 1_000 === 0 ? undefined : 'expected a duration in whole seconds such as "9s" or "1m30s"';
}

function bfdProblem(value: string): string | undefined {
  const ms = parseFineDuration(value);
  const isValid = ms !== undefined && ms >= MIN_BFD_MS && ms <= MAX_BFD_MS;
  return isValid ? undefined : BFD_EXPECTED;
}
