import { KubeProxies, type ProxyMode } from '../kube-proxy.ts';
import type { Minor } from '../kubernetes-programs.ts';
import type { Lab } from '../lab/lab.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { favoured } from '../lab/lab-process.ts';
import { CiliumNode } from './cilium/cilium-node.ts';
import { iptablesJumps, iptablesRules } from './kube-proxy-iptables.ts';

/**
 * Nodes with a pod each and rules as kube-proxy writes them, usually in its mode `nftables`: the first packet of a connection chooses a pod, and
 * conntrack keeps that choice. A packet in the middle of a connection that conntrack does not know looks like a first one, so it goes to any
 * pod, which resets the connection.
 */

/**
 * Echoes what it gets at port 8080, by TCP and UDP, and answers HTTP requests with the name of the host. The header `client` has the
 * address that it sees.
 */
const POD = `const name = require('node:os').hostname();
  const head = 'HTTP/1.1 200 OK\\r\\nconnection: close\\r\\ncontent-length: ' + name.length + '\\r\\nclient: ';
  const udp = require('node:dgram').createSocket('udp6');
  udp.on('message', (data, { port, address }) => udp.send(data, port, address)).bind(8080);
  require('node:net')
  .createServer({ noDelay: true }, (socket) => socket.on('error', () => {})
    .on('data', (data) => (data[0] === 71 ? socket.end(head + socket.remoteAddress + '\\r\\n\\r\\n' + name) : socket.write(data))))
  .listen({ port: 8080, host: '::', backlog: 1024 }, () => console.log('listening'))`;

/** Runs what is in a pod, in the network namespace that `prefix` enters. */
export async function startPodServer(host: LabHost, prefix: readonly string[] = []): Promise<void> {
  const server = await host.spawn([...prefix, ...favoured([process.execPath, '-e', POD])]);
  await server.waitForLine(/listening/);
}

/** By address. */
export type ServiceRules = {
  readonly nodePorts?: Readonly<Record<string, number>>;
  /** `loadBalancerSourceRanges`, one for each. */
  readonly sourceRanges?: Readonly<Record<string, string>>;
  /** With Cilium: the numbers of the nodes that have a pod. Default: all. */
  readonly podsOn?: Readonly<Record<string, readonly number[]>>;
};

export type Policy = 'Cluster' | 'Local';
type Family = 'v4' | 'v6';

export class Nodes {
  readonly #hosts: readonly LabHost[];
  #proxies: KubeProxies | undefined;
  #cilium: readonly CiliumNode[] | undefined;
  #hasIptables = false;

  private constructor(hosts: readonly LabHost[]) {
    this.#hosts = hosts;
  }

