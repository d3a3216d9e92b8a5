import { isDeepStrictEqual } from 'node:util';
import type { Lab } from '../lab/lab.ts';
import { labTimeMs } from '../lab/lab-time.ts';
import { sleep, waitFor } from '../wait.ts';
import type { Vip } from './traffic.ts';
import { type Endpoint, nodePortOf, type WorkerNode } from './worker-node.ts';

/**
 * Kubernetes' reaction to faults, on a shortened clock. A Node whose kubelet is silent becomes not ready, and so does its endpoint. A deleted
 * Node loses its endpoint. Each kube-proxy that can reach the API server follows a second later. No fault has to describe any of this.
 */

const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';
const DNS_SLICES = SLICES.replace('default', 'kube-system');
const MERGE = 'application/merge-patch+json';
const STEP_MS = 100;
/** kube-proxy's `minSyncPeriod`. */
export const SYNC_DELAY_MS = 1_000;
/** A node that was heard this recently can reach the API server. */
const CONNECTED_MS = 750;
const PORTS = ['TCP', 'UDP'].map((protocol) => ({ name: protocol.toLowerCase(), protocol }));

/** What the API server has about a node. */
type NodeRecord = {
  readonly isReady: boolean;
  readonly bootId: string;
  readonly podIp: string;
};

export class ControlPlane {
  readonly #lab: Lab;
  readonly #nodes: readonly WorkerNode[];
  readonly #vips: readonly Vip[];
  readonly #graceMs: number;
  /** A deleted Node has no entry. */
  readonly #records = new Map<WorkerNode, NodeRecord>();
  /** The records that the EndpointSlices reflect, and the time of day of their last change. */
  #published: { readonly records: unknown; readonly atMs: number } = { records: undefined, atMs: 0 };
  /** Steps and changes run one at a time. After a failure, all later ones fail with it. */
  #queue: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  /** `graceMs`: kube-controller-manager's `node-monitor-grace-period`. */
  constructor(lab: Lab, nodes: readonly WorkerNode[], vips: readonly Vip[], graceMs: number) {
    this.#lab = lab;
    this.#nodes = nodes;
    this.#vips = vips;
    this.#graceMs = graceMs;
  }

  /** Creates the Nodes, Services and EndpointSlices, and keeps them up to date until the lab closes. */
  async start(): Promise<void> {
    for (const node of this.#nodes) await this.register(node);
    await this.#createSlice(DNS_SLICES, 'kube-dns');
    for (const [index, vip] of this.#vips.entries()) await this.#createService(vip, nodePortOf(index));
    this.#lab.atClose(() => {
      this.#isClosed = true;
      return this.#queue.catch(() => {});
    });
    // `settled()` reports a failure.
    this.#follow().catch(() => {});
  }

  register(node: WorkerNode): Promise<void> {
    return this.between(async () => {
      const { name } = node.host;
      const metadata = { name, labels: { 'kubernetes.io/hostname': name } };
      const spec = { podCIDR: node.podCidr, podCIDRs: [node.podCidr] };
      await this.#lab.api.expect('POST', '/api/v1/nodes', { apiVersion: 'v1', kind: 'Node', metadata, spec });
      await this.#report(node, healthy(node));
    });
  }

  deleteNode(node: WorkerNode): Promise<void> {
    return this.between(async () => {
      await this.#lab.api.expect('DELETE', `/api/v1/nodes/${node.host.name}`);
      this.#records.delete(node);
    });
  }

  /** Runs `change` between two steps, so that no step finds a host or a Node half gone. */
  between(change: () => Promise<void>): Promise<void> {
    const done = this.#queue.then(change);
    this.#queue = done;
    return done;
  }

  cordon({ host }: WorkerNode): Promise<unknown> {
    const spec = { unschedulable: true };
    return this.#lab.api.expect('PATCH', `/api/v1/nodes/${host.name}`, { spec }, MERGE);
  }

  async removeUdpPorts(): Promise<void> {
    for (const [index, vip] of this.#vips.entries()) {
      const ports = servicePorts(nodePortOf(index)).filter(({ protocol }) => protocol === 'TCP');
      const path = `/api/v1/namespaces/default/services/${nameOf(vip)}`;
      await this.#lab.api.expect('PATCH', path, { spec: { ports } }, MERGE);
    }
  }

