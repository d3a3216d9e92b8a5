import type { StaticAddressConfig } from '../../config/types.ts';
import type { MemberView } from '../../election/explain.ts';
import type { PoolUsage } from '../../ipam/types.ts';
import type { ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Explanation, ServiceStatus } from '../types.ts';
import { joined, reasonsOf } from '../words/service-reason.ts';
import { areLeftToOthers, type WhereFacts, whereIs } from './where.ts';

/** Addresses of [[address]] as status and `lbctl explain` show them: like Services, by their names. Pure. */

/** Why the check of an address fails on this host; undefined when it passes, or when this host does not ask it. */
export type FailureOf = (name: string) => string | undefined;

export function staticStatuses(
  configured: readonly StaticAddressConfig[] = [],
  where: WhereFacts,
  failureOf: FailureOf,
): readonly ServiceStatus[] {
  return configured.map(({ name, ips: addresses, check }) => {
    const failure = failureOf(name);
    const here = failure && `the check ${check?.text} fails on this host: ${failure}`;
    const places = addresses.map((ip) => whereIs(ip, name as ServiceKey, where));
    const reasons = places.map((found) => (found.place === undefined ? found.reason : undefined));
    const served = reasons.filter((reason) => reason === undefined).length;
    const state = served === addresses.length ? 'announced' : served > 0 ? 'partial' : 'allocated';
    const texts = reasons.map((reason) => reason && joined([reason, here]));
    return {
      name,
      addresses,
      state,
      reason: joined([...reasons, here]),
      ...reasonsOf(addresses, texts),
      ...(areLeftToOthers(places) ? { isLeftToOthers: true } : {}),
    };
  });
}

/** A pool passes these addresses over because the configuration says so: that is no problem. */
export function withoutStatic<Usage extends Pick<PoolUsage, 'blocked'>>(
  pools: readonly Usage[],
  statics: Pick<ReadonlySet<Ip>, 'has'>,
): readonly Usage[] {
  return pools.map((pool) => ({ ...pool, blocked: pool.blocked.filter(({ ip }) => !statics.has(ip)) }));
}

export function explainStatics(
  configured: readonly StaticAddressConfig[] = [],
  where: WhereFacts,
  failureOf: FailureOf,
  membersOf: (ip: Ip) => readonly MemberView[],
): Explanation['services'] {
  return configured.flatMap((address) => {
    const members = address.ips.slice(0, 1).flatMap(membersOf);
    return staticStatuses([address], where, failureOf).map((status) =>
      explainStatic(address, status, members),
    );
  });
}

/** `members`: the hosts, as they see the first address. */
function explainStatic(
  { check, hosts }: StaticAddressConfig,
  { name, state, addresses, reason, reasons, isLeftToOthers }: ServiceStatus,
  members: readonly MemberView[],
): Explanation['services'][number] {
  const where = hosts.length === 0 ? 'a host' : `one of the hosts ${hosts.join(', ')}`;
  const rule = check === undefined ? `${where} has it` : `${where} has it where ${check.text} answers`;
  const allocation = `it is in [[address]] of the configuration: ${rule}`;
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
