import type { Config, PoolConfig } from '../../config/types.ts';
import { AddressClassifier } from '../../daemon/state/address-classifier.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { placeRange } from '../../iface/host/range-placement.ts';
import { calicoWarning, chooseRoutedLinkName, isCalicoLink } from '../../iface/routed/link-name.ts';
import { chooseRoutedLinkType, type LinkTypeChoice } from '../../iface/routed/link-type.ts';
import {
  foreignLinkReason,
  isRoutedLink,
  linkWithName,
  loadModuleAdvice,
  type RoutedLinkType,
} from '../../iface/routed/routed-link.ts';
import type { Link } from '../../iface/types.ts';
import type { ProtectedAddress } from '../../ipam/types.ts';
import {
  compareIps,
  familyOf,
  formatPrefix,
  type Ip,
  type IpRange,
  type Prefix,
  prefixOf,
  prefixRange,
  rangesOverlap,
  specialRoleIn,
} from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import type { ModuleState } from '../../sys/kernel-module.ts';
import { error, note, type Remark, type Section, warning } from './check-report.ts';

/** Reports which interface carries this host's routed VIPs. Empty if no pool is routed here. */
export function describeRouted(
  config: Config,
  host: HostView,
  links: Iterable<Link>,
  moduleStateOf: (type: RoutedLinkType) => ModuleState,
  isCalicoNode = false,
): Section {
  const title = 'Routed VIPs';
  const hasRoutedPool = config.pools.some(({ ranges }) =>
    ranges.some((range) => placeRange(range, host).some(({ kind }) => kind === 'virtual')),
  );
  if (!hasRoutedPool) return { title, remarks: [] };
  const { interface: configured, isNamed: isNameConfigured = false, type } = config.virtual;
  const allLinks = [...links];
  const hasCalico = isCalicoNode || allLinks.some(isCalicoLink);
  const name = chooseRoutedLinkName({
    configuredName: configured,
    isNameConfigured,
    links: allLinks,
    savedName: undefined,
    hasCalico,
  });
  const link = linkWithName(allLinks, name);
  if (link !== undefined && !isRoutedLink(link))
    return { title, remarks: [error(`${foreignLinkReason(link, name)}.`)] };
  const choice = chooseRoutedLinkType(config, host);
  const remark =
    link === undefined ? describeNewLink(name, choice, moduleStateOf) : describeLink(link, type, choice);
  const calicoText = hasCalico ? calicoWarning(name, isNameConfigured, false) : undefined;
  return { title, remarks: calicoText === undefined ? [remark] : [remark, warning(`${calicoText}.`)] };
}

function describeLink({ name, kind }: Link, type: Config['virtual']['type'], choice: LinkTypeChoice): Remark {
  if (type === 'auto' || type === kind)
    return note(
      `They use ${name}, a ${kind} interface that lbd created${reasonFor(kind as RoutedLinkType, choice)}.`,
    );
  return note(`They use ${name}, a ${kind} interface that lbd will replace with a ${type}.`);
}

function describeNewLink(
  name: string,
  choice: LinkTypeChoice,
  moduleStateOf: (type: RoutedLinkType) => ModuleState,
): Remark {
  const { preferred, fallback } = choice;
  if (moduleStateOf(preferred) !== 'missing')
    return note(
      `They use ${name}, a ${preferred} interface that lbd creates when needed${reasonFor(preferred, choice)}.`,
    );
  const [missingText, advice] = [`the kernel has no ${preferred} module`, loadModuleAdvice(preferred)];
  if (fallback === undefined) return error(`lbd cannot create ${name}: ${missingText}; ${advice}.`);
  if (moduleStateOf(fallback) === 'missing')
    return error(`lbd cannot create ${name}: the kernel has no dummy or bridge module; ${advice}.`);
  const what = fallback === 'bridge' ? 'a bridge without ports' : 'a dummy interface';
  return note(`They use ${name}, ${what}, because ${missingText}. To use a ${preferred}, ${advice}.`);
}

