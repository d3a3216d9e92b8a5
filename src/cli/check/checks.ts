/**
 * The one list of checks for `lbctl check` and `lbctl doctor`. `check` runs all of them, and `doctor` those without a reason against it.
 *
 * Only doctor has the sections Service, Members, Other LBs and ARP/NDP, tests the return path, and looks at the clock and the disk.
 * Those examine a running system, whereas `check` judges a configuration, which need not be applied yet.
 */

import { release } from 'node:os';
import type { LoadedFiles } from '../../config/io/load.ts';
import type { Config } from '../../config/types.ts';
import type { ProblemCode } from '../../daemon/messages/problems/problem-codes.ts';
import { hostPoolAddresses, hostPoolOf, withHostAddresses } from '../../daemon/plan/host-pool.ts';
import { FormerAddressFile } from '../../daemon/state/hosts/former-address-file.ts';
import { clusterNetworksOf } from '../../daemon/state/protected-addresses/cluster-addresses.ts';
import { findProtectedAddresses } from '../../daemon/state/protected-addresses/find-protected-addresses.ts';
import { PodNetworks } from '../../daemon/state/protected-addresses/pod-networks.ts';
import {
  outsideAggregates,
  type ProtectedAddresses,
  protectHostAddress,
} from '../../daemon/state/protected-addresses/protected-addresses.ts';
import type { EbpfStatus, StatusDocument } from '../../daemon/types.ts';
import { withNetwork } from '../../ipam/host-parts.ts';
import type { AccessReport } from '../../kube/io/credentials/access-check.ts';
import type { Service } from '../../kube/types.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { asStatusDocument, fetchMembers, fetchStatus } from '../control-client.ts';
import { checkAddresses } from './check-addresses.ts';
import { checkBgp } from './check-bgp.ts';
import { checkCilium } from './check-cilium.ts';
import { checkDhcp } from './check-dhcp.ts';
import { checkEbpf } from './check-ebpf.ts';
import { checkExposedPorts } from './check-exposed-ports.ts';
import { checkExternalIpams } from './check-external-ipam.ts';
import { checkHost } from './check-host.ts';
import { checkHostExposure, withoutClosedPools } from './check-host-exposure.ts';
import { checkHostPool } from './check-host-pool.ts';
import { checkHostPorts, hostPortSources } from './check-host-ports.ts';
import { checkIpvs } from './check-ipvs.ts';
import { checkK3s } from './check-k3s.ts';
import { checkKeys } from './check-keys.ts';
import { checkPorts } from './check-ports.ts';
import { type Section, unseen, withoutDaemonRemarks } from './check-report.ts';
import { checkUnitAccess } from './check-service.ts';
import { checkSourceRoutes } from './check-source-routes.ts';
import { checkSpread } from './check-spread.ts';
import type { readCiliumSettings } from './cilium-settings.ts';
import { describeAccess, describeNodes } from './describe-access.ts';
import { describeProtectedIps } from './describe-host.ts';
import { describeAggregates } from './describe-routed.ts';
import { type ClusterInputs, describeVipNetworks } from './describe-vip-networks.ts';
import type { ObservedHost } from './observe-host.ts';

/** Warn this long before the client certificate expires: earlier than `lbctl status` does, because `lbd check` runs rarely. */
const CERTIFICATE_WARNING_MS = 30 * 86_400_000;

export type CheckInputs = {
  readonly loaded: Pick<LoadedFiles, 'config' | 'files' | 'values'>;
  readonly observed: ObservedHost | string;
  readonly access: AccessReport;
  readonly cilium: Awaited<ReturnType<typeof readCiliumSettings>>;
  readonly kubeProxyMode: string | undefined;
  /** The group that must be able to read lbd's files; undefined if there is none. */
  readonly daemonGid: number | undefined;
  readonly isOffline: boolean;
  readonly skipsHealthChecks?: boolean;
  readonly listsServices?: boolean;
  /** Whether something may advertise routed VIPs. By default, only `[bgp]` does. */
  readonly mayAdvertise?: boolean;
  /** The daemon's problems that the command shows itself. */
  readonly problems?: StatusDocument['problems'];
  readonly portFilterError?: StatusDocument['portFilterError'];
};

type Facts = ReturnType<typeof factsOf>;

type Check = {
  readonly run: (facts: Facts) => Section | readonly Section[] | Promise<Section | readonly Section[]>;
  /** Why doctor never runs this entry. */
  readonly notInDoctor?: string;
  /** Why doctor runs it only while lbd is down. */
  readonly notBesideDaemon?: string;
};

