import type { UnsentReason } from '../../bgp/types.ts';
import type { AddressStatus } from '../../iface/types.ts';
import type { ServiceKey } from '../../kube/types.ts';
import { FAMILY_NAMES, type Family, familyOf, type Ip } from '../../lib/ip.ts';
import type { ProblemCode } from '../messages/problem-codes.ts';
import type { UnservedService } from '../plan/eligible-nodes.ts';
import type { AddressPlan, PlannedAddress } from '../plan/vip-plan.ts';
import { type EndpointFacts, type EndpointsOf, hasEndpoints } from '../state/endpoint-counts.ts';
import type { OwnerStatus } from '../types.ts';

/**
 * Where an address answers for a Service (`on edge-1`, `by routing`), or why nobody does. Status with its problems, conditions,
 * `lbctl explain` and `lbctl doctor` go by this. Events and the metric count the same addresses, by `homelessIn()` and by those
 * that the election gives to `nobody`.
 */
export type Where =
  | { readonly place: string }
  | {
      readonly place?: undefined;
      readonly reason: string;
      /** This host cannot tell yet whether another one answers. */
      readonly isUnknown?: true;
      /** Unknown, because this host leaves it to others and does not know what they do. That is normal without gossip, and lasts. */
      readonly isLeftToOthers?: true;
      /** No BGP peer gets its route from this host, although the rules allow it. With `isUnknown`, that outdates an earlier `True`. */
      readonly isUnsent?: true;
      /** It answers, but only for other Services with the same address. */
      readonly isForOthers?: true;
      /** See `UnservedService`. */
      readonly lacksNodeName?: true;
      /** Hosts have it, and no router learns of it, because no endpoint would answer. That is normal for a Service that is scaled to zero. */
      readonly isIdle?: true;
      /** What an operator should look at; undefined when this is normal, or when another problem tells it. */
      readonly problem?: SilenceCode | undefined;
    };

export const BY_ROUTING = 'by routing';
const LEFT_TO_NODES = 'other Nodes should serve it, but lbd cannot verify that without [gossip]';
const NO_SLICE = 'it has no EndpointSlice';
const NO_OTHER_KNOWN = 'no other host is known to serve it yet';

/** The kinds of problems of addresses that do not answer. */
export type SilenceCode = Extract<
  ProblemCode,
  | 'address-unowned'
  | 'address-moving'
  | 'address-silent'
  | 'address-without-subnet'
  | 'address-not-here'
  | 'address-conflict'
>;

type Known<T> = { readonly get: (ip: Ip) => T | undefined };

export type WhereFacts = {
  readonly host: string;
  /** What the last plan decided; undefined until there is one. */
  readonly planned: Known<PlannedAddress> | undefined;
  /** What this host has. */
  readonly addresses: Known<
    Pick<AddressStatus, 'state' | 'reason'> & Partial<Pick<AddressStatus, 'heldSinceMs'>>
  >;
  /** Undefined on a host that does not gossip. */
  readonly owners:
    | Known<Pick<OwnerStatus, 'state' | 'owner' | 'reason' | 'isInConflict' | 'isSilent'>>
    | undefined;
  readonly unserved: readonly UnservedService[];
  /** For an address of a host that the Service has by a pool with `addresses = ["host"]`. */
  readonly ofHost?: ((ip: Ip, service: ServiceKey) => Where | undefined) | undefined;
  /** Undefined without `[bgp]`: then other programs tell routers of virtual addresses, whether they have endpoints or not. */
  readonly bgp?: EndpointFacts | undefined;
  /** See `BgpService.whyUnsent()`. Undefined if other programs may route the VIP. */
  readonly whyUnsent?: ((ip: Ip) => UnsentReason | undefined) | undefined;
  /** Whether a host may answer for the address although gossip counts it as gone. */
  readonly mayBeUnheard?: ((ip: Ip) => boolean) | undefined;
};

