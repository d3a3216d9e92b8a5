/**
 * Computes the kernel requests that bring a host's routed VIPs to the desired state. Returns none if the kernel already matches.
 *
 * Routed VIPs are permanent, because they do no harm if they outlive the daemon (safety rule 10). Each has its route's prefix length,
 * so the kernel creates one connected route per aggregate and removes it with the last VIP; another program may remove it earlier. If
 * lbd is configured to create the routes itself, VIPs are /32 or /128 without a prefix route.
 *
 * For IPv4, an aggregate's first VIP is primary and the others are secondary. Removing the primary makes the kernel promote another,
 * which costs 85 µs per secondary (Linux 6.18). So lbd removes secondaries first.
 */

import {
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  LINK_LOCAL,
  type Prefix,
  prefixContains,
  prefixOf,
} from '../../lib/ip.ts';
import type { AddressKey, KernelState } from '../host/observed.ts';
import {
  IFA_F_NODAD,
  IFA_F_NOPREFIXROUTE,
  IFA_F_SECONDARY,
  IFF_UP,
  RT_SCOPE_LINK,
  RT_SCOPE_UNIVERSE,
  RT_TABLE_MAIN,
  RTPROT_KERNEL,
} from '../netlink/netlink-constants.ts';
import {
  type AddressRequest,
  type IfIndex,
  type KernelAddress,
  type KernelRequest,
  LBD_PROTOCOL,
  type Link,
  type LinkRequest,
  type RouteRequest,
} from '../types.ts';
import {
  foreignLinkReason,
  isRoutedLink,
  linkWithName,
  type RoutedLinkType,
  routedLinkMac,
} from './routed-link.ts';
import type { DesiredRoutedVip, RoutedSettings } from './routed-types.ts';

/** The metric of an IPv6 prefix route (net/ipv6/addrconf.c, include/uapi/linux/ipv6_route.h). */
const IP6_RT_PRIO_ADDRCONF = 256;

export type RoutedInput = {
  readonly settings: RoutedSettings;
  /** The type of a new link. */
  readonly type: RoutedLinkType;
  readonly desired: ReadonlyMap<Ip, DesiredRoutedVip>;
  /** True if `desired` lists all routed VIPs, so that any other address of lbd's on the dummy link can be removed. */
  readonly isComplete: boolean;
  /** Whether lbd must remove an address although the list of desired VIPs is incomplete. True for a layer 2 VIP or one without a Service. */
  readonly isUnwanted: (ip: Ip) => boolean;
  readonly observed: KernelState;
  readonly isOurs: (address: KernelAddress) => boolean;
  readonly hasProtocolTags: boolean;
};

export type LinkState =
  /** The dummy link was created by lbd, and matches the configuration. */
  | { readonly kind: 'ready'; readonly link: Link }
  | { readonly kind: 'missing' }
  /** The dummy link was created by lbd, but for a different configuration, so it must be recreated. */
  | { readonly kind: 'outdated'; readonly link: Link }
  /** lbd cannot create its dummy link. Another program's link has the name, or another program uses lbd's outdated link. */
  | { readonly kind: 'obstructed'; readonly reason: string };

export type RoutedDiff = {
  readonly link: LinkState;
  /** The netlink requests to send, ordered so that a route exists only while its VIPs are on the link. */
  readonly requests: readonly KernelRequest[];
  /** The VIPs that are in the kernel, possibly with the wrong prefix length. */
  readonly present: ReadonlySet<Ip>;
  /** The existing routes among those that lbd must create, as text. Empty if the kernel creates the routes. */
  readonly routes: ReadonlySet<string>;
};

export function diffRoutedVips(input: RoutedInput): RoutedDiff {
  const link = findLink(input);
  const ownLinks = [...input.observed.links.values()].filter(isRoutedLink);
  const staleLinks = ownLinks.filter(({ name }) => name !== input.settings.interface);
  const requests: KernelRequest[] = staleLinks.flatMap((other) =>
    foreignUseOf(other, input) === undefined ? [{ kind: 'delete-link', ifIndex: other.index }] : [],
  );
  if (link.kind === 'ready') return diffAddresses(link.link, input, requests);
  if (link.kind === 'outdated') requests.push({ kind: 'delete-link', ifIndex: link.link.index });
  const isNeeded = input.desired.values().some(({ placement }) => placement === 'here');
  if (link.kind !== 'obstructed' && isNeeded) {
    const { interface: name, routes } = input.settings;
    requests.push({ kind: 'create-link', name, type: input.type, mac: routedLinkMac(routes) });
  }
  return { link, requests, present: new Set(), routes: new Set() };
}

