import { release } from 'node:os';
import { configMapTitle } from '../../config/config-map.ts';
import { type ConfigMapText, revisionOf } from '../../config/io/load.ts';
import { selectsNamespaces } from '../../config/pool-rules.ts';
import type { Config } from '../../config/types.ts';
import { hostPoolAddresses, hostPoolOf, withHostAddresses } from '../../daemon/plan/host-pool.ts';
import { savedConfigMapOf } from '../../daemon/run/config-map/config-source.ts';
import { ignoredEntryText, missingEntryText } from '../../daemon/run/config-map/entries.ts';
import { FormerAddressFile } from '../../daemon/state/hosts/former-address-file.ts';
import { clusterNetworksOf } from '../../daemon/state/protected-addresses/cluster-addresses.ts';
import { findProtectedAddresses } from '../../daemon/state/protected-addresses/find-protected-addresses.ts';
import { PodNetworks } from '../../daemon/state/protected-addresses/pod-networks.ts';
import {
  outsideAggregates,
  type ProtectedAddresses,
  protectHostAddress,
} from '../../daemon/state/protected-addresses/protected-addresses.ts';
import type { EbpfStatus } from '../../daemon/types.ts';
import { withNetwork } from '../../ipam/host-parts.ts';
import { type AccessReport, checkAccess } from '../../kube/io/credentials/access-check.ts';
import { fetchConfigMap } from '../../kube/io/fetch-config-map.ts';
import { fetchProxyMode, KUBE_PROXY_METRICS } from '../../kube/io/kube-proxy-metrics.ts';
import type { Service } from '../../kube/types.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { fail } from '../../lib/result.ts';
import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { asStatusDocument, fetchMembers, fetchStatus } from '../control-client.ts';
import { checkAddresses } from './check-addresses.ts';
import { checkBgp } from './check-bgp.ts';
import { checkCilium } from './check-cilium.ts';
import { checkDhcp } from './check-dhcp.ts';
import { checkEbpf } from './check-ebpf.ts';
import { checkExposedPorts } from './check-exposed-ports.ts';
import { checkExternalIpams } from './check-external-ipam.ts';
import { loadAndReport } from './check-file.ts';
import { checkHost } from './check-host.ts';
import { checkHostExposure, withoutClosedPools } from './check-host-exposure.ts';
import { checkHostPool } from './check-host-pool.ts';
import { checkHostPorts, hostPortSources } from './check-host-ports.ts';
import { checkIpvs } from './check-ipvs.ts';
import { checkKeys } from './check-keys.ts';
import { checkPorts } from './check-ports.ts';
import { countRemarks, renderReport, type Section, unseen } from './check-report.ts';
import { checkUnitAccess } from './check-service.ts';
import { checkSourceRoutes } from './check-source-routes.ts';
import { checkSpread } from './check-spread.ts';
import { readCiliumSettings } from './cilium-settings.ts';
import { describeAccess, describeNodes } from './describe-access.ts';
import { describeProtectedIps } from './describe-host.ts';
import { describeAggregates } from './describe-routed.ts';
import { type ClusterInputs, describeVipNetworks } from './describe-vip-networks.ts';
import { type ObservedHost, observeHost } from './observe-host.ts';

const API_TIMEOUT_MS = 5_000;
const CONFIG_MAP_TIMEOUT_MS = 2_000;
/** The timeout for listing all Services. It is long because a cluster may have thousands. */
const SERVICES_TIMEOUT_MS = 30_000;
/** Warn this long before the client certificate expires: earlier than `lbctl status` does, because `lbd check` runs rarely. */
const CERTIFICATE_WARNING_MS = 30 * 86_400_000;

/**
 * `lbd check`: prints every configuration problem, then the configuration's effect on this host. It changes nothing, needs no
 * privileges, and lists what it could not check. The exit status says whether lbd would work.
 */
