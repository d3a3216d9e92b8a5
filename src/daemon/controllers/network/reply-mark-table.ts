/**
 * The nftables tables `ip lbd-replies` and `ip6 lbd-replies` set the marks of `reply-marks.ts`. A connection that arrives on a return
 * path gets the path's connection mark. Its packets carry a packet mark only while they are routed:
 *
 *   packet    condition                                     mark       so that
 *   request   IPv4, from afar to a pod behind the same NIC  none, or FALLBACK if rp_filter would drop it
 *             otherwise                                     FORCED     reverse path filters find the NIC
 *   reply     to an on-link client of a VIP network         FORCED
 *             from the host, with `source_routing = true`   FALLBACK   specific routes win, as in the rules by source
 *             from a pod behind the same NIC                FALLBACK   it is not taken for a request
 *             the host's route already uses the NIC         none, or FALLBACK if the default route has another gateway
 *             otherwise                                     FORCED
 *
 * A hairpin path marks no request, and each reply FORCED. A connection has its mark only while the requests come through a router.
 *
 * An automatic path has only the connections that began after its rules, because a firewall may drop replies that appear in the
 * middle of one. They begin with FALLBACK as their connection mark, which has no effect, and have FORCED while their requests come from
 * the path's router. Under a strict `rp_filter`, a path other than a hairpin also takes the requests that the filter would drop.
 *
 * Each automatic path counts its replies and all requests from its router, for `silent-routers.ts`.
 *
 * The packet mark is removed after routing, or else a tunnel's outer packet would follow it. A packet in which another program has
 * set one of the mask's bits is left alone.
 */

import type { MarkedPath } from '../../../iface/reply-marks.ts';
import type { PathTraffic } from '../../../iface/silent-routers.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip, type Prefix } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import {
  ct,
  ether,
  fib,
  INVALID,
  IP_FIELDS,
  isTcp,
  LOCAL,
  meta,
  NEW,
  ORIGINAL,
  RELATED,
  REPLY,
  RST,
  SYN,
  tcp,
} from '../../../nft/fields.ts';
import { boundsOf } from '../../../nft/intervals.ts';
import { NftSet } from '../../../nft/sets.ts';
import { accept, clampMss, goto, jump } from '../../../nft/statements.ts';
import {
  all,
  type Chain,
  DSTNAT,
  type Hook,
  MANGLE,
  type Rule,
  rule,
  type Statement,
  type Table,
} from '../../../nft/table.ts';

/** Hosts forward packets to each other with at most this TTL. A client in the subnet sends with 64 or more. */
const MAX_DETOUR_TTL = 48;

/** Hand-written firewall rules use small numbers as marks, and compare all bits. Automatic paths leave their packets alone. */
const SMALL_MARKS = 0xff;

/** The MSS for an MTU of 1,500. A host and its neighbour may agree on jumbo frames, which their router would drop silently. */
const ROUTER_MSS = { v4: 1_460, v6: 1_440 } as const;

const HOOKS = {
  /** After DNAT, but before firewalld's reverse path filter for IPv6, which needs the mark of a request. */
  requests: { hook: 'prerouting', priority: DSTNAT + 10 },
  /** After that filter, which would look for the pod in the path's table. */
  replies: { hook: 'prerouting', priority: 2_000_000_000 },
  /** The kernel routes a packet again if a chain of this type changes its mark. */
  'local-replies': { hook: 'output', priority: MANGLE + 10, type: 'route' },
  input: { hook: 'input', priority: -500 },
  postrouting: { hook: 'postrouting', priority: -500 },
} as const satisfies Record<string, Hook>;

export const REPLY_MARK_TABLE = new TableDefinition('lbd-replies', BOTH_FAMILIES, replyMarkTable);

