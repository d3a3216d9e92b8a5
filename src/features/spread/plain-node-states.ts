/**
 * Failure detection for nodes without lbd ("plain nodes"), which gossip does not cover.
 *
 *   new ──replies──► up ──does not reply, and a third machine does──► silent
 *   new ──does not reply──► silent
 *   silent ──replies, and no kube-proxy has ever accepted a connection──► up
 *   silent ──replies──► returned ──kube-proxy accepts a connection, or 2 min──► up
 *
 * `returned`: the node may have rebooted, and replies before its kube-proxy has written rules.
 * A `new` node counts as up, or a starting host would redistribute connections for each node that it finds. A node that joins later
 * begins as `silent`, because it may have no kube-proxy yet.
 * Switches rate-limit ARP per port, so lbd polls a TCP port of each node, and sends frequent ARP probes only where that fails.
 */

import type { PathState } from '../../iface/probing/path-check.ts';
import type { Target } from '../../iface/probing/reachability.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, type Instant } from '../../lib/time.ts';

/** How long to wait for kube-proxy's port to open on a node that answers ARP again. It may never open, so the node then counts as up. */
const MAX_PROXY_WAIT_MS = 120_000;
/** A node is down once ARP probes have failed for this long, or at once if a TCP connection to it has also timed out. */
const DOWN_AFTER_MS = 300;
/** The interval between ARP probes, over all nodes together. It is shorter for nodes whose TCP health port does not respond. */
const PROBE_EVERY_MS = { withPort: 1_000, withoutPort: 300 };
/** Minimum interval between ARP probes of a node whose TCP health port responds. These probes only keep its MAC current. */
const MAC_REFRESH_MS = 10_000;

type NodeHealth = {
  state: 'new' | 'up' | 'silent' | 'returned';
  returnedAt: Instant;
  mac?: Mac | undefined;
  /** Whether the last TCP connection to kube-proxy's health port was accepted or refused, rather than dropped. */
  portResponds: boolean;
  /** Whether kube-proxy's health port has ever responded on this node, so that a timeout means a failure and not a firewall. */
  portEverResponded: boolean;
  /** Whether the node's kube-proxy has ever accepted a connection. */
  hasProxy: boolean;
};

export class PlainNodeStates {
  /** The state of each node without lbd, by IP. Bounded by the number of Nodes. */
  readonly #nodes = new Map<Ip, NodeHealth>();

  /** Sets the IPs of the nodes to watch, and forgets all others. */
  update(ips: ReadonlySet<Ip>, now: Instant): void {
    for (const ip of this.#nodes.keys()) if (!ips.has(ip)) this.#nodes.delete(ip);
    const state = this.#anyNodeHasProxy ? 'silent' : 'new';
    for (const ip of ips.difference(this.#nodes))
      this.#nodes.set(ip, {
        state,
        returnedAt: now,
        portResponds: false,
        portEverResponded: false,
        hasProxy: false,
      });
  }

  macOf(ip: Ip): Mac | undefined {
    const node = this.#nodes.get(ip);
    return node?.state === 'up' ? node.mac : undefined;
  }

  /** Whether the node is up, or is new and may still reply. */
  isUp(ip: Ip): boolean {
    const state = this.#nodes.get(ip)?.state;
    return state === 'new' || state === 'up';
  }

  /** Whether the first probes have shown, for every node, if it is up or down. */
  get isProbingComplete(): boolean {
    return !this.#nodes.values().some(({ state }) => state === 'new');
  }

  /** The nodes whose TCP port is polled: those that answer ARP. Polling the others would make the kernel repeat ARP requests. */
  get ipsToPoll(): readonly Ip[] {
    return [...this.#nodes].flatMap(([ip, { state }]) => (state === 'up' || state === 'returned' ? ip : []));
  }

  targets(): readonly Target[] {
    const count = this.#nodes.size;
    const witnesses = this.ipsToPoll.map((ip) => ({ ip, mac: this.#nodes.get(ip)?.mac }));
    const regularMs = Math.max(MAC_REFRESH_MS, count * PROBE_EVERY_MS.withPort);
    return [...this.#nodes].map(([ip, { state, portResponds, portEverResponded }]) => ({
      ip,
      witnesses,
      everyMs: portResponds ? regularMs : count * PROBE_EVERY_MS.withoutPort,
      isUrgent: state === 'up' && portEverResponded && !portResponds,
    }));
  }

  /** Applies the results of ARP or NDP probes. Returns whether any node went up or down, or changed its MAC. */
  applyProbes(probeResultOf: (ip: Ip) => PathState, now: Instant): boolean {
    const hasProxy = this.#anyNodeHasProxy;
    let isChanged = false;
    for (const [ip, node] of this.#nodes) {
      const [mac, isUp] = [this.macOf(ip), this.isUp(ip)];
      const path = probeResultOf(ip);
      const isSilent =
        path.answer === 'no' &&
        !node.portResponds &&
        (node.portEverResponded || path.silentMs >= DOWN_AFTER_MS);
      if (isSilent || (node.state === 'new' && path.unansweredMs >= DOWN_AFTER_MS)) {
        node.state = 'silent';
        node.portResponds = false;
      } else if (path.answer === 'yes') {
        node.mac = path.mac;
        if (node.state === 'silent' && hasProxy) Object.assign(node, { state: 'returned', returnedAt: now });
        else if (node.state !== 'returned' || now >= after(node.returnedAt, MAX_PROXY_WAIT_MS))
          node.state = 'up';
      }
      isChanged ||= mac !== this.macOf(ip) || isUp !== this.isUp(ip);
    }
    return isChanged;
  }

  /** Records the result of connecting to a node's kube-proxy (undefined for a timeout). Returns true if the node has become up. */
  recordConnect(ip: Ip, result: 'accepted' | 'refused' | undefined): boolean {
    const node = this.#nodes.get(ip);
    if (node === undefined || node.state === 'silent') return false;
    node.portResponds = result !== undefined;
    node.portEverResponded ||= node.portResponds;
    node.hasProxy ||= result === 'accepted';
    if (node.state !== 'returned' || result !== 'accepted') return false;
    node.state = 'up';
    return true;
  }

  /** Whether kube-proxy's health port has been open on any node. Only then does a closed port mean that a node is not ready. */
  get #anyNodeHasProxy(): boolean {
    return this.#nodes.values().some(({ hasProxy }) => hasProxy);
  }
}
