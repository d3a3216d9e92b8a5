/**
 * Finds out which MAC answers for a VIP, and when it stops. A speaker answers from user space and may be starved of CPU time, so this
 * waits much longer for a reply than lbd's other probes.
 *
 *   probing ──a reply──► answered: unicast polls ──a poll times out──► probing, and still counts as answered
 *      └──no reply for SILENCE_MS──► silent: no longer watched
 */

import { NicPolls } from '../../iface/probing/nic-polls.ts';
import { PROBE_COUNT, type ProbeFrame, Probing, uniformTiming } from '../../iface/probing/probing.ts';
import type { IfIndex } from '../../iface/types.ts';
import type { ArpNdpSender } from '../../iface/wire/arp-ndp-sender.ts';
import type { FrameRateLimiter } from '../../iface/wire/frame-rate-limit.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { earliest, type Instant } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';

export const SILENCE_MS = 3_000;
const TIMING = uniformTiming(SILENCE_MS / PROBE_COUNT);
/** A speaker's socket buffer holds about 250 frames, and several hosts probe at the same time. */
const BURST_FRAMES = 32;
const FRAMES_PER_S = 500;

export type Answer = { readonly mac: Mac; readonly since: Instant; readonly lastAt: Instant };

type WatchedVip = { readonly ifIndex: IfIndex; answer: Answer | undefined; isReplyDue: boolean };

export class AnswerWatch {
  /** Bounded by the VIPs in the election. */
  readonly #vips = new Map<Ip, WatchedVip>();
  readonly #probing: Probing;
  readonly #polls = new NicPolls();
  readonly #rateLimiter: FrameRateLimiter;
  readonly #isMember: (mac: Mac) => boolean;

  constructor(rateLimiter: FrameRateLimiter, isMember: (mac: Mac) => boolean) {
    this.#probing = new Probing(new TokenBucket(FRAMES_PER_S, BURST_FRAMES), rateLimiter);
    this.#rateLimiter = rateLimiter;
    this.#isMember = isMember;
  }

  ips(): Iterable<Ip> {
    return this.#vips.keys();
  }

  answerOf(ip: Ip): Answer | undefined {
    return this.#vips.get(ip)?.answer;
  }

  watch(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    if (this.#vips.get(ip)?.ifIndex === ifIndex) return;
    this.unwatch(ip);
    this.#vips.set(ip, { ifIndex, answer: undefined, isReplyDue: false });
    this.#probing.request(ip, ifIndex, now, TIMING);
  }

  unwatch(ip: Ip): void {
    if (!this.#vips.delete(ip)) return;
    this.#probing.forget(ip);
    this.#polls.leave(ip);
  }

  /** Records that another machine uses an IP. Returns whether the frame is the reply to one of this watch's probes. */
  record({ ip, mac, isReply, isUnsolicited }: ArpNdpSender, ifIndex: IfIndex, now: Instant): boolean {
    const vip = this.#vips.get(ip);
    if (vip?.ifIndex !== ifIndex) return false;
    const known = vip.answer;
    const isRecent = known !== undefined && now - known.lastAt < TIMING.intervalMs / 2;
    // A speaker answers on every NIC of its node, but gossip knows only the MACs of those that lbd uses.
    if (isRecent && this.#isMember(known.mac) && !this.#isMember(mac)) return false;
    vip.answer = { mac, since: known?.mac === mac ? known.since : now, lastAt: now };
    this.#probing.forget(ip);
    this.#polls.join(ip, ifIndex, mac, now);
    if (!vip.isReplyDue || !isReply || isUnsolicited) return false;
    vip.isReplyDue = false;
    this.#polls.onReply(ip, mac, now);
    return true;
  }

  /** Returns the probes to send, and the VIPs for which nothing answers. */
  advance(now: Instant): { readonly frames: readonly ProbeFrame[]; readonly silent: readonly Ip[] } {
    const polls = this.#polls.advance(now);
    for (const { ifIndex, ip } of polls.frames) this.#rateLimiter.recordUrgent(ifIndex, ip, now);
    for (const ip of polls.unansweredIps) {
      const vip = this.#vips.get(ip);
      if (vip !== undefined) this.#probing.request(ip, vip.ifIndex, now, TIMING);
    }
    const probes = this.#probing.advance(now);
    for (const ip of probes.concluded) this.unwatch(ip);
    const frames = [...polls.frames, ...probes.frames];
    for (const vip of frames.flatMap(({ ip }) => this.#vips.get(ip) ?? [])) vip.isReplyDue = true;
    return { frames, silent: probes.concluded };
  }

  deadline(): Instant {
    return earliest(this.#probing.deadline(), this.#polls.deadline());
  }
}
