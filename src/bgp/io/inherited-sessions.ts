/**
 * If the kernel has VIPs when lbd starts, lbd signals to the router that it restarted and kept its forwarding state. After a stop or a boot
 * the kernel has none. If bgp.json is damaged, lbd briefly waits for Services and endpoints before it advertises anything. A router without
 * graceful restart lacks the routes for that much longer. The record that lbd writes during this wait makes the next lbd wait, too.
 */

import { createHash } from 'node:crypto';
import { closeSync } from 'node:fs';
import type { PeerRestartState } from '../restart-state.ts';

/** Inherited connections are closed if not resumed within this time. At startup, lbd may not know the router or its own IP yet. */
const RESUME_TIMEOUT_MS = 3_000;

/** Holds the BGP sessions and TCP connections from before a restart until the speaker resumes them. */
export class InheritedSessions {
  readonly #savedSessions: Map<string, PeerRestartState>;
  readonly #fdsByName: Map<string, number>;
  readonly #expiryTimer = setTimeout(() => this.close(), RESUME_TIMEOUT_MS);

  constructor(states: readonly PeerRestartState[], descriptors: ReadonlyMap<string, number>) {
    this.#savedSessions = new Map(states.map((state) => [state.key, state]));
    this.#fdsByName = new Map(descriptors);
  }

  /** The previous lbd process's sessions that have not been resumed yet, by session key. */
  get unclaimed(): ReadonlyMap<string, PeerRestartState> {
    return this.#savedSessions;
  }

  /** Removes and returns a session's saved state and its connection. Either may be missing. */
  claim(key: string): {
    readonly restartState: PeerRestartState | undefined;
    readonly fd: number | undefined;
  } {
    const restartState = this.#savedSessions.get(key);
    const fd = this.#fdsByName.get(connectionName(key));
    this.#savedSessions.delete(key);
    this.#fdsByName.delete(connectionName(key));
    // A connection cannot be resumed without its session's state.
    if (fd !== undefined && restartState === undefined) closeSync(fd);
    return { restartState, fd };
  }

  /** Closes the connections that were not resumed. To their routers it looks as if lbd had crashed. */
  close(): void {
    clearTimeout(this.#expiryTimer);
    for (const fd of this.#fdsByName.values()) closeSync(fd);
    this.#fdsByName.clear();
    this.#savedSessions.clear();
  }
}

/** The name of a session's connection in systemd's file descriptor store: letters, digits and `-`. */
export function connectionName(sessionKey: string): string {
  return `bgp-${createHash('sha256').update(sessionKey).digest('hex').slice(0, 16)}`;
}
