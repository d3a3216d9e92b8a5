/** Each Service has the VIPs that it asks for, unless lbd has a reason to refuse, and its condition `Allocated` says which. */

import { addressesOf, type ServiceObject } from '../../support/lab/lab-api.ts';
import { contains, familyOf, poolOf, rangesOf, STATIC_ROUTE } from '../plan/addresses.ts';
import type { Model } from '../plan/model.ts';
import type { Complaint, View } from './types.ts';
import { conditionOf } from './view.ts';

/** The IPv4 addresses of `lanRange=low`, the only range that the Services can exhaust. */
const LOW_RANGE = ['10.77.0.200', '10.77.0.201', '10.77.0.202'];

export function* judgeAllocation(view: View): Generator<Complaint> {
  const { model } = view;
  for (const { ip, services } of view.vips)
    if (services.some((one) => services.some((other) => one !== other && !mayShare(model, one, other))))
      yield { kind: 'allocation', text: `${services} must not share ${ip}` };
  for (const service of view.services) {
    const { name } = service.metadata;
    if (!model.service(name).type) yield* judgeRequest(view, service);
    else if (service.status?.conditions?.length)
      yield { kind: 'condition', text: `${name} is not a LoadBalancer, but has conditions` };
  }
}

/** The allocator keeps the gateway of a static route from Services for as long as any host has the route (safety rule 5). */
export function* judgeGateway({ model, statuses, vips }: View): Generator<Complaint> {
  const { gateway } = STATIC_ROUTE;
  const isInPool = rangesOf('lan', model.config).some((range) => contains(range, gateway));
  // A route may lead through an existing VIP. A host that is down cannot say whether it has the route.
  if (!isInPool || vips.some(({ ip }) => ip === gateway) || !model.isHealthy) return;
  const allocator = statuses.find(({ kubernetes }) => kubernetes.allocator.self);
  const isBlocked = allocator?.pools.some(({ blocked }) => blocked.some(({ ip }) => ip === gateway));
  const host = model.staticRouteHost;
  if (host !== undefined && isBlocked === false)
    yield { kind: 'gateway', text: `${gateway} is a gateway of ${host}, but a Service could get it` };
  if (host === undefined && isBlocked === true)
    yield { kind: 'gateway', text: `${gateway} is no host's gateway, but is still blocked` };
}

export function hasRequestedVips(model: Model, service: ServiceObject): boolean {
  const { ip, dual, pool } = model.service(service.metadata.name);
  const ips = addressesOf(service);
  const wantedPool = ip ? poolOf(ip) : pool;
  return (
    ips.map(familyOf).sort().join() === (dual ? 'v4,v6' : 'v4') &&
    (!ip || ips.includes(ip)) &&
    ips.every((each) => !wantedPool || poolOf(each) === wantedPool)
  );
}

function* judgeRequest(view: View, service: ServiceObject): Generator<Complaint> {
  const { name } = service.metadata;
  const [ips, condition] = [addressesOf(service), conditionOf(service, 'Allocated')];
  const isGranted = hasRequestedVips(view.model, service);
  const text = `${name} has [${ips}], and Allocated is ${condition?.status} (${condition?.message})`;
  const isRefusable = mayRefuse(view, name);
  const hasRemovedFamily = !view.model.service(name).dual && ips.map(familyOf).includes('v6');
  if ((!isGranted && !isRefusable) || hasRemovedFamily) yield { kind: 'allocation', text };
  else if (
    condition?.status !== (ips.length > 0 ? 'True' : 'False') ||
    !(condition.reason === 'Allocated' ? isGranted : isRefusable)
  )
    yield { kind: 'condition', text };
}

function mayRefuse({ model, vips }: View, name: string): boolean {
  const { ip, pool = 'lan' } = model.service(name);
  const othersAt = (at: string) =>
    vips.flatMap((vip) => (vip.ip === at ? vip.services : [])).filter((other) => other !== name);
  if (ip === undefined)
    return (
      pool === 'lan' &&
      model.config.lanRange === 'low' &&
      LOW_RANGE.every((each) => othersAt(each).length > 0)
    );
  const isInPool = rangesOf(poolOf(ip) ?? 'lan', model.config).some((range) => contains(range, ip));
  return !isInPool || othersAt(ip).some((other) => !mayShare(model, name, other));
}

function mayShare(model: Model, one: string, other: string): boolean {
  const portsOf = (name: string) => new Set(model.ports(name).map(({ protocol, port }) => protocol + port));
  const { key } = model.service(one);
  return key !== undefined && key === model.service(other).key && portsOf(one).isDisjointFrom(portsOf(other));
}