/** In the order of `lbctl check`'s report. */
const CHECKS: readonly Check[] = [
  {
    run: ({ config, observed, hasCalico, mayAdvertise }) =>
      checkHost(config, observed, hasCalico, mayAdvertise),
  },
  { run: checkVipNetworks },
  {
    run: ({ config, host, nodes }) => checkK3s(config, host, nodes),
    notBesideDaemon: 'lbd reports k3s-node-ip',
  },
  { run: ({ config, observed, nodes }) => checkHostExposure(config, observed, nodes) },
  {
    run: (facts) => checkCilium(facts.config, facts.observed, facts.nodes, facts.cilium, facts.kubeProxyMode),
  },
  {
    run: async ({ config, cilium }) =>
      checkEbpf(config, {
        cilium,
        kernelRelease: release(),
        status: cilium && (await fetchEbpfStatus(config)),
      }),
    notBesideDaemon: 'lbd reports ebpf-unavailable',
  },
  { run: ({ config, observed }) => checkIpvs(config, observed) },
  {
    run: ({ config, observed, portFilterError }) =>
      checkExposedPorts(withoutClosedPools(config, observed), portFilterError),
  },
  { run: ({ config, kubeProxyMode, firewall }) => checkHostPorts(config, kubeProxyMode, firewall) },
  { run: ({ config, observed, firewall }) => checkSourceRoutes(config, observed, firewall) },
  { run: ({ config, observed }) => checkSpread(config, observed) },
  {
    run: ({ config, host, isOffline, skipsHealthChecks = isOffline }) =>
      checkAddresses(config, host, skipsHealthChecks),
    notBesideDaemon: 'lbd repeats the health checks with its own credentials, and reports their results',
  },
  {
    run: async ({ config, protectedIps }) => describeProtectedIps(config, await protectedIps()),
    notBesideDaemon: 'lbd reports pool-skips',
  },
  {
    run: ({ config, observed }) => checkHostPool(config, observed),
    notBesideDaemon: 'lbd reports host-pool-cilium',
  },
  { run: checkAggregates, notInDoctor: 'a split aggregate is no fault: its VIPs get more specific routes' },
  {
    run: ({ config }) => checkPorts(config),
    notInDoctor:
      'its Service section names a port that keeps lbd from starting, and lbd reports metrics-port',
  },
  {
    run: ({ config, daemonGid, shows }) => (shows('keys-refused') ? [] : checkKeys(config.gossip, daemonGid)),
  },
  {
    run: ({ loaded, observed, nodes, daemonGid, shows }) =>
      checkBgp(loaded, observed, nodes, daemonGid, shows('bgp-session') || shows('bgp-starting')),
  },
  {
    run: ({ config, access, host }) => [
      describeAccess(config, access, host?.ownAddresses, CERTIFICATE_WARNING_MS),
      describeNodes(config, access),
    ],
    notInDoctor: 'its API server section has the same checks, without the errors that follow from another',
  },
  {
    run: ({ loaded }) => checkUnitAccess(loaded),
    notBesideDaemon: 'it assumes the packaged unit, and a running lbd reports the files that it cannot use',
  },
  { run: ({ config, isOffline }) => checkExternalIpams(config, isOffline) },
  {
    run: ({ config, host, isOffline }) => checkDhcp(config, host, isOffline),
    notBesideDaemon: 'lbd reports dhcp, and a server may reserve its last free address for the test',
  },
  {
    run: (facts) => (facts.listsServices ? checkServices(facts) : []),
    notInDoctor: 'it previews the allocation, for which it lists all Services',
  },
];

/** Runs the checks one after another, because some block the event loop and others have a timeout. */
export async function runChecks(
  command: 'check' | 'doctor' | 'doctor-beside-daemon',
  inputs: CheckInputs,
): Promise<readonly Section[]> {
  const facts = factsOf(inputs);
  const sections: Section[] = [];
  for (const { run, notInDoctor, notBesideDaemon } of CHECKS) {
    if (notInDoctor !== undefined && command !== 'check') continue;
    if (notBesideDaemon !== undefined && command === 'doctor-beside-daemon') continue;
    sections.push(...[await run(facts)].flat());
  }
  return command === 'doctor-beside-daemon' ? sections.map(withoutDaemonRemarks) : sections;
}

export function networksOf({ api }: AccessReport): ClusterInputs['networks'] {
  const { clusterIps = [], nodes = [] } = api?.kind === 'answers' ? api : {};
  return clusterNetworksOf(clusterIps, new PodNetworks().of(nodes));
}

