import assert from 'node:assert/strict';
import type { StatusDocument } from '../../src/daemon/types.ts';
import { Witness } from '../../test/support/bgp/bgp-witness.ts';
import { aliveMembers, Cluster } from '../../test/support/cluster.ts';
import { KubeProxies } from '../../test/support/kube-proxy.ts';
import type { LabHost } from '../../test/support/lab/lab-host.ts';
import { favoured } from '../../test/support/lab/lab-process.ts';
import { inPod } from '../../test/support/probe-lab.ts';
import { BEHIND_ROUTER } from '../../test/support/ring-lab.ts';
import { startFlannel, tunnelCommands, VXLAN_MTU } from '../../test/support/stand-ins/flannel.ts';
import { ServiceManager } from '../../test/support/stand-ins/service-manager.ts';
import { DEFAULT_TIMERS } from '../../test/support/timers.ts';
import { unixRequest } from '../../test/support/unix-http.ts';
import { waitFor } from '../../test/support/wait.ts';
import {
  createService,
  FAMILIES,
  OWNER,
  POD_PORT,
  POOL,
  podNetworkIp,
  podsOf,
  SERVICES,
  vipOf,
} from './services.ts';

/**
 * The lab of `ownership-forwarding`: a real API server and real kube-proxies, a VXLAN pod network, and a client behind an ECMP router with
 * BFD. No controller runs, so all pods stay ready, as they do for the first 50 s of any fault.
 */

/** So many that each of ten pods has clients with session affinity. */
const CLIENTS = 48;
export const CLIENT_IPS = Array.from({ length: CLIENTS }, (_, at) => [
  `10.77.1.${200 + at}`,
  `fd77:1::${200 + at}`,
]).flat();

const SOCKET = '/run/lbd/lbd.sock';

/** All pods of a node. Their IPs are the arguments. */
const PODS = `const answer = 'node=' + require('node:os').hostname() + '\\n';
  for (const ip of process.argv.slice(1)) {
    const udp = require('node:dgram').createSocket(ip.includes(':') ? 'udp6' : 'udp4');
    udp.on('message', (_, { port, address }) => udp.send(answer, port, address, () => {})).bind(${POD_PORT}, ip);
  }
  require('node:net').createServer((socket) => socket.on('error', () => {}).once('data', () => socket.end(answer)))
    .listen({ port: ${POD_PORT}, host: '::', backlog: 1024 }, () => console.log('listening'))`;

export class Site {
  readonly cluster: Cluster;
  readonly proxies: KubeProxies;
  readonly #router: Witness;
  readonly #daemons = new Map<LabHost, ServiceManager>();

  private constructor(cluster: Cluster, proxies: KubeProxies, router: Witness) {
    this.cluster = cluster;
    this.proxies = proxies;
    this.#router = router;
  }

