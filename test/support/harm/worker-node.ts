import { randomUUID } from 'node:crypto';
import type { LabHost } from '../lab/lab-host.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import { labTimeMs } from '../lab/lab-time.ts';
import { addressOf } from '../lab/lab-topology.ts';
import { CiliumNode } from '../stand-ins/cilium/cilium-node.ts';
import { reportSync, startProxyProcess } from '../stand-ins/kube-proxy-process.ts';
import { POD_SLOTS, type Vip } from './traffic.ts';

/** What Kubernetes runs on one host of the fault matrix: stand-ins for kubelet, the CNI and kube-proxy or Cilium, and one pod. */

/** After a boot, lbd waits for cilium-health's port. */
const CILIUM_HEALTH = `require('node:http').createServer().listen(4240, () => console.log('listening'))`;

/** Answers by TCP and UDP with its node, and the client's address and port as it sees them. */
const POD = `const node = require('node:os').hostname();
  const udp = require('node:dgram').createSocket('udp4');
  udp.on('message', (_, { address, port }) => udp.send([node, address, port].join(' '), port, address, () => {})).bind(8080);
  require('node:net').createServer({ noDelay: true }, (socket) => socket.on('error', () => {})
    .on('data', () => socket.write([node, socket.remoteAddress, socket.remotePort].join(' ') + '\\n')))
  .listen({ port: 8080, host: '0.0.0.0', backlog: 1024 }, () => console.log('listening'))`;

/**
 * TCP retransmits every second and does not give up. With the usual backoff, the outcome would depend on whether a retransmission
 * happens to fall into a fault, and a live connection would stay silent for long after it.
 */
export const STEADY_TCP = ['sysctl', '-q', 'net.ipv4.tcp_rto_max_ms=1000', 'net.ipv4.tcp_retries2=255'];

export type Endpoint = { readonly node: string; readonly ip: string };

export class WorkerNode {
  readonly host: LabHost;
  /** The Node's InternalIP. */
  readonly ip: string;
  readonly podCidr: string;
  bootId = '';
  /** When kubelet last reached the API server. */
  heardAtMs = labTimeMs();
  /** Whether kubelet and kube-proxy talk to the API server. False until `start()`, and after a power loss. */
  isRunning = false;
  isOff = false;
  isProxyDead = false;
  /** Enters the pod's network namespace. */
  inPod: readonly string[] = [];
  /** The pod of kube-system, which shares the namespace and the server of the Services' pod. */
  readonly dnsIp: string;
  readonly #podNet: string;
  /** Counts the boots and the replacements of the pod. */
  #pods = 0;
  #proxy: LabProcess | undefined;
  #cilium: CiliumNode | undefined;
  /** The endpoints in kube-proxy's rules. */
  #proxied: readonly Endpoint[] | undefined;

  constructor(host: LabHost, number: number) {
    this.host = host;
    this.ip = addressOf(host.plan.nics.find(({ segment }) => segment === 'lan')?.addresses[0] ?? '');
    this.#podNet = `10.244.${number}`;
    this.podCidr = `${this.#podNet}.0/24`;
    this.dnsIp = `${this.#podNet}.53`;
  }

  /** As with most CNIs, the pod has another address after a reboot. */
  get podIp(): string {
    return `${this.#podNet}.${1 + this.#pods}`;
  }

  /** Gives the host a boot ID of its own. Call it before lbd starts. */
  async boot(): Promise<void> {
    this.isOff = false;
    this.bootId = randomUUID();
    this.#pods += 1;
    this.#proxied = undefined;
    await this.host.writeFile('/etc/boot-id', `${this.bootId}\n`);
    await this.host.run(['mount', '--bind', '/etc/boot-id', '/proc/sys/kernel/random/boot_id']);
  }

  /** Pings stand in for kubelet's requests, so that a fault of the network reaches Kubernetes as it would in a real cluster. */
  async start(others: readonly WorkerNode[], apiServerIp: string, hasCilium = false): Promise<void> {
    if (hasCilium) this.#cilium = await CiliumNode.start(this.host);
    await Promise.all([
      this.#startPod(others),
      hasCilium ? this.#serve([process.execPath, '-e', CILIUM_HEALTH]) : this.#startProxy(),
    ]);
    const kubelet = await this.host.spawn(['ping', '-n', '-i', '0.25', apiServerIp]);
    kubelet.onLine((line) => {
      if (this.isRunning && line.includes('bytes from')) this.heardAtMs = labTimeMs();
    });
    this.isRunning = true;
  }

  /** Its rules stay. */
  async killProxy(): Promise<void> {
    this.isProxyDead = true;
    await this.#proxy?.stop('SIGKILL');
  }

  /** Gives the pod a new address, and resolves with the function that removes the old one. */
  async replacePod(): Promise<() => Promise<unknown>> {
    const change = (verb: string, number: number) =>
      this.host.run([...this.inPod, 'ip', 'addr', verb, `${this.#podNet}.${number}/24`, 'dev', 'eth0']);
    const old = 1 + this.#pods;
    await change('add', old + 1);
    this.#pods += 1;
    return () => change('del', old);
  }

