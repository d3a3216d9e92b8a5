import type { NodeName } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../../lib/time.ts';
import { TokenBucket } from '../../../lib/token-bucket.ts';

/**
 * Finds out by ARP or NDP which of the nodes that gossip misses are dead. A node whose kernel answers still runs its pods.
 *
 *   missed by gossip ──► answers ──3 probes in a row without a reply──► silent
 *                           ▲                                             │
 *                           └─────────replies for BOOT_WITHIN_MS──────────┘
 *
 * A node normally leaves this machine when gossip hears it again. If only its kernel is back, it has probably booted: its pods are gone,
 * and Kubernetes may not know that yet.
 *
 * The verdict is quick, because a wrong one only sends new connections to other pods for a moment.
 */

const PROBES = 3;
const REPLY_WITHIN_MS = 30;
/** Between bursts, lbd probes one node in this time, whatever their number. */
const POLL_EVERY_MS = 1_000;
/** Switches limit the ARP frames of a port, and a failover needs most of them. Two nodes that die together need no pause. */
const PROBES_PER_SECOND = 3;
const PROBE_BURST = 2 * PROBES;

export const BOOT_WITHIN_MS = 60_000;

/** A NIC of a node, in a subnet of this host. */
export type Station = { readonly ip: Ip; readonly mac: Mac };

type Probed = {
  stations: readonly Station[];
  isSilent: boolean;
  unanswered: number;
  /** Since when a silent node has answered every probe. */
  backAt?: Instant | undefined;
  dueAt: Instant;
};

export class NodeProbes {
  /** Bounded by the members. */
  readonly #nodes = new Map<NodeName, Probed>();
  readonly #budget = new TokenBucket(PROBES_PER_SECOND, PROBE_BURST);

  /** The nodes to probe from now on. */
  update(missed: ReadonlyMap<NodeName, readonly Station[]>, now: Instant): void {
    for (const name of this.#nodes.keys()) if (!missed.has(name)) this.#nodes.delete(name);
    for (const [name, stations] of missed) {
      const known = this.#nodes.get(name) ?? { isSilent: false, unanswered: 0, dueAt: now };
      this.#nodes.set(name, { ...known, stations });
    }
  }

  get silent(): ReadonlySet<NodeName> {
    return new Set([...this.#nodes].flatMap(([name, { isSilent }]) => (isSilent ? [name] : [])));
  }

  /** A frame came from this station. Returns whether `silent` changed. */
  heard({ ip, mac }: Station, now: Instant): boolean {
    for (const node of this.#nodes.values()) {
      // A switch that answers in the node's place has another MAC.
      if (!node.stations.some((station) => station.ip === ip && station.mac === mac)) continue;
      Object.assign(node, { unanswered: 0, dueAt: this.#nextPoll(now) });
      if (!node.isSilent) return false;
      node.backAt ??= now;
      node.isSilent = now < after(node.backAt, BOOT_WITHIN_MS);
      return !node.isSilent;
    }
    return false;
  }

  /** The probes to send now, and whether `silent` changed. Call it at `deadline()`. */
  advance(now: Instant): { readonly probe: readonly Station[]; readonly isChanged: boolean } {
    const probe: Station[] = [];
    let isChanged = false;
    const due = [...this.#nodes.values()].filter(({ dueAt }) => dueAt <= now);
    // When the budget is short, one verdict after the other is better than all of them late.
    due.sort((left, right) => right.unanswered - left.unanswered || left.dueAt - right.dueAt);
    for (const node of due) {
      if (node.unanswered === PROBES) {
        Object.assign(node, { isSilent: true, unanswered: 0, backAt: undefined, dueAt: this.#nextPoll(now) });
        isChanged = true;
      } else if (this.#budget.takeAll(1, now)) {
        probe.push(...node.stations);
        if (node.unanswered > 0) node.backAt = undefined;
        node.unanswered = node.isSilent ? 1 : node.unanswered + 1;
        node.dueAt = node.isSilent ? this.#nextPoll(now) : after(now, REPLY_WITHIN_MS);
      }
    }
    return { probe, isChanged };
  }

  deadline(): Instant {
    let at: Instant = NEVER;
    for (const { unanswered, dueAt } of this.#nodes.values())
      at = earliest(at, unanswered === PROBES ? dueAt : latest(dueAt, this.#budget.readyAt(1)));
    return at;
  }

  #nextPoll(now: Instant): Instant {
    return after(now, POLL_EVERY_MS * this.#nodes.size);
  }
}
