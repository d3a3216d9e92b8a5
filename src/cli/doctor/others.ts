import { basename } from 'node:path';
import type { Config } from '../../config/types.ts';
import { proxyName } from '../../daemon/features/common/ebpf-proxies.ts';
import { ebpfProxyOf, hasCilium } from '../../iface/host/ebpf-proxy.ts';
import { ipvsProxyOf } from '../../iface/host/proxy-links.ts';
import { type Diagnosis, type Finding, finding } from './findings.ts';
import type { Listener, Program } from './processes.ts';

/** Doctor's section on other load balancers on this host, and on programs that use lbd's ports. Pure. */

type Kind = {
  readonly title: string;
  readonly isIt: (program: Program) => boolean;
  /** Whether the program also allocates and announces VIPs for Services. */
  readonly isRival: boolean;
};

const KINDS: readonly Kind[] = [
  {
    title: "MetalLB's speaker",
    isIt: ({ name, command }) => name === 'speaker' && /^\S*\/speaker\b/.test(command),
    isRival: true,
  },
  { title: 'PureLB', isIt: ({ name }) => name === 'lbnodeagent', isRival: true },
  { title: 'OpenELB', isIt: ({ name }) => /^openelb-(?:speaker|manager)/.test(name), isRival: true },
  { title: 'kube-vip', isIt: ({ name }) => name === 'kube-vip', isRival: false },
  { title: 'keepalived', isIt: ({ name }) => name === 'keepalived', isRival: false },
  { title: 'ucarp', isIt: ({ name }) => name === 'ucarp', isRival: false },
];

/** Process names of routing daemons, which may advertise the routed VIPs on kube-lb0. */
const ROUTING_DAEMONS: ReadonlySet<string> = new Set(['bird', 'bird6', 'bgpd', 'gobgpd']);

export function hasRoutingDaemon(programs: readonly Program[]): boolean {
  return programs.some(({ name }) => ROUTING_DAEMONS.has(name));
}

/** Lists the other load balancers and the Service proxy. `kubeProxy` is kube-proxy's mode, if it reports one. */
export function diagnoseOthers(
  programs: readonly Program[],
  links: readonly { readonly name: string }[],
  kubeProxy: string | undefined,
): Diagnosis {
  const found = KINDS.flatMap((kind) => {
    const program = programs.find(kind.isIt);
    return program === undefined ? [] : [{ ...kind, pid: program.pid }];
  });
  const findings = found
    .filter(({ isRival }) => isRival)
    .map(({ title, pid }) =>
      finding(
        'warning',
        `${title} is also running on this host (pid ${pid}): both may serve the same Services; see docs/migrating.md`,
      ),
    );
  const neighbours = found.filter(({ isRival }) => !isRival).map(({ title }) => `${title} is also running`);
  const summary = ['no other load balancer', ...neighbours, proxyText(programs, links, kubeProxy)];
  return { title: 'Others', summary: summary.join('; '), findings };
}

function proxyText(
  programs: readonly Program[],
  links: readonly { readonly name: string }[],
  mode: string | undefined,
): string {
  const kubeProxy = kubeProxyText(programs, links, mode);
  const proxy = ebpfProxyOf(links, kubeProxy === undefined);
  if (proxy !== undefined) return `${proxyName(proxy)} in place of kube-proxy`;
  if (kubeProxy === undefined) return 'no kube-proxy detected';
  return hasCilium(links) ? `${kubeProxy}, alongside Cilium` : kubeProxy;
}

function kubeProxyText(
  programs: readonly Program[],
  links: readonly { readonly name: string }[],
  mode: string | undefined,
): string | undefined {
  if (mode !== undefined) return `kube-proxy in mode ${mode}`;
  const isRunning = programs.some(({ name }) => name === 'kube-proxy');
  return ipvsProxyOf(links) ?? (isRunning ? 'kube-proxy is running' : undefined);
}

/** Reports a port of lbd that another program listens on while lbd is down; undefined if all are free. */
export function portObstacle(
  { gossip, metrics }: Pick<Config, 'gossip' | 'metrics'>,
  open: readonly Listener[],
  ownerOf: (listener: Listener) => Program | undefined,
): Finding | undefined {
  const wanted = [
    ...(gossip === undefined
      ? []
      : [
          { protocol: 'UDP', port: gossip.port, key: '[gossip] port' },
          { protocol: 'TCP', port: gossip.port, key: '[gossip] port' },
        ]),
    ...(metrics.listen === undefined
      ? []
      : [{ protocol: 'TCP', port: metrics.listen.port, key: '[metrics] listen' }]),
  ];
  for (const { protocol, port, key } of wanted) {
    const taken = open.find((each) => each.protocol === protocol && each.port === port);
    if (taken === undefined) continue;
    const owner = ownerOf(taken);
    const who = owner === undefined ? 'another program' : `${fileName(owner)} (pid ${owner.pid})`;
    const remedy = `stop it, or change ${key}`;
    return finding('error', `${who} is using ${protocol} port ${port}`, remedy);
  }
  return undefined;
}

/** The name of the program's executable. Some programs, such as Node, give their threads other names. */
function fileName({ name, command }: Program): string {
  return basename(command.split(' ')[0] ?? '') || name;
}