/** The requests that remove lbd's dummy link, or only lbd's addresses if another program also uses the link. */
export function cleanupRequests(
  input: Omit<RoutedInput, 'desired' | 'isComplete' | 'isUnwanted'>,
): readonly KernelRequest[] {
  return [...input.observed.links.values()].filter(isRoutedLink).flatMap((link) => {
    if (foreignUseOf(link, input) === undefined) return [{ kind: 'delete-link', ifIndex: link.index }];
    const diff = diffAddresses(link, { ...input, ...NOTHING_WANTED }, []);
    return [...diff.requests];
  });
}

const NOTHING_WANTED = { desired: new Map(), isComplete: true, isUnwanted: () => true };

function findLink(input: RoutedInput): LinkState {
  const { settings, observed } = input;
  const link = linkWithName(observed.links.values(), settings.interface);
  if (link === undefined) return { kind: 'missing' };
  if (!isRoutedLink(link)) return { kind: 'obstructed', reason: foreignLinkReason(link, settings.interface) };
  if (mayKeepType(link, input) && link.mac === routedLinkMac(settings.routes)) return { kind: 'ready', link };
  const foreignUse = foreignUseOf(link, input);
  if (foreignUse === undefined) return { kind: 'outdated', link };
  const reason = `lbd cannot recreate ${link.name} for the changed [virtual]: ${foreignUse} is on it and was not added by lbd`;
  return { kind: 'obstructed', reason };
}

/** Replacing the link briefly removes all VIPs. So `auto` keeps a bridge, and replaces a dummy only while nothing is on it. */
function mayKeepType({ kind, index }: Link, { type, settings, observed }: RoutedInput): boolean {
  if (kind === type) return true;
  const isInUse = () =>
    observed.addresses
      .values()
      .some(({ ifIndex, ip }) => ifIndex === index && !prefixContains(LINK_LOCAL, ip));
  return settings.type === 'auto' && (kind === 'bridge' || isInUse());
}

/** Describes an address or port that another program added to lbd's dummy link, which prevents the link's removal. */
export function foreignUseOf(
  link: Pick<Link, 'index'>,
  { observed, isOurs }: Pick<RoutedInput, 'observed' | 'isOurs'>,
): string | undefined {
  for (const { name, master } of observed.links.values()) if (master === link.index) return name;
  for (const address of observed.addresses.values()) {
    if (address.ifIndex !== link.index || isOurs(address)) continue;
    if (prefixContains(LINK_LOCAL, address.ip)) continue;
    return `${address.ip}/${address.prefixLength}`;
  }
  return undefined;
}

type RouteDiff = { readonly requests: readonly RouteRequest[]; readonly present: ReadonlySet<string> };

/** A VIP with the route that the kernel creates for its current prefix length. */
type VipRoute = Pick<DesiredRoutedVip, 'ip' | 'route'>;

type AddressChanges = {
  readonly removals: KernelAddress[];
  readonly prefixChanges: KernelAddress[];
  readonly repairs: AddressRequest[];
  readonly present: Set<Ip>;
  /** lbd's addresses that are missing from the list of desired VIPs. They stay, because that list may be incomplete. */
  readonly unlistedIps: Ip[];
  /** The prefix routes that the kernel should have, by prefix text. Each entry names one VIP in the prefix. */
  readonly prefixRoutes: Map<string, VipRoute>;
  readonly missingHostRoutes: VipRoute[];
};

