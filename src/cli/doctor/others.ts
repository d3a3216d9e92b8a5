/** Doctor's section on other load balancers on this host, and on programs that use lbd's ports. Pure. */

import type { Config } from '../../config/types.ts';
import { migrationText } from '../../daemon/messages/migration-text.ts';
import type { StatusDocument } from '../../daemon/types.ts';
import { proxyName } from '../../features/common/ebpf-proxies.ts';
import type { AgentSettings } from '../../features/ebpf/agent-settings.ts';
import { ebpfProxyOf, hasCilium } from '../../iface/host/ebpf-proxy.ts';
import { ipvsProxyOf } from '../../iface/host/proxy-links.ts';
import type { ServedClasses } from '../../lib/compat.ts';
import { ebpfStatusText } from '../check/check-ebpf.ts';
import { portConflicts } from '../check/check-ports.ts';
import { COMPETITION_TEXT, competesWithLbd, variablesOf } from '../import/kube-vip-programs.ts';
import { flagsIn } from '../import/workloads.ts';
import { type Diagnosis, type Finding, finding } from './findings.ts';
import { KUBE_VIP, type Listener, type Program } from './processes.ts';

type Links = readonly { readonly name: string }[];
type KnownProgram = {
  readonly title: string;
  readonly matches: (program: Program) => boolean;
  /** True if this other program allocates and announces VIPs for Services, and so competes with lbd. */
  readonly servesServices: boolean;
};

const KNOWN_PROGRAMS: readonly KnownProgram[] = [
  {
    title: "MetalLB's speaker",
    matches: ({ name, command }) => name === 'speaker' && /^\S*\/speaker\b/.test(command),
    servesServices: true,
  },
  { title: 'PureLB', matches: ({ name }) => name === 'lbnodeagent', servesServices: true },
  {
    title: 'OpenELB',
    matches: ({ name }) => /^openelb-(?:speaker|manager)/.test(name),
    servesServices: true,
  },
  { title: 'keepalived', matches: ({ name }) => name === 'keepalived', servesServices: false },
  { title: 'ucarp', matches: ({ name }) => name === 'ucarp', servesServices: false },
];

/** Process names of routing daemons, which may advertise the routed VIPs on kube-lb0. */
const ROUTING_DAEMONS: ReadonlySet<string> = new Set(['bird', 'bird6', 'bgpd', 'gobgpd']);

export function hasRoutingDaemon(programs: readonly Program[]): boolean {
  return programs.some(({ name }) => ROUTING_DAEMONS.has(name));
}

/** Lists the other load balancers and the Service proxy. `kubeProxy` is kube-proxy's mode, if it reports one. During a migration, another one is expected. */
export function diagnoseOthers(
  programs: readonly Program[],
  links: Links,
  kubeProxy?: string,
  { migration, ebpf }: Pick<StatusDocument, 'migration' | 'ebpf'> = {},
  cilium?: Pick<AgentSettings, 'replacesKubeProxy'>,
  served: ServedClasses = { loadBalancerClass: undefined },
): Diagnosis {
  // A host may run one kube-vip for the control plane, and another for Services.
  const kubeVips = programs.filter(({ name }) => name === KUBE_VIP).map(withSettings);
  const isReplacingKubeVip = migration !== undefined && served.compat?.includes('kube-vip') === true;
  const kubeVipFindings = kubeVips
    .filter((kubeVip) => !isReplacingKubeVip && competesWithLbd(kubeVip, served))
    .map(({ pid }) => finding('warning', `kube-vip on this host (pid ${pid}) ${COMPETITION_TEXT}`));
  const isUnclear =
    !isReplacingKubeVip && kubeVips.some((each) => variablesOf(each).svc_enable === undefined);
  const runningKnown = KNOWN_PROGRAMS.flatMap((kind) => {
    const program = programs.find(kind.matches);
    return program === undefined ? [] : [{ ...kind, pid: program.pid }];
  });
  const findings = runningKnown
    .filter(({ servesServices }) => servesServices && migration === undefined)
    .map(({ title, pid }) =>
      finding(
        'warning',
        `${title} is also running on this host (pid ${pid}): both may serve the same Services; see docs/migrating.md`,
      ),
    );
  const otherVipManagers = runningKnown
    .filter(({ servesServices }) => !servesServices)
    .map(({ title }) => `${title} is also running`);
  const summary = [
    migration === undefined ? 'no other load balancer' : migrationText(migration),
    ...(kubeVips.length === 0
      ? []
      : [`kube-vip is also running${isUnclear ? ', and must not have svc_enable' : ''}`]),
    ...otherVipManagers,
    proxyText(programs, links, kubeProxy, cilium?.replacesKubeProxy),
    // An unavailable program is among the problems of the status, which doctor shows as findings.
    ...(ebpf === undefined || ebpf.state === 'unavailable' ? [] : [ebpfStatusText(ebpf)]),
  ];
  return { title: 'Others', summary: summary.join('; '), findings: [...findings, ...kubeVipFindings] };
}

/** Adds a program's variables and flags, in the form of a container's. */
function withSettings({ pid, command, environment = [] }: Program) {
  const variables = environment.map((entry) => {
    const [name = '', ...value] = entry.split('=');
    return [name, value.join('=')] as const;
  });
  return { pid, settings: new Map([...variables, ...flagsIn(command.split(' '))]) };
}

function proxyText(
  programs: readonly Program[],
  links: Links,
  mode: string | undefined,
  isReplacedByCilium: boolean | undefined,
): string {
  const kubeProxy = kubeProxyText(programs, links, mode);
  const proxy = ebpfProxyOf(links, isReplacedByCilium ?? kubeProxy === undefined);
  if (proxy !== undefined) return `${proxyName(proxy)} in place of kube-proxy`;
  if (kubeProxy === undefined) return 'no kube-proxy detected';
  return hasCilium(links) ? `${kubeProxy}, alongside Cilium` : kubeProxy;
}

function kubeProxyText(programs: readonly Program[], links: Links, mode?: string): string | undefined {
  if (mode !== undefined) return `kube-proxy in mode ${mode}`;
  const isRunning = programs.some(({ name }) => name === 'kube-proxy');
  return ipvsProxyOf(links) ?? (isRunning ? 'kube-proxy is running' : undefined);
}

/** Reports a port of lbd that another program listens on while lbd is down; undefined if all are free. */
export function portConflictFinding(
  config: Pick<Config, 'gossip' | 'metrics'>,
  listeners: readonly Listener[],
  ownerOf: (listener: Listener) => Program | undefined,
): Finding | undefined {
  const [conflict] = portConflicts(config, listeners, ownerOf);
  return conflict && finding('error', conflict.text, conflict.remedy);
}