function reasonFor(type: RoutedLinkType, { notes }: LinkTypeChoice): string {
  return notes[type] === undefined ? '' : `: ${notes[type]}`;
}

const MAX_AGGREGATES_SHOWN = 5;

/** Reports BGP aggregates that lbd must split into more specific routes, and aggregates that contain addresses excluded from a pool. */
export function describeAggregates(
  config: Pick<Config, 'pools'>,
  host: HostView,
  protectedIps: readonly ProtectedAddress[],
): Section {
  const classifier = new AddressClassifier();
  classifier.setPools(config.pools);
  classifier.update(host, [], 0 as Instant, protectedIps);
  /** Reasons why an aggregate is split: it covers an address in use, or addresses outside all pools. */
  const splitByIpInUse = new Set<string>();
  const splitByPoolGap = new Set<string>();
  const withExclusions = new Set<string>();
  const usedIps = [
    ...host.ownAddresses.keys(),
    ...host.gateways,
    ...protectedIps.map(({ prefix }) => prefix.network),
  ];
  for (const pool of config.pools) {
    for (const ip of sampleIpsOf(pool, usedIps)) {
      const placement = classifier.routeOf(ip);
      if (placement === undefined) continue;
      const { route, aggregateError, aggregate } = placement;
      if (aggregateError !== undefined)
        (placement.hasConflict ? splitByIpInUse : splitByPoolGap).add(aggregateError);
      else if (aggregate !== undefined && hasExcludedIps(route, config.pools))
        withExclusions.add(`${formatPrefix(route)} of pool "${pool.name}"`);
    }
  }
  const firstFew = (texts: ReadonlySet<string>) => [...texts].slice(0, MAX_AGGREGATES_SHOWN);
  const remarks = [
    ...firstFew(splitByIpInUse).map((reason) =>
      warning(`${SPLIT_INTRO} ${reason}. A longer aggregate prefix may avoid that.`),
    ),
    ...firstFew(splitByPoolGap).map((reason) => note(`${SPLIT_INTRO} ${reason}. ${ONE_ROUTE_HINT}`)),
    ...(withExclusions.size === 0 ? [] : [note(excludedText(firstFew(withExclusions)))]),
  ];
  return { title: 'Aggregates', remarks };
}

const SPLIT_INTRO = 'lbd advertises more specific routes, because';
const ONE_ROUTE_HINT =
  'To advertise one route, put the whole aggregate in "addresses", and the addresses that Services must not get in "exclude".';

function excludedText(aggregates: readonly string[]): string {
  return (
    `Routers also send packets for excluded addresses to the hosts, which drop them: ${aggregates.join(', ')}. ` +
    'If a machine uses such an address without a more specific route, remove it from "addresses" instead.'
  );
}

/** Picks sample IPs from a pool, to check their BGP aggregates: both ends of each range, and an IP near each of `usedIps`. */
function sampleIpsOf({ ranges, aggregate }: PoolConfig, usedIps: readonly Ip[]): readonly Ip[] {
  return ranges.flatMap((range) => {
    const length = aggregate[familyOf(range.first)];
    if (length === undefined) return [];
    const nearUsedIps = usedIps.flatMap((ip) => {
      if (familyOf(ip) !== familyOf(range.first)) return [];
      const { first, last } = prefixRange(prefixOf(ip, length));
      if (!rangesOverlap({ first, last }, range)) return [];
      return [compareIps(first, range.first) > 0 ? first : range.first];
    });
    return [...new Set([range.first, range.last, ...nearUsedIps])];
  });
}

/** True if a pool excludes addresses inside the aggregate, other than special ones such as the broadcast address. */
function hasExcludedIps(aggregate: Prefix, pools: readonly PoolConfig[]): boolean {
  const aggregateRange = prefixRange(aggregate);
  const isSpecial = ({ first, last }: IpRange) =>
    first === last && specialRoleIn(aggregate, first) !== undefined;
  const excluded = pools.flatMap(({ rules }) => rules?.exclude ?? []);
  return excluded.some((range) => rangesOverlap(range, aggregateRange) && !isSpecial(range));
}
