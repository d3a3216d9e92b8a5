import assert from 'node:assert/strict';
import type { StatusDocument } from '../../src/daemon/types.ts';
import { answeringPods } from './clients/answering-pods.ts';
import { followOwner } from './clients/follow-owner.ts';
import { LongConnections } from './clients/long-connections.ts';
import { Cluster, type ClusterOptions } from './cluster.ts';
import type { LabHost } from './lab/lab-host.ts';
import { lbdCommand } from './lab/lab-lbd.ts';
import type { RunOptions, RunResult } from './lab/lab-process.ts';
import { listed } from './nft-listing.ts';
import { BINARY, POOL } from './scenario.ts';
import { confinedBinary } from './stand-ins/cilium/helper-socket.ts';
import { Nodes, type Policy, podOf } from './stand-ins/kube-proxy.ts';
import { ServiceManager } from './stand-ins/service-manager.ts';
import { unixRequest } from './unix-http.ts';
import { waitFor } from './wait.ts';
import { waitForEqual } from './wait-equal.ts';

/** Three nodes with the stand-in for Cilium, a pod each, and lbd under a service manager, for the labs of the eBPF program. */

const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';

/** `connect()` opens this many busy connections to each VIP, and as many idle ones. */
export const PER_VIP = 6;
/** How long a client waits for a connection that is expected to get no answer. */
export const GIVE_UP_MS = 500;

export const THREE_NODES = {
  hosts: 3,
  gossip: 'drain_on_stop = true',
  pool: [...POOL, 'fd77::200-fd77::220'],
} as const satisfies ClusterOptions;

export type EbpfLabOptions = {
  /** Default: one with `THREE_NODES`. */
  readonly cluster?: Cluster;
  /** The host that resolves the VIPs' MACs. Default: the client. */
  readonly neighbour?: LabHost;
  /** `[ebpf] enabled`. Default: unset. */
  readonly enabled?: boolean;
};

type ServiceOptions = {
  readonly pool?: string;
  readonly servicePort?: number;
  readonly sourceRanges?: readonly [v4: string, v6: string];
  /** For the policy Cluster: the numbers of the nodes that have a pod. Default: all. */
  readonly podsOn?: readonly number[];
};

export class EbpfLab {
  readonly cluster: Cluster;
  readonly nodes: Nodes;
  readonly h1: LabHost;
  readonly h2: LabHost;
  readonly h3: LabHost;
  readonly #neighbour: LabHost;
  readonly #managers = new Map<LabHost, ServiceManager>();
  readonly #policies: Record<string, Policy> = {};
  readonly #sourceRanges: Record<string, string> = {};
  readonly #podsOn: Record<string, readonly number[]> = {};

  private constructor(cluster: Cluster, nodes: Nodes, neighbour: LabHost) {
    this.cluster = cluster;
    this.nodes = nodes;
    [this.h1, this.h2, this.h3] = cluster.hosts as [LabHost, LabHost, LabHost];
    this.#neighbour = neighbour;
  }