export async function check(
  file: string,
  options: { readonly offline: boolean; readonly services: boolean; readonly file?: string },
  io: CliIo,
): Promise<number> {
  const request = { file, proposed: options.file, command: 'lbctl check' };
  const loaded = await loadAndReport(request, io, (base) => loadConfigMap(base, options.offline, io));
  if (loaded === undefined) return EXIT_FAILURE;
  const { config: configured } = loaded;
  const access = await checkAccess({
    config: configured.kubernetes,
    node: configured.host.node,
    stateDirectory: configured.state.directory,
    selectsNamespaces: selectsNamespaces(configured.pools),
    hasEgress: configured.egress !== undefined,
    isOffline: options.offline,
    timeoutMs: API_TIMEOUT_MS,
    listTimeoutMs: options.services ? SERVICES_TIMEOUT_MS : undefined,
  });
  const nodes = access.api?.kind === 'answers' ? access.api.nodes : undefined;
  const clusterIps = (access.api?.kind === 'answers' && access.api.clusterIps) || [];
  const networks = clusterNetworksOf(clusterIps, new PodNetworks().of(nodes ?? []));
  const observed = await observeHost(configured, networks);
  const config = typeof observed === 'string' ? configured : withOwnAddresses(configured, observed);
  const isCalicoNode = nodes?.some(({ hasCalico }) => hasCalico === true) === true;
  const ownIps = typeof observed === 'string' ? undefined : observed.host.ownAddresses;
  const protectedIps = await findProtectedAddresses({
    config,
    server: 'server' in access.kubeconfig ? access.kubeconfig.server : undefined,
    proxyUrl: 'proxyUrl' in access.kubeconfig ? access.kubeconfig.proxyUrl : undefined,
    services: listedServices(access),
    clusterIps,
    nodes: nodes ?? [],
    serverEndpoints: access.api?.kind === 'answers' ? access.api.serverEndpoints : undefined,
    isOffline: options.offline,
  });
  const serviceVips = listedServices(access).flatMap(({ ingress }) => ingress.map((each) => each.ip));
  const allVips = new Set([...serviceVips, ...(config.addresses ?? []).flatMap(({ ips }) => ips)]);
  const nodeIps = (nodes ?? []).flatMap(({ name, internalIps, externalIps }) =>
    [...internalIps, ...externalIps].map((ip) => protectHostAddress(ip, name)),
  );
  const protectedNonVips = outsideAggregates([...protectedIps.all, ...nodeIps], (ip) => allVips.has(ip));
  const clusterSections = [
    describeAccess(config, access, ownIps, CERTIFICATE_WARNING_MS),
    describeNodes(config, access),
  ];
  const kubeProxyMode = await fetchProxyMode(KUBE_PROXY_METRICS);
  const cilium = await readCiliumSettings(observed);
  const ebpfStatus = cilium && (await fetchEbpfStatus(config));
  const sections = [
    ...checkHost(config, observed, isCalicoNode),
    ...(await checkVipNetworks(config, observed, { networks, nodes: nodes ?? [] })),
    checkHostExposure(config, observed, nodes),
    checkCilium(config, observed, nodes, cilium, kubeProxyMode),
    checkEbpf(config, { cilium, kernelRelease: release(), status: ebpfStatus }),
    checkIpvs(config, observed),
    checkExposedPorts(withoutClosedPools(config, observed)),
    await checkHostPorts(config, kubeProxyMode, hostPortSources(config, options.offline)),
    await checkSourceRoutes(config, observed, hostPortSources(config, options.offline)),
    await checkSpread(config, observed),
    await checkAddresses(config, typeof observed === 'string' ? undefined : observed.host, options.offline),
    describeProtectedIps(config, protectedIps),
    checkHostPool(config, observed),
    ...(typeof observed === 'string' ? [] : [describeAggregates(config, observed.host, protectedNonVips)]),
    checkPorts(config),
    checkKeys(config.gossip),
    checkBgp(loaded, observed, nodes),
    ...clusterSections,
    checkUnitAccess(loaded),
    await checkExternalIpams(config, options.offline),
    await checkDhcp(config, typeof observed === 'string' ? undefined : observed.host, options.offline),
    ...(options.services ? [await checkServices(config, access, observed, protectedIps)] : []),
  ];
  io.out(`\n${renderReport(sections, io.colour ? colourPaint : plainPaint)}`);
  return countRemarks(sections, 'error') > 0 ? EXIT_FAILURE : EXIT_OK;
}