function diffAddresses(
  link: Link,
  input: RoutedInput,
  earlierRequests: readonly KernelRequest[],
): RoutedDiff {
  const { desired } = input;
  const changes = compareAddresses(link, input);
  const { removals, prefixChanges, repairs, present } = changes;
  const toRemove = removals.sort(secondaryFirst);
  const toChangePrefix = prefixChanges.sort(secondaryFirst);
  const handledIps = new Set([...present, ...[...prefixChanges, ...repairs].map(({ ip }) => ip)]);
  const additions: AddressRequest[] = [];
  for (const wanted of desired.values()) {
    if (wanted.placement !== 'here' || handledIps.has(wanted.ip)) continue;
    additions.push(addressRequest('add', link.index, wanted, input.settings));
  }
  const { requests: routes, present: ownRoutes } = diffRoutes(link, input, changes);
  const needsPromotion = [...toRemove, ...toChangePrefix].some(isPrimary);
  const isUp = (link.flags & IFF_UP) !== 0;
  const requests: readonly KernelRequest[] = [
    ...earlierRequests,
    ...(link.hasLostMac === true ? [restoreMacRequest(link, input)] : []),
    ...(isUp && !needsPromotion ? [] : [configureRequest(link, 'v4')]),
    ...(isUp ? [] : [configureRequest(link, 'v6'), { kind: 'raise-link' as const, ifIndex: link.index }]),
    ...routes.filter(({ kind }) => kind === 'delete-route'),
    ...toRemove.map(deletionOf),
    ...toChangePrefix.flatMap((address) => prefixChangeRequests(address, input)),
    ...repairs,
    ...additions,
    ...routes.filter(({ kind }) => kind === 'add-route'),
  ];
  for (const { ip } of prefixChanges) present.add(ip);
  return { link: { kind: 'ready', link }, requests, present, routes: ownRoutes };
}

function restoreMacRequest({ index }: Link, { settings }: RoutedInput): LinkRequest {
  return { kind: 'mark-link', ifIndex: index, mac: routedLinkMac(settings.routes) };
}

function configureRequest({ index }: Link, family: Family): LinkRequest {
  return { kind: 'configure-link', ifIndex: index, family };
}

function compareAddresses(link: Link, input: RoutedInput): AddressChanges {
  const { desired, isComplete, settings } = input;
  const changes: AddressChanges = {
    removals: [],
    prefixChanges: [],
    repairs: [],
    present: new Set(),
    unlistedIps: [],
    prefixRoutes: new Map(),
    missingHostRoutes: [],
  };
  const wrongLengthVips: KernelAddress[] = [];
  for (const [key, address] of input.observed.addresses) {
    if (address.ifIndex !== link.index) continue;
    const desiredVip = desired.get(address.ip);
    const isOurs = input.isOurs(address);
    if (desiredVip === undefined || !mayStay(desiredVip)) {
      if (!isOurs) continue;
      if (isComplete || desiredVip !== undefined || input.isUnwanted(address.ip))
        changes.removals.push(address);
      else changes.unlistedIps.push(address.ip);
      continue;
    }
    const hasWrongLength = address.prefixLength !== prefixLengthOf(desiredVip, settings);
    if (!hasWrongLength && isAsConfigured(address, input)) {
      changes.present.add(address.ip);
      recordRoute(changes, key, address, input);
    } else if (desiredVip.placement !== 'here') {
      // It is unclear whether this host should serve the VIP. Repair only its scope and local route, and leave its prefix length alone.
      if (!isOurs) continue;
      changes.present.add(address.ip);
      recordRoute(changes, key, address, input);
      changes.repairs.push(...scopeRepairRequests(address, desiredVip, settings));
    } else if (!hasWrongLength) changes.repairs.push(...repairRequests(address, desiredVip, settings));
    else if (isOurs) wrongLengthVips.push(address);
  }
  // Remove an address with the wrong prefix length if the VIP also exists with the right one. Otherwise change its length.
  for (const address of wrongLengthVips) {
    const hasRightLengthToo = changes.present.has(address.ip);
    (hasRightLengthToo ? changes.removals : changes.prefixChanges).push(address);
  }
  return changes;
}

/** Records the route that the kernel should have created for an address, given its current prefix length. */
function recordRoute(
  changes: AddressChanges,
  key: AddressKey,
  address: KernelAddress,
  { observed }: RoutedInput,
): void {
  const { ip, prefixLength } = address;
  const vipRoute = () => ({ ip, route: prefixOf(ip, prefixLength) });
  if (createsPrefixRoute(address)) changes.prefixRoutes.set(formatPrefix(vipRoute().route), vipRoute());
  else if (createsHostRoute(address) && !observed.hostRoutes.has(key))
    changes.missingHostRoutes.push(vipRoute());
}

