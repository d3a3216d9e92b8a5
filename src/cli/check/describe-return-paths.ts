/** Describes how replies will leave this host: by its return paths, or through the wrong NIC for lack of one. */

import type { Config } from '../../config/types.ts';
import {
  automaticSettings,
  hairpinSettings,
  replyMarkMask,
  sourceRoutingSettings,
} from '../../daemon/controllers/network/source-routing-settings.ts';
import { automaticPaths, whyNotAutomatic } from '../../iface/automatic-paths.ts';
import { hairpinPaths } from '../../iface/hairpin-paths.ts';
import { hasRpFilter, withRpFilter } from '../../iface/io/rp-filter.ts';
import { markObstacles, sysctlObstacles } from '../../iface/path-obstacles.ts';
import { formatMark, markedNics, tooFewBitsText } from '../../iface/reply-marks.ts';
import {
  hasRoutes,
  missingGatewayText,
  type ReturnPath,
  sourceRouting,
  unknownGatewayText,
} from '../../iface/source-routing.ts';
import { FAMILY_NAMES, formatPrefix } from '../../lib/ip.ts';
import { adviseSourceRouting, type HostRouting, type ObstacleLookup } from './advise-source-routing.ts';
import { error, judgedByDaemon, note, type Remark, type Section, warning } from './check-report.ts';

export const RETURN_PATH_TITLE = 'Return path';

/** The return paths that the configuration asks for on this host, in the daemon's order. */
export function returnPathsOf(config: Config, { host, routes }: HostRouting): readonly ReturnPath[] {
  return [
    ...hairpinPaths(hairpinSettings(config), host, routes),
    ...sourceRouting(sourceRoutingSettings(config), host, routes),
  ];
}

/** The automatic paths that this host can have once it serves its pools. */
export function automaticPathsOf(config: Config, routing: HostRouting): readonly ReturnPath[] {
  const { host, links = [], routes } = routing;
  return automaticPaths(
    automaticSettings(config, true),
    host,
    { links, routes },
    returnPathsOf(config, routing),
  );
}

/** `isStrict` reports whether a NIC has `rp_filter` = 1, and `isOn` whether it is not 0. */
export function describeReturnPaths(
  config: Config,
  routing: HostRouting,
  isStrict: (nic: string) => boolean,
  isOn = hasRpFilter,
): Section {
  const paths = returnPathsOf(config, routing);
  const remarks = paths.map((path) => describePath(path, isStrict));
  const mask = replyMarkMask(config);
  const marks = describeMarks(paths, mask, markedNics(paths, mask, routing, { isStrict, isOn }));
  const automatic = automaticPathsOf(config, routing).map((path) => withRpFilter(path, isStrict));
  const foreign = routing.policyRules?.map(({ rule }) => rule) ?? [];
  const obstacles = markObstacles([...paths, ...automatic], mask, foreign);
  const bySysctl = sysctlObstacles(automatic, mask, foreign);
  const obstacleIn: ObstacleLookup = (family, ifIndex) =>
    whyNotAutomatic(routing.host, mask) ??
    [...obstacles, ...bySysctl.filter(({ path }) => path.ifIndex === ifIndex)].find(
      ({ path }) => path.family === family,
    )?.cause;
  const advice = adviseSourceRouting(config, routing, isStrict, { paths: automatic, obstacleIn });
  const notes = describeAutomatic(automatic, obstacleIn);
  return { title: RETURN_PATH_TITLE, remarks: [...remarks, ...marks, ...notes, ...advice] };
}

function describeAutomatic(paths: readonly ReturnPath[], obstacleIn: ObstacleLookup): readonly Remark[] {
  const obstacleOf = ({ family, hairpin, ifIndex }: ReturnPath) =>
    obstacleIn(family, hairpin ? undefined : ifIndex);
  const groups = Map.groupBy(paths, (path) => `${repliesOf(path)} ${obstacleOf(path)}`);
  return [...groups.values()].flatMap((ofNic) => {
    const [first] = ofNic;
    if (first === undefined) return [];
    const [replies, obstacle] = [repliesOf(first), obstacleOf(first)];
    const routers = ofNic.map(({ gateway }) => gateway).join(' or ');
    const subject =
      first.automatic?.anyProtocolVips?.length === 0 ? 'On a Kubernetes node, TCP replies' : 'Replies';
    return note(
      obstacle === undefined
        ? `${subject} ${replies} return through the router that forwarded the request: ${routers}.`
        : `Replies ${replies} follow the host's routes, because ${obstacle}.`,
    );
  });
}

function repliesOf({ hairpin, automatic, interface: nic }: ReturnPath): string {
  if (hairpin) return `from VIPs to clients in the subnets of ${nic}`;
  const others = automatic?.otherNics?.map(({ name }) => name).join(' or ');
  return `to requests for VIPs on ${nic}${others === undefined ? '' : ` from clients behind ${others}`}`;
}

function describePath(path: ReturnPath, isStrict: (nic: string) => boolean): Remark {
  const { network, family, gateway, table, interface: nic } = path;
  const isOfPool = network !== undefined && network.subnet === undefined;
  const sources = isOfPool
    ? `${network.name} (${FAMILY_NAMES[family]})`
    : path.subnets.map(formatPrefix).join(' and ');
  if (gateway !== undefined && path.hairpin !== undefined)
    return note(
      `Replies to clients in ${sources} are routed via ${gateway} on ${nic} if their requests came through a router (table ${table}).`,
    );
  if (gateway !== undefined)
    return note(`Replies from ${sources} are routed via ${gateway} on ${nic} (table ${table}).`);
  if (network === undefined) return judgedByDaemon(warning(`${unknownGatewayText(path)}.`));
  const dropText = missingGatewayText(path, isStrict);
  if (dropText !== undefined) return judgedByDaemon(warning(`${dropText}.`));
  return note(
    isOfPool
      ? `Replies from ${sources} follow the host's routes. To send them through ${nic}, set subnets and gateways in the pool.`
      : `Replies from ${sources} to clients in that subnet leave through ${nic} (table ${table}). Without gateways, others follow the host's routes.`,
  );
}

function describeMarks(
  paths: readonly ReturnPath[],
  mask: number,
  nicNames: readonly string[],
): readonly Remark[] {
  if (!paths.some(hasRoutes)) return [];
  if (mask === 0)
    return [note("Replies from pods follow the host's routes, because [local] reply_mark_mask = 0.")];
  const tooFewBits = tooFewBitsText(paths, mask);
  if (tooFewBits !== undefined) return [judgedByDaemon(error(`lbd cannot ${tooFewBits}.`))];
  const nics = [...new Set(nicNames)].join(', ');
  const sysctlText = nics === '' ? '' : `, and needs src_valid_mark = 1 on ${nics}`;
  return [
    note(
      `Replies from pods take the same path. lbd uses the bits ${formatMark(mask)} of packet and connection marks${sysctlText}.`,
    ),
  ];
}
