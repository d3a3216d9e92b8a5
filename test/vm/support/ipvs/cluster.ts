import type { NewService } from '../../../support/lab/lab-api.ts';
import type { LabHost } from '../../../support/lab/lab-host.ts';
import { PATIENT_TIMERS } from '../../../support/timers.ts';
import { MachineLab } from '../machine-lab.ts';
import { buildRepository } from '../package.ts';
import { ADMIN_KUBECONFIG, configure, ROUTED } from '../story.ts';
import { IpvsNode } from './node.ts';
import { installPrograms } from './programs.ts';

/**
 * Three nodes with the real kube-proxy in IPVS mode, and a real API server outside the emulation. The nodes are namespaces of one
 * machine, so they share QEMU's translated code, and a clock that stands still for all of them when the test host is busy.
 */

export const CONFIG = `[[pool]]
name = "default"
addresses = ["10.77.0.200-10.77.0.220", "fd77::200-fd77::220"]

[[pool]]
name = "routed"
addresses = ["${ROUTED.prefix}"]

[firewall]
service_ports_only = true

[egress]
enabled = true

[gossip]
insecure = true
seeds = ["10.77.0.111", "10.77.0.112", "10.77.0.113"]
${PATIENT_TIMERS}
`;

/** kube-proxy's defaults, including `strictARP: false`, with these exceptions. */
const PROXY_CONFIG = {
  apiVersion: 'kubeproxy.config.k8s.io/v1alpha1',
  kind: 'KubeProxyConfiguration',
  mode: 'ipvs',
  clusterCIDR: '10.244.0.0/16,fd24::/16',
  clientConnection: { kubeconfig: '/etc/kube-proxy.kubeconfig' },
  // Only the machine's own namespace may change the limit.
  conntrack: { maxPerCore: 0 },
  // A sync runs a hundred programs, which is slow here. Without the periodic one, no sync can hide that a VIP has moved since the last.
  ipvs: { syncPeriod: '1h' },
};

/** The Service's ports, and those of `ipvs-pod`. */
export const PORTS = [
  { name: 'echo', port: 80, targetPort: 8080 },
  { name: 'who', port: 81, targetPort: 8081 },
];
export const UDP_PORT = { name: 'udp', port: 82, targetPort: 8082, protocol: 'UDP' };

export class IpvsCluster {
  readonly lab: MachineLab;
  readonly client: LabHost;
  readonly nodes: readonly [IpvsNode, IpvsNode, IpvsNode];

  private constructor(lab: MachineLab) {
    const machine = lab.machine();
    this.lab = lab;
    this.client = lab.client;
    this.nodes = [new IpvsNode(machine, 1), new IpvsNode(machine, 2), new IpvsNode(machine, 3)];
  }

  /** Resolves when the nodes are powered on, without lbd and kube-proxy. */
  static async start(): Promise<IpvsCluster> {
    const lab = await MachineLab.start({
      installed: await buildRepository('0.1.0'),
      apiServer: { isReal: true },
    });
    try {
      const cluster = new IpvsCluster(lab);
      await cluster.#prepare();
      return cluster;
    } catch (error) {
      await lab.close();
      throw error;
    }
  }

  /** Creates a Service with the pods of these nodes as its endpoints. */
  async createService(service: NewService, nodes: readonly IpvsNode[]): Promise<void> {
    const { api } = this.lab.lab;
    const { name, spec } = service;
    const families =
      spec?.['ipFamilyPolicy'] === undefined ? (['IPv4'] as const) : (['IPv4', 'IPv6'] as const);
    const labels = {
      'kubernetes.io/service-name': name,
      'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io',
    };
    for (const addressType of families)
      await api.expect('POST', '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices', {
        metadata: { name: `${name}-${addressType.toLowerCase()}`, labels },
        addressType,
        ports: [...PORTS, UDP_PORT].map(({ targetPort, ...port }) => ({ ...port, port: targetPort })),
        endpoints: nodes.map((node) => ({
          addresses: [node.podIps[addressType]],
          nodeName: node.name,
          conditions: { ready: true, serving: true },
        })),
      });
    await api.createService({ ...service, spec: { ports: PORTS, selector: { app: name }, ...spec } });
  }

  /** Opens a connection from the client. Resolves with the node of the pod that answers, and the source IP that the pod sees. */
  async ask(ip: string): Promise<{ readonly node: string; readonly source: string }> {
    const { stdout } = await this.client.run(['bash', '-c', `timeout 30 bash -c 'cat </dev/tcp/${ip}/81'`]);
    const [node = '', source = ''] = stdout.trim().split(' ');
    return { node, source };
  }

  /** Applies to each kube-proxy that starts afterwards. */
  async setScheduler(scheduler: string): Promise<void> {
    const config = { ...PROXY_CONFIG, ipvs: { ...PROXY_CONFIG.ipvs, scheduler } };
    await this.lab.machine().writeFile('/etc/kube-proxy.json', JSON.stringify(config));
  }

  async #prepare(): Promise<void> {
    const [machine, { lab }] = [this.lab.machine(), this.lab];
    await lab
      .host('server')
      .ipBatch(['addr add 10.77.0.1/24 dev eth0', 'addr add fd77::1/64 dev eth0 nodad']);
    await installPrograms(this.lab, machine);
    await configure(this.lab, machine, CONFIG);
    await this.setScheduler('rr');
    await machine.writeFile(
      '/etc/kube-proxy.kubeconfig',
      await lab.apiServer.host.readFile(ADMIN_KUBECONFIG),
    );
    await machine.run(
      `set -e
      modprobe --all ip_vs_rr nf_conntrack
      mkdir -p /var/lib/lbd
      ip link add lan up type bridge forward_delay 0 mcast_snooping 0
      ip addr flush dev eth0
      ip link set eth0 master lan`,
    );
    for (const node of this.nodes) {
      await node.power('on');
      await this.#register(node);
    }
  }

  /** What kubelet writes of a node and its pod. */
  async #register({ name, ip, ip6, podIps, podCidrs }: IpvsNode): Promise<void> {
    const { api } = this.lab.lab;
    await api.createReadyNode({ name, ips: [ip, ip6], podCidrs });
    const pods = '/api/v1/namespaces/default/pods';
    const spec = { nodeName: name, containers: [{ name: 'main', image: 'none' }] };
    await api.expect('POST', pods, { metadata: { name }, spec });
    const status = { phase: 'Running', podIPs: Object.values(podIps).map((podIp) => ({ ip: podIp })) };
    await api.expect('PATCH', `${pods}/${name}/status`, { status }, 'application/merge-patch+json');
  }
}