/** Each path has a chain for its requests, one for replies from pods, and one for replies from the host. The first matching path wins. */
function replyMarkTable(family: Family, allPaths: readonly MarkedPath[]): Table | undefined {
  const paths = allPaths.filter((path) => path.family === family);
  if (paths.length === 0) return undefined;
  const { automatic = [], configured = [] } = Object.groupBy(paths, (path) =>
    path.automatic ? 'automatic' : 'configured',
  );
  const [first] = automatic;
  const unmarkAll = paths.flatMap((path) => [
    rule(unmark(path, path.forcedMark)),
    rule(unmark(path, path.fallbackMark)),
  ]);
  return {
    sets: [
      ...paths.flatMap((path) => (path.ownIps ? ownIpSet(path).with(path.ownIps, (key) => ({ key })) : [])),
      ...automatic.map((path) => vipSet(path).with(boundsOf(path.automatic?.vips ?? []), (bound) => bound)),
      ...automatic.flatMap((path) => {
        const vips = path.automatic?.anyProtocolVips ?? [];
        return vips.length === 0 ? [] : anyProtocolSet(path).with(boundsOf(vips), (bound) => bound);
      }),
      ...(first ? [ownMarkSet(first).with([0, ...(first.ownMarks ?? [])], (key) => ({ key }))] : []),
      ...automatic.flatMap((path) => Object.values(trafficSets(path))),
    ],
    chains: {
      requests: [
        HOOKS.requests,
        first !== undefined &&
          rule(ct.direction.is(ORIGINAL), isUnmarked(first), ownMarkSet(first).has(), jump('automatic')),
        ...configured.flatMap((path) => [
          ...(path.hairpin ? hairpinMatches : requestMatches)(path).map((match) =>
            rule(match, goToChainOf(path, 'requests')),
          ),
          ...(path.hairpin ? directRequestRules(path) : []),
        ]),
      ],
      replies: [
        HOOKS.replies,
        ...paths.map((path) => rule(isOfPath(path), ct.direction.is(REPLY), goToChainOf(path, 'replies'))),
      ],
      'local-replies': [
        HOOKS['local-replies'],
        ...paths.flatMap((path) => [
          rule(isOfPath(path), ct.direction.is(REPLY), goToChainOf(path, 'local-replies')),
          // With fwmark_reflect, an ICMP error for a pod copies the mark of the pod's reply.
          rule(ct.direction.is(ORIGINAL), unmark(path, path.forcedMark)),
        ]),
        ...automatic.flatMap(resetRules),
      ],
      ...(first && { automatic: automaticRules(automatic) }),
      input: [HOOKS.input, ...unmarkAll],
      postrouting: [HOOKS.postrouting, ...unmarkAll],
      ...Object.fromEntries(
        paths.flatMap((path) => [
          [`requests-${path.table}`, path.hairpin ? hairpinRules(path) : requestRules(path)],
          [`replies-${path.table}`, [countReplies(path), ...replyRules(path, 'pod')]],
          [`local-replies-${path.table}`, [countReplies(path), ...replyRules(path, 'host')]],
        ]),
      ),
    },
  };
}

/** An automatic path counts packets in these sets, by IP protocol. Unlike a rule's counter, an element is read without a wake-up. */
export function trafficSets({ table }: MarkedPath): Record<keyof PathTraffic, NftSet<number>> {
  const counting = (name: string) => new NftSet(`${name}-${table}`, meta.l4proto, { flags: ['dynamic'] });
  return { replies: counting('replied'), fromRouter: counting('heard') };
}

function goToChainOf(path: MarkedPath, base: keyof typeof HOOKS): Statement {
  return all(isUnmarked(path), goto(`${base}-${path.table}`));
}

function isUnmarked(path: MarkedPath): Statement {
  return meta.mark.hasNone(guardedBits(path));
}

/** The bits in which another program's mark keeps a packet or a connection off this path. */
function guardedBits({ mask, automatic, foreignBits = 0 }: MarkedPath): number {
  return automatic ? (mask | SMALL_MARKS | foreignBits) >>> 0 : mask;
}

function ownMarkSet(path: MarkedPath): NftSet<number> {
  return new NftSet('own-marks', ct.mark.and(guardedBits(path)));
}

function vipSet({ family, table }: MarkedPath): NftSet<Ip> {
  return new NftSet(`vips-${table}`, IP_FIELDS[family].originalDaddr, { flags: ['interval'] });
}

function anyProtocolSet({ family, table }: MarkedPath): NftSet<Ip> {
  return new NftSet(`any-protocol-${table}`, IP_FIELDS[family].originalDaddr, { flags: ['interval'] });
}

