/**
 * Finds connections that conntrack lists as established although their clients have dropped them. That happens when another host sent
 * the reset, as while this host was unreachable. Here, such a connection looks like an idle one, so only its client can tell.
 *
 * lbd sends the client a SYN-ACK. A client that has the connection answers with an ACK (RFC 5961), and any other with a reset.
 */

import { after, type Instant } from '../../lib/time.ts';
import { type ClientConnection, connectionKey } from '../common/syn-ack.ts';

/** A connection is probed when counts this far apart show no traffic. So a single count sends nothing. */
export const IDLE_MS = 3_000;
export const PROBE_INTERVAL_MS = 30_000;
export const MAX_PROBES_PER_COUNT = 256;
/** Further connections count as open. */
export const MAX_WATCHED = 16_384;
/** Conntrack reports timeouts in whole seconds. */
const EXPIRY_TOLERANCE_MS = 1_500;

/** Each packet postpones `expiresAt`, the expiry of the conntrack entry. */
export type TrackedConnection = ClientConnection & { readonly expiresAt: Instant };

/** Resolves with the `connectionKey()` of each connection whose client answers with a reset. */
export type ProbeClients = (connections: readonly ClientConnection[]) => Promise<ReadonlySet<string>>;

type Watched = { readonly connection: TrackedConnection; probeAt: Instant; isReset: boolean };

export class ResetConnections {
  readonly #probe: ProbeClients;
  /** The connections of the last count, at most `MAX_WATCHED`. */
  #watched: ReadonlyMap<string, Watched> = new Map();

  constructor(probe: ProbeClients) {
    this.#probe = probe;
  }

  /** How many of the connections are known to be reset. One whose client does not answer counts as open. */
  async count(connections: readonly TrackedConnection[], now: Instant): Promise<number> {
    const watched = new Map<string, Watched>();
    for (const connection of connections.slice(0, MAX_WATCHED)) {
      const key = connectionKey(connection);
      const known = this.#watched.get(key);
      const isIdle =
        known && Math.abs(connection.expiresAt - known.connection.expiresAt) < EXPIRY_TOLERANCE_MS;
      // A live client's answer is traffic too, and must not bring the next probe forward.
      const probeAt = after(now, Math.max(IDLE_MS, (known?.probeAt ?? now) - now));
      watched.set(key, isIdle ? known : { connection, probeAt, isReset: false });
    }
    this.#watched = watched;
    const all = [...watched.values()];
    const due = all
      .filter(({ probeAt, isReset }) => !isReset && probeAt <= now)
      .sort((left, right) => left.probeAt - right.probeAt)
      .slice(0, MAX_PROBES_PER_COUNT);
    const resets = due.length === 0 ? new Set() : await this.#probe(due.map(({ connection }) => connection));
    for (const each of due) {
      each.probeAt = after(now, PROBE_INTERVAL_MS);
      each.isReset = resets.has(connectionKey(each.connection));
    }
    return all.filter(({ isReset }) => isReset).length;
  }
}
