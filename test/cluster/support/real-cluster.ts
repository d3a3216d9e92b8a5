import { join } from 'node:path';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { RunOptions } from '../../support/lab/lab-process.ts';
import { ANTI_SPOOFING, DMZ, STRICT_FORWARDING } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';
import { type Cache, filledCache } from './cache.ts';
import { Cgroups } from './cgroups.ts';
import { initConfiguration, joinConfiguration, type KubeadmOptions } from './kubeadm.ts';
import { CLUSTER_TIMEOUT_MS, Node } from './node.ts';
import { nodeFiles } from './node-files.ts';
import { podNetworkFiles } from './pod-network.ts';

/**
 * Three nodes with systemd, containerd, kubelet, kube-proxy and a CNI, in a lab. The LAN has the addresses of the manual.
 *
 *   node1 .11   node2 .12   node3 .13   client .15          lan: 10.0.0.0/24, fd00:10::/64
 *                      router .1                            the gateway, with the image registry
 *                      remote .16                           outside: 192.0.2.0/24, 2001:db8:9::/64
 *
 * With `hasSpare`, node4 (.17) is cabled but has no system until `addNode()`.
 *
 * With `hasDmz`, eth1 of each node is on the VIP network of `VipNetworkLab`, where only the router has an address. The nodes and the
 * router then filter strictly by reverse path.
 */

const NAMES = ['node1', 'node2', 'node3'] as const;
const SPARE = 'node4';
const GATEWAY = '10.0.0.1';
export const REGISTRY_ADDRESS = `${GATEWAY}:5000`;
const REGISTRY = join(import.meta.dirname, 'registry-program.ts');
const KUBECONFIG = '/etc/kubernetes/admin.conf';
const JOURNAL_LINES = 150;

export class RealCluster {
  readonly lab: Lab;
  readonly client: LabHost;
  readonly router: LabHost;
  readonly remote: LabHost;
  readonly #cache: Cache;
  readonly #cgroups = new Cgroups();
  readonly #nodes: Node[] = [];
  #closed: Promise<void> | undefined;

  private constructor(lab: Lab, cache: Cache) {
    this.lab = lab;
    this.client = lab.host('client');
    this.router = lab.host('router');
    this.remote = lab.host('remote');
    this.#cache = cache;
  }