/** Moves a connection to the automatic path on which its request has arrived, or off the path that it has left. */
function automaticRules(paths: readonly MarkedPath[]): Chain {
  const take = (path: MarkedPath) => goto(`requests-${path.table}`);
  const suspend = ({ mask, fallbackMark }: MarkedPath) => ct.mark.setBits(mask, fallbackMark);
  const forRequests = (path: MarkedPath, before: Statement, after: Statement) =>
    automaticMatches(path).map((match) => rule(before, match, after));
  return [
    ...paths.flatMap((path) =>
      path.automatic?.mac
        ? rule(
            ether.saddr.is(path.automatic.mac),
            meta.iifname.is(path.interface),
            trafficSets(path).fromRouter.count(),
          )
        : [],
    ),
    ...paths.flatMap((path) =>
      forRequests(path, all(ct.state.hasAny(NEW), ct.mark.hasNone(path.mask)), suspend(path)),
    ),
    ...paths.flatMap((path) => {
      const mac = path.automatic?.mac;
      if (mac === undefined) return [];
      // An ICMP error, such as a redirect, says nothing about the client's route.
      const isFromRouter = all(ether.saddr.is(mac), ct.state.hasNone(RELATED), ct.mark.hasAny(path.mask));
      return forRequests(path, isFromRouter, take(path));
    }),
    ...paths.flatMap((path) => [
      // Except on a hairpin path, another MAC is that of a host that forwards the request. Its reverse path check needs the mark, too.
      ...(path.hairpin ? keepRules(path) : [rule(isOfPath(path), arrivesOn(path), take(path))]),
      rule(isOfPath(path), suspend(path)),
    ]),
    ...paths.flatMap((path) => (path.automatic?.isStrict ? forRequests(path, [], take(path)) : [])),
  ];
}

/** The requests whose replies the host's routes would not send through the path's router. */
function automaticMatches(path: MarkedPath): readonly Statement[] {
  return vipMatches(path).flatMap((vip) =>
    clientMatches(path).map((client) => all(meta.iifname.is(path.interface), vip, client)),
  );
}

function vipMatches(path: MarkedPath): readonly Statement[] {
  const anyProtocol = path.automatic?.anyProtocolVips;
  if (anyProtocol === undefined) return [vipSet(path).has()];
  return [all(isTcp, vipSet(path).has()), ...(anyProtocol.length > 0 ? [anyProtocolSet(path).has()] : [])];
}

function clientMatches({
  family,
  hairpin,
  subnets,
  automatic,
  interface: nic,
}: MarkedPath): readonly Statement[] {
  const isIn = (subnet: Prefix) => IP_FIELDS[family].saddr.inPrefix(subnet);
  if (hairpin) return subnets.map(isIn);
  // Clients behind a tunnel or a pod's link keep their routes on a main NIC.
  return (
    automatic?.otherNics?.flatMap((other) =>
      other.hasDefaultRoute ? other.subnets.map(isIn) : [fib.saddrOifname.is(other.name)],
    ) ?? [fib.saddrOifname.isNot(nic)]
  );
}

/** lbd resets a connection that no host knows before its packet gets a mark. The reset for a layer 2 VIP belongs on that VIP's NIC. */
function resetRules(path: MarkedPath): Chain {
  const { saddr } = IP_FIELDS[path.family];
  const wrongNics = path.automatic?.otherNics?.map(({ name }) => meta.oifname.is(name)) ?? [
    meta.oifname.isNot(path.interface),
  ];
  const strays = wrongNics.map((isWrong) => all(tcp.flags.hasAny(RST), vipSet(path).has(saddr), isWrong));
  return (path.hairpin ? [] : path.subnets).flatMap((subnet) =>
    strays.flatMap((isStray) =>
      [ct.state.hasAny(INVALID), ct.isUnconfirmed].map((isUnknown) =>
        rule(isStray, saddr.inPrefix(subnet), isUnknown, isUnmarked(path), routeBy(path, 'forcedMark')),
      ),
    ),
  );
}

function ownIpSet({ family, table }: MarkedPath): NftSet<Ip> {
  return new NftSet(`own-ips-${table}`, IP_FIELDS[family].originalDaddr);
}

/** A VIP network has the connections to its addresses. A NIC has all others that end at this host or a Service, but no transit traffic. */
function requestMatches(path: MarkedPath): readonly Statement[] {
  const destinations =
    path.network === undefined
      ? [ct.isDnat, fib.daddrType.is(LOCAL)]
      : path.subnets.map((subnet) => IP_FIELDS[path.family].originalDaddr.inPrefix(subnet));
  return destinations.map((match) => all(arrivesOn(path), match));
}

function requestRules(path: MarkedPath): Chain {
  return [
    skipOwnIps(path),
    path.automatic?.otherNics !== undefined && limitSegments(path),
    // Set the connection mark with every packet, so that connections that are older than the table get it, too.
    rule(ct.mark.setBits(path.mask, path.forcedMark)),
    ...(path.family === 'v4' ? sameNicRules(path) : []),
    rule(routeBy(path, 'forcedMark')),
  ];
}

