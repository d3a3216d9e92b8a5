/**
 * Tests the return paths: asks the kernel how it would route replies, so that other programs' rules count, too. The only packet that
 * it sends is one UDP datagram to each gateway, which makes the kernel resolve the gateway as it would for a reply.
 */

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Config } from '../../config/types.ts';
import { replyMarkMask } from '../../daemon/controllers/network/source-routing-settings.ts';
import type { StatusDocument } from '../../daemon/types.ts';
import { readNeighbours } from '../../iface/io/neighbours.ts';
import { hasStrictRpFilter } from '../../iface/io/rp-filter.ts';
import { SourceRoutingKernel } from '../../iface/io/source-routing-kernel.ts';
import type { RouteQuery } from '../../iface/netlink/netlink-rule-requests.ts';
import { REMOTE_CLIENT } from '../../iface/path-obstacles.ts';
import { formatMark, markPaths, usedMarks } from '../../iface/reply-marks.ts';
import type { ReturnPath } from '../../iface/source-routing.ts';
import {
  familyOf,
  type Ip,
  ipFromNumber,
  ipToNumber,
  LINK_LOCAL,
  type Prefix,
  prefixContains,
  prefixRange,
  specialRoleIn,
} from '../../lib/ip.ts';
import { automaticPathsOf, describeReturnPaths, returnPathsOf } from '../check/describe-return-paths.ts';
import type { ObservedHost } from '../check/observe-host.ts';
import { type Diagnosis, ownNetworkProblems } from './findings.ts';
import { diagnoseReturnPaths, type PathTest, type RouteTest } from './return-path.ts';

/** The port of traceroute, on which nothing listens. */
const UNUSED_PORT = 33_434;
/** The kernel repeats an ARP or NDP request after one second. */
const RESOLVE_TIMEOUT_MS = 1_500;
const RESOLVE_POLL_MS = 50;

/** Doctor's section on the return paths. Undefined if this host has none, and there is no advice and no problem on a VIP network. */
export async function returnPathOf(
  config: Config,
  observed: ObservedHost,
  status: StatusDocument | undefined,
): Promise<Diagnosis | undefined> {
  const checked = describeReturnPaths(config, observed, hasStrictRpFilter);
  const networkProblems = status === undefined ? [] : ownNetworkProblems(status);
  if (checked.remarks.length + networkProblems.length === 0) return undefined;
  const diagnosis = diagnoseReturnPaths(
    status === undefined ? [] : await testReturnPaths(config, observed),
    checked,
    [...networkProblems, ...(status?.problems ?? []).filter(({ code }) => code === 'source-routing')],
    status?.election?.networks ?? [],
  );
  const isEmpty = 'summary' in diagnosis && diagnosis.summary === '' && diagnosis.findings.length === 0;
  return isEmpty ? undefined : diagnosis;
}

/** Resolves with the results, or with the reason why the routing rules cannot be read. */
async function testReturnPaths(
  config: Config,
  observed: ObservedHost,
): Promise<readonly PathTest[] | string> {
  const paths = returnPathsOf(config, observed);
  const kernel = new SourceRoutingKernel();
  try {
    const present = await kernel.read();
    if (!present.ok) return present.error;
    const used = usedMarks(present.value.rules);
    const marked = markPaths(paths, replyMarkMask(config), used);
    const tests: Promise<PathTest>[] = [];
    for (const path of paths) {
      const wanted = marked.find(
        ({ table, family }) => table === path.table && family === path.family,
      )?.forcedMark;
      const mark =
        wanted !== undefined && used.get(`${path.family} ${wanted}`) === path.table ? wanted : undefined;
      const source = sourceOn(path, observed);
      const routes: RouteTest[] = [];
      for (const { query, ...test } of queriesOf(path, source, mark, observed))
        routes.push({ ...test, command: commandOf(query), route: await routeOf(kernel, query, observed) });
      const result = { path, routes, lacksMarkRules: mark !== wanted };
      tests.push(
        resolvesGateway(path, source).then((isGatewayResolved) => ({ ...result, isGatewayResolved })),
      );
    }
    // Automatic paths are only listed. The daemon reports those that another program's rule overrides.
    const automatic = automaticPathsOf(config, observed)
      .filter(({ table }) => used.values().some((each) => each === table))
      .map((path) => ({ path, routes: [], lacksMarkRules: false, isGatewayResolved: undefined }));
    return [...(await Promise.all(tests)), ...automatic];
  } finally {
    kernel.close();
  }
}

