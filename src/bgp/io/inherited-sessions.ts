import { createHash } from 'node:crypto';
import { closeSync } from 'node:fs';
import type { PeerRestartState } from '../restart-state.ts';

/** Inherited connections are closed if not resumed within this time. At startup, lbd may not know the router or its own IP yet. */
const UNCLAIMED_TIMEOUT_MS = 3_000;

/** Holds the BGP sessions and TCP connections from before a restart until the speaker resumes them. */
export class InheritedSessions {
  readonly #states: Map<string, PeerRestartState>;
  readonly #descriptors: Map<string, number>;
  readonly #timer = setTimeout(() => this.close(), UNCLAIMED_TIMEOUT_MS);

  constructor(states: readonly PeerRestartState[], descriptors: ReadonlyMap<string, number>) {
    this.#states = new Map(states.map((state) => [state.key, state]));
    this.#descriptors = new Map(descriptors);
  }

  /** The previous lbd process's sessions that have not been resumed yet, by session key. */
  get unclaimed(): ReadonlyMap<string, PeerRestartState> {
    return this.#states;
  }

  /** Removes and returns a session's saved state and its connection. Either may be missing. */
  claim(key: string): {
    readonly restartState: PeerRestartState | undefined;
    readonly fd: number | undefined;
  } {
    const restartState = this.#states.get(key);
    const fd = this.#descriptors.get(connectionName(key));
    this.#states.delete(key);
    this.#descriptors.delete(connectionName(key));
    // A connection cannot be resumed without its session's state.
    if (fd !== undefined && restartState === undefined) closeSync(fd);
    return { restartState, fd };
  }

  /** Closes the connections that were not resumed. To their routers it looks as if lbd had crashed. */
  close(): void {
    clearTimeout(this.#timer);
    for (const fd of this.#descriptors.values()) closeSync(fd);
    this.#descriptors.clear();
    this.#states.clear();
  }
}

/** The name of a session's connection in systemd's file descriptor store: letters, digits and `-`. */
export function connectionName(sessionKey: string): string {
  return `bgp-${createHash('sha256').update(sessionKey).digest('hex').slice(0, 16)}`;
}
