/** Describes the effect of a configuration on a host, from the state of its kernel. Pure. */

import { formatDuration } from '../../config/duration.ts';
import { poolInterfaces } from '../../config/pool-interfaces.ts';
import { poolContains } from '../../config/pool-rules.ts';
import type { Config, PoolConfig } from '../../config/types.ts';
import { PoolOverlaps } from '../../daemon/state/protected-addresses/pool-overlaps.ts';
import type { ProtectedAddresses } from '../../daemon/state/protected-addresses/protected-addresses.ts';
import { type Nic, toMatchable } from '../../iface/host/nic.ts';
import { nicMatcher } from '../../iface/host/nic-rules.ts';
import {
  type HostView,
  interfacesInUse,
  nicsWithDefaultRoute,
  strictArpNics,
} from '../../iface/host/nic-selection.ts';
import { blockedAddresses, placeRange, type RangePart } from '../../iface/host/range-placement.ts';
import { vipNetworksOn } from '../../iface/host/vip-networks.ts';
import { ALL_INTERFACES, isAsExpected, type SysctlPlan, sysctlName } from '../../iface/sysctl-plan.ts';
import type { KernelRoute } from '../../iface/types.ts';
import { Ledger } from '../../ipam/ledger.ts';
import { describeRestriction } from '../../ipam/pool-access.ts';
import { compilePools } from '../../ipam/pools.ts';
import type { PoolUsage } from '../../ipam/types.ts';
import {
  BOTH_FAMILIES,
  FAMILY_NAMES,
  type Family,
  familyOf,
  formatPrefix,
  formatRange,
  type Ip,
  prefixContains,
  rangeSize,
} from '../../lib/ip.ts';
import { formatCount } from '../render/text.ts';
import { error, note, type Remark, type Section, warning, withAdvice } from './check-report.ts';

/** The most unusable addresses that `lbd check` lists per pool. It only counts the rest. */
const MAX_BLOCKED_SHOWN = 5;
/** The most infrastructure IPs, such as the API server's, listed per pool. The limit is high because the operator must fix each one. */
const MAX_PROTECTED_SHOWN = 20;

/** Whether each IP family has a default route. That route selects the NIC if the configuration names none. */
export type DefaultRoutes = Readonly<Record<Family, boolean>>;

export function describeNetwork(
  config: Config,
  host: HostView,
  defaultRoutes: DefaultRoutes,
  routes: readonly KernelRoute[] = [],
): Section {
  const nicNames = host.nics.map((nic) => nic.name);
  const nicLists = [
    { setting: '[local] interfaces', rules: config.local.interfaces },
    { setting: '[[interface]] name', rules: config.interfaces.map(({ name }) => name) },
    // A pool on a VIP network needs only one match, on some hosts. `describeVipNetworks()` reports that.
    ...config.pools
      .filter(({ name }) => !host.vipNetworks?.some(({ pools }) => pools.includes(name)))
      .map((pool) => ({
        setting: `the interfaces of pool "${pool.name}"`,
        rules: poolInterfaces(pool, config.host.node),
      })),
  ];
  const unmatchedRules = nicLists.flatMap(({ setting, rules }) =>
    [...Map.groupBy(rules, seriesOf).values()]
      .filter((series) => !matchesAny(series, host.nics))
      .map(
        ([first, ...others]) =>
          `"${first}"${others.length > 0 ? ` (and ${others.length} like it)` : ''} in ${setting}`,
      ),
  );
  return {
    title: 'Network',
    remarks: [
      ...describeSelectedNics(config, host, defaultRoutes, routes),
      ...unmatchedRules.map((rule) =>
        warning(`${rule} matches no usable NIC; available: ${joinWithAnd(nicNames) || 'none'}.`),
      ),
      note(`${prefixText(config.local.prefix, host)}, and ${lifetimeText(config.local.lifetimeMs)}`),
      ...describeWirelessNics(host),
      ...checkListenAddresses(config, host),
    ],
  };
}

/** Reports `[metrics] listen` and `[gossip] bind` addresses that this host lacks, as in a configuration copied from another host. */
function checkListenAddresses({ metrics, gossip }: Config, { ownAddresses }: HostView): readonly Remark[] {
  const remarks: Remark[] = [];
  const { listen } = metrics;
  if (listen !== undefined && !ownAddresses.has(listen.ip) && !isAnyOrLoopback(listen.ip))
    remarks.push(warning(`[metrics] listen uses ${listen.ip}, which is not an address of this host.`));
  const bind = gossip?.bind ?? [];
  const ownIps = [...ownAddresses.keys()].filter((ip) => !isAnyOrLoopback(ip));
  if (bind.length === 0 || ownIps.some((ip) => bind.some((prefix) => prefixContains(prefix, ip))))
    return remarks;
  const text = `lbd cannot start: this host has no address in ${joinWithAnd(bind.map(formatPrefix))} ([gossip] bind).`;
  return [...remarks, error(text)];
}