/** One of the path's addresses that this host has now: a VIP, or its own. */
function sourceOn({ ifIndex, subnets }: ReturnPath, { addresses }: ObservedHost): Ip | undefined {
  return addresses.find(
    (each) => each.ifIndex === ifIndex && subnets.some((subnet) => prefixContains(subnet, each.ip)),
  )?.ip;
}

function queriesOf(
  path: ReturnPath,
  source: Ip | undefined,
  mark: number | undefined,
  observed: ObservedHost,
) {
  const { family, gateway, network, subnets } = path;
  if (path.hairpin !== undefined)
    return subnets.flatMap((subnet) => {
      const to = clientIn(subnet, observed);
      if (to === undefined || mark === undefined) return [];
      return [{ subject: 'replies to requests that came through the router', gateway, query: { to, mark } }];
    });
  const onLink = network?.subnet && clientIn(network.subnet, observed);
  const clients = [
    ...(gateway === undefined ? [] : [{ name: 'remote clients', to: REMOTE_CLIENT[family], gateway }]),
    ...(onLink === undefined ? [] : [{ name: 'clients in that subnet', to: onLink, gateway: undefined }]),
  ];
  return clients.flatMap(({ name, to, gateway }) => {
    const test = (sender: string, query: RouteQuery) => [
      { subject: `replies from ${sender} to ${name}`, gateway, query },
    ];
    // With marks, a reply of the host to a remote client is routed by its mark if its first route leaves through another NIC.
    const hostMark = gateway === undefined ? undefined : mark;
    return [
      ...(source === undefined ? [] : test(source, { to, from: source, mark: hostMark })),
      ...(mark === undefined ? [] : test('pods', { to, mark })),
    ];
  });
}

/** The highest address in the subnet that another machine may have; undefined if this host has them all. */
function clientIn(subnet: Prefix, { addresses }: ObservedHost): Ip | undefined {
  const own = new Set(addresses.map(({ ip }) => ip));
  const { first, last } = prefixRange(subnet);
  const family = familyOf(first);
  for (let value = ipToNumber(last); value >= ipToNumber(first); value--) {
    const ip = ipFromNumber(family, value);
    if (!own.has(ip) && specialRoleIn(subnet, ip) === undefined) return ip;
  }
  return undefined;
}

function commandOf({ to, from, mark }: RouteQuery): string {
  return `ip route get ${to}${from === undefined ? '' : ` from ${from}`}${mark === undefined ? '' : ` mark ${formatMark(mark)}`}`;
}

async function routeOf(
  kernel: SourceRoutingKernel,
  query: RouteQuery,
  { links }: ObservedHost,
): Promise<RouteTest['route']> {
  const route = await kernel.lookUp(query);
  if (!route.ok) return route.error;
  const { ifIndex, gateway, table } = route.value;
  return {
    nic: links.find(({ index }) => index === ifIndex)?.name ?? `interface ${ifIndex}`,
    gateway,
    table,
  };
}

async function resolvesGateway(path: ReturnPath, source: Ip | undefined): Promise<boolean | undefined> {
  const { gateway, family, ifIndex } = path;
  if (gateway === undefined || source === undefined) return undefined;
  await using socket = createSocket(family === 'v4' ? 'udp4' : 'udp6');
  // The VIP may have moved since it was read.
  const isBound = await once(socket.bind(0, source), 'listening').then(
    () => true,
    () => false,
  );
  if (!isBound) return undefined;
  const target = prefixContains(LINK_LOCAL, gateway) ? `${gateway}%${path.interface}` : gateway;
  const sendError = await new Promise((resolve) => socket.send('', UNUSED_PORT, target, resolve));
  // A firewall or a missing route stopped the datagram, so the kernel has not asked.
  if (sendError !== null) return undefined;
  for (let waitedMs = 0; waitedMs <= RESOLVE_TIMEOUT_MS; waitedMs += RESOLVE_POLL_MS) {
    const neighbours = await readNeighbours();
    if (!neighbours.ok) return undefined;
    if (
      neighbours.value.some(
        (each) => each.ifIndex === ifIndex && each.ip === gateway && each.mac !== undefined,
      )
    )
      return true;
    await sleep(RESOLVE_POLL_MS);
  }
  return false;
}
