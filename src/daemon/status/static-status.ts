/** Presents the VIPs of [[address]] like Services, under their names, for the status and `lbctl explain`. Pure. */

import type { StaticAddressConfig } from '../../config/types.ts';
import type { Election } from '../../election/election.ts';
import type { MemberView } from '../../election/explain.ts';
import type { PoolUsage } from '../../ipam/types.ts';
import type { ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { appliesTo } from '../../lib/text/glob.ts';
import { checkStateOf } from '../../placement/facts/health.ts';
import { problem, truncateProblems } from '../messages/problems/problem.ts';
import { joinReasons, reasonsOf } from '../messages/service-reason.ts';
import type { CheckStatus, Explanation, Problem, ServiceStatus } from '../types.ts';
import { checkFailure, localFailureText } from './check-status.ts';
import { areUnservedOnlyAs, type LocationSources, whereIs, whyUnserved } from './vip-location.ts';

/** Returns why the health check of an [[address]] fails on this host; undefined if it passes or does not run here. */
export type FailureOf = (name: string) => string | undefined;

export function staticStatuses(
  configured: readonly StaticAddressConfig[] = [],
  sources: LocationSources,
  failureOf: FailureOf,
): readonly ServiceStatus[] {
  return configured.map(({ name, ips: addresses, check }) => {
    const failure = failureOf(name);
    const localFailure = check && failure && localFailureText(check.text, failure);
    const locations = addresses.map((ip) => whereIs(ip, name as ServiceKey, sources));
    const reasons = locations.map(whyUnserved);
    const servedCount = reasons.filter((reason) => reason === undefined).length;
    const state = servedCount === addresses.length ? 'announced' : servedCount > 0 ? 'partial' : 'allocated';
    const texts = reasons.map((reason) => reason && joinReasons([reason, localFailure]));
    return {
      name,
      addresses,
      state,
      reason: joinReasons([...reasons, localFailure]),
      ...reasonsOf(addresses, texts),
      ...(areUnservedOnlyAs('left-to-others', locations) ? { isLeftToOthers: true } : {}),
    };
  });
}

/** The health check's result on this host and on each live member that runs it; undefined without a check. */
function checkStatus(
  { name, check, hosts }: StaticAddressConfig,
  host: string,
  failureOf: FailureOf,
  election: Election | undefined,
): CheckStatus | undefined {
  if (check === undefined) return undefined;
  const failure = failureOf(name);
  const results = new Map<string, boolean>();
  for (const member of election?.peers.running ?? []) {
    const state = checkStateOf(member.facts, name);
    results.set(member.name, state === 'able' || state === 'keeps');
  }
  results.set(host, failure === undefined);
  const names = [...results.keys()].filter((each) => appliesTo(hosts, each)).sort();
  return {
    text: check.text,
    port: check.port,
    passingOn: names.filter((each) => results.get(each)),
    failingOn: names.filter((each) => !results.get(each)),
    ...(failure !== undefined && { failure }),
  };
}

/**
 * Reports health checks that fail on some host. A check that has never passed may just be starting. Skips VIPs without an owner, which
 * are already reported as problems, unless the caller does not look for those.
 */
export function checkProblems(
  configured: readonly StaticAddressConfig[] = [],
  sources: LocationSources,
  failureOf: FailureOf,
  election: Election | undefined,
  { hasPassed, includesUnowned }: { hasPassed?: (name: string) => boolean; includesUnowned?: boolean } = {},
): readonly Problem[] {
  const problems = configured.flatMap((address) => {
    const { name, ips } = address;
    const check = checkStatus(address, sources.host, failureOf, election);
    const reason = check && checkFailure(check, sources.host);
    if (check === undefined || reason === undefined) return [];
    const locations = ips.map((ip) => whereIs(ip, name as ServiceKey, sources));
    const isUnowned = locations.every(
      (location) => location.kind !== 'served' && location.problem !== undefined,
    );
    if (isUnowned && !includesUnowned) return [];
    // Report a failure on all hosts only if that is certain. Without gossip, the check may pass on a host that this one cannot see.
    const code =
      check.passingOn.length > 0 || areUnservedOnlyAs('left-to-others', locations)
        ? 'check-fails'
        : 'check-fails-everywhere';
    const scope = check.failure === undefined ? 'cluster' : 'host';
    return problem(code, {
      name,
      reason,
      scope,
      logsAfterS: scope === 'host' && hasPassed?.(name) ? 0 : undefined,
    });
  });
  return [...Map.groupBy(problems, ({ code }) => code).values()].flatMap(truncateProblems);
}

/** Hides the VIPs of [[address]] from the pools' blocked addresses: skipping them is intended, and not a problem. */
export function withoutStaticVips<Usage extends Pick<PoolUsage, 'blocked'>>(
  pools: readonly Usage[],
  staticVips: Pick<ReadonlySet<Ip>, 'has'>,
): readonly Usage[] {
  return pools.map((pool) => ({ ...pool, blocked: pool.blocked.filter(({ ip }) => !staticVips.has(ip)) }));
}

export function explainStatics(
  configured: readonly StaticAddressConfig[] = [],
  sources: LocationSources,
  failureOf: FailureOf,
  membersOf: (ip: Ip) => readonly MemberView[],
  election: Election | undefined,
): Explanation['services'] {
  return configured.flatMap((address) => {
    const members = address.ips.slice(0, 1).flatMap(membersOf);
    const check = checkStatus(address, sources.host, failureOf, election);
    return staticStatuses([address], sources, failureOf).map((status) => ({
      ...explainStatic(address, status, members),
      ...(check && { check }),
    }));
  });
}

/** Builds the explanation of one `[[address]]` entry. `members` has each host's role, such as owner or standby, for its first VIP. */
function explainStatic(
  { check, hosts }: StaticAddressConfig,
  { name, state, addresses, reason, reasons, isLeftToOthers }: ServiceStatus,
  members: readonly MemberView[],
): Explanation['services'][number] {
  const hostsText = hosts.length === 0 ? 'any host' : hosts.join(', ');
  const checkText = check === undefined ? '' : ` where ${check.text} passes`;
  const allocation = `it is configured in [[address]], for ${hostsText}${checkText}`;
  const ready = members.filter(({ role, isFailing }) => role !== 'ineligible' && !isFailing).length;
  const port = { protocol: 'TCP', port: check?.port ?? 0 };
  const traffic = check && { ports: [port], endpoints: members.length, ready };
  return {
    name,
    state,
    addresses,
    allocation,
    reason,
    ...(reasons === undefined ? {} : { reasons }),
    ...(isLeftToOthers === undefined ? {} : { isLeftToOthers }),
    ...(traffic && members.length > 0 ? { traffic } : {}),
  };
}