function fetchEbpfStatus({ control }: Config): Promise<EbpfStatus | undefined> {
  return fetchStatus(control.socket)
    .then((status) => asStatusDocument(status).ebpf)
    .catch(() => undefined);
}

/** Asks the running lbd about the other hosts, because only gossip shows their subnets and interfaces. */
async function checkVipNetworks(
  config: Config,
  observed: ObservedHost | string,
  cluster: Omit<ClusterInputs, 'election'>,
): Promise<readonly Section[]> {
  if (typeof observed === 'string' || observed.host.vipNetworks === undefined) return [];
  const members = config.gossip && (await fetchMembers(config.control.socket).catch(() => undefined));
  return [describeVipNetworks(config, observed, { ...cluster, election: members?.election })];
}

/** Fills in the pool ranges that depend on this host: `["host"]` becomes its IPs, and IPv6 ranges without a prefix get its prefix. */
function withOwnAddresses(config: Config, { host, bgpView, v6Prefix }: ObservedHost): Config {
  const pools = withNetwork(config.pools, v6Prefix);
  const pool = hostPoolOf(pools);
  const hostIps = pool && hostPoolAddresses(pool, host, bgpView);
  return { ...config, pools: hostIps === undefined ? pools : withHostAddresses(pools, hostIps) };
}

/** Fetches the ConfigMap. If that fails, falls back to this host's saved copy, as the daemon does at startup. */
async function loadConfigMap(
  config: Config,
  isOffline: boolean,
  io: CliIo,
): Promise<ConfigMapText | undefined> {
  const name = config.kubernetes.configMap;
  if (name === undefined) return undefined;
  const fetched = isOffline
    ? fail('--offline skips the API server')
    : await fetchConfigMap(config.kubernetes, config.state.directory, CONFIG_MAP_TIMEOUT_MS);
  const warn = (message: string) => io.err(`${configMapTitle(name)}: warning: ${message}\n`);
  const { text, ignored = [] } = fetched.ok ? fetched.value : {};
  if (text !== undefined) {
    for (const entry of ignored) warn(ignoredEntryText(entry));
    return { name, text };
  }
  const saved = savedConfigMapOf(config);
  const fallbackText =
    saved === undefined ? 'checked without it' : `checked with the saved revision ${revisionOf(saved)}`;
  warn(`${fallbackText}: ${fetched.ok ? missingEntryText(ignored) : fetched.error}`);
  return saved;
}

/** Returns the cluster's Services, which are listed only with `--services`. */
function listedServices({ api }: AccessReport): readonly Service[] {
  const cluster = api?.kind === 'answers' ? api.cluster : undefined;
  return cluster?.ok ? cluster.value.services.flatMap(({ service }) => service ?? []) : [];
}

async function checkServices(
  config: Config,
  { api }: AccessReport,
  observed: ObservedHost | string,
  protectedIps: ProtectedAddresses,
): Promise<Section> {
  const { describeServices } = await import('./describe-services.ts');
  if (api?.kind !== 'answers' || api.cluster === undefined)
    return { title: 'Services', remarks: [unseen('the Services, because the API server was not queried.')] };
  if (!api.cluster.ok) return { title: 'Services', remarks: [unseen(`the Services: ${api.cluster.error}.`)] };
  // Read the state file in which lbd remembers the VIP that each Service had, if lbd has run on this host before.
  const { lookups } = new FormerAddressFile(config.state.directory, SILENT_LOGGER);
  const host = typeof observed === 'string' ? undefined : observed.host;
  const links = typeof observed === 'string' ? [] : observed.links;
  const clusterView = {
    ...api.cluster.value,
    nodes: api.nodes ?? [],
    host,
    links,
    formerVipLookups: lookups,
    protectedIps,
  };
  return describeServices(config, clusterView);
}
