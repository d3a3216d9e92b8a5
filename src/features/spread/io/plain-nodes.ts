import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import type { MemberName } from '../../../election/types.ts';
import type { HostView } from '../../../iface/host/nic-selection.ts';
import { isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip, Prefix } from '../../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../../lib/time.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { addressIn, type NodeWithoutLbd } from '../nodes-without-lbd.ts';
import { PlainNodeStates } from '../plain-node-states.ts';
import type { PlainNode } from '../spread-plan.ts';

/** kube-proxy's healthz port, which it opens shortly before it has written its rules. */
const KUBE_PROXY_HEALTH_PORT = 10_256;
const POLL_EVERY_MS = 250;
/** Maximum rate of TCP health checks, summed over all nodes without lbd. With more than 25 nodes, each is checked less often. */
const POLLS_PER_SECOND = 100;
/** The weight for dividing traffic. Nodes without lbd cannot configure one, so they all have lbd's default. */
const DEFAULT_WEIGHT = 100;

export type PlainNodesOptions = {
  readonly host: () => HostView;
  /** Lists the nodes without lbd. Empty while there is no active-active VIP. */
  readonly listNodes: () => readonly NodeWithoutLbd[];
  readonly reachability: FeatureHost['reachability'];
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  /** Opens a TCP connection. A refusal also proves that the node is up. Undefined on timeout. */
  readonly connect: (ip: Ip, port: number) => Promise<'accepted' | 'refused' | undefined>;
  readonly onChange: () => void;
  readonly now: () => Instant;
};

/** Detects which nodes without lbd in this host's subnets are up, with ARP or NDP probes and TCP connections to kube-proxy. */
export class PlainNodes {
  readonly #options: PlainNodesOptions;
  readonly #nodeStates = new PlainNodeStates();
  readonly #pollTimer = new DeadlineTimer(() => this.#poll());
  #nextPollAt: Instant | undefined;
  #nodes: readonly NodeWithoutLbd[] = [];
  #probedIps: ReadonlySet<Ip> = new Set();
  #healthPort = KUBE_PROXY_HEALTH_PORT;

  constructor(options: PlainNodesOptions) {
    this.#options = options;
  }

  /** Refreshes the list of nodes without lbd. Also probes them if this host may forward connections to them. */
  update(mayForwardToNodes: boolean): void {
    const { listNodes: all, host } = this.#options;
    this.#nodes = all();
    const subnets = mayForwardToNodes ? host().nics.flatMap((nic) => nic.subnets) : [];
    const probedIps = this.#includedNodes.flatMap((node) =>
      subnets.flatMap((subnet) => addressIn(node, subnet) ?? []),
    );
    if (probedIps.length > 0) this.#healthPort = this.#findHealthPort();
    this.#setProbedIps(new Set(probedIps));
  }

  /** The TCP port to poll on nodes. Prefers a `healthCheckNodePort`, which kube-proxy opens only after writing its first rules. */
  #findHealthPort(): number {
    for (const { healthCheckNodePort, labels } of this.#options.services().values())
      if (healthCheckNodePort !== undefined && !isIgnoredByKubeProxy(labels)) return healthCheckNodePort;
    return KUBE_PROXY_HEALTH_PORT;
  }

  /** All nodes without lbd, reachable or not. */
  get all(): readonly NodeWithoutLbd[] {
    return this.#nodes;
  }

  get #includedNodes(): readonly NodeWithoutLbd[] {
    return this.#nodes.filter(({ isExcluded }) => !isExcluded);
  }

  /** Whether the first probes have shown, for every node without lbd, if it is reachable. */
  get isProbingComplete(): boolean {
    return this.#nodeStates.isProbingComplete;
  }

  /** The IPs of the nodes without lbd that do not answer this host's probes. */
  get unreachableIps(): readonly Ip[] {
    return [...this.#probedIps].filter((ip) => !this.#nodeStates.isUp(ip)).sort();
  }

  /** The nodes without lbd in a subnet. If `isUnreachable` is given, it decides which nodes are down. Otherwise this host's probes do. */
  inSubnet(subnet: Prefix, isUnreachable?: (ip: Ip) => boolean): readonly PlainNode[] {
    return this.#includedNodes.flatMap((node) => {
      const ip = addressIn(node, subnet);
      const mac = ip && this.#nodeStates.macOf(ip);
      if (ip === undefined) return [];
      const isUp = isUnreachable === undefined ? this.#nodeStates.isUp(ip) : !isUnreachable(ip);
      const name = node.name as MemberName;
      return [{ name, weight: DEFAULT_WEIGHT, ip, mac, isUp, isLastResort: node.isLastResort }];
    });
  }

  applyProbes(): void {
    const { reachability, onChange, now } = this.#options;
    const isChanged = this.#nodeStates.applyProbes((ip) => reachability.of(ip), now());
    reachability.watch('nodes without lbd', this.#nodeStates.targets());
    if (isChanged) onChange();
  }

  /** Stops probing until the next `update()`. */
  close(): void {
    this.#nodes = [];
    this.#setProbedIps(new Set());
  }

  #setProbedIps(probedIps: ReadonlySet<Ip>): void {
    const now = this.#options.now();
    this.#probedIps = probedIps;
    this.#nodeStates.update(probedIps, now);
    this.applyProbes();
    this.#nextPollAt = probedIps.size === 0 ? undefined : (this.#nextPollAt ?? now);
    this.#pollTimer.set(this.#nextPollAt ?? NEVER);
  }

  #poll(): void {
    const everyMs = Math.max(POLL_EVERY_MS, (this.#probedIps.size * 1_000) / POLLS_PER_SECOND);
    this.#nextPollAt = after(this.#options.now(), everyMs);
    this.#setProbedIps(this.#probedIps);
    for (const ip of this.#nodeStates.ipsToPoll) void this.#checkHealthPort(ip);
  }

  async #checkHealthPort(ip: Ip): Promise<void> {
    const result = await this.#options.connect(ip, this.#healthPort);
    if (this.#nodeStates.recordConnect(ip, result)) this.#options.onChange();
    if (result === undefined) this.applyProbes();
  }
}
