import assert from 'node:assert/strict';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { ROUTER_SYSCTLS, Witness } from '../bgp/bgp-witness.ts';
import { aliveMembers, Cluster } from '../cluster.ts';
import type { LabHost } from '../lab/lab-host.ts';
import type { DropOptions } from '../lab/lab-segment.ts';
import { type Repair, refuseInPods } from '../node-faults.ts';
import { ProbeCounter, probeWarningsIn } from '../probe-counter.ts';
import { confinedBinary } from '../stand-ins/cilium/helper-socket.ts';
import { ServiceManager } from '../stand-ins/service-manager.ts';
import { unixRequest } from '../unix-http.ts';
import { VipNetworkLab } from '../vip-network-lab.ts';
import { sleep, waitFor } from '../wait.ts';
import { ROUTED_SUBNET, type Setup, SUBNETS, tomlOf, vipsOf } from './configuration.ts';
import { ControlPlane } from './control-plane.ts';
import { type Network, ROLES, type Topology } from './matrix.ts';
import type { Vip } from './traffic.ts';
import type { Probing } from './verdict.ts';
import { nodePortOf, STEADY_TCP, WorkerNode } from './worker-node.ts';

/** Three nodes with lbd in one topology of the fault matrix, and the actions that faults are made of. */

/** After a boot, lbd starts this long before kubelet, kube-proxy and the pod. */
const KUBELET_DELAY_MS = 2_000;
const UPTIME_S = 10;
const POLL_MS = 250;
const SOCKET = '/run/lbd/lbd.sock';

/**
 * The router hashes the 5-tuple with a fixed seed. Policy 1 would take the hash of the sender's socket from the veth, which
 * changes with each retransmission.
 */
const ECMP = {
  ...ROUTER_SYSCTLS,
  'net.ipv4.fib_multipath_hash_policy': '3',
  'net.ipv4.fib_multipath_hash_fields': '0x37',
  'net.ipv4.fib_multipath_hash_seed': '1',
};

async function startCluster({ nics, wire }: Topology): Promise<Cluster> {
  if (wire !== undefined) return (await VipNetworkLab.start({ hosts: 3, wire })).cluster;
  return await Cluster.start({
    hosts: 3,
    others: ['router'],
    segments: { lan: {}, public: {} },
    nics: Object.fromEntries(nics.map((segment, index) => [`eth${index}`, { segment }])),
  });
}

export class HarmLab {
  readonly topology: Topology;
  readonly vips: readonly Vip[];
  readonly client: LabHost;
  /** The host that every fault hits. */
  readonly victim: LabHost;
  /** The other end of a fault between two hosts, and the host with the silent fault of a pair. */
  readonly peer: LabHost;
  readonly #setup: Setup;
  readonly #cluster: Cluster;
  readonly #nodes: readonly WorkerNode[];
  readonly #victimNode: WorkerNode;
  readonly #peerNode: WorkerNode;
  readonly #controlPlane: ControlPlane;
  readonly #daemons = new Map<LabHost, ServiceManager>();
  /** Including those that have stopped. */
  readonly #allDaemons: ServiceManager[] = [];
  readonly #probes = new ProbeCounter();
  #router: Witness | undefined;

  private constructor(cluster: Cluster, setup: Setup) {
    this.topology = setup.topology;
    this.vips = vipsOf(setup.topology);
    this.client = cluster.client;
    this.victim = cluster.lab.host('h1');
    this.peer = cluster.lab.host('h2');
    this.#setup = setup;
    this.#cluster = cluster;
    this.#victimNode = new WorkerNode(this.victim, 1);
    this.#peerNode = new WorkerNode(this.peer, 2);
    this.#nodes = [this.#victimNode, this.#peerNode, new WorkerNode(cluster.lab.host('h3'), 3)];
    this.#controlPlane = new ControlPlane(cluster.lab, this.#nodes, this.vips, setup.timing.graceMs);
  }

