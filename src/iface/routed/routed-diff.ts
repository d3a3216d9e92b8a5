import {
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  type Prefix,
  prefixContains,
  prefixOf,
} from '../../lib/ip.ts';
import { LINK_LOCAL } from '../host/host-subnets.ts';
import type { AddressKey, Observed } from '../host/observed.ts';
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
import { isVirtualLink, strangerReason, type VirtualLinkType, virtualMac } from './routed-link.ts';
import type { DesiredVirtual, VirtualSettings } from './routed-types.ts';

/**
 * Plans the virtual addresses of one host: returns the requests that bring the kernel to the wanted state. It is pure: the
 * same state of the kernel gives the same requests, and none when all is as it should be.
 *
 * Addresses are permanent, because virtual addresses do no harm when they outlive the daemon (safety rule 10). Each has the
 * prefix length of its route, so that the kernel makes one connected route for all addresses of an aggregate and removes it
 * with the last; another program may remove it earlier. With routes of lbd's own, addresses are /32 and /128 without a
 * route, and lbd makes the routes.
 *
 * For IPv4, the first address of an aggregate is the primary one and the others are secondary. When the primary one is
 * removed, the kernel makes another one primary, at a cost that grows with their number (85 µs each, Linux 6.18). So lbd
 * removes secondary ones first.
 */

/** The metric of a prefix's route (net/ipv6/addrconf.c, include/uapi/linux/ipv6_route.h). */
const IP6_RT_PRIO_ADDRCONF = 256;

export type VirtualInput = {
  readonly settings: VirtualSettings;
  /** The kind of link to make when there is none. */
  readonly type: VirtualLinkType;
  readonly desired: ReadonlyMap<Ip, DesiredVirtual>;
  /** Whether to remove those of lbd's addresses that are not in `desired`. */
  readonly isComplete: boolean;
  /** Whether lbd removes an address that is not in `desired`, even when the list is incomplete: it is local to some host, or of no Service. */
  readonly isUnwanted: (ip: Ip) => boolean;
  readonly observed: Observed;
  readonly isOurs: (address: KernelAddress) => boolean;
  /** Whether this kernel keeps IFA_PROTO. */
  readonly kernelTags: boolean;
};

export type LinkState =
  /** lbd's own, and as it is configured. */
  | { readonly kind: 'ready'; readonly link: Link }
  | { readonly kind: 'missing' }
  /** lbd's own, but made for another configuration. */
  | { readonly kind: 'outdated'; readonly link: Link }
  /** Not made by lbd, or lbd's own but impossible to remove. */
  | { readonly kind: 'obstructed'; readonly reason: string };

export type VirtualPlan = {
  readonly link: LinkState;
  /** In this order, a route is there only while its addresses work. */
  readonly requests: readonly KernelRequest[];
  /** Addresses that are in the kernel, perhaps with another prefix length than they should have. */
  readonly present: ReadonlySet<Ip>;
  /** If lbd makes the routes itself: those that are wanted and there, as text. */
  readonly routes: ReadonlySet<string>;
};

export function planVirtual(input: VirtualInput): VirtualPlan {
  const link = findLink(input);
  const own = [...input.observed.links.values()].filter(isVirtualLink);
  const others = own.filter(({ name }) => name !== input.settings.interface);
  const requests: KernelRequest[] = others.flatMap((other) =>
    occupantOf(other, input) === undefined ? [{ kind: 'delete-link', ifIndex: other.index }] : [],
  );
  if (link.kind === 'ready') return planAddresses(link.link, input, requests);
  if (link.kind === 'outdated') requests.push({ kind: 'delete-link', ifIndex: link.link.index });
  const isNeeded = input.desired.values().some(({ standing }) => standing === 'here');
  if (link.kind !== 'obstructed' && isNeeded) {
    const { interface: name, routes } = input.settings;
    requests.push({ kind: 'create-link', name, type: input.type, mac: virtualMac(routes) });
  }
  return { link, requests, present: new Set(), routes: new Set() };
}

/** Removes all that lbd made: the link, or only lbd's addresses if another program uses the link. */
export function planRemoval(
  input: Omit<VirtualInput, 'desired' | 'isComplete' | 'isUnwanted'>,
): readonly KernelRequest[] {
  return [...input.observed.links.values()].filter(isVirtualLink).flatMap((link) => {
    if (occupantOf(link, input) === undefined) return [{ kind: 'delete-link', ifIndex: link.index }];
    const plan = planAddresses(link, { ...input, ...NOTHING_WANTED }, []);
    return [...plan.requests];
  });
}

