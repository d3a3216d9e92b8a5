/**
 * Finds pods' hostPorts that can capture traffic to a VIP. The portmap CNI plugin applies a hostPort to every IP of the host.
 *
 * If portmap and kube-proxy both use iptables, kube-proxy's rules come first. Otherwise their NAT chains have equal priority, and the
 * kernel runs the newer chain first. That order can change at each boot, so this check assumes that portmap is first.
 *
 * lbd cannot prevent the capture. Its own NAT chain could hide a packet from portmap only by translating it in place of kube-proxy. A
 * fix belongs in portmap's chains, and lbd must not modify the rules of other programs (safety rule 5).
 */

import type { Config } from '../../config/types.ts';
import { checkAccess } from '../../kube/io/credentials/access-check.ts';
import { isIgnoredByKubeProxy } from '../../kube/proxy-labels.ts';
import type { Service } from '../../kube/types.ts';
import {
  BOTH_FAMILIES,
  type Family,
  familyOf,
  formatEndpoint,
  formatRange,
  type IpRange,
  parseIp,
  rangeContains,
} from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { type Remark, type Section, unseen, warning } from './check-report.ts';
import {
  type Backend,
  type Destination,
  type PortmapRules,
  parsePortmapRules,
  podFor,
} from './portmap-rules.ts';
import { type RunSystemProgram, runSystemProgram } from './system-program.ts';

const TITLE = 'hostPorts';
const API_TIMEOUT_MS = 2_500;
const SERVICES_TIMEOUT_MS = 30_000;
export const MAX_CAPTURES_SHOWN = 3;

const NAMES_BY_FAMILY = {
  v4: { iptables: 'iptables', nft: 'ip', conditions: 'conditionsV4' },
  v6: { iptables: 'ip6tables', nft: 'ip6', conditions: 'conditionsV6' },
} as const;

type Portmap = { readonly backend: Backend; readonly family: Family; readonly rules: PortmapRules };
type CapturedPort = Destination & { readonly service: string; readonly pod: string; readonly range: IpRange };

export type HostPortSources = {
  readonly run: RunSystemProgram;
  readonly services: () => Promise<Result<readonly Service[], string>>;
};

export function hostPortSources(config: Config, isOffline: boolean): HostPortSources {
  const services = async () => {
    const { api } = await checkAccess({
      config: config.kubernetes,
      stateDirectory: config.state.directory,
      isOffline,
      timeoutMs: API_TIMEOUT_MS,
      listTimeoutMs: SERVICES_TIMEOUT_MS,
    });
    if (api?.kind === 'failed') return fail(api.problem);
    const cluster = api?.cluster ?? fail('the API server was not queried');
    return cluster.ok ? ok(cluster.value.services.flatMap(({ service }) => service ?? [])) : cluster;
  };
  return { run: runSystemProgram, services };
}

/** Warns about pods' hostPorts that can capture traffic to a Service's VIP. `proxyMode` is the mode that kube-proxy reports, if any. */
export async function checkHostPorts(
  { pools }: Pick<Config, 'pools'>,
  proxyMode: string | undefined,
  { run, services }: HostPortSources,
): Promise<Section> {
  const section = (...remarks: readonly Remark[]) => ({ title: TITLE, remarks });
  const uncheckedSection = (reason: string) =>
    section(unseen(`whether a hostPort captures a port of a VIP: ${reason}`));
  // Skip the pool with `addresses = ["host"]`: hostPorts on the host's own IP are checked elsewhere.
  const vipPools = pools.filter(({ rules }) => rules?.isOfHost !== true);
  if (vipPools.length === 0) return section();
  const portmaps = competingPortmaps(proxyMode, run);
  if (!portmaps.ok) return uncheckedSection(portmaps.error);
  if (portmaps.value.length === 0) return section();
  const list = await services();
  if (!list.ok) return uncheckedSection(list.error);

  const ranges = vipPools.flatMap((pool) => pool.ranges);
  const ports = list.value.flatMap((service) => portsOf(service, ranges, vipPools.length === pools.length));
  return section(
    ...portmaps.value.flatMap((portmap) => {
      const captures = ports.flatMap((port) => {
        const pod = familyOf(port.ip) === portmap.family ? podFor(portmap.rules, port) : undefined;
        return pod === undefined ? [] : [{ ...port, pod }];
      });
      return captures.length === 0 ? [] : [describeCaptures(portmap, captures)];
    }),
  );
}

