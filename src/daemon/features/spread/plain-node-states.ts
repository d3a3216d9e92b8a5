import type { PathState } from '../../../iface/probing/path-check.ts';
import type { Target } from '../../../iface/probing/reachability.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { after, type Instant } from '../../../lib/time.ts';

/**
 * Decides which nodes without lbd get connections. Gossip knows nothing about them. Pure.
 *
 *   new ──replies──► up ──does not reply, and a witness does──► silent
 *   new ──does not reply──► silent
 *   silent ──replies, and no kube-proxy has ever accepted a connection──► up
 *   silent ──replies──► returned ──kube-proxy accepts a connection, or 2 min──► up
 *
 * `returned`: the node may have booted, and replies before its kube-proxy has written rules.
 *
 * A new node counts as up, or a host that starts would redistribute connections with each node that it finds. A node that joins later
 * begins as `silent`, because it may have no kube-proxy yet.
 *
 * Switches limit the ARP rate of a port. So lbd polls a TCP port of each node, and needs frequent ARP probes only where that fails.
 */

/** A node that returned counts after this time, whatever its kube-proxy says: the port may have been closed for good. */
const RETURNED_MS = 120_000;
/** ARP probes must fail for this long, unless a connection to the node's port has timed out first. */
const SILENT_MS = 300;
/** For all nodes together. */
const PROBE_EVERY_MS = { withPort: 1_000, withoutPort: 300 };
/** While its port answers, ARP probes only keep a node's MAC current. */
const MAC_EVERY_MS = 10_000;

type Node = {
  state: 'new' | 'up' | 'silent' | 'returned';
  returnedAt: Instant;
  mac?: Mac | undefined;
  /** It accepted or refused the last connection. A firewall may drop them. */
  hasPort: boolean;
  /** It did so at some time, so a timeout is a sign of a failure. */
  hadPort: boolean;
  /** Its kube-proxy has accepted a connection. */
  hasProxy: boolean;
};

export class PlainNodeStates {
  /** Bounded by the Nodes of the cluster. */
  readonly #nodes = new Map<Ip, Node>();

  /** The nodes to watch from now on. */
  update(ips: ReadonlySet<Ip>, now: Instant): void {
    for (const ip of this.#nodes.keys()) if (!ips.has(ip)) this.#nodes.delete(ip);
    const state = this.#hasProxy ? 'silent' : 'new';
    for (const ip of ips.difference(this.#nodes))
      this.#nodes.set(ip, { state, returnedAt: now, hasPort: false, hadPort: false, hasProxy: false });
  }

  /** The MAC of a node that is up; undefined for others. */
  macOf(ip: Ip): Mac | undefined {
    const node = this.#nodes.get(ip);
    return node?.state === 'up' ? node.mac : undefined;
  }

  /** Whether the node is up, or may still turn out to be. */
  isThere(ip: Ip): boolean {
    const state = this.#nodes.get(ip)?.state;
    return state === 'new' || state === 'up';
  }

  /** False while a new node may still reply. */
  get isSettled(): boolean {
    return !this.#nodes.values().some(({ state }) => state === 'new');
  }

  /** The nodes whose port to poll. For a silent one, the kernel would send ARP requests again and again. */
  get polled(): readonly Ip[] {
    return [...this.#nodes].flatMap(([ip, { state }]) => (state === 'up' || state === 'returned' ? ip : []));
  }

  targets(): readonly Target[] {
    const count = this.#nodes.size;
    const witnesses = this.polled.map((ip) => ({ ip, mac: this.#nodes.get(ip)?.mac }));
    const regularMs = Math.max(MAC_EVERY_MS, count * PROBE_EVERY_MS.withPort);
    return [...this.#nodes].map(([ip, { state, hasPort, hadPort }]) => ({
      ip,
      witnesses,
      everyMs: hasPort ? regularMs : count * PROBE_EVERY_MS.withoutPort,
      isUrgent: state === 'up' && hadPort && !hasPort,
    }));
  }

  /** Applies the results of ARP or NDP probes. Returns whether `macOf()` or `isThere()` changed. */
  review(stateOf: (ip: Ip) => PathState, now: Instant): boolean {
    const hasProxy = this.#hasProxy;
    let isChanged = false;
    for (const [ip, node] of this.#nodes) {
      const [mac, isThere] = [this.macOf(ip), this.isThere(ip)];
      const path = stateOf(ip);
      const isSilent = path.answer === 'no' && !node.hasPort && (node.hadPort || path.silentMs >= SILENT_MS);
      if (isSilent || (node.state === 'new' && path.unansweredMs >= SILENT_MS)) {
        node.state = 'silent';
        node.hasPort = false;
      } else if (path.answer === 'yes') {
        node.mac = path.mac;
        if (node.state === 'silent' && hasProxy) Object.assign(node, { state: 'returned', returnedAt: now });
        else if (node.state !== 'returned' || now >= after(node.returnedAt, RETURNED_MS)) node.state = 'up';
      }
      isChanged ||= mac !== this.macOf(ip) || isThere !== this.isThere(ip);
    }
    return isChanged;
  }

  /** The result of a connection to the node's kube-proxy; undefined: it timed out. Returns whether `macOf()` changed. */
  connected(ip: Ip, result: 'accepted' | 'refused' | undefined): boolean {
    const node = this.#nodes.get(ip);
    if (node === undefined || node.state === 'silent') return false;
    node.hasPort = result !== undefined;
    node.hadPort ||= node.hasPort;
    node.hasProxy ||= result === 'accepted';
    if (node.state !== 'returned' || result !== 'accepted') return false;
    node.state = 'up';
    return true;
  }

  /** Whether kube-proxy listens at the port in this cluster. Only then does a closed port say something about a node. */
  get #hasProxy(): boolean {
    return this.#nodes.values().some(({ hasProxy }) => hasProxy);
  }
}
