import type { IpFamily } from '../../src/kube/types.ts';
import { hasChange } from './kubernetes-changes.ts';
import { kubernetesProgram, type Minor, NEWEST_MINOR } from './kubernetes-programs.ts';
import type { LabHost } from './lab/lab-host.ts';
import type { LabProcess } from './lab/lab-process.ts';
import { waitFor } from './wait.ts';

/** Real kube-proxies on hosts of a lab. They need a real API server, because they watch more than the stand-in has. */

export type ProxyMode = 'nftables' | 'iptables';

export type ServedAddress = {
  readonly ip: string;
  readonly policy: 'Cluster' | 'Local';
  readonly nodePort: number | undefined;
  readonly sourceRange: string | undefined;
  /** The address of the pod on each host that has one. */
  readonly pods: ReadonlyMap<LabHost, string>;
};

/** Where `LabApiServer` writes it, on the file system that all hosts share. */
const KUBECONFIG = '/run/lab/apiserver/admin.kubeconfig';
const CONFIGURATION = '/etc/kube-proxy.yaml';
const PODS = '10.244.0.0/16,fd24::/16';
const LIST_RULES = 'nft list ruleset; iptables-save; ip6tables-save';

type Port = { readonly name?: string; readonly protocol: string };

type Item = {
  readonly addressType?: string;
  readonly spec?: { readonly ports?: readonly Port[] };
  readonly metadata: { readonly name: string; readonly labels?: Readonly<Record<string, string>> };
  readonly endpoints?: readonly { readonly nodeName?: string; readonly conditions?: unknown }[];
  readonly status?: { readonly loadBalancer?: { readonly ingress?: readonly { readonly ip?: string }[] } };
};

export class KubeProxies {
  readonly #hosts: readonly LabHost[];
  readonly #minor: Minor;
  readonly #running = new Map<LabHost, LabProcess>();
  #barriers = 0;

  private constructor(hosts: readonly LabHost[], minor: Minor) {
    this.#hosts = hosts;
    this.#minor = minor;
  }

  /** Also creates the Nodes that are missing. */
  static async start(hosts: readonly LabHost[], mode: ProxyMode, minor = NEWEST_MINOR): Promise<KubeProxies> {
    const proxies = new KubeProxies(hosts, minor);
    for (const { name, ip, ip6 } of hosts) {
      const node = { apiVersion: 'v1', kind: 'Node', metadata: { name } };
      await proxies.#kubectl(['create', '-f', '-'], node, true);
      const addresses = [ip, ip6].map((address) => ({ type: 'InternalIP', address }));
      await proxies.#patch('node', name, { status: { addresses } }, '--subresource=status');
    }
    await Promise.all(hosts.map((host) => proxies.start(host, mode)));
    return proxies;
  }

