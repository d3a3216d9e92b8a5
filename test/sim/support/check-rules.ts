import type { Claim } from '../../../src/election/types.ts';
import { FLAP_EXPIRY_MS } from '../../../src/health-checks/check-state.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { SimHost } from './host.ts';
import type { World } from './world.ts';

/**
 * Watches the moves of addresses with a check, in a network without other faults, with knowledge that no single host has:
 *
 *   an address moves only from a host where the check fails to one where it passes, so while all fail nothing moves
 *   it moves soon when there is such a host
 *   after late answers, each further move takes twice as long, until ten minutes without trouble have passed
 */

export type CheckedMove = {
  readonly ip: Ip;
  readonly at: number;
  readonly from: SimHost;
  readonly to: SimHost;
  /** The check failed on the former owner because answers were late. */
  readonly isLate: boolean;
};

/** A host waits no longer than this for a good answer, whatever happened before. */
const LONGEST_WAIT_MS = 300_000;
/** Clocks run at slightly different rates. */
const DRIFT = 0.999;
/** An offer that is under way completes, even if the owner's check recovers meanwhile. */
const HAND_OVER_MS = 20;
const LOOK_EVERY_MS = 20;

export class CheckRules {
  readonly moves: CheckedMove[] = [];
  /** How long an address stayed on a host where the check fails, while it passed on another. */
  longestWaitMs = 0;
  readonly #world: World;
  readonly #timeoutMs: number;
  readonly #owners = new Map<Ip, SimHost>();
  /** When hosts last had good answers for so long that earlier moves do not count. */
  readonly #forgivenAt = new Map<SimHost, number>();
  readonly #misplacedSince = new Map<Ip, number>();

  constructor(world: World, ips: readonly Ip[], timeoutMs: number) {
    this.#world = world;
    this.#timeoutMs = timeoutMs;
    for (const ip of ips) {
      const holder = world.client.judge.holder(ip);
      if (holder !== undefined) this.#owners.set(ip, world.host(holder));
    }
    world.onReport = (host, report) => {
      if (report.kind === 'claimed') this.#claimed(host, report.claim);
    };
    this.#look();
  }

  #claimed(to: SimHost, { ip }: Claim): void {
    const from = this.#owners.get(ip);
    this.#owners.set(ip, to);
    if (from === undefined || from === to) return;
    const move = {
      ip,
      at: this.#world.now,
      from,
      to,
      isLate: from.process?.check?.state.advertised === 'late',
    };
    if (!isAble(to)) this.#breach(move, 'where the check fails');
    const passingMs = move.at - (from.process?.check?.recoveredAt ?? 0);
    if (passes(from) && passingMs > HAND_OVER_MS) this.#breach(move, 'though the check passes');
    if (move.isLate) this.#tookLong(move);
    this.moves.push(move);
  }

  #tookLong(move: CheckedMove): void {
    const forgivenAt = this.#forgivenAt.get(move.from) ?? 0;
    const isEarlier = ({ ip, isLate, at }: CheckedMove): boolean =>
      isLate && ip === move.ip && at > forgivenAt;
    const count = this.moves.filter(isEarlier).length;
    const neededMs = Math.min(LONGEST_WAIT_MS, this.#timeoutMs * 2 ** count);
    const silentMs = move.from.process?.check?.silentMs ?? 0;
    if (silentMs < neededMs * DRIFT)
      this.#breach(move, `after ${silentMs.toFixed(0)} ms without a good answer, not ${neededMs} ms`);
  }

  #look(): void {
    const { now, hosts, queue } = this.#world;
    const lateAt = this.moves.findLast(({ isLate }) => isLate)?.at ?? 0;
    for (const host of hosts)
      if (now - Math.max(lateAt, host.process?.check?.badAt ?? now) > FLAP_EXPIRY_MS * DRIFT)
        this.#forgivenAt.set(host, now);
    const isWished = hosts.some(isAble);
    for (const [ip, owner] of this.#owners) {
      if (!isWished || passes(owner)) this.#misplacedSince.delete(ip);
      else {
        const since = this.#misplacedSince.get(ip) ?? now;
        this.#misplacedSince.set(ip, since);
        this.longestWaitMs = Math.max(this.longestWaitMs, now - since);
      }
    }
    queue.in(LOOK_EVERY_MS, () => this.#look());
  }

  #breach({ ip, at, from, to }: CheckedMove, what: string): never {
    throw new Error(
      `seed ${this.#world.seed}, ${at.toFixed(1)} ms: ${ip} went from ${from.name} to ${to.name} ${what}`,
    );
  }
}

function isAble(host: SimHost): boolean {
  return host.process?.check?.state.advertised === 'able';
}

function passes(host: SimHost): boolean {
  return host.process?.check?.state.isPassing === true;
}
