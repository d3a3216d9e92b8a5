import type { Ip } from '../../../src/lib/ip.ts';
import { type HostId, Judge } from './judge.ts';
import type { Lan, PortId } from './lan.ts';

/** A condition: since when it lasts, and the longest time that it lasted. */
type Spell = { since: number | undefined; longestMs: number };

/**
 * A machine that uses the addresses. Its judge knows at every instant which hosts would answer its ARP requests. Its
 * neighbour cache knows which host gets its packets: the last one that announced the address.
 */
export class Client {
  readonly port: PortId;
  readonly judge: Judge;
  readonly #now: () => number;
  readonly #cache = new Map<Ip, HostId>();
  readonly #unserved = new Map<Ip, Spell>();
  readonly #stale = new Map<Ip, Spell>();

  constructor(lan: Lan, now: () => number) {
    this.port = lan.addPort();
    this.judge = new Judge(now);
    this.#now = now;
  }

  /** The client received an announcement or an ARP reply. */
  heard(ip: Ip, host: HostId): void {
    this.#cache.set(ip, host);
    this.look(ip);
  }

  /** Checks whether the cache entry for `ip` is right from now on. */
  look(ip: Ip): void {
    const host = this.#cache.get(ip);
    if (host === undefined) return;
    const { answering } = this.judge.record(ip);
    const isServed = answering.has(host);
    this.#spell(this.#unserved, ip, !isServed);
    this.#spell(this.#stale, ip, !isServed && answering.size > 0);
  }

  #spell(spells: Map<Ip, Spell>, ip: Ip, lasts: boolean): void {
    let spell = spells.get(ip);
    if (spell === undefined) {
      spell = { since: undefined, longestMs: 0 };
      spells.set(ip, spell);
    }
    if (lasts) spell.since ??= this.#now();
    else if (spell.since !== undefined) {
      spell.longestMs = Math.max(spell.longestMs, this.#now() - spell.since);
      spell.since = undefined;
    }
  }

  /** The longest time that packets to the cached MAC were lost, including a time that still lasts. */
  longestUnservedMs(ip: Ip): number {
    return this.#longest(this.#unserved.get(ip));
  }

  /** The longest time that a host answered for the address while the cache still had another host. */
  longestStaleMs(ip: Ip): number {
    return this.#longest(this.#stale.get(ip));
  }

  #longest(spell: Spell | undefined): number {
    if (spell === undefined) return Number.POSITIVE_INFINITY;
    return spell.since === undefined ? spell.longestMs : Math.max(spell.longestMs, this.#now() - spell.since);
  }

  /** The host in the cache, if it answers now. */
  servingHost(ip: Ip): HostId | undefined {
    return this.isServed(ip) ? this.#cache.get(ip) : undefined;
  }

  /** Whether the cached MAC answers now. */
  isServed(ip: Ip): boolean {
    const state = this.#unserved.get(ip);
    return state !== undefined && state.since === undefined;
  }

  reset(): void {
    this.judge.reset();
    const now = this.#now();
    for (const spells of [this.#unserved, this.#stale]) {
      for (const spell of spells.values()) {
        spell.longestMs = 0;
        if (spell.since !== undefined) spell.since = now;
      }
    }
  }
}