  /** Resolves when it has written its rules. */
  async start(host: LabHost, mode: ProxyMode): Promise<void> {
    const configuration = {
      apiVersion: 'kubeproxy.config.k8s.io/v1alpha1',
      kind: 'KubeProxyConfiguration',
      mode,
      clusterCIDR: PODS,
      hostnameOverride: host.name,
      // Only the machine's own namespace may change the limit.
      conntrack: { maxPerCore: 0 },
      clientConnection: { kubeconfig: KUBECONFIG },
    };
    await host.writeFile(CONFIGURATION, JSON.stringify(configuration));
    const proxy = await host.spawn([kubernetesProgram('kube-proxy', this.#minor), '--config', CONFIGURATION]);
    this.#running.set(host, proxy);
    const wrote = async () => {
      if (proxy.exited !== undefined) throw new Error(`kube-proxy on ${host.name} ended:\n${proxy.stderr}`);
      return (await wroteRules(host, 'IPv4')) && (await wroteRules(host, 'IPv6'));
    };
    await waitFor(wrote, {
      describe: `the rules of kube-proxy on ${host.name}`,
      everyMs: 200,
    });
  }

  /** Its rules stay. */
  async kill(host: LabHost): Promise<void> {
    await this.#running.get(host)?.stop('SIGKILL');
  }

  /** In another mode, it removes its former rules. */
  async restart(host: LabHost, mode: ProxyMode): Promise<void> {
    await this.kill(host);
    await this.start(host, mode);
  }

  /** Gives the Service with this address its pods, and resolves when all hosts have the rules. */
  async serve({ ip, policy, nodePort, sourceRange, pods }: ServedAddress): Promise<void> {
    const family = ip.includes(':') ? 'IPv6' : 'IPv4';
    const { items }: { readonly items: readonly Item[] } = JSON.parse(
      await this.#kubectl(['get', 'services,endpointslices', '--output=json']),
    );
    const services = items.filter((item) =>
      item.status?.loadBalancer?.ingress?.some((ingress) => ingress.ip === ip),
    );
    for (const { metadata, spec } of services) {
      const { name } = metadata;
      const port = { port: 80, targetPort: 8080 };
      const tcp = { ...port, name: 'tcp', protocol: 'TCP', nodePort };
      const udp = hasChange(this.#minor, 'mixedProtocols') ? [{ ...port, name: 'udp', protocol: 'UDP' }] : [];
      // Services that share an address have different ports.
      const ports = services.length === 1 ? [tcp, ...udp] : (spec?.ports ?? []);
      const slice = items.find(
        (item) =>
          item.addressType === family && item.metadata.labels?.['kubernetes.io/service-name'] === name,
      );
      await this.#kubectl(['apply', '-f', '-'], sliceOf(name, family, ports, pods, slice));
      const loadBalancerSourceRanges = sourceRange === undefined ? undefined : [`${sourceRange}/32`];
      const change = { externalTrafficPolicy: policy, loadBalancerSourceRanges, ports };
      await this.#patch('service', name, { spec: change });
    }
    await this.#awaitSync(family);
  }

  /**
   * Waits until all hosts have applied the changes so far, by waiting for the rules of a Service that is created after them.
   * kube-proxy's metrics cannot show this: a sync that ends after a change may have begun before it.
   */
  async #awaitSync(family: IpFamily): Promise<void> {
    this.#barriers += 1;
    const name = `barrier-${this.#barriers}`;
    const pod = family === 'IPv4' ? `10.244.255.${this.#barriers % 256}` : `fd24:ff::${this.#barriers}`;
    const ports = [{ port: 80, protocol: 'TCP' }];
    const service = {
      apiVersion: 'v1',
      kind: 'Service',
      metadata: { name },
      spec: { ports, ipFamilies: [family] },
    };
    const slice = {
      ...sliceOf(name, family, ports, new Map(), undefined),
      endpoints: [{ addresses: [pod] }],
    };
    const barrier = { apiVersion: 'v1', kind: 'List', items: [service, slice] };
    // In nftables mode, kube-proxy 1.36 has the pods in a map, where nft prints address and port as a concatenation.
    const targets = [family === 'IPv4' ? `${pod}:8080` : `[${pod}]:8080`, `${pod} . 8080`];
    const hasRule = async (host: LabHost) => {
      const { stdout } = await host.run(['sh', '-c', LIST_RULES], { mayFail: true });
      return targets.some((target) => stdout.includes(target));
    };
    await this.#kubectl(['create', '-f', '-'], barrier);
    for (const host of this.#hosts)
      await waitFor(() => hasRule(host), {
        describe: `the rules of kube-proxy on ${host.name}`,
        everyMs: 200,
      });
    await this.#kubectl(['delete', '--wait=false', '-f', '-'], barrier);
  }

  #patch(kind: string, name: string, patch: unknown, ...more: readonly string[]): Promise<string> {
    return this.#kubectl(['patch', kind, name, '--type=merge', `--patch=${JSON.stringify(patch)}`, ...more]);
  }

  async #kubectl(args: readonly string[], input?: unknown, mayFail = false): Promise<string> {
    const [host] = this.#hosts;
    if (host === undefined) return '';
    const stdin = JSON.stringify(input) ?? '';
    const { stdout } = await host.run(['kubectl', '--kubeconfig', KUBECONFIG, ...args], { stdin, mayFail });
    return stdout;
  }
}

/** As the controller of EndpointSlices writes it. Endpoints that are there keep their hosts and conditions. */
function sliceOf(
  service: string,
  addressType: string,
  ports: readonly Port[],
  pods: ReadonlyMap<LabHost, string>,
  existing: Item | undefined,
) {
  const labels = {
    'kubernetes.io/service-name': service,
    'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io',
  };
  const ready = { ready: true, serving: true, terminating: false };
  const conditionsOf = (host: string) =>
    existing === undefined
      ? ready
      : existing.endpoints?.find(({ nodeName }) => nodeName === host)?.conditions;
  return {
    apiVersion: 'discovery.k8s.io/v1',
    kind: 'EndpointSlice',
    metadata: { name: existing?.metadata.name ?? `${service}-${addressType.toLowerCase()}`, labels },
    addressType,
    ports: ports.map(({ name = '', protocol }) => ({ name, protocol, port: 8080 })),
    endpoints: [...pods].flatMap(([{ name: nodeName }, ip]) => {
      const conditions = conditionsOf(nodeName);
      return conditions === undefined ? [] : [{ addresses: [ip], nodeName, conditions }];
    }),
  };
}

/** Whether kube-proxy has written its first rules for the family. Older versions have one metric for both families. */
async function wroteRules(host: LabHost, family: IpFamily): Promise<boolean> {
  const { stdout } = await host.run(['curl', '-s', 'http://127.0.0.1:10249/metrics'], { mayFail: true });
  const metric = `kubeproxy_sync_proxy_rules_last_timestamp_seconds(?:\\{ip_family="${family}"\\})?`;
  return Number(new RegExp(`^${metric} (\\S+)$`, 'm').exec(stdout)?.[1]) > 0;
}