  static async start(options: EbpfLabOptions = {}): Promise<EbpfLab> {
    ServiceManager.build();
    const cluster = options.cluster ?? (await Cluster.start(THREE_NODES));
    try {
      await cluster.createNodes();
      await cluster.setReady(cluster.hosts, true);
      const lab = new EbpfLab(
        cluster,
        await Nodes.startWithCilium(cluster.hosts),
        options.neighbour ?? cluster.client,
      );
      await Promise.all(cluster.hosts.map((host) => lab.startLbd(host, options.enabled)));
      return lab;
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  get vips(): readonly string[] {
    return Object.keys(this.#policies);
  }

  async startLbd(host: LabHost, enabled?: boolean): Promise<void> {
    const toml = this.#toml(host, enabled);
    this.#managers.set(
      host,
      await ServiceManager.start(this.cluster.lab, host, toml, await confinedBinary(host)),
    );
    if (enabled !== false) await this.untilState(host, 'attached');
  }

  manager(host: LabHost): ServiceManager {
    return this.#managers.get(host) ?? assert.fail(`lbd was not started on ${host.name}`);
  }

  lbctl(host: LabHost, args: readonly string[], options?: RunOptions): Promise<RunResult> {
    return host.run([...lbdCommand('lbctl', BINARY), ...args], options);
  }

  async reload(host: LabHost, enabled: boolean | undefined): Promise<void> {
    await host.writeFile('/etc/lbd.toml', this.#toml(host, enabled));
    await this.lbctl(host, ['reload']);
  }

  /** Removes or sets `enabled = false` with a reload, and waits until status follows. */
  async setEnabled(isEnabled: boolean, hosts = this.cluster.hosts): Promise<void> {
    await Promise.all(
      hosts.map(async (host) => {
        await this.reload(host, isEnabled ? undefined : false);
        await this.untilStatus(
          host,
          `enabled = ${isEnabled}`,
          ({ ebpf }) => (ebpf?.state === 'attached') === isEnabled,
        );
      }),
    );
  }

  /** Creates a dual-stack Service. Resolves with its IPv4 and its IPv6 VIP. */
  async serve(
    name: string,
    policy: Policy,
    { pool = 'default', servicePort = 80, sourceRanges, podsOn }: ServiceOptions = {},
  ): Promise<readonly string[]> {
    const { api } = this.cluster.lab;
    const ipFamilies = ['IPv4', 'IPv6'];
    const port = { name: 'web', protocol: 'TCP', port: servicePort };
    await api.createService({
      name,
      annotations: { 'lbd.io/pool': pool },
      spec: {
        ipFamilyPolicy: 'RequireDualStack',
        ipFamilies,
        ports: [port],
        externalTrafficPolicy: policy,
        ...(sourceRanges && { loadBalancerSourceRanges: sourceRanges }),
      },
    });
    const { addresses } = await api.waitForAddresses(name);
    for (const [index, ip] of addresses.entries()) {
      await api.expect('POST', SLICES, {
        apiVersion: 'discovery.k8s.io/v1',
        kind: 'EndpointSlice',
        metadata: { name: `${name}-${index}`, labels: { 'kubernetes.io/service-name': name } },
        addressType: ipFamilies[index],
        ports: [{ ...port, port: 8080 }],
        endpoints: (podsOn ?? [1, 2, 3]).map((number) => ({
          addresses: [podOf(ip, number)],
          nodeName: `h${number}`,
          conditions: { ready: true },
        })),
      });
      this.#policies[ip] = policy;
      if (sourceRanges?.[index] !== undefined) this.#sourceRanges[ip] = sourceRanges[index];
      if (podsOn !== undefined) this.#podsOn[ip] = podsOn;
    }
    await this.syncBackends();
    return addresses;
  }

  /** Gives each node's datapath the Services of `serve()`. */
  syncBackends(): Promise<void> {
    return this.nodes.serve(this.#policies, { sourceRanges: this.#sourceRanges, podsOn: this.#podsOn });
  }

  connect(vips = this.vips, client = this.cluster.client): Promise<readonly LongConnections[]> {
    return Promise.all(
      (['busy', 'idle'] as const).map((pace) => LongConnections.open(client, vips, PER_VIP, pace)),
    );
  }

  /** Undrains the host, and waits until all hosts see each other and know that. */
  async undrain(undrained: LabHost): Promise<void> {
    await this.cluster.undrain(undrained);
    for (const host of this.cluster.hosts)
      await this.untilStatus(
        host,
        `all members, with ${undrained.name} undrained`,
        ({ election }) =>
          election?.members.filter(
            ({ name, state, drained }) => state === 'alive' && !(name === undrained.name && drained),
          ).length === 3,
      );
  }

  /** Makes `owner` the only undrained host, and waits until clients use it for all VIPs. */
  async moveTo(owner: LabHost): Promise<void> {
    await this.undrain(owner);
    for (const host of this.cluster.others(owner)) await this.cluster.drain(host);
    await this.untilOwner(owner);
  }

  /** Waits until clients use `owner` for all VIPs, and the hosts other than `absent` agree. */
  async untilOwner(owner: LabHost, absent?: LabHost): Promise<void> {
    for (const host of this.cluster.hosts.filter((each) => each !== absent))
      await this.untilStatus(host, `${owner.name} to own all VIPs`, ({ election }) =>
        this.vips.every((vip) => election?.owners.find(({ ip }) => ip === vip)?.owner === owner.name),
      );
    const [former = assert.fail()] = absent === undefined ? this.cluster.others(owner) : [absent];
    for (const vip of this.vips)
      await waitFor(async () => (await followOwner(this.cluster, vip, former, this.#neighbour)) === owner, {
        describe: `${vip} on ${owner.name}`,
      });
  }

  /** Waits until new connections to these VIPs reach exactly these pods, such as `h1 h2`, and none fails. */
  async untilAnswering(vips: readonly string[], pods: string, timeoutMs = 2 * GIVE_UP_MS): Promise<void> {
    for (const vip of vips)
      await waitForEqual(
        () => answeringPods(this.cluster.client, vip, timeoutMs),
        pods,
        `the pods at ${vip}`,
      );
  }

  /** Waits until the kernel has this many programs of lbd on the host's NICs. */
  async untilPrograms(host: LabHost, count: number): Promise<void> {
    await waitForEqual(
      () => this.nodes.cilium(host).otherPrograms(),
      count,
      `lbd's programs on ${host.name}`,
    );
  }

  untilState(
    host: LabHost,
    state: NonNullable<StatusDocument['ebpf']>['state'] | undefined,
  ): Promise<StatusDocument> {
    return this.untilStatus(host, `the eBPF state ${state}`, ({ ebpf }) => ebpf?.state === state);
  }

  untilStatus(
    host: LabHost,
    what: string,
    isTrue: (status: StatusDocument) => unknown,
  ): Promise<StatusDocument> {
    const probe = async () => {
      const { text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', '/v1/status');
      const status: StatusDocument = JSON.parse(text);
      return isTrue(status) ? status : assert.fail(JSON.stringify([status.ebpf, status.problems]));
    };
    return waitFor(probe, { describe: `${what} on ${host.name}`, everyMs: 100 });
  }

  close(): Promise<void> {
    return this.cluster.close();
  }

  #toml(host: LabHost, enabled: boolean | undefined): string {
    const table = enabled === undefined ? '' : `[ebpf]\nenabled = ${enabled}\n`;
    return `${this.cluster.toml(host)}${table}`;
  }
}

/** Closes the groups, and asserts that `ended` connections of each have ended and all others are alive. */
export async function closeAll(groups: readonly LongConnections[], ended = 0): Promise<void> {
  await Promise.all(groups.map((group) => group.closeAndAssert({ ended })));
}

export async function assertAlive(groups: readonly LongConnections[], after: string): Promise<void> {
  for (const outcome of await Promise.all(groups.map((group) => group.roundTrip())))
    assert.equal(outcome.ended + outcome.hanging, 0, `after ${after}: ${JSON.stringify(outcome)}`);
}

/** From now on, counts the packets that enter the host's stack and match. It replaces the host's earlier counter. */
export async function countPackets(host: LabHost, match: string): Promise<() => Promise<number>> {
  const chain = `chain prerouting { type filter hook prerouting priority raw; ${match} counter; }`;
  await host.run(['nft', '-f', '-'], {
    stdin: `table inet seen\ndelete table inet seen\ntable inet seen {\n${chain}\n}\n`,
  });
  return async () => Number(/packets (\d+)/.exec(await listed(host, 'table inet seen'))?.[1]);
}
