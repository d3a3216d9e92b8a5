/** Builds the sessions and routes that `lbctl bgp` shows, and the BGP problems in `lbctl status`. Pure. */

import type { PeerView, RouteExport } from '../../bgp/io/speaker-status.ts';
import type { ExcludedPeer, PeerProblem } from '../../bgp/peers.ts';
import type { AdvertisableRoute } from '../../bgp/routes.ts';
import type { ExportDecision } from '../../bgp/rules.ts';
import type { PeerSetting, RouteAttributes } from '../../bgp/types.ts';
import { formatCommunity } from '../../config/community.ts';
import type { ConfigListing, ConfigValue } from '../../config/types.ts';
import { PREDECESSOR_WARNING_MS } from '../../lib/compat.ts';
import { formatPrefix } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import { problem, problemIf, truncateProblems } from '../messages/problems/problem.ts';
import type { BgpExportStatus, BgpPeerStatus, BgpRouteStatus, Problem } from '../types.ts';

const BANDWIDTH_PER_ENDPOINT = 1_000_000;

/** Returns the file and line of a key of the `[[bgp.peer]]` with this index. */
export type SettingLocator = (peer: number, setting: PeerSetting) => string | undefined;

export function peerStatus(view: PeerView, now: Instant, locationOf?: SettingLocator): BgpPeerStatus {
  const { name, address, state, advertised, bfd, wait } = view;
  const isUp = state.status === 'established';
  return {
    name,
    address,
    asn: isUp ? state.peer.asn : view.asn,
    state: isUp ? 'established' : state.status === 'idle' ? 'idle' : 'connecting',
    sinceMs: Math.round(now - state.since),
    sessions: view.establishedCount,
    advertised,
    ...(bfd === undefined ? {} : { bfd }),
    reason: isUp
      ? view.missingRouteReasons.join('; ') || undefined
      : (view.conflict?.text ?? sessionEndText(view, locationOf)),
    ...(view.conflict && { blockedBy: view.conflict.program }),
    ...(wait && {
      heldBy: wait.heldBy,
      sinceMs: Math.round(now - wait.since),
      reason: `${wait.program} has the session; lbd connects as soon as it is free`,
    }),
  };
}

/** Why the peer's last BGP session ended. If a configuration setting caused that, the text names its file and line. */
function sessionEndText(
  { state: { lastEnd }, configIndex }: PeerView,
  locationOf?: SettingLocator,
): string | undefined {
  const { cause, reason } = lastEnd ?? {};
  if (cause?.setting === undefined || configIndex === undefined) return reason;
  const location = locationOf?.(configIndex, cause.setting);
  return location === undefined ? reason : reason?.replace(cause.text, (text) => `${text} (${location})`);
}

/** Adds each problem to the status of its session, or lists its peer as unreachable if it has none. */
export function withPeerProblems(
  sessions: readonly BgpPeerStatus[],
  problems: readonly PeerProblem[],
): readonly BgpPeerStatus[] {
  const withReasons = sessions.map((session) => {
    const own = problems.find(({ name, hasSession }) => hasSession && name === session.name);
    return own === undefined
      ? session
      : { ...session, reason: [own.problem, session.reason ?? []].flat().join('; ') };
  });
  return [...withReasons, ...problems.filter(({ hasSession }) => !hasSession).map(unreachablePeer)];
}

/** The status of a peer with which this host cannot have a session, such as one without a known address. */
function unreachablePeer({ name, problem }: PeerProblem): BgpPeerStatus {
  return {
    name,
    address: undefined,
    asn: undefined,
    state: 'idle',
    sinceMs: undefined,
    sessions: 0,
    advertised: { v4: 0, v6: 0 },
    reason: problem,
  };
}

/** The status of a route and its export to each peer. `locationOf` returns the file and line of a rule: `/etc/lbd.toml:31`. */
export function routeStatus(
  route: AdvertisableRoute,
  routeExports: readonly RouteExport[],
  locationOf: (rule: number) => string,
): BgpRouteStatus {
  const { prefix, pool, services, withholdReason, note } = route;
  return {
    prefix: formatPrefix(prefix),
    pool,
    services,
    obstacle: withholdReason,
    note,
    peers: routeExports.map((routeExport) => exportStatus(routeExport, locationOf)),
  };
}

function exportStatus(
  { peer, isAdvertised, decision, selector, blocker }: RouteExport,
  locationOf: (rule: number) => string,
): BgpExportStatus {
  const attributes = decision.kind === 'advertise' ? attributeTexts(decision.attributes) : [];
  const reason = whyNotExported(decision, locationOf) ?? blocker;
  const withheldBy = decision.kind === 'withhold' && decision.rule !== undefined && locationOf(decision.rule);
  const status = {
    name: peer,
    advertised: isAdvertised,
    attributes,
    reason,
    ...(withheldBy && { withheldBy }),
  };
  if (selector === undefined) return status;
  const { isMatch, text, rule } = selector;
  return { ...status, selector: `${isMatch ? 'matches' : 'does not match'} ${text} (${locationOf(rule)})` };
}