/** Whether a VIP that is already on the dummy link may stay there. */
export function mayStay({ placement }: DesiredRoutedVip): boolean {
  return placement === 'here' || placement === 'unknown' || placement === 'kept';
}

/** Whether all properties of the address, except its prefix length, are as lbd sets them. */
function isAsConfigured(address: KernelAddress, { settings, hasProtocolTags }: RoutedInput): boolean {
  const v6 = familyOf(address.ip) === 'v6';
  if (address.validSeconds !== Number.POSITIVE_INFINITY || address.hasLostRoute === true) return false;
  if (address.preferredSeconds !== (v6 ? 0 : Number.POSITIVE_INFINITY)) return false;
  if (!v6 && address.scope !== RT_SCOPE_LINK) return false;
  if (hasPrefixRoute(address) !== (settings.routes === undefined)) return false;
  return !hasProtocolTags || (address.protocol === LBD_PROTOCOL && address.hasLostProtocolTag !== true);
}

function hasPrefixRoute({ flags }: KernelAddress): boolean {
  return (flags & IFA_F_NOPREFIXROUTE) === 0;
}

/** The requests that repair an altered address. The kernel cannot change an IPv4 address's scope or flags, so lbd re-adds it. */
function repairRequests(
  address: KernelAddress,
  wanted: DesiredRoutedVip,
  settings: RoutedSettings,
): readonly AddressRequest[] {
  const { ifIndex, ip, scope } = address;
  if (address.hasLostRoute === true) return readdRequests(address, wanted, settings);
  if (
    familyOf(ip) === 'v6' ||
    (scope === RT_SCOPE_LINK && hasPrefixRoute(address) === (settings.routes === undefined))
  )
    return [addressRequest('replace', ifIndex, wanted, settings)];
  return readdRequests(address, wanted, settings);
}

/**
 * Re-adds an address whose scope was changed or whose local route was deleted. A wrong scope must always be repaired, because it
 * blocks adding any other address in the subnet (EINVAL from __inet_insert_ifa in net/ipv4/devinet.c).
 */
function scopeRepairRequests(
  address: KernelAddress,
  wanted: DesiredRoutedVip,
  settings: RoutedSettings,
): readonly AddressRequest[] {
  const { ip, scope, hasLostRoute } = address;
  const hasRightScope = familyOf(ip) === 'v6' || scope === RT_SCOPE_LINK;
  return hasRightScope && hasLostRoute !== true ? [] : readdRequests(address, wanted, settings);
}

/** The requests that remove an address and add it again with its current prefix length. */
function readdRequests(
  address: KernelAddress,
  wanted: DesiredRoutedVip,
  settings: RoutedSettings,
): readonly AddressRequest[] {
  const { ifIndex, prefixLength } = address;
  return [deletionOf(address), { ...addressRequest('add', ifIndex, wanted, settings), prefixLength }];
}

/** The requests that change a VIP's prefix length. IPv4 adds the new address first. IPv6 must remove the old one first, leaving a gap. */
function prefixChangeRequests(address: KernelAddress, input: RoutedInput): readonly AddressRequest[] {
  const wanted = input.desired.get(address.ip);
  if (wanted === undefined) return [];
  const addition = addressRequest('replace', address.ifIndex, wanted, input.settings);
  const deletion = deletionOf(address);
  return familyOf(address.ip) === 'v4' ? [addition, deletion] : [deletion, addition];
}

function deletionOf({ ifIndex, ip, prefixLength }: KernelAddress): AddressRequest {
  return { kind: 'delete', ifIndex, ip, prefixLength };
}

function isPrimary({ ip, prefixLength, flags }: KernelAddress): boolean {
  return familyOf(ip) === 'v4' && prefixLength < FAMILY_BITS.v4 && (flags & IFA_F_SECONDARY) === 0;
}

/** Whether the kernel created a prefix route for this address. Other addresses may share the route. */
function createsPrefixRoute(address: KernelAddress): boolean {
  if (familyOf(address.ip) === 'v4') return isPrimary(address) && hasPrefixRoute(address);
  return address.prefixLength < FAMILY_BITS.v6 && hasPrefixRoute(address);
}