/** rp_filter looks up the reverse route as if the reply arrived from the pod's NIC. If that is this NIC, it would skip the path's table. */
function sameNicRules(path: MarkedPath): Chain {
  const onLink = path.network === undefined || path.network.subnet !== undefined ? path.subnets : [];
  const toSameNic = fib.daddrOifname.is(path.interface);
  return [
    ...onLink.map((subnet) => rule(IP_FIELDS.v4.saddr.inPrefix(subnet), routeBy(path, 'forcedMark'))),
    rule(toSameNic, fib.saddrOifname.is(path.interface), accept),
    rule(toSameNic, routeBy(path, 'fallbackMark')),
  ];
}

/** The requests that a router has forwarded from a client in the NIC's own subnets. */
function hairpinMatches(path: MarkedPath): readonly Statement[] {
  const ip = IP_FIELDS[path.family];
  return (path.hairpin?.macs ?? []).flatMap((router) =>
    path.subnets.flatMap((subnet) =>
      requestMatches(path).map((match) => all(ip.saddr.inPrefix(subnet), ether.saddr.is(router), match)),
    ),
  );
}

/** A router's own packets, such as health checks and ICMP redirects, have not been forwarded. */
function hairpinRules(path: MarkedPath): Chain {
  const routers = (path.hairpin?.routers ?? []).filter((router) => familyOf(router) === path.family);
  return [
    ...routers.map((router) => rule(IP_FIELDS[path.family].saddr.is(router), accept)),
    skipOwnIps(path),
    path.automatic !== undefined && limitSegments(path),
    // After a jump, the rules of configured paths would follow.
    rule(ct.mark.setBits(path.mask, path.forcedMark), path.automatic !== undefined && accept),
  ];
}

function limitSegments({ family }: MarkedPath): Rule {
  return rule(tcp.flags.hasAny(SYN), clampMss(ROUTER_MSS[family]));
}

/** After an ICMP redirect, a client sends the rest of a connection directly, and the firewall would drop the replies. */
function directRequestRules(path: MarkedPath): Chain {
  return [...keepRules(path), rule(isOfPath(path), arrivesOn(path), ct.mark.setBits(path.mask, 0))];
}

/** The requests that do not take a connection off its hairpin path, although they do not come from a router. */
function keepRules(path: MarkedPath): Chain {
  const isRequest = all(isOfPath(path), arrivesOn(path));
  return [
    // An ICMP error says nothing about the client's route. Later paths must not mark the connection because of it.
    rule(isRequest, ct.state.hasAny(RELATED), accept),
    // Nor does a request that another host has forwarded, as after a drain: it has that host's MAC.
    rule(isRequest, IP_FIELDS[path.family].ttl.atMost(MAX_DETOUR_TTL), accept),
  ];
}

/** Other nodes and their pods use the host's own addresses, and the gateway may have no route back to them. */
function skipOwnIps(path: MarkedPath): Rule | false {
  return path.ownIps !== undefined && rule(ownIpSet(path).has(), accept);
}

function countReplies(path: MarkedPath): Rule | false {
  return path.automatic !== undefined && rule(trafficSets(path).replies.count());
}

function replyRules(path: MarkedPath, from: 'pod' | 'host'): Chain {
  const [forced, fallback] = [routeBy(path, 'forcedMark'), routeBy(path, 'fallbackMark')];
  if (path.hairpin !== undefined) return [rule(forced)];
  if (from === 'host' && (path.network ?? path.automatic) === undefined) return [rule(fallback)];
  const subnet = path.network?.subnet;
  const nicWithoutMark = from === 'host' ? meta.oifname : fib.daddrOifname;
  return [
    subnet !== undefined && rule(IP_FIELDS[path.family].daddr.inPrefix(subnet), forced),
    from === 'pod' && rule(meta.iifname.is(path.interface), fallback),
    rule(nicWithoutMark.is(path.interface), path.sharesDefaultRoute ? fallback : accept),
    rule(forced),
  ];
}

function arrivesOn(path: MarkedPath): Statement {
  return all(meta.iifname.is(path.interface), ct.direction.is(ORIGINAL));
}

function isOfPath({ mask, forcedMark }: MarkedPath): Statement {
  return ct.mark.and(mask).is(forcedMark);
}

function routeBy(path: MarkedPath, mark: 'forcedMark' | 'fallbackMark'): Statement {
  return all(meta.mark.setBits(path.mask, path[mark]), accept);
}

function unmark(path: MarkedPath, mark: number): Statement {
  return all(meta.mark.and(path.mask).is(mark), isOfPath(path), meta.mark.setBits(path.mask, 0));
}