  /** Waits until exactly the running nodes are ready, and each working kube-proxy has their pods. */
  async settled(): Promise<void> {
    const running = this.#nodes.filter(({ isRunning }) => isRunning);
    const all = running.map(({ host, podIp }) => ({ node: host.name, ip: podIp }));
    const isSettled = () => running.every((node) => node.isProxyDead || node.hasSynced(all));
    await waitFor(() => this.#queue.then(isSettled), { describe: 'every kube-proxy to have all pods' });
  }

  async #follow(): Promise<void> {
    while (!this.#isClosed) {
      await this.between(() => this.#step());
      await sleep(STEP_MS);
    }
  }

  async #step(): Promise<void> {
    const silentMs = (node: WorkerNode) => labTimeMs() - node.heardAtMs;
    const connected = this.#nodes.filter((node) => node.isRunning && silentMs(node) < CONNECTED_MS);
    for (const [node, record] of this.#records) {
      const isReady = record.isReady && silentMs(node) < this.#graceMs;
      const next = connected.includes(node) ? healthy(node) : { ...record, isReady };
      if (!isDeepStrictEqual(next, record)) await this.#report(node, next);
    }
    const ready = await this.#publishEndpoints();
    const { atMs } = this.#published;
    if (Date.now() - atMs < SYNC_DELAY_MS) return;
    const outdated = connected.filter((node) => !node.isProxyDead && !node.hasSynced(ready));
    await Promise.all(outdated.map((node) => node.sync(this.#vips, ready, atMs)));
  }

  async #report(node: WorkerNode, record: NodeRecord): Promise<void> {
    const status = {
      addresses: [{ type: 'InternalIP', address: node.ip }],
      conditions: [{ type: 'Ready', status: record.isReady ? 'True' : 'Unknown' }],
      nodeInfo: { bootID: record.bootId },
    };
    await this.#lab.api.expect('PATCH', `/api/v1/nodes/${node.host.name}/status`, { status }, MERGE);
    this.#records.set(node, record);
  }

  /** Resolves with the ready endpoints. */
  async #publishEndpoints(): Promise<readonly Endpoint[]> {
    const records = this.#nodes.flatMap((node) => {
      const record = this.#records.get(node);
      return record === undefined ? [] : [{ ...record, node: node.host.name, dnsIp: node.dnsIp }];
    });
    if (!isDeepStrictEqual(records, this.#published.records)) {
      const endpoints = records.map((record) => endpointOf(record.podIp, record));
      for (const vip of this.#vips)
        await this.#lab.api.expect('PATCH', `${SLICES}/${nameOf(vip)}`, { endpoints }, MERGE);
      const dns = records.map((record) => endpointOf(record.dnsIp, record));
      await this.#lab.api.expect('PATCH', `${DNS_SLICES}/kube-dns`, { endpoints: dns }, MERGE);
      this.#published = { records, atMs: Date.now() };
    }
    return records.filter(({ isReady }) => isReady).map(({ node, podIp }) => ({ node, ip: podIp }));
  }

  async #createSlice(path: string, name: string): Promise<void> {
    await this.#lab.api.expect('POST', path, {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: {
        name,
        labels: {
          'kubernetes.io/service-name': name,
          'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io',
        },
      },
      addressType: 'IPv4',
      ports: PORTS.map((port) => ({ ...port, port: 8080 })),
      endpoints: [],
    });
  }

  async #createService(vip: Vip, nodePort: number): Promise<void> {
    const name = nameOf(vip);
    await this.#createSlice(SLICES, name);
    await this.#lab.api.createService({
      name,
      annotations: { 'lbd.io/addresses': vip.ip },
      spec: { externalTrafficPolicy: vip.policy, ports: servicePorts(nodePort) },
    });
  }
}

function healthy({ bootId, podIp }: WorkerNode): NodeRecord {
  return { isReady: true, bootId, podIp };
}

function endpointOf(ip: string, { node, isReady }: NodeRecord & { readonly node: string }) {
  return {
    addresses: [ip],
    nodeName: node,
    conditions: { ready: isReady, serving: isReady, terminating: false },
  };
}

function servicePorts(nodePort: number) {
  return PORTS.map((port) => ({ ...port, port: 80, targetPort: 8080, nodePort }));
}

function nameOf({ role, service }: Vip): string {
  return `${role} ${service}`.toLowerCase().replaceAll(' ', '-');
}