/** Why BGP tells no router of a virtual address that hosts have; undefined when it does, and without `[bgp]`. */
export function whyIdle(
  address: Pick<PlannedAddress, 'ip' | 'services'>,
  { bgp }: Pick<WhereFacts, 'bgp'>,
): string | undefined {
  if (bgp === undefined || hasEndpoints(address, bgp) !== false) return undefined;
  const services = address.services as readonly ServiceKey[];
  const hasSlice = services.some((key) => bgp.endpointsOf?.(key, familyOf(address.ip)) !== undefined);
  return `${hasSlice ? 'no endpoint is ready' : NO_SLICE}, so its route is not advertised`;
}

export function whereIs(ip: Ip, service: ServiceKey, facts: WhereFacts): Where {
  const passedOver = facts.unserved.find((one) => one.ip === ip && one.key === service);
  if (passedOver?.lacksNodeName) return { reason: passedOver.reason, lacksNodeName: true };
  if (passedOver !== undefined) return { reason: passedOver.reason, isForOthers: true };
  const ofHost = facts.ofHost?.(ip, service);
  if (ofHost !== undefined) return ofHost;
  const found = whereIsAddress(ip, facts);
  const isLost =
    found.place === undefined && (found.problem === 'address-unowned' || found.problem === 'address-moving');
  return isLost && facts.mayBeUnheard?.(ip) === true ? { ...found, isUnknown: true } : found;
}

export type SilentAddress = { readonly ip: Ip; readonly reason: string; readonly problem: SilenceCode };

/** Those of the addresses that answer for no Service, if an operator should look at them. */
export function silentAddresses(ips: readonly Ip[], facts: WhereFacts): readonly SilentAddress[] {
  return ips.flatMap((ip) => {
    const found = whereIsAddress(ip, facts);
    if (found.place !== undefined || found.problem === undefined) return [];
    const cause = facts.unserved.find((one) => one.ip === ip && one.lacksNodeName);
    const reason = (found.problem === 'address-unowned' && cause?.reason) || found.reason;
    return [{ ip, reason, problem: found.problem }];
  });
}

function whereIsAddress(ip: Ip, facts: WhereFacts): Where {
  const [planned, own, owner] = [facts.planned?.get(ip), facts.addresses.get(ip), facts.owners?.get(ip)];
  const problem = problemOf(planned, own, owner);
  if (planned?.kind === 'virtual') return whereIsVirtual(planned, problem, facts);
  if (owner?.isInConflict) return { reason: owner.reason ?? '', problem: 'address-conflict' };
  if (owner?.isSilent) return { reason: owner.reason ?? '', problem: 'address-silent' };
  if (owner?.state === 'theirs') return { place: `on ${owner.owner}` };
  // This host also answers for an address that it defends against another machine.
  if (own?.state === 'held' || own?.heldSinceMs !== undefined) return { place: `on ${facts.host}` };
  if (own !== undefined) return { reason: own.reason ?? owner?.reason ?? `${ip} is ${own.state}`, problem };
  if (facts.planned === undefined)
    return { reason: 'waiting for the API server to list the Services and Nodes' };
  if (facts.owners === undefined) return { reason: planned?.reason ?? '' };
  if (owner === undefined) return { reason: planned?.reason ?? NO_SUBNET, problem: 'address-without-subnet' };
  return { reason: owner.reason ?? owner.state, problem };
}

function whereIsVirtual(planned: PlannedAddress, problem: SilenceCode | undefined, facts: WhereFacts): Where {
  const { ip, standing, others, outage } = planned;
  const own = facts.addresses.get(ip);
  const isHere = own?.state === 'held';
  const reason = own?.reason ?? planned.reason ?? `${ip} is ${own?.state ?? 'adding'}`;
  if (!isHere) {
    if (others === 'none') return { reason, problem };
    // What keeps it off this host, such as the link of another program, may keep it off the others as well.
    const isUnknown = others === undefined || standing === 'here';
    if (isUnknown && outage === undefined) return { reason, isUnknown, problem };
  }
  const idle = whyIdle(planned, facts);
  if (idle !== undefined) return { reason: idle, isIdle: true };
  if (outage !== undefined) return { reason: outage, problem };
  const unsent = isHere ? facts.whyUnsent?.(ip) : undefined;
  // Gossip says which address families other hosts can advertise, and `outage` covers that. It says nothing about their limits.
  if (unsent !== undefined && (unsent.isOverLimit || facts.owners === undefined))
    return { reason: unsent.reason, isUnsent: true, ...(others !== 'none' && { isUnknown: true }) };
  if (isHere || others === 'serve') return { place: BY_ROUTING };
  // With gossip, this host only has to hear of the others.
  if (facts.owners !== undefined) return { reason: `${reason}; ${NO_OTHER_KNOWN}`, isUnknown: true };
  return { reason: `${reason}; ${LEFT_TO_NODES}`, isUnknown: true, isLeftToOthers: true };
}