  /** Boots the nodes. They have neither Kubernetes nor lbd yet. */
  static async boot({ hasDmz = false, hasSpare = false } = {}): Promise<RealCluster> {
    const cache = filledCache();
    const nics = { eth0: {}, ...(hasDmz && { eth1: { segment: 'dmz' } }) };
    const lab = await createLab({
      segments: {
        lan: { v4: '10.0.0.0/24', v6: 'fd00:10::/64' },
        outside: { v4: '192.0.2.0/24', v6: '2001:db8:9::/64' },
        dmz: { v4: null, v6: null },
      },
      hosts: {
        ...Object.fromEntries(NAMES.map((name) => [name, { nics }])),
        router: {
          nics: {
            eth0: { addresses: [`${GATEWAY}/24`, 'fd00:10::1/64'] },
            eth1: { segment: 'outside', addresses: ['192.0.2.1/24', '2001:db8:9::1/64'] },
            ...(hasDmz && {
              eth2: { segment: 'dmz', addresses: [`${DMZ.v4.gateway}/27`, `${DMZ.v6.gateway}/64`] },
            }),
          },
          gateways: null,
          sysctls: {
            'net.ipv4.ip_forward': '1',
            'net.ipv4.fib_multipath_hash_policy': '1',
            ...(hasDmz && STRICT_FORWARDING),
          },
        },
        client: {},
        remote: { nics: { eth0: { segment: 'outside' } } },
        ...(hasSpare && { [SPARE]: { nics } }),
      },
    });
    const cluster = new RealCluster(lab, cache);
    try {
      if (hasDmz) await cluster.router.run(['nft', '-f', '-'], { stdin: ANTI_SPOOFING });
      await cluster.#installNodes();
      return cluster;
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  get nodes(): readonly Node[] {
    return this.#nodes;
  }

  /** The node on which `kubeadm init` runs, and kubectl. */
  get first(): Node {
    return this.node('node1');
  }

  node(name: string): Node {
    const node = this.#nodes.find((candidate) => candidate.name === name);
    if (node === undefined) throw new Error(`the cluster has no node ${name}`);
    return node;
  }

  others(...nodes: readonly Node[]): readonly Node[] {
    return this.#nodes.filter((other) => !nodes.includes(other));
  }

  /** Runs `kubeadm init` and `kubeadm join`, and sets up the pod network. Resolves when all nodes are ready. */
  async kubeadm(options: KubeadmOptions): Promise<void> {
    const { first } = this;
    await first.writeFile('/root/kubeadm.yaml', initConfiguration(first, this.#cache.version, options));
    await first.type('kubeadm init --config kubeadm.yaml --upload-certs');
    const others = this.others(first);
    if (options.controlPlaneVip === undefined)
      await Promise.all(others.map((node) => this.#join(node, options)));
    // etcd takes one new member at a time.
    else for (const node of others) await this.#join(node, options);
    await this.#becomeReady(options);
  }

  /** Boots the spare node and joins it to a cluster with host routes. Resolves when it is ready. */
  async addNode(options: Omit<KubeadmOptions, 'podNetwork'>): Promise<Node> {
    const node = await this.#install(SPARE);
    this.#nodes.push(node);
    await this.#join(node, options);
    await this.#becomeReady(options);
    return node;
  }

  /** Types `kubectl ARGUMENTS` as the administrator, and resolves with the output. */
  kubectl(args: string, options?: RunOptions): Promise<string> {
    return this.first.type(`kubectl ${args}`, { env: { KUBECONFIG }, ...options });
  }

  async apply(...items: readonly object[]): Promise<void> {
    await this.kubectl('apply -f -', { stdin: JSON.stringify({ apiVersion: 'v1', kind: 'List', items }) });
  }

  /** Waits until exactly one node has the VIP, and it is not `former`. */
  ownerOf(vip: string, former?: Node): Promise<Node> {
    return until(`one owner of ${vip}`, async () => {
      const has = await Promise.all(this.#nodes.map((node) => node.has(vip)));
      const [owner, second] = this.#nodes.filter((_, index) => has[index]);
      return second === undefined && owner !== former && owner;
    });
  }

  /** Removes everything but the cache. The test runner shows the journals if a test has failed. */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    for (const node of this.#nodes) {
      const journal = node.type(`journalctl --no-pager -o short-precise -u lbd -n ${JOURNAL_LINES}`);
      console.error(await journal.catch(String));
    }
    await this.lab.close().finally(() => this.#cgroups.remove());
  }

  async #installNodes(): Promise<void> {
    const registry = await this.router.spawn([process.execPath, REGISTRY, this.#cache.images]);
    await registry.waitForLine(/listening/);
    this.#nodes.push(...(await Promise.all(NAMES.map((name) => this.#install(name)))));
  }

  #install(name: string): Promise<Node> {
    const host = this.lab.host(name);
    const options = { lab: this.lab, cgroups: this.#cgroups, root: this.#cache.root };
    return Node.install(host, nodeFiles(host, `http://${REGISTRY_ADDRESS}`), options);
  }

  async #join(node: Node, options: KubeadmOptions): Promise<void> {
    await node.writeFile('/root/kubeadm.yaml', joinConfiguration(node, this.first, options));
    await node.type('kubeadm join --config kubeadm.yaml');
  }

  async #becomeReady(options: KubeadmOptions): Promise<void> {
    await this.#installPodNetwork(options);
    await this.kubectl('wait --for=condition=Ready node --all --timeout=10m');
    await this.kubectl('-n kube-system rollout status daemonset kube-proxy');
  }

  async #installPodNetwork({ podNetwork = 'host-routes' }: KubeadmOptions): Promise<void> {
    await this.kubectl('wait --for=jsonpath=.spec.podCIDR node --all --timeout=10m');
    const all = await Promise.all(
      this.#nodes.map(async (node) => ({
        node,
        subnets: JSON.parse(
          await this.kubectl(`get node ${node.name} -o jsonpath={.spec.podCIDRs}`),
        ) as string[],
      })),
    );
    for (const own of all) {
      for (const [path, text] of Object.entries(podNetworkFiles(podNetwork, own, all)))
        await own.node.writeFile(path, text);
      await own.node.type('networkctl reload; systemctl start pod-network');
    }
  }
}

/** `waitFor()` with the patience and the polling interval that suit a real cluster. */
export function until<T>(describe: string, probe: () => Promise<T | undefined | false>): Promise<T> {
  return waitFor(probe, { describe, timeoutMs: CLUSTER_TIMEOUT_MS, everyMs: 250 });
}
