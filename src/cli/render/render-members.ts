import { absenceText, faultTexts } from '../../daemon/messages/gossip-messages.ts';
import type { ElectionOverview, MemberStatus, SegmentStatus } from '../../daemon/types.ts';
import { departureOf } from '../../election/wire/failure.ts';
import { type Cell, dispensable, type Paint, renderTable, type Style } from '../../lib/text/table.ts';
import { formatAge, plural } from './text.ts';

/** The header of `lbctl members`. The CONFIGMAP column appears only if some host reports the revision of lbd's ConfigMap. */
function memberHeader(hasConfigMap: boolean) {
  return [
    'NAME',
    'STATE',
    'SINCE',
    dispensable('RTT'),
    dispensable('VERSION'),
    dispensable('SHARED CONFIG'),
    ...(hasConfigMap ? ['CONFIGMAP'] : []),
    'DRAINED',
    'VIPS',
    'REASON',
  ];
}

/** Renders `lbctl members`: the gossip members as this host sees them, sorted by name, then this host's subnets. */
export function renderMembers(election: ElectionOverview, paint: Paint, width?: number): string {
  const { members } = election;
  const hasConfigMap = members.some(({ configMap }) => configMap !== undefined);
  const ownRevision = members.find(({ isSelf }) => isSelf)?.configMap;
  const revisionCell = ({ configMap = '-' }: MemberStatus): Cell =>
    configMap === (ownRevision ?? '-') ? configMap : { text: configMap, style: 'yellow' };
  const rows = members.map((member) => memberRow(member, hasConfigMap ? [revisionCell(member)] : []));
  const subnetHeader = ['SUBNET', 'OWN ADDRESS', 'STATE', 'NEIGHBOURS'];
  const blocks = [
    renderTable(memberHeader(hasConfigMap), rows, paint, width),
    renderTable(subnetHeader, election.segments.map(subnetRow), paint, width),
  ];
  return blocks.map((lines) => `${lines.join('\n')}\n`).join('\n');
}

/** The gossip summary in the header of `lbctl status`: the number of members, and the state of this host. */
export function membersCell(election: ElectionOverview): Cell {
  const others = election.members.filter(({ isSelf, state }) => !isSelf && state !== 'left');
  const alive = others.filter(({ state }) => state === 'alive').length;
  const left = election.members.filter(({ isSelf, state }) => !isSelf && state === 'left');
  const departures = Map.groupBy(left, (member) => departureOf(member, member.silence));
  const aloneText = left.length === 0 ? 'no other host' : 'no other host alive';
  const parts = [
    others.length === 0
      ? aloneText
      : `${alive} of ${plural(others.length + left.length, 'other host')} alive`,
    ...[...departures].map(([departure, { length }]) => `${length} ${departure}`),
    ...(election.drained
      ? [election.drainDone ? 'this host is drained' : 'this host is draining and still has VIPs']
      : []),
    ...(election.encrypted ? [] : ['not encrypted']),
  ];
  const text = parts.join(', ');
  return alive === others.length && !election.drained ? text : { text, style: 'yellow' };
}

const STATE_STYLES: Readonly<Record<MemberStatus['state'], Style>> = {
  alive: 'green',
  suspect: 'yellow',
  dead: 'red',
  left: 'dim',
};

function memberRow(member: MemberStatus, configMap: readonly Cell[]): readonly Cell[] {
  const { drift } = member;
  // Eight digits of the configuration's hash are enough to see whether two hosts differ.
  const digest = member.configDigest.slice(0, 8);
  return [
    member.isSelf ? `${member.name} (this host)` : member.name,
    { text: member.state, style: STATE_STYLES[member.state] },
    formatAge(member.sinceMs),
    rttText(member.state === 'dead' || member.state === 'left' ? undefined : member.rttMs),
    member.version,
    drift === undefined ? digest : { text: digest, style: 'yellow' },
    ...configMap,
    member.drained && member.isStopping !== true ? { text: 'yes', style: 'yellow' } : '-',
    String(member.addresses),
    reasonText(member),
  ];
}

/** Builds the REASON cell of `lbctl members`: everything that is wrong with that host. */
function reasonText(member: MemberStatus): string {
  const { udpLost, drift, state, isStopping } = member;
  const reasons = [
    absenceText(member) ?? (isStopping && 'its lbd is stopping'),
    ...faultTexts(member),
    udpLost ? 'UDP to or from it is blocked' : undefined,
    drift === undefined || state === 'left' ? undefined : `configuration differs: ${drift}`,
  ];
  return reasons.filter((reason) => reason !== undefined).join('; ');
}

function rttText(rttMs: number | undefined): string {
  if (rttMs === undefined) return '-';
  return `${rttMs < 10 ? rttMs.toFixed(1) : Math.round(rttMs)}ms`;
}

function subnetRow(segment: SegmentStatus): readonly Cell[] {
  return [segment.subnet, segment.ip, subnetCell(segment), segment.neighbours.join(', ') || '-'];
}

function subnetCell({ isolated, neverHeard, confirmed, mayRenew }: SegmentStatus): Cell {
  if (isolated) {
    const text = mayRenew ? 'isolated, keeps its VIPs' : 'isolated, released its VIPs';
    return { text, style: 'red' };
  }
  if (neverHeard) return { text: 'no neighbour seen yet', style: 'yellow' };
  if (!confirmed) return { text: 'waiting for a neighbour to confirm its VIPs', style: 'yellow' };
  return { text: 'connected', style: 'green' };
}
