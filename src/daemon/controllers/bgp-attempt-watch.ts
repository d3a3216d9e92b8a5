/**
 * Notices that another program tries to open a BGP session that lbd has. The router may close such a connection within a millisecond, so
 * no scan of the sockets would find it. Instead, the tables `ip lbd-bgp` and `ip6 lbd-bgp` count its OPEN messages. They exist only while a
 * program listens on port 179, and match only that program's user.
 */

import { BGP_PORT, type SessionAddresses } from '../../bgp/io/other-programs.ts';
import { mayBePredecessor, programOf } from '../../bgp/io/program-names.ts';
import type { AttemptWatch } from '../../bgp/io/session-wait.ts';
import { SimpleTable } from '../../iface/io/netfilter/table-lifecycle.ts';
import { NO_STORE, TableSocket } from '../../iface/io/netfilter/table-socket.ts';
import {
  type OpenCounter,
  openTableOf,
  removeOpenTables,
  replaceOpenTables,
} from '../../iface/netfilter/bgp-open-table.ts';
import { counterOfRule } from '../../iface/netfilter/rule-counter.ts';
import type { Compat } from '../../lib/compat.ts';
import { BOTH_FAMILIES, familyOf } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { pollEvery } from '../../sys/poll-every.ts';
import { socketsOf } from '../../sys/sockets/socket-queries.ts';

const POLL_EVERY_S = 3;

type Watched = SessionAddresses & { readonly ownPort: number };
type Listener = { readonly uid: number; readonly program: string };

export class BgpAttemptWatch {
  readonly #compat: Compat;
  readonly #socket = new TableSocket(NO_STORE);
  readonly #tables: SimpleTable<readonly OpenCounter[], never>;
  /** By a number that is never reused, so that an outdated counter cannot blame lbd's own next OPEN on another program. */
  readonly #watches = new Map<number, { session: Watched; onAttempt: (program: string) => void }>();
  #lastId = 0;
  /** The sockets that listen on port 179, by inode. */
  #listeners: ReadonlyMap<number, Listener> = new Map();
  #onCount: ReadonlyMap<string, () => void> = new Map();
  #stopPolling: (() => void) | undefined;

  constructor(compat: Compat, logger: Logger) {
    this.#compat = compat;
    this.#tables = new SimpleTable({
      socket: this.#socket,
      change: replaceOpenTables,
      remove: removeOpenTables,
      log: (error) => logger.warn({ error }, 'bgp.watch.unavailable'),
      problems: () => [],
    });
  }

  watch(session: Watched, onAttempt: (program: string) => void): AttemptWatch {
    const id = ++this.#lastId;
    this.#watches.set(id, { session, onAttempt });
    this.#stopPolling ??= pollEvery(POLL_EVERY_S, () => this.poll());
    if (this.#listeners.size > 0) void this.poll();
    return { check: () => void this.poll(), close: () => this.#watches.delete(id) };
  }

  /** Reads the counters, and then updates the rules, which resets them. */
  async poll(): Promise<void> {
    if (this.#tables.wanted !== undefined) await this.#tables.enqueue(() => this.#readCounters());
    if (this.#stopPolling === undefined) return;
    const rivals = this.#findRivals();
    const counters: OpenCounter[] = [];
    const onCount = new Map<string, () => void>();
    for (const [id, { session }] of this.#watches)
      for (const [uid, program] of rivals) {
        const chain = `session-${id}-uid-${uid}`;
        counters.push({ ...session, uid, chain });
        onCount.set(chain, () => this.#watches.get(id)?.onAttempt(program));
      }
    this.#onCount = onCount;
    await this.#tables.set(counters.length === 0 ? undefined : counters);
  }

  async close(): Promise<void> {
    this.#stopPolling?.();
    this.#stopPolling = undefined;
    this.#watches.clear();
    await this.#tables.close();
  }

  async #readCounters(): Promise<void> {
    for (const family of new Set(this.#tables.wanted?.map(({ router }) => familyOf(router))))
      await this.#socket.query(openTableOf(family).dumpRules(), (message) => {
        const counter = counterOfRule(message);
        if (counter !== undefined && counter.packets > 0) this.#onCount.get(counter.chain)?.();
      });
  }

  /** The programs that listen on port 179, by uid. lbd does not yield to the load balancer that it replaces. */
  #findRivals(): ReadonlyMap<number, string> {
    const sockets = BOTH_FAMILIES.flatMap((family) => socketsOf({ protocol: 'tcp', family, port: BGP_PORT }));
    this.#listeners = new Map(
      sockets.map((each) => [
        each.inode,
        this.#listeners.get(each.inode) ?? { uid: each.uid, program: programOf(each) },
      ]),
    );
    const rivals = this.#listeners.values().filter(({ program }) => !mayBePredecessor(program, this.#compat));
    return new Map(rivals.map(({ uid, program }) => [uid, program]));
  }
}