  /** Gives each host a pod, and routes to the pods of the others. With a mode, real kube-proxies write the rules. */
  static async start(
    hosts: readonly LabHost[],
    mode = process.env['KUBE_PROXY_MODE'] as ProxyMode | undefined,
    minor?: Minor,
  ): Promise<Nodes> {
    const nodes = new Nodes(hosts);
    await Promise.all(hosts.map((host, index) => nodes.#startPod(host, index + 1)));
    if (mode !== undefined) nodes.#proxies = await KubeProxies.start(hosts, mode, minor);
    return nodes;
  }

  /** The same with a stand-in for Cilium in place of kube-proxy. It has no NodePorts. */
  static async startWithCilium(hosts: readonly LabHost[]): Promise<Nodes> {
    const nodes = new Nodes(hosts);
    nodes.#cilium = await Promise.all(hosts.map((host) => CiliumNode.start(host)));
    await Promise.all(hosts.map((host, index) => nodes.#startPod(host, index + 1)));
    return nodes;
  }

  cilium(host: LabHost): CiliumNode {
    const node = this.#cilium?.find((each) => each.host === host);
    if (node === undefined) throw new Error(`${host.name} has no stand-in for Cilium`);
    return node;
  }

  /** Throws without real ones. */
  get proxies(): KubeProxies {
    if (this.#proxies === undefined) throw new Error('these nodes have no real kube-proxy');
    return this.#proxies;
  }

  /**
   * Writes the rules for these addresses of Services, each with port 80 of TCP and UDP, on all nodes. They replace those before.
   */
  async serve(addresses: Readonly<Record<string, Policy>>, more: ServiceRules = {}): Promise<void> {
    const all = Object.entries(addresses);
    if (this.#cilium !== undefined) {
      for (const [index, node] of this.#cilium.entries())
        await node.serve(
          all.map(([ip, policy]) => ({
            ip,
            pods:
              more.podsOn?.[ip]?.map((number) => podOf(ip, number)) ?? this.#podsOf(ip, policy, index + 1),
            localPod: podOf(ip, index + 1),
            sourceRange: more.sourceRanges?.[ip],
          })),
        );
      return;
    }
    if (this.#proxies !== undefined) {
      for (const [ip, policy] of all) {
        const pods = new Map(this.#hosts.map((host, index) => [host, podOf(ip, index + 1)]));
        const [nodePort, sourceRange] = [more.nodePorts?.[ip], more.sourceRanges?.[ip]];
        await this.#proxies.serve({ ip, policy, nodePort, sourceRange, pods });
      }
      return;
    }
    if (this.#hasIptables) await this.#restore(() => iptablesJumps('-D'));
    this.#hasIptables = false;
    await Promise.all(
      this.#hosts.map((host, index) => {
        const rules = (['v4', 'v6'] as const).map((family) => {
          const served = all.filter(([ip]) => ip.includes(':') === (family === 'v6'));
          return this.#table(family, index + 1, served, more);
        });
        return host.run(['nft', '-f', '-'], { stdin: rules.join('') });
      }),
    );
  }

  /** The same in the mode `iptables`. */
  async serveByIptables(addresses: Readonly<Record<string, Policy>>): Promise<void> {
    if (this.#proxies !== undefined) return this.serve(addresses);
    if (!this.#hasIptables) await this.serve({});
    const jumps = this.#hasIptables ? '' : iptablesJumps('-I');
    await this.#restore((own, family) => {
      const services = Object.entries(addresses).filter(([ip]) => ip.includes(':') === (family === 'v6'));
      const rules = iptablesRules(
        services.map(([ip, policy]) => ({ ip, policy, pods: this.#podsOf(ip, policy, own) })),
      );
      return rules + jumps;
    });
    this.#hasIptables = true;
  }

  async #restore(rulesOf: (own: number, family: Family) => string): Promise<void> {
    const commands = [
      ['v4', 'iptables-restore'],
      ['v6', 'ip6tables-restore'],
    ] as const;
    await Promise.all(
      this.#hosts.flatMap((host, index) =>
        commands.map(([family, command]) =>
          host.run([command, '--noflush'], { stdin: rulesOf(index + 1, family) }),
        ),
      ),
    );
  }

  /** The pods that the node with this number may choose. */
  #podsOf(ip: string, policy: Policy, own: number): readonly string[] {
    const numbers = policy === 'Local' ? [own] : this.#hosts.map((_, other) => other + 1);
    return numbers.map((number) => podOf(ip, number));
  }

  /**
   * What happens to connections when this host dies. Those that it serves end, also with pods elsewhere. Those that other hosts serve with its pod
   * hang until kube-proxy knows.
   */
  async connectionsOn(host: LabHost): Promise<{ readonly served: number; readonly hanging: number }> {
    let [served, hanging] = [0, 0];
    for (const each of this.#hosts) {
      const inPod = ['ip', 'netns', 'exec', `pod-${each.name}`];
      const { stdout } = await each.run([...inPod, 'ss', '-Htn', 'state', 'established', 'sport = :8080']);
      // With the policy Cluster, a pod elsewhere sees the host, which masquerades the client.
      for (const [, peer = ''] of stdout.matchAll(/\[(?:::ffff:)?([^\]]+)\]:\d+\s*$/gm)) {
        const via = this.#hosts.find(({ ip, ip6 }) => peer === ip || peer === ip6) ?? each;
        if (via === host) served += 1;
        else if (each === host) hanging += 1;
      }
    }
    return { served, hanging };
  }

  /** Resets the connections that the pods still have, so that `connectionsOn()` counts only later ones. */
  async resetConnections(): Promise<void> {
    for (const host of this.#hosts)
      await host.run(['ip', 'netns', 'exec', `pod-${host.name}`, 'ss', '-Ktn', 'state', 'established']);
  }

  async #startPod(host: LabHost, number: number): Promise<void> {
    const pod = `pod-${host.name}`;
    const files = '/proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding';
    await host.run(['sh', '-c', `for file in ${files}; do echo 1 >$file; done`]);
    await host.run(['ip', 'netns', 'add', pod]);
    const inside = (family: Family) => (family === 'v4' ? `10.244.${number}` : `fd24:${number}:`);
    const others = this.#hosts.flatMap((other, index) =>
      other === host
        ? []
        : [
            `route add 10.244.${index + 1}.0/24 via ${other.ip}`,
            `route add fd24:${index + 1}::/64 via ${other.ip6}`,
          ],
    );
    await host.ipBatch([
      `link add pod0 type veth peer name eth0 netns ${pod}`,
      'link set pod0 up',
      `addr add ${inside('v4')}.1/24 dev pod0`,
      `addr add ${inside('v6')}:1/64 dev pod0 nodad`,
      ...others,
    ]);
    const settings = [
      'link set lo up',
      'link set eth0 up',
      `addr add ${inside('v4')}.2/24 dev eth0`,
      `addr add ${inside('v6')}:2/64 dev eth0 nodad`,
      `route add default via ${inside('v4')}.1`,
      `route add default via ${inside('v6')}:1`,
    ];
    await host.run(['ip', '-n', pod, '-batch', '-'], { stdin: `${settings.join('\n')}\n` });
    await startPodServer(host, ['ip', 'netns', 'exec', pod]);
  }

  #table(
    family: Family,
    own: number,
    addresses: readonly (readonly [string, Policy])[],
    { nodePorts = {}, sourceRanges = {} }: ServiceRules,
  ): string {
    const [table, type] = family === 'v4' ? ['ip', 'ipv4_addr'] : ['ip6', 'ipv6_addr'];
    const chains = addresses.map(([ip, policy], index) => {
      const pods = this.#podsOf(ip, policy, own);
      const choice = pods.map((pod, at) => `${at} : ${pod} . 8080`).join(', ');
      const mark = policy === 'Cluster' ? 'meta mark set meta mark | 0x4000' : '';
      return `chain service-${index} {
        ${mark}
        meta l4proto tcp dnat ${table} to numgen random mod ${pods.length} map { ${choice} }
        meta l4proto udp dnat ${table} to numgen random mod ${pods.length} map { ${choice} }
      }`;
    });
    const services = addresses
      .flatMap(([ip], index) =>
        ['tcp', 'udp'].map((protocol) => `${ip} . ${protocol} . 80 : goto service-${index}`),
      )
      .join(', ');
    const ofNodes = addresses
      .flatMap(([ip], index) => {
        const port = nodePorts[ip];
        return port === undefined ? [] : [`tcp . ${port} : goto service-${index}`];
      })
      .join(', ');
    const checks = addresses.flatMap(([ip]) => {
      const range = sourceRanges[ip];
      return range === undefined ? [] : [`${table} daddr ${ip} ${table} saddr != ${range} drop`];
    });
    return `table ${table} kube-proxy
      delete table ${table} kube-proxy
      table ${table} kube-proxy {
        ${chains.join('\n')}
        map service-ips {
          type ${type} . inet_proto . inet_service : verdict
          ${services === '' ? '' : `elements = { ${services} }`}
        }
        map service-nodeports {
          type inet_proto . inet_service : verdict
          ${ofNodes === '' ? '' : `elements = { ${ofNodes} }`}
        }
        chain filter-prerouting-pre-dnat {
          type filter hook prerouting priority -110
          ${checks.join('\n')}
        }
        chain nat-prerouting {
          type nat hook prerouting priority dstnat
          ${table} daddr . meta l4proto . th dport vmap @service-ips
          fib daddr type local meta l4proto . th dport vmap @service-nodeports
        }
        chain nat-postrouting {
          type nat hook postrouting priority srcnat
          meta mark & 0x4000 != 0 meta mark set meta mark ^ 0x4000 masquerade fully-random
        }
      }
    `;
  }
}

/** The pod of a host, in the family of `ip`. */
export function podOf(ip: string, number: number): string {
  return ip.includes(':') ? `fd24:${number}::2` : `10.244.${number}.2`;
}

/** Creates an EndpointSlice with the pods that `Nodes.start(hosts)` has made, in the family of `ip`. */
export async function listPods(
  { api }: Lab,
  service: string,
  ip: string,
  hosts: readonly LabHost[],
): Promise<void> {
  await api.expect('POST', '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices', {
    apiVersion: 'discovery.k8s.io/v1',
    kind: 'EndpointSlice',
    metadata: { name: service, labels: { 'kubernetes.io/service-name': service } },
    addressType: ip.includes(':') ? 'IPv6' : 'IPv4',
    endpoints: hosts.map(({ name }, index) => ({ addresses: [podOf(ip, index + 1)], nodeName: name })),
    ports: [{ port: 8080 }],
  });
}
