import type { BgpDocument, BgpPeerStatus, BgpRouteStatus } from '../../daemon/types.ts';
import { type Cell, dispensable, type Paint, renderTable, type Style } from '../../lib/text/table.ts';
import { formatAge, plural } from './text.ts';

const PEER_HEADER = [
  'PEER',
  'ADDRESS',
  dispensable('ASN'),
  'STATE',
  dispensable('SINCE'),
  'ADVERTISED',
  dispensable('BFD'),
  'REASON',
];
const ROUTE_HEADER = ['ROUTE', 'ADVERTISED TO', dispensable('ATTRIBUTES'), dispensable('SERVICES'), 'REASON'];
/** A route with more Services than this shows only their count. */
const MAX_SERVICES_NAMED = 2;
/** The most reasons shown for why peers do not get a route. With a router in each rack, most peers have a different one. */
const MAX_REASONS_NAMED = 6;

export function renderPeers({ peers, excluded = [] }: BgpDocument, paint: Paint, width?: number): string {
  const rows = [...peers.map(peerRow), ...excluded.map(excludedRow)];
  return `${renderTable(PEER_HEADER, rows, paint, width).join('\n')}\n`;
}

/** Renders the table of the routes that this host could advertise, with the state of each. */
export function renderRoutes({ routes }: BgpDocument, paint: Paint, width?: number): string {
  return `${renderTable(ROUTE_HEADER, routes.map(routeRow), paint, width).join('\n')}\n`;
}

/** The BGP summary in the header of `lbctl status`. */
export function bgpCell(peers: readonly BgpPeerStatus[]): Cell {
  if (peers.length === 0) return 'no [[bgp.peer]] applies to this host';
  const established = peers.filter(({ state }) => state === 'established');
  const advertised = Math.max(0, ...established.map((peer) => peer.advertised.v4 + peer.advertised.v6));
  const holders = peers.flatMap(({ heldBy }) => heldBy ?? []);
  const heldText = holders.length === 0 ? '' : `; ${holders[0]} has ${plural(holders.length, 'session')}`;
  const text = `${established.length} of ${plural(peers.length, 'peer')} established, ${plural(advertised, 'route')} advertised${heldText}`;
  return established.length + holders.length === peers.length ? text : { text, style: 'red' };
}

/** Which peers have a route and which do not, for `lbctl explain`. */
export function routeText(route: BgpRouteStatus): string {
  const { obstacle, peers } = route;
  if (obstacle !== undefined) return `not advertised: ${obstacle}`;
  const advertised = peers.filter((peer) => peer.advertised).map(({ name }) => name);
  const recipients = advertised.length === 0 ? 'not advertised' : `advertised to ${advertised.join(', ')}`;
  return [recipients, ...reasonsOf(route)].join('; ');
}

const STATE_STYLES: Readonly<Record<BgpPeerStatus['state'], Style>> = {
  established: 'green',
  connecting: 'yellow',
  idle: 'red',
};

function peerRow(peer: BgpPeerStatus): readonly Cell[] {
  const { name, address, asn, state, sinceMs, advertised, bfd, heldBy, reason } = peer;
  return [
    name,
    address ?? '–',
    asn === undefined ? '–' : String(asn),
    heldBy !== undefined ? 'waiting' : { text: state, style: STATE_STYLES[state] },
    sinceMs === undefined ? '–' : formatAge(sinceMs),
    state === 'established' ? `${advertised.v4} v4, ${advertised.v6} v6` : '–',
    bfdCell(heldBy === undefined ? bfd : undefined),
    reason ?? bfd?.problem ?? '',
  ];
}

function excludedRow({ name, reason }: NonNullable<BgpDocument['excluded']>[number]): readonly Cell[] {
  return [name, '–', '–', { text: 'not selected', style: 'dim' }, '–', '–', '–', reason];
}

function bfdCell(bfd: BgpPeerStatus['bfd']): Cell {
  if (bfd === undefined) return '–';
  const text = bfd.state === 'off' ? 'disabled on the peer' : `${bfd.state}, ${bfd.intervalMs}ms`;
  return bfd.state === 'up' ? text : { text, style: 'yellow' };
}

function routeRow(route: BgpRouteStatus): readonly Cell[] {
  const { prefix, services, obstacle, note, peers } = route;
  const advertised = peers.filter((peer) => peer.advertised);
  const attributes = new Set(
    advertised.map((peer) => peer.attributes.join(' ')).filter((text) => text !== ''),
  );
  const reasons =
    obstacle === undefined ? [...(note === undefined ? [] : [note]), ...reasonsOf(route)] : [obstacle];
  return [
    prefix,
    advertised.length === 0 ? '–' : advertised.map(({ name }) => name).join(', '),
    [...attributes].join(' or ') || '–',
    services.length > MAX_SERVICES_NAMED ? plural(services.length, 'Service') : services.join(', '),
    reasons.join('; '),
  ];
}

/** Returns the distinct reasons why BGP peers do not get the route, followed by the label selectors that decided this. */
function reasonsOf({ peers }: BgpRouteStatus): readonly string[] {
  const excluded = peers.filter(({ advertised, reason }) => !advertised && reason !== undefined);
  const selectors = new Set(peers.flatMap(({ selector }) => selector ?? []));
  const reasons = [...Map.groupBy(excluded, ({ reason }) => reason)].map(([reason, group]) => {
    const names = group.map(({ name }) => name).join(', ');
    const ruleText = group[0]?.withheldBy;
    return ruleText === undefined ? `not to ${names}: ${reason}` : `withheld from ${names}: ${ruleText}`;
  });
  const omittedCount = reasons.length - MAX_REASONS_NAMED;
  const moreText = omittedCount > 0 ? [plural(omittedCount, 'more reason')] : [];
  return [...reasons.slice(0, MAX_REASONS_NAMED), ...moreText, ...selectors];
}