const NOTHING_WANTED = { desired: new Map(), isComplete: true, isUnwanted: () => true };

function findLink(input: VirtualInput): LinkState {
  const { settings, observed } = input;
  const link = [...observed.links.values()].find(({ name }) => name === settings.interface);
  if (link === undefined) return { kind: 'missing' };
  if (!isVirtualLink(link)) return { kind: 'obstructed', reason: strangerReason(link) };
  const isOfType = settings.type === 'auto' || settings.type === link.kind;
  if (isOfType && link.mac === virtualMac(settings.routes)) return { kind: 'ready', link };
  const occupant = occupantOf(link, input);
  if (occupant === undefined) return { kind: 'outdated', link };
  const reason = `lbd cannot recreate ${link.name} for the changed [virtual]: ${occupant} is on it and was not added by lbd`;
  return { kind: 'obstructed', reason };
}

/** What another program put on lbd's link, which lbd then cannot remove. */
export function occupantOf(
  link: Pick<Link, 'index'>,
  { observed, isOurs }: Pick<VirtualInput, 'observed' | 'isOurs'>,
): string | undefined {
  for (const { name, master } of observed.links.values()) if (master === link.index) return name;
  for (const address of observed.addresses.values()) {
    if (address.ifIndex !== link.index || isOurs(address)) continue;
    if (prefixContains(LINK_LOCAL, address.ip)) continue;
    return `${address.ip}/${address.prefixLength}`;
  }
  return undefined;
}

type RoutePlan = { readonly requests: readonly RouteRequest[]; readonly present: ReadonlySet<string> };

/** An address with the route that the kernel makes for it, by its present prefix length. */
type Routed = Pick<DesiredVirtual, 'ip' | 'route'>;

type Changes = {
  readonly removals: KernelAddress[];
  /** Present, but with another prefix length than wanted. */
  readonly moves: KernelAddress[];
  readonly alterations: AddressRequest[];
  readonly present: Set<Ip>;
  /** Those of lbd's addresses that are not in the list, which may be incomplete. */
  readonly kept: Ip[];
  /** By prefix: an address that stays and for which the kernel made the prefix route. */
  readonly connected: Map<string, Routed>;
  /** IPv6 addresses that stand alone and have lost the host route that the kernel made. */
  readonly unrouted: Routed[];
};

function planAddresses(link: Link, input: VirtualInput, before: readonly KernelRequest[]): VirtualPlan {
  const { desired } = input;
  const changes = compare(link, input);
  const { removals, moves, alterations, present } = changes;
  const toRemove = removals.sort(secondaryFirst);
  const toMove = moves.sort(secondaryFirst);
  const settled = new Set([...present, ...[...moves, ...alterations].map(({ ip }) => ip)]);
  const additions: AddressRequest[] = [];
  for (const wanted of desired.values()) {
    if (wanted.standing !== 'here' || settled.has(wanted.ip)) continue;
    additions.push(addressRequest('add', link.index, wanted, input.settings));
  }
  const { requests: routes, present: ownRoutes } = planRoutes(link, input, changes);
  const needsPromotion = [...toRemove, ...toMove].some(isPrimary);
  const isUp = (link.flags & IFF_UP) !== 0;
  const requests: readonly KernelRequest[] = [
    ...before,
    ...(link.hasLostMark === true ? [markOf(link, input)] : []),
    ...(isUp && !needsPromotion ? [] : [configuration(link, 'v4')]),
    ...(isUp ? [] : [configuration(link, 'v6'), { kind: 'raise-link' as const, ifIndex: link.index }]),
    ...routes.filter(({ kind }) => kind === 'delete-route'),
    ...toRemove.map(deletionOf),
    ...toMove.flatMap((address) => moveOf(address, input)),
    ...alterations,
    ...additions,
    ...routes.filter(({ kind }) => kind === 'add-route'),
  ];
  for (const { ip } of moves) present.add(ip);
  return { link: { kind: 'ready', link }, requests, present, routes: ownRoutes };
}

function markOf({ index }: Link, { settings }: VirtualInput): LinkRequest {
  return { kind: 'mark-link', ifIndex: index, mac: virtualMac(settings.routes) };
}