function isAnyOrLoopback(ip: Ip): boolean {
  return ip === '::' || ip === '::1' || /^(?:0|127)\./.test(ip);
}

/** Patterns that differ only in a number stand for one regular expression, such as `^eth[0-9]+`. No host has a NIC for each of them. */
function seriesOf(rule: string): string {
  return /[*?]/.test(rule) ? rule.replaceAll(/[\d?]+/g, '?') : rule;
}

function matchesAny(rules: readonly string[], nics: readonly Nic[]): boolean {
  const matches = nicMatcher(rules);
  return nics.some((nic) => matches(toMatchable(nic)));
}

function describeSelectedNics(
  config: Config,
  host: HostView,
  defaultRoutes: DefaultRoutes,
  routes: readonly KernelRoute[],
): readonly Remark[] {
  if (host.nics.length === 0)
    return [error('No NIC can carry layer 2 VIPs: this host has no Ethernet NIC with ARP.')];
  const hasNicRules = config.local.interfaces.length > 0;
  return host.nics.flatMap((nic) => {
    const families = BOTH_FAMILIES.filter((family) => host.selected[family].has(nic.ifIndex));
    const subnets = nic.subnets.filter((subnet) => families.includes(familyOf(subnet.network)));
    const [family] = families;
    if (family === undefined || (subnets.length === 0 && vipNetworksOn(nic, host).length > 0)) return [];
    const hasDefault = families.some((each) => defaultRoutes[each]);
    const hasRouteMoved = families.some((each) => {
      const defaultNics = nicsWithDefaultRoute(each, host.nics, routes);
      return defaultNics.size > 0 && !defaultNics.has(nic.ifIndex);
    });
    const routeReason = hasRouteMoved ? 'had the default route first' : 'default route';
    const reason = hasNicRules
      ? 'selected by [local] interfaces'
      : hasDefault
        ? routeReason
        : 'this host has no default route';
    const isForOneFamily = families.length === 1;
    const vipKind = isForOneFamily ? `${FAMILY_NAMES[family]} layer 2 VIPs` : 'Layer 2 VIPs';
    const remark = describeNic(nic, subnets, vipKind, reason);
    // A family without a default route selects every NIC, including spare ones.
    const isUnused = isForOneFamily && !hasVipsOf(family, config);
    return isUnused && remark.severity === 'warning' ? [] : [remark];
  });
}

function hasVipsOf(family: Family, { pools, addresses = [] }: Config): boolean {
  const poolIps = pools.flatMap(({ ranges }) => ranges.map(({ first }) => first));
  return [...poolIps, ...addresses.flatMap(({ ips }) => ips)].some((ip) => familyOf(ip) === family);
}

function describeNic(nic: Nic, subnets: Nic['subnets'], vipKind: string, reason: string): Remark {
  if (subnets.length === 0)
    return warning(`${vipKind} would use ${nic.name} (${reason}), but it has no subnet.`);
  const text = `${vipKind} use ${nic.name} (${reason}), in ${joinWithAnd(subnets.map(formatPrefix))}`;
  return nic.up ? note(`${text}.`) : warning(`${text}, but the NIC is down.`);
}

function prefixText(prefix: Config['local']['prefix'], { isCiliumNode, vipNetworks }: HostView): string {
  if (prefix === 'host' && isCiliumNode !== true) return 'They are added as /32 or /128';
  const subject = vipNetworks === undefined ? 'They' : "VIPs in this host's subnets";
  return `${subject} are added with the prefix length of their subnet${prefix === 'host' ? ' (IPv4) or as /128' : ''}`;
}

function describeWirelessNics(host: HostView): readonly Remark[] {
  return interfacesInUse(host)
    .filter(({ isWireless }) => isWireless)
    .map(({ name }) =>
      note(
        `${name} is a Wi-Fi NIC, so IPv4 VIPs in its subnets always get the subnet's prefix length. ` +
          `If it answers no ARP requests for some VIPs, run "ip link set ${name} promisc on".`,
      ),
    );
}