  hasSynced(endpoints: readonly Endpoint[]): boolean {
    return JSON.stringify(endpoints) === JSON.stringify(this.#proxied);
  }

  async sync(vips: readonly Vip[], endpoints: readonly Endpoint[], changedAtMs: number): Promise<void> {
    if (this.#cilium === undefined) await this.#syncKubeProxy(vips, endpoints, changedAtMs);
    else await this.#syncCilium(this.#cilium, vips, endpoints);
    this.#proxied = endpoints;
  }

  async #syncCilium(cilium: CiliumNode, vips: readonly Vip[], endpoints: readonly Endpoint[]): Promise<void> {
    await cilium.serve(
      vips.map((vip) => ({
        ip: vip.ip,
        pods: slotsOf(vip.policy, endpoints, this.host.name),
        localPod: this.podIp,
        selectsByPort: true,
      })),
    );
    // For lbd's test after a boot. Cilium translates the host's own connections in connect().
    const nodePorts = vips.map((_, index) => nodePortOf(index));
    await this.host.run(['nft', '-f', '-'], {
      stdin: `table ip socket-lb
        delete table ip socket-lb
        table ip socket-lb {
          chain output { type nat hook output priority -100; tcp dport { ${nodePorts} } dnat to ${this.podIp}:8080; }
        }`,
    });
  }

  /** Writes kube-proxy's rules. Like kube-proxy, it deletes the UDP flows to former endpoints, and leaves TCP connections alone. */
  async #syncKubeProxy(
    vips: readonly Vip[],
    endpoints: readonly Endpoint[],
    changedAtMs: number,
  ): Promise<void> {
    await this.host.run(['nft', '-f', '-'], { stdin: proxyRules(vips, endpoints, this.host.name) });
    for (const { ip } of this.#proxied ?? [])
      if (!endpoints.some((endpoint) => endpoint.ip === ip))
        // It exits with 1 if there was no such flow.
        await this.host.run(['sh', '-c', `conntrack -D -p udp --reply-src ${ip} || [ $? = 1 ]`]);
    await reportSync(this.host, changedAtMs, Date.now());
  }

  async #startPod(others: readonly WorkerNode[]): Promise<void> {
    const pod = `pod-${this.host.name}-${this.#pods}`;
    const inPod = ['ip', 'netns', 'exec', pod];
    this.inPod = inPod;
    await this.host.ipBatch([
      `netns add ${pod}`,
      `link add pod0 type veth peer name eth0 netns ${pod}`,
      'link set pod0 up',
      `addr add ${this.#podNet}.1/24 dev pod0`,
      ...others.map(({ podCidr, ip }) => `route add ${podCidr} via ${ip}`),
    ]);
    const settings = [
      'link set eth0 up',
      `addr add ${this.podIp}/24 dev eth0`,
      `addr add ${this.dnsIp}/32 dev eth0`,
      `route add default via ${this.#podNet}.1`,
    ];
    await this.host.run([...inPod, 'ip', '-batch', '-'], { stdin: `${settings.join('\n')}\n` });
    await this.host.run([...inPod, ...STEADY_TCP, 'net.ipv4.conf.eth0.promote_secondaries=1']);
    await this.#serve([...inPod, ...favoured([process.execPath, '-e', POD])]);
  }

  async #startProxy(): Promise<void> {
    this.#proxy = await startProxyProcess(this.host);
  }

  async #serve(argv: readonly string[]): Promise<void> {
    await (await this.host.spawn(argv)).waitForLine(/listening/);
  }
}

/** Of the Service of the VIP with this index. After a boot, lbd tests kube-proxy with it. */
export function nodePortOf(index: number): number {
  return 32_000 + index;
}

/** The pod for each source port modulo `POD_SLOTS`. Empty if this node has none to choose. */
function slotsOf(policy: Vip['policy'], endpoints: readonly Endpoint[], node: string): readonly string[] {
  const pods = endpoints.filter((endpoint) => policy === 'Cluster' || endpoint.node === node);
  return Array.from({ length: POD_SLOTS }, (_, at) => pods[at % pods.length]?.ip ?? []).flat();
}

/** As in kube-proxy's nftables mode, except that the source port selects the pod instead of a random number. */
function proxyRules(vips: readonly Vip[], endpoints: readonly Endpoint[], node: string): string {
  const [translated, dropped]: [string[], string[]] = [[], []];
  for (const [index, { ip, policy }] of vips.entries()) {
    const matches = [
      `ip daddr ${ip} meta l4proto { tcp, udp } th dport 80`,
      `fib daddr type local tcp dport ${nodePortOf(index)}`,
    ];
    const slots = slotsOf(policy, endpoints, node).map((pod, at) => `${at} : ${pod} . 8080`);
    const mark = policy === 'Cluster' ? 'meta mark set meta mark | 0x4000' : '';
    for (const match of matches)
      if (slots.length === 0) dropped.push(`ct state new ${match} drop`);
      else
        translated.push(
          `${match} ${mark} dnat ip to th sport & ${POD_SLOTS - 1} map { ${slots.join(', ')} }`,
        );
  }
  return `table ip kube-proxy
    delete table ip kube-proxy
    table ip kube-proxy {
      chain services {
        ${translated.join('\n')}
      }
      chain filter-input {
        type filter hook input priority -110
        ${dropped.join('\n')}
      }
      chain filter-forward {
        type filter hook forward priority -110
        ${dropped.join('\n')}
      }
      chain nat-prerouting { type nat hook prerouting priority -100; jump services; }
      chain nat-output { type nat hook output priority -100; jump services; }
      chain nat-postrouting {
        type nat hook postrouting priority srcnat
        meta mark & 0x4000 != 0 meta mark set meta mark ^ 0x4000 masquerade fully-random
      }
    }
  `;
}