function configuration({ index }: Link, family: Family): LinkRequest {
  return { kind: 'configure-link', ifIndex: index, family };
}

function compare(link: Link, input: VirtualInput): Changes {
  const { desired, isComplete, settings } = input;
  const changes: Changes = {
    removals: [],
    moves: [],
    alterations: [],
    present: new Set(),
    kept: [],
    connected: new Map(),
    unrouted: [],
  };
  const misplaced: KernelAddress[] = [];
  for (const [key, address] of input.observed.addresses) {
    if (address.ifIndex !== link.index) continue;
    const wanted = desired.get(address.ip);
    const isOurs = input.isOurs(address);
    if (wanted === undefined || !mayStay(wanted)) {
      if (!isOurs) continue;
      if (isComplete || wanted !== undefined || input.isUnwanted(address.ip)) changes.removals.push(address);
      else changes.kept.push(address.ip);
      continue;
    }
    const isMisplaced = address.prefixLength !== prefixLengthOf(wanted, settings);
    if (!isMisplaced && isAsMeant(address, input)) {
      changes.present.add(address.ip);
      noteRoute(changes, key, address, input);
    } else if (wanted.standing !== 'here') {
      // Until it is known that the address belongs here, it stays as it is, even under another aggregate.
      if (!isOurs) continue;
      changes.present.add(address.ip);
      noteRoute(changes, key, address, input);
      changes.alterations.push(...rescoping(address, wanted, settings));
    } else if (!isMisplaced) changes.alterations.push(...alteration(address, wanted, settings));
    else if (isOurs) misplaced.push(address);
  }
  // An IPv4 address that moves to another prefix length can be there with both.
  for (const address of misplaced) {
    const isMoved = changes.present.has(address.ip);
    (isMoved ? changes.removals : changes.moves).push(address);
  }
  return changes;
}

/** Notes the route that the kernel makes for an address, which depends on the present prefix length, not on the wanted one. */
function noteRoute(
  changes: Changes,
  key: AddressKey,
  address: KernelAddress,
  { observed }: VirtualInput,
): void {
  const { ip, prefixLength } = address;
  const routed = () => ({ ip, route: prefixOf(ip, prefixLength) });
  if (bringsRoute(address)) changes.connected.set(formatPrefix(routed().route), routed());
  else if (bringsHostRoute(address) && !observed.hostRoutes.has(key)) changes.unrouted.push(routed());
}

/** Whether lbd leaves an address that is on the link there. */
export function mayStay({ standing }: DesiredVirtual): boolean {
  return standing === 'here' || standing === 'unknown' || standing === 'kept';
}

/** Whether everything but the prefix length is as lbd sets it. */
function isAsMeant(address: KernelAddress, { settings, kernelTags }: VirtualInput): boolean {
  const v6 = familyOf(address.ip) === 'v6';
  if (address.validSeconds !== Number.POSITIVE_INFINITY || address.hasLostRoute === true) return false;
  if (address.preferredSeconds !== (v6 ? 0 : Number.POSITIVE_INFINITY)) return false;
  if (!v6 && address.scope !== RT_SCOPE_LINK) return false;
  if (hasOwnRoute(address) !== (settings.routes === undefined)) return false;
  return !kernelTags || (address.protocol === LBD_PROTOCOL && address.hasLostTag !== true);
}

function hasOwnRoute({ flags }: KernelAddress): boolean {
  return (flags & IFA_F_NOPREFIXROUTE) === 0;
}

/**
 * Puts an altered address right. The kernel cannot change the scope and flags of an IPv4 address, so lbd
 * adds that one anew.
 */
function alteration(
  address: KernelAddress,
  wanted: DesiredVirtual,
  settings: VirtualSettings,
): readonly AddressRequest[] {
  const { ifIndex, ip, scope } = address;
  if (address.hasLostRoute === true) return anew(address, wanted, settings);
  if (
    familyOf(ip) === 'v6' ||
    (scope === RT_SCOPE_LINK && hasOwnRoute(address) === (settings.routes === undefined))
  )
    return [addressRequest('replace', ifIndex, wanted, settings)];
  return anew(address, wanted, settings);
}

/**
 * Adds an address anew if another program changed its scope, even when lbd otherwise leaves the address as it is. With that
 * scope, no other address of its subnet could be added beside it (EINVAL of __inet_insert_ifa in net/ipv4/devinet.c).
 */