function lifetimeText(lifetimeMs: number): string {
  if (lifetimeMs === 0) return 'never expire, even if lbd crashes.';
  return `expire ${formatDuration(lifetimeMs)} after lbd last renewed them.`;
}

/** Reports which parts of each pool are layer 2 or routed on this host. `speaksBgp`: this host advertises routed VIPs. */
export function describePools(config: Config, host: HostView, speaksBgp = config.bgp !== undefined): Section {
  const routing = config.reloadableVirtual.externalRouting ? 'external' : speaksBgp ? 'bgp' : 'none';
  const remarks = config.pools.flatMap((pool) => describePool(pool, host, routing));
  if (config.pools.length === 0) {
    const text = 'No pool is configured, so no Service gets a VIP.';
    remarks.push(config.addresses === undefined ? warning(text) : note(text));
  }
  return { title: 'Pools', remarks };
}

/** Warns about pools that contain IPs on which the cluster or its hosts depend, such as the API server's. */
export function describeProtectedIps(
  { pools }: Pick<Config, 'pools'>,
  protectedIps: ProtectedAddresses,
): Section {
  const ledger = new Ledger(compilePools(pools), () => undefined);
  const usage = pools.map(({ name }) => ({ name, blocked: [] }));
  const poolUsages = new PoolOverlaps().withProtectedAddresses(usage, protectedIps, ledger);
  const remarks = poolUsages.flatMap(({ name, blocked }: Pick<PoolUsage, 'name' | 'blocked'>) => {
    const shown = blocked.slice(0, MAX_PROTECTED_SHOWN).map(({ reason }) => warning(`${name}: ${reason}.`));
    const omittedCount = blocked.length - shown.length;
    if (omittedCount === 0) return shown;
    return [...shown, warning(`${name}: ${moreAddresses(omittedCount)} used by the infrastructure.`)];
  });
  const advice =
    'lbd does not allocate these addresses. To remove them from the pool, use `exclude`. If a Service is in front of such a server, reserve the address for it in `[pool.reserve]`.';
  return { title: 'Infrastructure addresses', remarks: withAdvice(remarks, advice) };
}

const ROUTING_TEXTS = {
  bgp: 'advertised over BGP',
  external: 'with [virtual] external_routing',
  none: 'so it needs [bgp], or another way to route it and [virtual] external_routing = true; to announce it by ARP or NDP instead, set layer2 = true in the pool',
} as const;
type Routing = keyof typeof ROUTING_TEXTS;

function describePool(pool: PoolConfig, host: HostView, routing: Routing): readonly Remark[] {
  const blocked = pool.ranges
    .flatMap((range) => blockedAddresses(range, host))
    .filter(({ ip }) => poolContains(pool, ip));
  const audience = describeRestriction(pool.rules);
  const requestNote = pool.autoAssign ? '' : ' Services must request this pool.';
  const audienceNote = audience === undefined ? '' : ` The pool is only for ${audience}.`;
  if (pool.rules?.isOfHost) {
    const addresses = pool.ranges.map(({ first }) => first);
    return [
      addresses.length === 0
        ? warning(`${pool.name}: this host has no stable address on a selected NIC, so the pool is empty.`)
        : note(
            `${pool.name}: Services share the host's own ${joinWithAnd(addresses)}.${requestNote}${audienceNote}`,
          ),
    ];
  }
  const lacksV6Prefix = pool.ranges.length < pool.addresses.length;
  const lines = pool.ranges.map((range, index) =>
    describeRange(pool.addresses[index] ?? '', placeRange(range, host), routing),
  );
  const shown = blocked
    .slice(0, MAX_BLOCKED_SHOWN)
    .map(({ reason }) => note(`${pool.name}: skipped, because ${reason}.`));
  const omittedCount = blocked.length - shown.length;
  return [
    ...lines.map(({ severity, text }) => ({
      severity,
      text: `${pool.name}: ${text}${requestNote}${audienceNote}`,
    })),
    ...(lacksV6Prefix
      ? [warning(`${pool.name}: this host currently has no IPv6 prefix, so the pool has no IPv6 addresses.`)]
      : []),
    ...shown,
    ...(omittedCount > 0 ? [note(`${pool.name}: ${moreAddresses(omittedCount)} skipped.`)] : []),
  ];
}

function moreAddresses(count: number): string {
  return `${count} more ${count === 1 ? 'address is' : 'addresses are'}`;
}