  /** Starts everything but lbd. */
  static async start(hostCount: number): Promise<Site> {
    ServiceManager.build();
    const cluster = await Cluster.start({
      ...BEHIND_ROUTER,
      hosts: hostCount,
      pool: POOL,
      toml: '[bgp]\nasn = 64512\n[[bgp.peer]]\nasn = 64513\nbfd = true\n',
      gossip: 'drain_on_stop = true',
      timers: DEFAULT_TIMERS,
      apiServer: { isReal: true },
    });
    try {
      const { lab, hosts, client } = cluster;
      await client.ipBatch(CLIENT_IPS.map((ip) => `addr add ${ip} dev eth0 nodad`));
      await Promise.all(hosts.map((host) => startPods(host, cluster.others(host))));
      const proxies = await KubeProxies.start(hosts, 'nftables');
      await cluster.setReady(hosts, true);
      for (const service of SERVICES) await createService(lab.api, service, hosts);
      return new Site(cluster, proxies, await Witness.start('bird', lab.host('router')));
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  daemon(host: LabHost): ServiceManager {
    return this.#daemons.get(host) ?? assert.fail(`lbd does not run on ${host.name}`);
  }

  async startLbd(binary: string): Promise<void> {
    const { cluster } = this;
    await Promise.all(
      cluster.hosts.map(async (host) =>
        this.#daemons.set(host, await ServiceManager.start(cluster.lab, host, cluster.toml(host), binary)),
      ),
    );
  }

  /** Waits until `OWNER` has all layer 2 VIPs, and all hosts serve the others. */
  async untilPlaced(): Promise<void> {
    const { hosts } = this.cluster;
    for (const host of hosts) await this.#router.untilBfdIsUp(host);
    for (const service of SERVICES.filter(({ vip }) => vip === 'routed'))
      for (const family of FAMILIES) await this.#router.routes.until(vipOf(service, family, hosts), hosts);
    await waitFor(() => this.#placeLayer2Vips(), { describe: `the VIPs on ${OWNER}`, everyMs: 1_000 });
  }

  /** Removes lbd with all that it remembers, because it delays its reaction to a repeated fault. */
  async removeLbd(): Promise<void> {
    await Promise.all(
      [...this.#daemons.values()].map(async (daemon) => {
        await daemon.destroy();
        await daemon.cleanUp();
        await daemon.host.run(['sh', '-c', 'rm -rf /run/lbd/* /var/lib/lbd/* && conntrack -F']);
      }),
    );
    this.#daemons.clear();
    await this.#router.stop();
    await this.#router.startDaemon();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster.close();
  }

  /** A busy machine can move a VIP, which then stays away until a rebalance. */
  async #placeLayer2Vips(): Promise<true> {
    const { hosts, lab } = this.cluster;
    const socket = lab.host(OWNER).outside(SOCKET);
    const status: StatusDocument = JSON.parse((await unixRequest(socket, 'GET', '/v1/status')).text);
    assert.equal(aliveMembers(status).length, hosts.length);
    for (const service of SERVICES.filter(({ vip }) => vip !== 'routed'))
      for (const ip of FAMILIES.map((family) => vipOf(service, family, hosts))) {
        const { owner, otherActiveHosts } = status.election?.owners.find((vip) => vip.ip === ip) ?? {};
        if (owner !== undefined && owner !== OWNER) await this.cluster.rebalance(lab.host(owner));
        assert.equal(owner, OWNER, ip);
        if (service.vip === 'active-active') assert.equal(otherActiveHosts, hosts.length - 1, ip);
      }
    return true;
  }
}

function subnetsOf(host: LabHost): readonly [string, string] {
  return [`${podNetworkIp(host, 'IPv4', 0)}/24`, `${podNetworkIp(host, 'IPv6', 0)}/64`];
}

/** Shell commands that create the host's tunnels, and its routes through them. */
export function tunnelsOf(host: LabHost, others: readonly LabHost[]): readonly string[] {
  const peers = others.map((other) => ({ host: other, subnets: subnetsOf(other) }));
  return subnetsOf(host).flatMap((subnet) => tunnelCommands(host, subnet, peers));
}

async function startPods(host: LabHost, others: readonly LabHost[]): Promise<void> {
  const namespace = inPod(host).at(-1);
  const pods = FAMILIES.flatMap((family) => SERVICES.flatMap((service) => podsOf(service, host, family)));
  const gateways = FAMILIES.map((family) => podNetworkIp(host, family, 1));
  const setUp = (nic: string, ips: readonly string[]) => [
    `link set ${nic} mtu ${VXLAN_MTU - 20} up`,
    ...ips.map((ip) => `addr add dev ${nic} ${ip}/${ip.includes(':') ? '64 nodad' : '24'}`),
  ];
  await host.run(['sysctl', '-q', 'net.ipv6.conf.all.forwarding=1']);
  await host.ipBatch([
    `netns add ${namespace}`,
    `link add pod0 type veth peer name eth0 netns ${namespace}`,
    ...setUp('pod0', gateways),
  ]);
  const inside = [...setUp('eth0', pods), ...gateways.map((ip) => `route add default via ${ip}`)];
  await host.run([...inPod(host), 'ip', '-batch', '-'], { stdin: `${inside.join('\n')}\n` });
  await host.run(['sh', '-ec', tunnelsOf(host, others).join('\n')]);
  const [v4, v6] = subnetsOf(host);
  await startFlannel(host, 'iptables', {
    v4: { cluster: '10.244.0.0/16', node: v4 },
    v6: { cluster: 'fd24::/16', node: v6 },
  });
  const server = await host.spawn([...inPod(host), ...favoured([process.execPath, '-e', PODS, ...pods])]);
  await server.waitForLine(/listening/);
}
