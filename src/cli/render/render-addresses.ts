import type { OwnerStatus, StatusDocument } from '../../daemon/types.ts';
import type { AddressStatus } from '../../iface/types.ts';
import {
  compareIps,
  FAMILY_NAMES,
  type Family,
  familyOf,
  type Ip,
  parseRange,
  rangeContains,
} from '../../lib/ip.ts';
import { type Cell, dispensable, type Paint, renderTable } from '../../lib/text/table.ts';
import { OWNER_COLUMNS } from './render-owner.ts';
import { addressStateCell } from './render-status.ts';
import { formatAge, plural } from './text.ts';

type FamilyAndPool = {
  readonly family: Family;
  /** The name of the pool that contains the VIP; undefined if no pool does, as for a Service that kept a VIP of a removed pool. */
  readonly pool: string | undefined;
};

/** One VIP: its state on this host, or its owner on another. */
export type ListedAddress = FamilyAndPool & (VipOnThisHost | VipElsewhere);

type VipOnThisHost = AddressStatus & { readonly owner?: OwnerStatus | undefined };

type VipElsewhere = {
  readonly ip: Ip;
  readonly services: readonly string[];
  /** `elsewhere`: another host owns the VIP. `unowned`: no host serves it now. */
  readonly state: 'elsewhere' | 'unowned';
  readonly owner: OwnerStatus;
};

/** All VIPs in numeric order. With gossip, this includes VIPs on other hosts. */
export function listAddresses(document: StatusDocument): readonly ListedAddress[] {
  const originOf = originsOf(document.pools);
  return allAddresses(document)
    .map((address) => ({ ...address, ...originOf(address.ip) }))
    .sort((left, right) => compareIps(left.ip, right.ip));
}

function originsOf(pools: StatusDocument['pools']): (ip: Ip) => FamilyAndPool {
  const ranges = pools.flatMap(({ name, addresses }) =>
    addresses.flatMap((text) => {
      const range = parseRange(text);
      return range.ok ? [{ name, range: range.value }] : [];
    }),
  );
  const poolOf = (ip: Ip) => ranges.find(({ range }) => rangeContains(range, ip))?.name;
  return (ip) => ({ family: familyOf(ip), pool: poolOf(ip) });
}

function allAddresses(document: StatusDocument): readonly (VipOnThisHost | VipElsewhere)[] {
  const { addresses, election, services } = document;
  if (election === undefined) return addresses;
  const servicesByIp = new Map<Ip, string[]>();
  for (const service of services) {
    for (const ip of service.addresses) servicesByIp.set(ip, [...(servicesByIp.get(ip) ?? []), service.name]);
  }
  const owners = new Map(election.owners.map((owner) => [owner.ip, owner]));
  const ipsOnThisHost = new Set(addresses.map(({ ip }) => ip));
  const ownersElsewhere = election.owners.filter(({ ip }) => !ipsOnThisHost.has(ip));
  return [
    ...addresses.map((address) => ({ ...address, owner: owners.get(address.ip) })),
    ...ownersElsewhere.map((owner) => ({
      ip: owner.ip,
      services: servicesByIp.get(owner.ip) ?? [],
      state: owner.state === 'theirs' ? ('elsewhere' as const) : ('unowned' as const),
      owner,
    })),
  ];
}

export function renderAddresses(document: StatusDocument, paint: Paint, width?: number): string {
  const vips = listAddresses(document);
  if (vips.length === 0) return 'no VIPs\n';
  const hasGossip = document.election !== undefined;
  const header = [
    'VIP',
    dispensable('FAMILY'),
    dispensable('KIND'),
    'STATE',
    dispensable('INTERFACE'),
    ...(hasGossip ? OWNER_COLUMNS.header : []),
    dispensable('HELD FOR'),
    dispensable('LIFETIME LEFT'),
    dispensable('ANNOUNCEMENTS'),
    dispensable('ORIGIN'),
    'SERVICES',
    'REASON',
  ];
  const rows = vips.map((address) => [
    ...(isOnThisHost(address) ? thisHostCells(address) : elsewhereCells(address)),
    ...(hasGossip ? OWNER_COLUMNS.cells(address.owner) : []),
    ...(isOnThisHost(address) ? heldCells(address) : ['-', '-', '-']),
    address.pool === undefined ? 'no pool' : `pool ${address.pool}`,
    address.services.join(', '),
    (isOnThisHost(address) ? address.reason : undefined) ?? address.owner?.reason ?? '',
  ]);
  return renderTable(header, rows, paint, width)
    .map((line) => `${line}\n`)
    .join('');
}

function isOnThisHost(address: ListedAddress): address is FamilyAndPool & VipOnThisHost {
  return 'announcements' in address;
}

const KIND_NAMES: Readonly<Record<AddressStatus['kind'], string>> = { local: 'layer 2', virtual: 'routed' };

function thisHostCells(address: FamilyAndPool & VipOnThisHost): readonly Cell[] {
  return [
    address.prefixLength === undefined ? address.ip : `${address.ip}/${address.prefixLength}`,
    FAMILY_NAMES[address.family],
    KIND_NAMES[address.kind],
    addressStateCell(address.state),
    address.interface ?? '-',
  ];
}

function elsewhereCells({ ip, family, state }: FamilyAndPool & VipElsewhere): readonly Cell[] {
  const stateCell: Cell = state === 'elsewhere' ? state : { text: state, style: 'red' };
  return [ip, FAMILY_NAMES[family], KIND_NAMES.local, stateCell, '-'];
}

function heldCells(address: VipOnThisHost): readonly Cell[] {
  return [
    address.heldSinceMs === undefined ? '-' : formatAge(address.heldSinceMs),
    lifetimeText(address.lifetimeLeftMs),
    announcementsText(address),
  ];
}

function announcementsText({ announcements, unsentFrames }: VipOnThisHost): string {
  return unsentFrames > 0
    ? `${announcements} (${plural(unsentFrames, 'frame')} unsent)`
    : String(announcements);
}

function lifetimeText(lifetimeLeftMs: AddressStatus['lifetimeLeftMs']): string {
  if (lifetimeLeftMs === undefined) return '-';
  return lifetimeLeftMs === 'permanent' ? lifetimeLeftMs : formatAge(lifetimeLeftMs);
}
