import { prefixContains } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import type { BfdSessionRestartState } from '../restart-state.ts';
import { RESTART_BFD_MS } from '../retention.ts';
import { type BfdChange, BfdSessions, type BfdTarget } from './bfd-thread.ts';
import { isEstablished, type PeerTable } from './peer-table.ts';

/** How long to wait for routers to confirm a new BFD interval. A router answers a poll with its next packet. */
const POLL_TIMEOUT_MS = 500;

type PeerBfdOptions = {
  readonly logger: Logger;
  readonly random: () => number;
  readonly onChange: () => void;
};

/** Runs a BFD session for each BGP peer that has `bfd` set, and takes the BGP session down when BFD fails. */
export class PeerBfd {
  readonly sessions: BfdSessions;
  readonly #table: PeerTable;
  readonly #options: PeerBfdOptions;
  /** BFD sessions from before the restart that have not been resumed yet. */
  #inheritedSessions: readonly BfdSessionRestartState[];
  /** The keys of BFD sessions that were inherited from the previous lbd process and have not gone up or down since. */
  readonly #inheritedKeys: Set<string>;

  constructor(table: PeerTable, inherited: readonly BfdSessionRestartState[], options: PeerBfdOptions) {
    this.#table = table;
    this.#options = options;
    this.#inheritedSessions = inherited;
    this.#inheritedKeys = new Set(inherited.map(({ key }) => key));
    this.sessions = new BfdSessions({
      random: options.random,
      onChange: (key, change) => this.#handleChange(key, change),
      onThrow: (thrown) => {
        throw thrown;
      },
    });
  }

  update(): void {
    this.sessions.set(this.#computeTargets(), this.#inheritedSessions);
    this.#inheritedSessions = this.#inheritedSessions.filter(
      ({ key }) => this.sessions.state(key) === undefined,
    );
  }

  /** Starts a peer's BFD session if it could not start for lack of a source IP. The established BGP connection now provides one. */
  startIfMissing(key: string): void {
    const peer = this.#table.peers.get(key);
    if (peer?.target.config.bfdMs !== undefined && peer.bfd === undefined && isEstablished(peer))
      this.sessions.set(this.#computeTargets(), this.#inheritedSessions);
  }

  /** Before lbd restarts, slows BFD so that routers wait 3 s for a packet (RFC 5880 6.8.3). Returns the sessions' state to save. */
  async slowDownForRestart(): Promise<readonly BfdSessionRestartState[]> {
    this.sessions.setInterval(RESTART_BFD_MS);
    const deadline = bootTimeMs() + POLL_TIMEOUT_MS;
    while (!this.sessions.isIntervalAgreed && bootTimeMs() < deadline)
      await this.sessions.nextThreadEvent(deadline - bootTimeMs());
    return this.sessions.restartState();
  }

  #computeTargets(): readonly BfdTarget[] {
    return this.#table.list().flatMap((peer) => {
      const { target, session } = peer;
      const { key, address: ip, nic, config } = target;
      // The router would take lbd's BFD packets for those of the program that has the BGP session, and close that session.
      if (config.bfdMs === undefined || session.wait?.isBlocked) return [];
      const source = session.localIp ?? this.#table.sourceOf(target);
      // Update the BFD addresses only while the source IP exists. Without it no new session can start, but the old one still detects
      // failures.
      if (source !== undefined && !this.#table.isOwnIpMissing(source)) {
        const isSingleHop =
          nic !== undefined || (this.#table.host?.subnets ?? []).some((subnet) => prefixContains(subnet, ip));
        peer.bfd = {
          key,
          ip,
          scopeId: this.#table.scopeIdOf(nic),
          source,
          isSingleHop,
          intervalMs: config.bfdMs,
        };
      }
      return peer.bfd === undefined ? [] : [{ ...peer.bfd, intervalMs: config.bfdMs }];
    });
  }

  #handleChange(key: string, change: BfdChange): void {
    const peer = this.#table.peers.values().find(({ target }) => target.key === key);
    // An inherited BFD session may have timed out while lbd was down. That must not close a BGP session that was established since.
    const predatesBgpSession = this.#inheritedKeys.delete(key) && (peer?.session.establishedCount ?? 0) > 0;
    const fields = { peer: peer?.target.name ?? 'a removed peer' };
    if (change.kind === 'up') this.#options.logger.info(fields, 'bfd.session.up');
    else this.#options.logger.warn({ ...fields, reason: change.reason }, 'bfd.session.down');
    // Close the BGP session when BFD fails, but not if the peer merely disabled BFD: the path may still work (RFC 5882 3.2).
    if (change.kind === 'down' && !change.isDeliberate && !predatesBgpSession) peer?.session.bfdDown();
    this.#options.onChange();
  }
}