function rescoping(
  address: KernelAddress,
  wanted: DesiredVirtual,
  settings: VirtualSettings,
): readonly AddressRequest[] {
  const { ip, scope, hasLostRoute } = address;
  const isRight = familyOf(ip) === 'v6' || scope === RT_SCOPE_LINK;
  return isRight && hasLostRoute !== true ? [] : anew(address, wanted, settings);
}

/** Removes the address and adds it again with its present prefix length. */
function anew(
  address: KernelAddress,
  wanted: DesiredVirtual,
  settings: VirtualSettings,
): readonly AddressRequest[] {
  const { ifIndex, prefixLength } = address;
  return [deletionOf(address), { ...addressRequest('add', ifIndex, wanted, settings), prefixLength }];
}

/** Changes the prefix length. IPv4 can have an address with both lengths, so that it is never absent; IPv6 cannot. */
function moveOf(address: KernelAddress, input: VirtualInput): readonly AddressRequest[] {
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

/** Whether the kernel made a prefix route for this address. Other addresses may share that route. */
function bringsRoute(address: KernelAddress): boolean {
  if (familyOf(address.ip) === 'v4') return isPrimary(address) && hasOwnRoute(address);
  return address.prefixLength < FAMILY_BITS.v6 && hasOwnRoute(address);
}

/** Whether the kernel made a host route for this address, as it does for IPv6. */
function bringsHostRoute(address: KernelAddress): boolean {
  const { ip, prefixLength } = address;
  return familyOf(ip) === 'v6' && prefixLength === FAMILY_BITS.v6 && hasOwnRoute(address);
}

function secondaryFirst(left: KernelAddress, right: KernelAddress): number {
  return Number(isPrimary(left)) - Number(isPrimary(right));
}

/** The prefix length that an address gets in the kernel. */
export function prefixLengthOf({ ip, route }: DesiredVirtual, settings: VirtualSettings): number {
  return settings.routes === undefined ? route.length : FAMILY_BITS[familyOf(ip)];
}

/**
 * IPv4 addresses get the scope `link`, so that a host without an address of its own does not use them as a
 * source (inet_select_addr in net/ipv4/devinet.c). IPv6 addresses get a preferred lifetime of 0 for the same
 * reason, and no kernel DAD.
 */
function addressRequest(
  kind: 'add' | 'replace',
  ifIndex: IfIndex,
  wanted: DesiredVirtual,
  settings: VirtualSettings,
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
 * Restores routes that the kernel made with an address and that are gone although the address is there. lbd makes them
 * exactly as the kernel does. The kernel then removes them with the last address of their prefix, which it finds by
 * protocol, scope and source (fib_del_ifaddr in net/ipv4/fib_frontend.c, cleanup_prefix_route in net/ipv6/addrconf.c).
 */
function missingConnected(
  link: Link,
  { observed }: VirtualInput,
  { connected, unrouted }: Changes,
): readonly RouteRequest[] {
  if ((link.flags & IFF_UP) === 0) return [];
  const missing = [...unrouted];
  if (observed.connectedRoutes !== undefined) {
    for (const { ifIndex, destination } of observed.connectedRoutes)
      if (ifIndex === link.index) connected.delete(formatPrefix(destination));
    missing.push(...connected.values());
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

/** Plans the routes that lbd makes itself, one for all addresses that share it. */
function planRoutes(link: Link, input: VirtualInput, changes: Changes): RoutePlan {
  const { settings, desired, observed } = input;
  if (settings.routes === undefined)
    return { requests: missingConnected(link, input, changes), present: new Set() };
  const { kept } = changes;
  const wanted = new Map<string, Prefix>();
  for (const { ip, route, standing } of desired.values()) {
    if (standing === 'here' || changes.present.has(ip)) wanted.set(formatPrefix(route), route);
  }
  const { table, protocol } = settings.routes;
  const common = { ifIndex: link.index, table, protocol } as const;
  const requests: RouteRequest[] = [];
  const present = new Set<string>();
  for (const { destination, ifIndex } of observed.ownRoutes) {
    if (ifIndex !== link.index) continue;
    const text = formatPrefix(destination);
    if (wanted.delete(text)) present.add(text);
    else if (!kept.some((ip) => prefixContains(destination, ip)))
      requests.push({ kind: 'delete-route', destination, ...common });
  }
  for (const destination of wanted.values()) requests.push({ kind: 'add-route', destination, ...common });
  return { requests, present };
}
