import * as z from 'zod/mini';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { recordText, StateRecord } from '../../sys/files/state-record.ts';
import type { PeerTarget } from '../peers.ts';

/** Beyond this, lbd forgets the router that it learned first. */
export const MAX_KNOWN_ROUTERS = 1_024;
const MAX_FILE_BYTES = MAX_KNOWN_ROUTERS * 512;
/**
 * A stored reservation that is not `verified` may be for a program that the router refuses. It ends this long after the start, unless the
 * program has had the session by then. That is enough for a CNI to start after a reboot.
 */
export const UNVERIFIED_RESERVATION_MS = 5 * 60_000;

type Router = Pick<PeerTarget, 'address' | 'nic'>;

const STORED = z.object({
  routers: z.array(z.string()),
  reserved: z.optional(z.record(z.string(), z.string())),
  /** The keys of `reserved` whose program has had the session. May be absent. */
  verified: z.optional(z.array(z.string())),
});

/**
 * Who has had the session with each router, in `bgp-peers.json`. For the routers that were added, lbd has: their migration is over although
 * `compat` is set. A reserved session belongs to another program.
 */
export class KnownRouters {
  readonly #file: StateRecord<z.infer<typeof STORED>>;
  #keys: readonly string[];
  /** Program names by router and source IP. Bounded by `MAX_KNOWN_ROUTERS`. */
  #reserved: ReadonlyMap<string, string>;
  readonly #unverified: Set<string>;
  readonly #expiryTimer: NodeJS.Timeout;

  constructor(directory: string, logger: Logger) {
    this.#file = new StateRecord({
      directory,
      name: 'bgp-peers',
      maxBytes: MAX_FILE_BYTES,
      read: (document) => {
        const { data } = STORED.safeParse(document);
        if (data === undefined) throw new Error('expected a list of routers');
        return data;
      },
      text: () =>
        recordText({
          routers: this.#keys,
          ...(this.#reserved.size > 0 && {
            reserved: Object.fromEntries(this.#reserved),
            verified: [...this.#reserved.keys()].filter((key) => !this.#unverified.has(key)),
          }),
        }),
      isWrittenAtOnce: true,
      logger,
    });
    const stored = this.#file.load();
    this.#keys = stored?.routers ?? [];
    this.#reserved = new Map(Object.entries(stored?.reserved ?? {}));
    this.#unverified = new Set(this.#reserved.keys()).difference(new Set(stored?.verified));
    const expire = () => this.#releaseIf((key) => this.#unverified.has(key));
    this.#expiryTimer = setTimeout(expire, UNVERIFIED_RESERVATION_MS).unref();
  }

  has(router: Router): boolean {
    return this.#keys.includes(keyOf(router));
  }

  add(router: Router): void {
    if (this.has(router)) return;
    this.#keys = [...this.#keys, keyOf(router)].slice(-MAX_KNOWN_ROUTERS);
    this.#file.changed();
  }

  delete(router: Router): void {
    this.#keys = this.#keys.filter((key) => key !== keyOf(router));
    this.#file.changed();
  }

  reservedFor(router: Router, source: Ip): string | undefined {
    return this.#reserved.get(`${keyOf(router)} ${source}`);
  }

  reserve(router: Router, source: Ip, program: string): void {
    const key = `${keyOf(router)} ${source}`;
    const wasUnverified = this.#unverified.delete(key);
    if (this.#reserved.get(key) === program && !wasUnverified) return;
    const entry = [key, program] as const;
    this.#reserved = new Map([...this.#reserved, entry].slice(-MAX_KNOWN_ROUTERS));
    this.#file.changed();
  }

  /** Ends the reservation of one session, or of all. */
  release(session?: { readonly router: Router; readonly source: Ip }): void {
    this.#releaseIf((key) => session === undefined || key === `${keyOf(session.router)} ${session.source}`);
  }

  #releaseIf(matches: (key: string) => boolean): void {
    const kept = [...this.#reserved].filter(([key]) => !matches(key));
    if (kept.length === this.#reserved.size) return;
    this.#reserved = new Map(kept);
    this.#file.changed();
  }

  close(): Promise<void> {
    clearTimeout(this.#expiryTimer);
    return this.#file.close();
  }
}

function keyOf({ address, nic }: Router): string {
  return nic === undefined ? address : `${address}%${nic}`;
}
