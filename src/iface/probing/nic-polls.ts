/**
 * Speeds up the migration from another load balancer, which answers for VIPs from a cluster member's NIC while it still runs. lbd
 * sends that NIC a unicast probe (a poll) twice a second, rotating through its VIPs. When a poll times out, lbd probes all of those
 * VIPs by broadcast. Polls normally notice within a second that the NIC has stopped answering. The caller decides how long to probe:
 * `AnswerWatch` waits another 3 s for a slow speaker, so clients of a VIP that moves in a migration see an outage of about 4 s.
 *
 * Polls of all NICs together are capped at `POLLS_PER_S`. With the other background frames (`wire/frame-rate-limit.ts`), that leaves
 * room for a new Service under the 15 ARP frames per second that switches allow.
 */

import { assert } from '../../lib/assert.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';
import type { ProbeFrame } from './probing.ts';

export const POLLS_PER_S = 5;
const POLL_EVERY_MS = 500;
const MIN_POLL_GAP_MS = 1_000 / POLLS_PER_S;
/** The reply timeout of a unicast probe to a member's NIC. A false timeout only costs one series of broadcast probes. */
const POLL_TIMEOUT_MS = 100;

type PolledNic = {
  readonly ifIndex: IfIndex;
  readonly mac: Mac;
  /** The VIPs that the other host's NIC answers for, starting with the next one to probe. */
  readonly ips: Set<Ip>;
  /** When to send the next unicast probe, or when the pending probe times out. */
  dueAt: Instant;
  isPending: boolean;
};

export class NicPolls {
  readonly #nicByVip = new Map<Ip, PolledNic>();
  readonly #polledNics = new Map<string, PolledNic>();
  #nextPollAllowedAt: Instant = instant(Number.NEGATIVE_INFINITY);

  /** Starts sending periodic unicast probes for `ip` to `mac`, the member's NIC that still answers for it. */
  join(ip: Ip, ifIndex: IfIndex, mac: Mac, now: Instant): void {
    const key = keyOf(ifIndex, mac);
    const current = this.#nicByVip.get(ip);
    if (current !== undefined && current === this.#polledNics.get(key)) return;
    this.leave(ip);
    const dueAt = after(now, POLL_EVERY_MS);
    const nic = this.#polledNics.get(key) ?? { ifIndex, mac, ips: new Set(), dueAt, isPending: false };
    this.#polledNics.set(key, nic);
    this.#nicByVip.set(ip, nic);
    nic.ips.add(ip);
  }

  leave(ip: Ip): void {
    const nic = this.#nicByVip.get(ip);
    if (nic === undefined) return;
    this.#nicByVip.delete(ip);
    nic.ips.delete(ip);
    if (nic.ips.size === 0) this.#polledNics.delete(keyOf(nic.ifIndex, nic.mac));
  }

  has(ip: Ip): boolean {
    return this.#nicByVip.has(ip);
  }

  onReply(ip: Ip, mac: Mac, now: Instant): void {
    const nic = this.#nicByVip.get(ip);
    if (nic?.mac !== mac || !nic.isPending) return;
    nic.isPending = false;
    nic.dueAt = after(now, POLL_EVERY_MS);
  }

  /** Returns the unicast probe that is due, if any. Also returns the VIPs whose NIC has stopped answering, and stops probing them. */
  advance(now: Instant): { readonly frames: readonly ProbeFrame[]; readonly unansweredIps: readonly Ip[] } {
    const due = [...this.#polledNics.values()].filter(({ dueAt }) => dueAt <= now);
    const unansweredIps = due.filter(({ isPending }) => isPending).flatMap(({ ips }) => [...ips]);
    for (const ip of unansweredIps) this.leave(ip);
    if (this.#nextPollAllowedAt > now) return { frames: [], unansweredIps };
    const waiting = due.filter(({ isPending }) => !isPending).sort((left, right) => left.dueAt - right.dueAt);
    return { frames: waiting.slice(0, 1).map((nic) => this.#poll(nic, now)), unansweredIps };
  }

  deadline(): Instant {
    let earliestAt: Instant = NEVER;
    for (const { dueAt, isPending } of this.#polledNics.values())
      earliestAt = earliest(earliestAt, isPending ? dueAt : latest(dueAt, this.#nextPollAllowedAt));
    return earliestAt;
  }

  #poll(nic: PolledNic, now: Instant): ProbeFrame {
    const { ifIndex, mac, ips } = nic;
    const [ip] = ips;
    assert(ip !== undefined, 'a NIC without addresses is not polled');
    ips.delete(ip);
    ips.add(ip);
    nic.isPending = true;
    nic.dueAt = after(now, POLL_TIMEOUT_MS);
    this.#nextPollAllowedAt = after(now, MIN_POLL_GAP_MS);
    return { ifIndex, ip, to: mac };
  }
}

function keyOf(ifIndex: IfIndex, mac: Mac): string {
  return `${ifIndex} ${mac}`;
}