/** Reads the portmap CNI plugin's hostPort rules. Returns only the rules that may see a packet before kube-proxy does. */
function competingPortmaps(
  proxyMode: string | undefined,
  run: RunSystemProgram,
): Result<readonly Portmap[], string> {
  const tableListing = run('nft', ['list', 'tables']);
  const tables = new Set(tableListing?.ok ? tableListing.value.split('\n') : []);
  const mode =
    proxyMode ??
    (tables.has('table ip kube-proxy') || tables.has('table ip6 kube-proxy') ? 'nftables' : undefined);
  if (mode === undefined) return ok([]);
  if (mode === 'nftables' && tableListing?.ok === false)
    return fail(`only root can read the rules (${tableListing.error})`);
  const portmaps: Portmap[] = [];
  for (const family of BOTH_FAMILIES) {
    const { iptables, nft } = NAMES_BY_FAMILY[family];
    const ruleDumps = {
      // Omit "-t nat", which would make iptables-legacy create the table.
      iptables: mode === 'nftables' ? run(`${iptables}-save`, []) : undefined,
      nftables: tables.has(`table ${nft} cni_hostport`)
        ? run('nft', ['list', 'table', nft, 'cni_hostport'])
        : undefined,
    };
    const mayHaveRules = tableListing === undefined ? family === 'v4' : tables.has(`table ${nft} nat`);
    if (mode === 'nftables' && ruleDumps.iptables === undefined && mayHaveRules)
      return fail(`${iptables}-save is not installed`);
    for (const backend of ['iptables', 'nftables'] as const) {
      const text = ruleDumps[backend] ?? ok('');
      if (!text.ok) return text;
      const rules = parsePortmapRules(backend, text.value);
      if (rules !== undefined) portmaps.push({ backend, family, rules });
    }
  }
  return ok(portmaps);
}

/** Lists a Service's VIP and port pairs within `ranges`. With `includesPoolless`, also lists lbd's VIPs that are in no pool. */
function portsOf(
  service: Service,
  ranges: readonly IpRange[],
  includesPoolless: boolean,
): readonly Omit<CapturedPort, 'pod'>[] {
  if (isIgnoredByKubeProxy(service.labels)) return [];
  return service.ingress.flatMap(({ ip: text = '', ipMode }) => {
    const ip = parseIp(text);
    if (ip === undefined || ipMode === 'Proxy') return [];
    const singleIpRange = includesPoolless && service.isIngressOwn ? { first: ip, last: ip } : undefined;
    const range = ranges.find((each) => rangeContains(each, ip)) ?? singleIpRange;
    if (range === undefined) return [];
    return service.ports.map(({ protocol, port }) => ({
      service: service.key,
      ip,
      protocol: protocol.toLowerCase(),
      port,
      range,
    }));
  });
}

function describeCaptures({ backend, family }: Portmap, captures: readonly CapturedPort[]): Remark {
  const { iptables, nft, conditions } = NAMES_BY_FAMILY[family];
  const ports = captures.map(
    ({ service, ip, protocol, port, pod }) =>
      `${formatEndpoint(ip, port)}/${protocol} of ${service} (to pod ${pod})`,
  );
  const ranges = [...new Set(captures.map(({ range }) => formatRange(range)))];
  const [exceptions, commands] =
    backend === 'iptables'
      ? [
          ranges.flatMap((range) => ['-m', 'iprange', '!', '--dst-range', range]),
          ranges.map(
            (range) => `${iptables} -t nat -I CNI-HOSTPORT-DNAT -m iprange --dst-range ${range} -j RETURN`,
          ),
        ]
      : [
          ranges.flatMap((range) => [nft, 'daddr', '!=', range]),
          ranges.map((range) => `nft insert rule ${nft} cni_hostport hostports ${nft} daddr ${range} return`),
        ];
  return warning(
    `A hostPort on this host can capture ${listNames(ports, MAX_CAPTURES_SHOWN)}, depending on whether it or kube-proxy started last. ` +
      `Remove the hostPort, or add "${conditions}": ${JSON.stringify(exceptions)} to portmap in the CNI configuration and recreate the pod. ` +
      `As a fix until the next boot, run: ${commands.join(' && ')}`,
  );
}