/** Whether the kernel created a host route for this address, which it does only for IPv6. */
function createsHostRoute(address: KernelAddress): boolean {
  const { ip, prefixLength } = address;
  return familyOf(ip) === 'v6' && prefixLength === FAMILY_BITS.v6 && hasPrefixRoute(address);
}

function secondaryFirst(left: KernelAddress, right: KernelAddress): number {
  return Number(isPrimary(left)) - Number(isPrimary(right));
}

/** The prefix length with which a routed VIP is added to the kernel. */
export function prefixLengthOf({ ip, route }: DesiredRoutedVip, settings: RoutedSettings): number {
  return settings.routes === undefined ? route.length : FAMILY_BITS[familyOf(ip)];
}

/**
 * The request that adds a routed VIP. IPv4 gets scope `link`, so that a host without its own address never uses it as a source
 * (inet_select_addr in net/ipv4/devinet.c). IPv6 gets a preferred lifetime of 0 for the same reason, and no kernel DAD.
 */
function addressRequest(
  kind: 'add' | 'replace',
  ifIndex: IfIndex,
  wanted: DesiredRoutedVip,
  settings: RoutedSettings,
): AddressRequest {
  const v6 = familyOf(wanted.ip) === 'v6';
  return {
    kind,
    ifIndex,
    ip: wanted.ip,
    prefixLength: prefixLengthOf(wanted, settings),
    scope: v6 ? RT_SCOPE_UNIVERSE : RT_SCOPE_LINK,
    flags: (settings.routes === undefined ? 0 : IFA_F_NOPREFIXROUTE) | (v6 ? IFA_F_NODAD : 0),
    preferredSeconds: v6 ? 0 : Number.POSITIVE_INFINITY,
    validSeconds: Number.POSITIVE_INFINITY,
    protocol: LBD_PROTOCOL,
  };
}

/**
 * Restores prefix routes that the kernel created for VIPs and another program removed. They copy the kernel's protocol, scope and
 * source, so that it still removes them with the last VIP (fib_del_ifaddr in net/ipv4/fib_frontend.c, cleanup_prefix_route in
 * net/ipv6/addrconf.c).
 */
function restoreConnectedRoutes(
  link: Link,
  { observed }: RoutedInput,
  { prefixRoutes, missingHostRoutes }: AddressChanges,
): readonly RouteRequest[] {
  if ((link.flags & IFF_UP) === 0) return [];
  const missing = [...missingHostRoutes];
  if (observed.connectedRoutes !== undefined) {
    for (const { ifIndex, destination } of observed.connectedRoutes)
      if (ifIndex === link.index) prefixRoutes.delete(formatPrefix(destination));
    missing.push(...prefixRoutes.values());
  }
  return missing.map(({ ip, route }) => ({
    kind: 'add-route',
    ifIndex: link.index,
    destination: route,
    table: RT_TABLE_MAIN,
    protocol: RTPROT_KERNEL,
    ...(familyOf(ip) === 'v4' ? { source: ip } : { metric: IP6_RT_PRIO_ADDRCONF }),
  }));
}

/** The requests for the routes of routed VIPs. VIPs in the same aggregate share one route. */
function diffRoutes(link: Link, input: RoutedInput, changes: AddressChanges): RouteDiff {
  const { settings, desired, observed } = input;
  if (settings.routes === undefined)
    return { requests: restoreConnectedRoutes(link, input, changes), present: new Set() };
  const { unlistedIps } = changes;
  const wanted = new Map<string, Prefix>();
  for (const { ip, route, placement } of desired.values()) {
    if (placement === 'here' || changes.present.has(ip)) wanted.set(formatPrefix(route), route);
  }
  const { table, protocol } = settings.routes;
  const common = { ifIndex: link.index, table, protocol } as const;
  const requests: RouteRequest[] = [];
  const present = new Set<string>();
  for (const { destination, ifIndex } of observed.ownRoutes) {
    if (ifIndex !== link.index) continue;
    const text = formatPrefix(destination);
    if (wanted.delete(text)) present.add(text);
    else if (!unlistedIps.some((ip) => prefixContains(destination, ip)))
      requests.push({ kind: 'delete-route', destination, ...common });
  }
  for (const destination of wanted.values()) requests.push({ kind: 'add-route', destination, ...common });
  return { requests, present };
}