/** Whether all that keeps these addresses from being announced is that this host does not know what the others do. */
export function areLeftToOthers(places: readonly Where[]): boolean {
  const silent = places.filter((found) => found.place === undefined);
  return silent.length > 0 && silent.every((found) => found.isLeftToOthers === true);
}

export const NO_SUBNET = 'no host has a NIC that is up in its subnet';

/** `addressProblems()` tells of this host's conflicts, and of addresses that the kernel refuses. */
function problemOf(
  planned: PlannedAddress | undefined,
  own: Pick<AddressStatus, 'state'> | undefined,
  owner: Pick<OwnerStatus, 'state'> | undefined,
): SilenceCode | undefined {
  const isLost = planned !== undefined && (isWithoutHost(planned) || planned.outage !== undefined);
  if (isLost || owner?.state === 'nobody') return 'address-unowned';
  if (owner?.state === 'orphaned' || owner?.state === 'free') return 'address-moving';
  const isNotHere = own?.state === 'no-interface' || own?.state === 'foreign' || own?.state === 'unserved';
  return isNotHere ? 'address-not-here' : undefined;
}

/** Whether it is a virtual address that neither this host nor another one may add. */
function isWithoutHost({ standing, others }: PlannedAddress): boolean {
  return others === 'none' && standing !== 'here';
}

/** The addresses that no host may have or can serve now, without those that the election shares out. Events and the metric go by this list. */
export function homelessIn(
  plan: AddressPlan | undefined,
  virtual: { readonly present: () => ReadonlySet<Ip> },
  bgp: WhereFacts['bgp'],
): readonly Pick<AddressStatus, 'ip' | 'reason'>[] {
  if (plan === undefined) return [];
  // This host goes on serving a kept address that it has. There are few of them.
  const stays = ({ ip, standing }: PlannedAddress) => standing === 'kept' && virtual.present().has(ip);
  const isOut = (address: PlannedAddress) =>
    address.outage !== undefined && whyIdle(address, { bgp }) === undefined;
  const homeless = plan.addresses
    .filter((address) => (isWithoutHost(address) && !stays(address)) || isOut(address))
    .map(({ ip, reason, outage }) => ({ ip, reason: outage ?? reason }));
  return [...plan.unserved, ...homeless];
}

const NOT_SILENT = { families: new Set<Family>(), text: undefined };

/** Why nobody answers at announced addresses. That is normal for a Service that is scaled to zero. */
export function withoutEndpoints(
  service: ServiceKey,
  addresses: readonly Ip[],
  endpoints: EndpointsOf | undefined,
): { readonly families: ReadonlySet<Family>; readonly text: string | undefined } {
  if (endpoints === undefined) return NOT_SILENT;
  // Fast path: most of thousands of Services.
  if (addresses.every((ip) => (endpoints(service, familyOf(ip))?.anywhere ?? 0) > 0)) return NOT_SILENT;
  const families = [...new Set(addresses.map(familyOf))];
  // Only the fact: a program on the hosts may answer for such a Service.
  if (families.every((family) => endpoints(service, family) === undefined))
    return { families: new Set(families), text: NO_SLICE };
  const silent = families.filter((family) => endpoints(service, family)?.anywhere === 0);
  const which =
    silent.length === families.length ? '' : `${silent.map((each) => FAMILY_NAMES[each]).join()} `;
  const text = silent.length === 0 ? undefined : `no ${which}endpoint is ready, so connections fail`;
  return { families: new Set(silent), text };
}
