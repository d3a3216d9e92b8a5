/**
 * Finds the routers that have died while an automatic path still sends them replies. A client that only receives cannot move its
 * connection to another router, and the kernel notices a dead neighbour only after up to a minute. Pure.
 *
 *   from      to        when
 *   trusted   probed    its paths have carried a reply since the last update, and nothing has come from its MAC
 *   probed    silent    more replies have followed, and it has answered no ARP or NDP probe for `SILENT_AFTER_MS`
 *   any       trusted   it answers a probe, a packet comes from its MAC, or the kernel no longer has that MAC for it
 *
 * So a router that is too busy to answer probes keeps its paths while it forwards, and one whose paths are idle is not probed at all.
 */

import type { Ip } from '../lib/ip.ts';
import type { Instant } from '../lib/time.ts';
import type { PathState } from './probing/path-check.ts';
import type { Target } from './probing/reachability.ts';
import type { ReturnPath } from './source-routing.ts';

/** That takes eight probes. With the updates before and after them, a path ends before TCP's retransmission at 6.2 s. */
export const SILENT_AFTER_MS = 2_000;
const PROBE_EVERY_MS = 1_000;

/** The packet counters of an automatic path. They restart when the nftables table is replaced. */
export type PathTraffic = { readonly replies: number; readonly fromRouter: number };
/** By the path's routing table. */
export type TrafficByPath = ReadonlyMap<number, PathTraffic>;

type Doubt = {
  readonly target: Target;
  probedSince: Instant;
  /** The last reply of an exchange gets no answer from a live router either. */
  hasMoreReplies: boolean;
  isSilent: boolean;
};

export class SilentRouters {
  /** The routers that are probed or silent, oldest first. Bounded by the paths. */
  readonly #doubts = new Map<string, Doubt>();
  #traffic: TrafficByPath = new Map();

  /** The routers to probe. Probes are tracked by IP, so routers with the same link-local IP on different NICs take turns. */
  get targets(): readonly Target[] {
    const byIp = Map.groupBy(this.#doubts.values(), ({ target }) => target.ip);
    return [...byIp.values()].flatMap(([first]) => first?.target ?? []);
  }

  isSilent(path: ReturnPath): boolean {
    return this.#doubts.get(routerKey(path))?.isSilent === true;
  }

  /** Call about once a second. `probed` has the results for `targets`. */
  update(
    paths: readonly ReturnPath[],
    traffic: TrafficByPath,
    probed: (ip: Ip) => PathState,
    now: Instant,
  ): void {
    const { targets } = this;
    const routersThatCounted = (counter: keyof PathTraffic) => {
      const counted = paths.filter(({ table }) => {
        const packets = traffic.get(table)?.[counter] ?? 0;
        return packets > 0 && packets !== this.#traffic.get(table)?.[counter];
      });
      return new Map(counted.map((path) => [routerKey(path), path]));
    };
    const [heard, repliedTo] = [routersThatCounted('fromRouter'), routersThatCounted('replies')];
    this.#traffic = traffic;

    const known = new Set(paths.map(routerKey));
    for (const [key, doubt] of this.#doubts) {
      const result = targets.includes(doubt.target) ? probed(doubt.target.ip) : undefined;
      if (result === undefined) doubt.probedSince = now;
      const unansweredMs = Math.min(result?.unansweredMs ?? 0, now - doubt.probedSince);
      doubt.hasMoreReplies ||= repliedTo.has(key);
      doubt.isSilent ||= doubt.hasMoreReplies && unansweredMs >= SILENT_AFTER_MS;
      if (result?.answer === 'yes' || heard.has(key) || !known.has(key)) this.#doubts.delete(key);
    }
    for (const [key, { gateway: ip, ifIndex, automatic }] of repliedTo) {
      if (ip === undefined || automatic?.mac === undefined || heard.has(key) || this.#doubts.has(key))
        continue;
      const target = { ip, mac: automatic.mac, ifIndex, everyMs: PROBE_EVERY_MS, isUrgent: true };
      this.#doubts.set(key, { target, probedSince: now, hasMoreReplies: false, isSilent: false });
    }
  }
}

function routerKey({ ifIndex, gateway, automatic }: ReturnPath): string {
  return `${ifIndex} ${gateway} ${automatic?.mac}`;
}