function factsOf(inputs: CheckInputs) {
  const { loaded, observed, access, isOffline, problems = [] } = inputs;
  const { nodes, clusterIps = [], serverEndpoints } = access.api?.kind === 'answers' ? access.api : {};
  const config = typeof observed === 'string' ? loaded.config : withOwnAddresses(loaded.config, observed);
  let protectedIps: Promise<ProtectedAddresses> | undefined;
  return {
    ...inputs,
    config,
    nodes,
    host: typeof observed === 'string' ? undefined : observed.host,
    hasCalico: nodes?.some(({ hasCalico }) => hasCalico === true) === true,
    firewall: hostPortSources(config, isOffline),
    shows: (code: ProblemCode) => problems.some((each) => each.code === code),
    // On demand, because it waits for DNS.
    protectedIps: () =>
      (protectedIps ??= findProtectedAddresses({
        config,
        server: 'server' in access.kubeconfig ? access.kubeconfig.server : undefined,
        proxyUrl: 'proxyUrl' in access.kubeconfig ? access.kubeconfig.proxyUrl : undefined,
        services: listedServices(access),
        clusterIps,
        nodes: nodes ?? [],
        serverEndpoints,
        isOffline,
      })),
  };
}

async function checkAggregates({ config, host, access, nodes, protectedIps }: Facts) {
  if (host === undefined) return [];
  const serviceVips = listedServices(access).flatMap(({ ingress }) => ingress.map((each) => each.ip));
  const allVips = new Set([...serviceVips, ...(config.addresses ?? []).flatMap(({ ips }) => ips)]);
  const nodeIps = (nodes ?? []).flatMap(({ name, internalIps, externalIps }) =>
    [...internalIps, ...externalIps].map((ip) => protectHostAddress(ip, name)),
  );
  const protectedNonVips = outsideAggregates([...(await protectedIps()).all, ...nodeIps], (ip) =>
    allVips.has(ip),
  );
  return describeAggregates(config, host, protectedNonVips);
}

function fetchEbpfStatus({ control }: Config): Promise<EbpfStatus | undefined> {
  return fetchStatus(control.socket)
    .then((status) => asStatusDocument(status).ebpf)
    .catch(() => undefined);
}

/** Asks the running lbd about the other hosts, because only gossip shows their subnets and interfaces. */
async function checkVipNetworks({
  config,
  observed,
  access,
  nodes = [],
}: Facts): Promise<readonly Section[]> {
  if (typeof observed === 'string' || observed.host.vipNetworks === undefined) return [];
  const members = config.gossip && (await fetchMembers(config.control.socket).catch(() => undefined));
  return [
    describeVipNetworks(config, observed, {
      networks: networksOf(access),
      nodes,
      election: members?.election,
    }),
  ];
}

/** Fills in the pool ranges that depend on this host: `["host"]` becomes its IPs, and IPv6 ranges without a prefix get its prefix. */
function withOwnAddresses(config: Config, { host, bgpView, v6Prefix }: ObservedHost): Config {
  const pools = withNetwork(config.pools, v6Prefix);
  const pool = hostPoolOf(pools);
  const hostIps = pool && hostPoolAddresses(pool, host, bgpView);
  return { ...config, pools: hostIps === undefined ? pools : withHostAddresses(pools, hostIps) };
}

/** Returns the cluster's Services, which are listed only with `--services`. */
function listedServices({ api }: AccessReport): readonly Service[] {
  const cluster = api?.kind === 'answers' ? api.cluster : undefined;
  return cluster?.ok ? cluster.value.services.flatMap(({ service }) => service ?? []) : [];
}

async function checkServices({ config, access, observed, host, protectedIps }: Facts): Promise<Section> {
  const { api } = access;
  const { describeServices } = await import('./describe-services.ts');
  if (api?.kind !== 'answers' || api.cluster === undefined)
    return { title: 'Services', remarks: [unseen('the Services, because the API server was not queried.')] };
  if (!api.cluster.ok) return { title: 'Services', remarks: [unseen(`the Services: ${api.cluster.error}.`)] };
  // Read the state file in which lbd remembers the VIP that each Service had, if lbd has run on this host before.
  const { lookups } = new FormerAddressFile(config.state.directory, SILENT_LOGGER);
  const links = typeof observed === 'string' ? [] : observed.links;
  const clusterView = {
    ...api.cluster.value,
    nodes: api.nodes ?? [],
    host,
    links,
    formerVipLookups: lookups,
    protectedIps: await protectedIps(),
  };
  return describeServices(config, clusterView);
}