function describeRange(text: string, parts: readonly RangePart[], routing: Routing): Remark {
  const [onlyPart] = parts;
  if (onlyPart !== undefined && parts.length === 1) {
    const remark = isLayer2(onlyPart) || (onlyPart.kind === 'virtual' && routing !== 'none') ? note : warning;
    return remark(`${text} (${sizeText(onlyPart)}) is ${modeText(onlyPart, routing)}.`);
  }
  const partTexts = parts.map(
    (part) => `${formatRange(part.range)} (${sizeText(part)}) is ${modeText(part, routing)}`,
  );
  const isIntended = parts.every(isLayer2) && parts.some(({ kind }) => kind === 'network');
  return (isIntended ? note : warning)(`${text} is split: ${partTexts.join('; ')}.`);
}

function isLayer2({ kind }: RangePart): boolean {
  return kind === 'local' || kind === 'network';
}

function modeText(part: RangePart, routing: Routing): string {
  switch (part.kind) {
    case 'local':
      return `layer 2, in ${formatPrefix(part.subnet)} on ${part.nic.name}${part.nic.up ? '' : ', which is down'}`;
    case 'unselected':
      return `not served here: ${part.nic.name} has ${formatPrefix(part.subnet)}, but is not selected; ${part.advice}`;
    case 'unusable':
      return `not served here: ${part.nic.name} has ${formatPrefix(part.subnet)}, but ${part.nic.why}`;
    case 'network': {
      const { nic, whyNoNic } = part.network;
      if (nic === undefined) return `layer 2, but not served here: ${whyNoNic}`;
      return `layer 2 on ${nic.name}, where this host needs no address${nic.up ? '' : ', which is down'}`;
    }
    case 'virtual':
      return `routed: outside this host's subnets, ${ROUTING_TEXTS[routing]}`;
    default:
      return part satisfies never;
  }
}

function sizeText({ range }: RangePart): string {
  const size = rangeSize(range);
  return `${formatCount(size)} ${size === 1n ? 'address' : 'addresses'}`;
}

/** Reports which ARP sysctls lbd will set. `readOnlySysctls` has the sysctls that even root cannot write, each with the reason. */
export function describeSysctls(
  config: Config,
  host: HostView,
  plan: SysctlPlan,
  readOnlySysctls: ReadonlyMap<string, string>,
): Section {
  const title = 'ARP';
  if (strictArpNics(host).length === 0) return { title, remarks: [] };
  const writes = new Map(plan.writes.map((write) => [sysctlName(write), write]));
  const problems = plan.findings.flatMap((finding) =>
    finding.error === undefined ? [] : [error(`${finding.error}.`)],
  );
  if (!config.arp.enforceSysctls) return { title, remarks: [...problems, ...describeUnenforced(plan)] };
  const writeRemarks = [...writes].map(([name, { value }]) => {
    const readOnlyError = readOnlySysctls.get(name);
    if (readOnlyError !== undefined) return error(`lbd cannot set ${name} to ${value}: ${readOnlyError}.`);
    const current = plan.findings.find((finding) => sysctlName(finding) === name)?.effective;
    const text = `lbd will set ${name} to ${value}${current === undefined ? '' : ` (currently ${current})`}.`;
    if (name !== sysctlName({ interface: ALL_INTERFACES, key: 'arp_ignore' })) return note(text);
    return warning(
      `${text} This lowers it for every NIC. To keep a higher value on another NIC, set that NIC's own arp_ignore.`,
    );
  });
  const correctSysctls = plan.findings.filter(
    (finding) => isAsExpected(finding) && !writes.has(sysctlName(finding)),
  );
  const okNotes = correctSysctls.map((finding) =>
    note(`${sysctlName(finding)} is ${finding.effective}, as required.`),
  );
  return { title, remarks: [...problems, ...writeRemarks, ...okNotes] };
}

function describeUnenforced(plan: SysctlPlan): readonly Remark[] {
  return plan.findings
    .filter((finding) => finding.error === undefined)
    .map((finding) => {
      const name = sysctlName(finding);
      if (isAsExpected(finding)) return note(`${name} is ${finding.effective}; lbd does not enforce it.`);
      return warning(
        `${name} is ${finding.effective}, expected ${finding.expected}: other NICs may answer ARP for VIPs. ` +
          'lbd does not change it, because [arp] enforce_sysctls = false.',
      );
    });
}

function joinWithAnd(texts: readonly string[]): string {
  if (texts.length < 2) return texts.join('');
  return `${texts.slice(0, -1).join(', ')} and ${texts.at(-1)}`;
}
