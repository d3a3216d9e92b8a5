/**
 * Selects the dead nodes and silent pods that have lasted long enough for Services with session affinity. Another pod lacks a client's
 * session, so a short outage costs that client less if it just waits (safety rule 15).
 */

import type { NodeName } from '../../kube/types.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { Faults } from './types.ts';

/** Counts from the verdict, which itself takes 1 to 2 s. */
export const AFFINITY_DELAY_MS = 1_500;

export class LastingFaults {
  /** By the name of a node, or the key of a silent pod. */
  #dueAt: ReadonlyMap<string, Instant> = new Map();
  #lasting: ReadonlySet<string> = new Set();
  /** When to call `update()` again. */
  deadline = NEVER;
  /** Whether the last `update()` has added a fault. */
  hasGrown = false;

  update({ deadNodes, silent }: Faults, now: Instant): Faults {
    const keys = [...deadNodes, ...silent.keys()];
    this.#dueAt = new Map(keys.map((key) => [key, this.#dueAt.get(key) ?? after(now, AFFINITY_DELAY_MS)]));
    const pending = this.#dueAt.values().filter((at) => at > now);
    this.deadline = pending.reduce((first, at) => earliest(first, at), NEVER);
    const lasting = new Set(this.#dueAt.entries().flatMap(([key, at]) => (at <= now ? [key] : [])));
    this.hasGrown = !lasting.isSubsetOf(this.#lasting);
    this.#lasting = lasting;
    return {
      deadNodes: new Set<NodeName>(deadNodes.values().filter((node) => lasting.has(node))),
      silent: new Map(silent.entries().filter(([key]) => lasting.has(key))),
    };
  }
}
