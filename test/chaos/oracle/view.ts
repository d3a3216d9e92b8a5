/** Works out where each VIP belongs, by the rules of docs/design/ownership.md and health.md. It uses none of lbd's code. */

import { addressesOf, type ServiceObject } from '../../support/lab/lab-api.ts';
import { familyOf, poolOf, STATIC_VIPS } from '../plan/addresses.ts';
import type { Host, Model } from '../plan/model.ts';
import { listOf } from '../plan/settings.ts';
import { awaitsFailback, mayRankLower } from './delays.ts';
import type { Observation, PortHosts, View, Vip } from './types.ts';

type Subject = Pick<Vip, 'ip' | 'pool' | 'services' | 'holders' | 'before'>;

/** `before` has the VIPs at the check before a silent fault. */
export function viewOf(model: Model, seen: Observation, before: readonly Vip[] = []): View {
  const ips = new Set([
    ...seen.services.flatMap(addressesOf),
    ...(model.config.address ? Object.values(STATIC_VIPS) : []),
  ]);
  const vips = [...ips].map((ip) =>
    expectationOf(model, seen, {
      ip,
      pool: poolOf(ip) ?? 'routed',
      services: seen.services
        .filter((each) => addressesOf(each).includes(ip))
        .sort((left, right) => (seniorityOf(left, ip) < seniorityOf(right, ip) ? -1 : 1))
        .map(({ metadata }) => metadata.name),
      holders: seen.addresses.filter((each) => each.ip === ip).map(({ host }) => host),
      before: before.find((each) => each.ip === ip),
    }),
  );
  return { ...seen, model, vips };
}

export function vipsOf({ vips }: View, service: string): readonly Vip[] {
  return vips.filter(({ services }) => services.includes(service));
}

/** The VIP with the hosts that serve this Service's ports. */
export function forService(vip: Vip, service: string): Vip {
  return { ...vip, ...vip.sharers?.get(service) };
}