function whyNotExported(decision: ExportDecision, locationOf: (rule: number) => string): string | undefined {
  switch (decision.kind) {
    case 'advertise':
      return undefined;
    case 'withhold':
      return decision.rule === undefined ? 'it is a layer 2 VIP' : `withheld: ${locationOf(decision.rule)}`;
    case 'split':
      return `it gets host routes, because of the service_selector of ${locationOf(decision.rule)}`;
    case 'covered':
      return 'it gets the aggregate';
    case 'unknown':
      return 'a selector cannot be evaluated, because the labels are not known yet';
    default:
      return decision satisfies never;
  }
}

/** Lists the configured BGP peers that do not apply to this node, for `lbctl explain`. Skips names that are also in use here. */
export function excludedExports(
  excluded: readonly ExcludedPeer[],
  applicable: readonly BgpExportStatus[],
): readonly BgpExportStatus[] {
  return excluded
    .filter(({ name }) => !applicable.some((peer) => peer.name === name))
    .map(({ name, reason }) => ({ name, advertised: false, attributes: [], reason }));
}

function attributeTexts(attributes: RouteAttributes): readonly string[] {
  const { communities, largeCommunities, med, localPref, prepend, bandwidth } = attributes;
  return [
    ...[...communities, ...largeCommunities].map(formatCommunity),
    ...(med === undefined ? [] : [`med ${med}`]),
    ...(localPref === undefined ? [] : [`local_pref ${localPref}`]),
    ...(prepend === 0 ? [] : [`prepend ${prepend}`]),
    ...(bandwidth === undefined ? [] : [`weight ${bandwidth / BANDWIDTH_PER_ENDPOINT}`]),
  ];
}

/** How long after startup a BGP peer without a session is reported as an error. */
const SESSION_TIMEOUT_MS = 10_000;
/** How long after startup the status does not warn about missing BGP sessions or Services. A healthy lbd has both by then. */
export const STARTUP_GRACE_MS = 2_000;

export function bgpProblems(peers: readonly BgpPeerStatus[], uptimeMs: number): readonly Problem[] {
  const hasSession = peers.some(({ state, heldBy }) => state === 'established' || heldBy !== undefined);
  const sessionProblems = peers.flatMap(
    ({ name: peer, address, state, reason, heldBy, blockedBy, sinceMs = 0 }) => {
      const router = { peer, address: address === peer ? undefined : address };
      if (state === 'established') return problemIf('bgp-routes', reason, router);
      if (heldBy !== undefined)
        return sinceMs < PREDECESSOR_WARNING_MS
          ? []
          : problem('bgp-session-held', { ...router, predecessor: heldBy });
      const args = { ...router, reason: reason ?? 'no answer yet' };
      if (blockedBy !== undefined || uptimeMs >= SESSION_TIMEOUT_MS) return problem('bgp-session', args);
      return hasSession || uptimeMs < STARTUP_GRACE_MS ? [] : problem('bgp-starting', args);
    },
  );
  const bfdProblems = peers.flatMap(({ name: peer, bfd }) => problemIf('bfd-off', bfd?.problem, { peer }));
  return [...truncateProblems(sessionProblems), ...truncateProblems(bfdProblems)];
}

/** The file and line of a `[[bgp.advertise]]` rule: `/etc/lbd.toml:31`. */
export function locationOfRule({ values }: ConfigListing, rule: number): string {
  const isOfRule = ({ path }: ConfigValue) =>
    path[0] === 'bgp' && path[1] === 'advertise' && path[2] === rule;
  const origin = values.find((value) => isOfRule(value) && value.origin !== undefined)?.origin;
  return origin === undefined ? `rule ${rule + 1}` : `${origin.file}:${origin.line}`;
}

/** The file and line that set a `[[bgp.peer]]` key. If the peer has no `local_asn`, returns where `asn` is set in `[bgp]`. */
export function locationOfSetting(
  { values }: ConfigListing,
  peer: number,
  setting: PeerSetting,
): string | undefined {
  const locationOf = (...keyPath: ConfigValue['path']) =>
    values.find(({ path }) => path.length === keyPath.length && path.every((key, at) => key === keyPath[at]))
      ?.origin;
  const peerOrigin = locationOf('bgp', 'peer', peer, setting);
  const origin = peerOrigin ?? (setting === 'local_asn' ? locationOf('bgp', 'asn') : undefined);
  return origin && `${origin.file}:${origin.line}`;
}