  /** Resolves when every VIP is where its role says. Call `ServiceManager.build()` first. */
  static async start(setup: Setup): Promise<HarmLab> {
    const cluster = await startCluster(setup.topology);
    try {
      const lab = new HarmLab(cluster, setup);
      await lab.#start();
      return lab;
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  /** The victim's NICs on these networks are silent, but keep their carrier. */
  async disconnect(networks: readonly Network[] = this.topology.nics): Promise<Repair> {
    const segments = networks.map((network) => this.#cluster.lab.segment(network));
    await Promise.all(segments.map((segment) => segment.disconnect(this.victim)));
    return () => Promise.all(segments.map((segment) => segment.connect(this.victim)));
  }

  /** Drops frames in the first network with VIPs. */
  async drop(...rules: readonly DropOptions[]): Promise<Repair> {
    const segment = this.#cluster.lab.segment(this.topology.vips[0]);
    const faults = await Promise.all(rules.map((rule) => segment.drop(rule)));
    return () => Promise.all(faults.map((fault) => fault.remove()));
  }

  async pullCable(network: Network): Promise<Repair> {
    const segment = this.#cluster.lab.segment(network);
    await segment.carrierDown(this.victim);
    return () => segment.carrierUp(this.victim);
  }

  /** For lbd, kubelet and kube-proxy alike. */
  async blockApiServer(): Promise<Repair> {
    const { lab } = this.#cluster;
    const match = `ip daddr ${lab.apiServer.host.ip}`;
    return (await lab.segment('lan').drop({ from: this.victim, match })).remove;
  }

  async deletePodRoutes(): Promise<Repair> {
    const others = this.#nodes.filter((node) => node !== this.#victimNode);
    const change = (verb: string) =>
      this.victim.ipBatch(others.map(({ podCidr, ip }) => `route ${verb} ${podCidr} via ${ip}`));
    await change('del');
    return () => change('add');
  }

  async deleteNode(): Promise<Repair> {
    await this.#controlPlane.deleteNode(this.#victimNode);
    return () => this.#controlPlane.register(this.#victimNode);
  }

  async stopLbd(): Promise<Repair> {
    await this.#probes.read([this.victim]);
    await this.#daemons.get(this.victim)?.stop();
    return () => this.#startLbd(this.victim);
  }

  async restartLbd(how: 'restart' | 'kill'): Promise<undefined> {
    await this.#probes.read([this.victim]);
    await this.#daemons.get(this.victim)?.restart(how);
  }

  async powerOff(): Promise<Repair> {
    const node = this.#victimNode;
    await this.#probes.read([this.victim]);
    // Otherwise the kernel would still close the connections of the killed pod.
    await Promise.all(this.topology.nics.map((network) => this.pullCable(network)));
    await this.#controlPlane.between(() => {
      node.isRunning = false;
      node.isOff = true;
      return this.victim.powerOff();
    });
    return async () => {
      await this.victim.powerOn();
      await node.boot();
      await this.#startLbd(this.victim, UPTIME_S);
      await sleep(KUBELET_DELAY_MS);
      await this.#startNode(node);
    };
  }

  /** Runs a command of lbctl. */
  async control(command: 'drain' | 'undrain' | 'rebalance', host: LabHost): Promise<void> {
    const { code, text } = await unixRequest(host.outside(SOCKET), 'POST', `/v1/${command}`);
    assert.ok(code < 400, `${command} on ${host.name}: ${text}`);
  }

  /** Drains the peer, and waits until it has no VIP. */
  async emptyPeer(): Promise<void> {
    await this.control('drain', this.peer);
    const isEmpty = async () => {
      const { stdout } = await this.peer.run(['ip', '-oneline', 'addr']);
      return !this.vips.some(({ ip }) => stdout.includes(` ${ip}/`));
    };
    await waitFor(isEmpty, { describe: 'the VIPs to leave the peer' });
  }

  /** A cordon moves only the VIPs of Services without UDP ports. */
  async cordon(): Promise<void> {
    await this.#controlPlane.removeUdpPorts();
    await this.#controlPlane.cordon(this.#victimNode);
  }

  /** The host keeps its routes, and its pod stays ready. */
  dropTunnel(host: LabHost): Promise<Repair> {
    const match = 'ip daddr 10.244.0.0/16';
    return this.drop({ from: host, match }, { to: host, match });
  }

  refuseInPod(): Promise<Repair> {
    return refuseInPods(this.victim, this.#victimNode.inPod);
  }

  killPeerProxy(): Promise<void> {
    return this.#controlPlane.between(() => this.#peerNode.killProxy());
  }

  /** As when their certificates have expired, kubelet and kube-proxy lose the API server, and lbd does not. kube-proxy stays healthy. */
  async makePeerNotReady(): Promise<void> {
    this.#peerNode.isRunning = false;
    this.#peerNode.heardAtMs = Number.NEGATIVE_INFINITY;
    await this.#controlPlane.settled();
  }

  /** A rolling update, after which stale rules lead nowhere. */
  async replacePods(): Promise<void> {
    const running = this.#nodes.filter(({ isRunning }) => isRunning);
    const removals = await Promise.all(running.map((node) => node.replacePod()));
    await this.#controlPlane.settled();
    await Promise.all(removals.map((remove) => remove()));
  }

  /** Whether the peer's own rules and routes lead to a pod on another node. The source port selects that pod. */
  async canPeerForward(): Promise<boolean> {
    const connect = `require('node:net').connect({ host: '${this.peer.ip}', port: ${nodePortOf(0)}, localPort: 3002, timeout: 2000 })
      .on('connect', function () { this.resetAndDestroy(); }).on('timeout', () => process.exit(1))`;
    return (await this.peer.run([process.execPath, '-e', connect], { mayFail: true })).code === 0;
  }

  /** Waits until Kubernetes and gossip have all nodes, each layer 2 VIP has one owner, and routed VIPs have failed back. */
  async recovered(): Promise<void> {
    await this.#controlPlane.settled();
    await this.#untilAllHosts('all members to be alive', (status) => aliveMembers(status).length === 3);
    if (this.topology.hasCilium && this.#setup.arm.usesEbpf)
      await this.#untilAllHosts('the eBPF program', ({ ebpf }) => ebpf?.state === 'attached');
    if (this.#router !== undefined) await this.#untilRoutesAreBack(this.#router);
    else for (const { ip } of this.vips) await this.#cluster.ownerOf(ip);
  }

  /** What the Service probe has done so far. A warning is a false alarm unless it is about `broken`. */
  async probing(broken: LabHost | undefined): Promise<Probing> {
    await this.#probes.read(this.#nodes.flatMap((node) => (node.isOff ? [] : node.host)));
    const falseAlarms = this.#allDaemons
      .flatMap(({ logs, host }) => probeWarningsIn(logs, host.name))
      .filter(({ member }) => member !== broken?.name)
      .map(({ service, ip, member }) => `false alarm: ${service} at ${ip} through ${member}`);
    return { sent: this.#probes.sent, falseAlarms };
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cluster.close();
  }

  async #start(): Promise<void> {
    const { lab, hosts } = this.#cluster;
    await this.client.run(STEADY_TCP);
    // The client is also the gateway of the second network.
    const publicNic = this.topology.nics.indexOf('public');
    if (publicNic >= 0) await this.client.ipBatch([`addr add ${SUBNETS.public}.1/24 dev eth${publicNic}`]);
    if (this.topology.isRouted) await this.#startRouter(lab.host('router'));
    await Promise.all(this.#nodes.map((node) => node.boot().then(() => this.#startNode(node))));
    await this.#controlPlane.start();
    await Promise.all(hosts.map((host) => this.#startLbd(host)));
    await this.recovered();
    if (!this.topology.isRouted) await this.#untilRolesAreAssigned();
  }

  async #startRouter(router: LabHost): Promise<void> {
    await router.run(['sysctl', '-q', ...Object.entries(ECMP).map((setting) => setting.join('='))]);
    this.#router = await Witness.start('bird', router);
    await this.client.ipBatch([`route add ${ROUTED_SUBNET}.0/24 via ${router.ip}`]);
  }

  #startNode(node: WorkerNode): Promise<void> {
    const others = this.#nodes.filter((other) => other !== node);
    return node.start(others, this.#cluster.lab.apiServer.host.ip, this.topology.hasCilium);
  }

  async #startLbd(host: LabHost, uptimeS?: number): Promise<void> {
    const { lab } = this.#cluster;
    const seeds = this.#cluster.others(host).map(({ ip }) => ip);
    const toml = tomlOf(this.#setup, seeds, lab.host('router').ip);
    const binary = this.topology.hasCilium && (await confinedBinary(host));
    const daemon = await ServiceManager.start(lab, host, toml, binary, uptimeS);
    this.#daemons.set(host, daemon);
    this.#allDaemons.push(daemon);
  }

  async #untilRoutesAreBack(router: Witness): Promise<void> {
    const { lab, hosts } = this.#cluster;
    for (const host of hosts) await router.untilBfdIsUp(host);
    const wanted = this.vips.map(({ ip, role }) => {
      const advertisers =
        this.#setup.arm.prefersNodes && !this.topology.hasRing ? ROLES[role].slice(0, 1) : ROLES[role];
      return `${ip} via ${advertisers.map((name) => lab.host(name).ip).sort()}`;
    });
    const probe = () => {
      assert.deepEqual(
        this.vips.map(({ ip }) => `${ip} via ${router.routes.hops(ip)}`),
        wanted,
      );
      return true;
    };
    await waitFor(probe, { describe: 'the planned next hops of all VIPs' });
  }

  #untilRolesAreAssigned(): Promise<void> {
    return this.#untilAllHosts('the planned owner and standby of each VIP', ({ election }) =>
      this.vips.every(({ ip, role }) => {
        const [owner, standby] = ROLES[role];
        return election?.owners.some((vip) => vip.ip === ip && vip.owner === owner && vip.heir === standby);
      }),
    );
  }

  async #untilAllHosts(describe: string, isTrue: (status: StatusDocument) => boolean): Promise<void> {
    for (const host of this.#cluster.hosts) {
      const probe = async () => {
        const { text } = await unixRequest(host.outside(SOCKET), 'GET', '/v1/status');
        const status: StatusDocument = JSON.parse(text);
        if (isTrue(status)) return true;
        throw new Error(JSON.stringify([status.problems, status.election?.owners]));
      };
      await waitFor(probe, { describe: `${describe} on ${host.name}`, everyMs: POLL_MS });
    }
  }
}