/** A Service that got its VIP after a newer one has a turn in its status. */
function seniorityOf(service: ServiceObject, ip: string): string {
  const { metadata } = service;
  const marker = familyOf(ip) === 'v6' ? /\((?:IPv6: )?turn (\d+)/ : /\(turn (\d+)/;
  const turn = marker.exec(conditionOf(service, 'Allocated')?.message ?? '')?.[1] ?? '1';
  return `${turn.padStart(6, '0')} ${metadata.creationTimestamp} ${metadata.name}`;
}

export function conditionOf({ status }: ServiceObject, name: string) {
  return status?.conditions?.find(({ type }) => type === `lbd.io/${name}`);
}

/** A set of hosts as text, for messages and comparisons. */
export function named(hosts: readonly string[]): string {
  return [...new Set(hosts)].sort().join('+') || 'no host';
}

function expectationOf(model: Model, seen: Observation, vip: Subject): Vip {
  const { config } = model;
  const { pool, services } = vip;
  const selected = model.running.filter((host) => isSelected(model, vip, host));
  const isSpread = pool === 'lan' && requestsSpread(model, services);
  const hasSharers = isSpread && services.length > 1 && services.some((name) => model.service(name).policy);
  const withPods = hasSharers
    ? hostsOfFirst(model, vip, selected)
    : selected.filter(({ name }) => hasEndpoints(model, vip, name));
  const eligible = withPods.filter(({ name }) => !(pool === 'dmz' && model.hasFault('eth1', name)));
  const isEgress =
    model.hasEgress && services.some((name) => model.service(name).egress && model.pods(name).length > 0);
  const hasBackends = services.some((name) => model.backends(name).length > 0);
  // Such a VIP may stay on a host that cannot serve all of its Services.
  const hasLastResort =
    withPods.length > 0 || (selected.length > 0 && (isEgress || (services.length > 1 && hasBackends)));
  const expected: Vip = {
    ...vip,
    eligible: names(eligible),
    ...ranked(model, seen, vip, eligible),
    isUnspecified: eligible.length === 0 && hasLastResort,
    isSpread,
    needsRoute:
      !config.noBgp &&
      (pool === 'routed' || (pool === 'lan' && Boolean(config.advertiseLan))) &&
      (isEgress || hasBackends),
  };
  if (!hasSharers || expected.isUnspecified) return expected;
  const sharers = services.map((name) => [name, portHostsOf(model, seen, expected, name)] as const);
  return { ...expected, sharers: new Map(sharers) };
}

/** All Services must request active-active, unless the first does, two `Local` ones depend on it, and none opts out. */
function requestsSpread(model: Model, services: readonly string[]): boolean {
  const requesting = services.filter(
    (name) => (model.service(name).spread ?? model.config.spread) === 'true',
  );
  if (requesting.length === services.length) return true;
  return (
    requesting[0] === services[0] &&
    requesting.filter((name) => model.service(name).policy).length > 1 &&
    services.every((name) => model.service(name).spread !== 'false')
  );
}

function canServe(model: Model, service: string, host: string): boolean {
  return !model.service(service).policy || model.backends(service).includes(host);
}

/** The possible owners of a shared VIP. Each Service narrows those of the earlier ones, unless none would remain (safety rule 14). */
function hostsOfFirst(model: Model, { services }: Subject, selected: readonly Host[]): readonly Host[] {
  let hosts: readonly Host[] | undefined;
  for (const service of services) {
    const common = (hosts ?? selected).filter(({ name }) => canServe(model, service, name));
    if (common.length > 0) hosts = common;
  }
  return hosts ?? [];
}

function portHostsOf(model: Model, seen: Observation, vip: Vip, service: string): PortHosts {
  const none = { eligible: [], allowed: [], required: [], isUnspecified: false };
  const hosts = model.hosts.filter(
    (host) => isSelected(model, vip, host) && canServe(model, service, host.name),
  );
  const running = hosts.filter(({ state }) => state === 'running');
  // kube-proxy still works on a host whose lbd has stopped, so lbd may use it.
  if (running.length === 0) return { ...none, isUnspecified: hosts.some(({ state }) => state === 'stopped') };
  const eligible = names(running);
  // Which preference counts depends on the owner's.
  if (hasSelector(model, vip, 'prefer')) return { ...none, eligible, allowed: eligible };
  const { allowed, required } = ranked(model, seen, { ...vip, holders: [] }, running);
  return { eligible, allowed, required, isUnspecified: false };
}

function hasSelector(model: Model, { pool, services }: Subject, key: 'select' | 'prefer'): boolean {
  return services.some((name) => model.config[key] === pool || model.service(name)[key]);
}

function isSelected(model: Model, vip: Subject, { name, node }: Host): boolean {
  if (vip.services.length === 0)
    return listOf(model.config.address).some((each) => each === 'all' || each === name);
  return Boolean(node.edge) || !hasSelector(model, vip, 'select');
}

/** A `Local` Service without any endpoints does not restrict a VIP that it shares. */
function hasEndpoints(model: Model, { services }: Subject, host: string): boolean {
  const local = services.filter((name) => model.service(name).policy).map((name) => model.backends(name));
  const isIdle = services.length > 0 && local.length === services.length && local.flat().length === 0;
  return !isIdle && local.every((hosts) => hosts.length === 0 || hosts.includes(host));
}

function ranked(
  model: Model,
  seen: Observation,
  vip: Subject,
  eligible: readonly Host[],
): Pick<Vip, 'allowed' | 'required' | 'owners' | 'delayedBy'> {
  const inDoubt = names(eligible.filter((host) => mayRankLower(model, seen, vip, host)));
  if (inDoubt.length > 0) return { allowed: names(eligible), required: [], delayedBy: inDoubt };
  const bestTier = lowest(eligible, (host) => tierOf(model, vip, host));
  const preferred = lowest(bestTier, ({ node }) => (node.fast && hasSelector(model, vip, 'prefer') ? 0 : 1));
  const best = { allowed: names(preferred), required: names(preferred) };
  // A drained host may stop at any time, so no other host gives up its route or its layer 2 VIP for it.
  if (bestTier.some(({ isDrained }) => isDrained)) {
    // Active-active traffic fails back only together with the VIP.
    const others = names(bestTier).filter((name) => !best.allowed.includes(name));
    const staysOnOthers = vip.pool !== 'routed' && vip.holders.some((name) => others.includes(name));
    return { allowed: names(bestTier), required: staysOnOthers ? others : best.required, delayedBy: [] };
  }
  if (awaitsFailback(model, seen, vip, best.allowed))
    return { allowed: names(bestTier), required: [], delayedBy: vip.holders };
  // Neither a failback nor a cordon moves a VIP from a ready node to a NotReady one.
  const staysAwayFrom = (hosts: readonly Host[]) =>
    hosts.every(({ node }) => node.notReady) && vip.holders.some((name) => !model.host(name).node.notReady);
  // Nor does the exclusion label, and a drain prefers a labelled node to a NotReady one.
  const labelled = eligible.filter(({ isDrained, node }) => node.excluded && !isDrained && !node.notReady);
  if (staysAwayFrom(bestTier) && labelled.length > 0)
    return { allowed: names([...bestTier, ...labelled]), required: [], delayedBy: [] };
  if (staysAwayFrom(preferred) && preferred.length < bestTier.length)
    return { allowed: names(bestTier), required: [], delayedBy: [] };
  // The same gate keeps a NotReady host from adding a routed VIP with preferences beside a ready one.
  if (vip.pool === 'routed' && hasSelector(model, vip, 'prefer'))
    best.required = names(preferred.filter((host) => !staysAwayFrom([host])));
  const isCordoned = ({ node }: Host) => Boolean(node.cordoned) && followsCordon(model, vip);
  const targets = lowest(preferred, (host) => Number(isCordoned(host)));
  const uncordoned = names(staysAwayFrom(targets) ? preferred : targets);
  // The same delay applies to a cordoned host that has taken over.
  if (awaitsFailback(model, seen, vip, uncordoned)) return { ...best, delayedBy: vip.holders };
  return { ...best, owners: uncordoned, delayedBy: [] };
}

/** Whether the VIP must leave a cordoned node for an equal one. */
function followsCordon(model: Model, { pool, services }: Subject): boolean {
  const survivesMove = (name: string) =>
    model.ports(name).every(({ protocol }) => protocol === 'TCP') &&
    !(model.hasEgress && model.service(name).egress);
  return pool !== 'routed' && !model.config.noKeep && services.length > 0 && services.every(survivesMove);
}

function names(hosts: readonly Host[]): readonly string[] {
  return hosts.map(({ name }) => name);
}

function lowest(hosts: readonly Host[], rankOf: (host: Host) => number): readonly Host[] {
  return hosts.filter((host) => hosts.every((other) => rankOf(host) <= rankOf(other)));
}

function tierOf({ config, hosts }: Model, vip: Subject, { isDrained, node }: Host): number {
  if (isDrained) return 3;
  const countsNotReady =
    config.excludeNotReady && hosts.filter((host) => host.node.notReady).length <= hosts.length / 2;
  return vip.services.length > 0 && (node.excluded || (node.notReady && countsNotReady)) ? 2 : 1;
}
