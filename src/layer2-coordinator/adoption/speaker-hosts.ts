/** Tracks the members on which this host hears a speaker. It probes its neighbours only for a few seconds after a hint. */

import { attachmentsOf } from '../../election/attachments.ts';
import type { Election } from '../../election/election.ts';
import type { MemberName } from '../../election/types.ts';
import { nicOf, selectNic } from '../../iface/host/nic-selection.ts';
import type { Layer2Vips } from '../../iface/layer2/layer2-vips.ts';
import type { ProbeFrame } from '../../iface/probing/probing.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, type Instant, instant } from '../../lib/time.ts';
import { DoubleReplies, type Neighbour } from './double-replies.ts';

const ROUND_MS = 1_000;
/** How long neighbours are probed after a hint. */
const CHECK_MS = 6_000;
/** A speaker counts as gone after this long. It covers the time between a VIP's adoption and the first double replies. */
const SPEAKER_EXPIRY_MS = 5_000;

export class SpeakerHosts {
  readonly replies = new DoubleReplies();
  readonly #election: () => Election;
  readonly #layer2: Pick<Layer2Vips, 'host' | 'rateLimiter'>;
  readonly #heardAt = new Map<MemberName, Instant>();
  #checkUntil = instant(0);
  #nextRoundAt = instant(0);

  constructor(election: () => Election, layer2: Pick<Layer2Vips, 'host' | 'rateLimiter'>) {
    this.#election = election;
    this.#layer2 = layer2;
  }

  get hosts(): readonly MemberName[] {
    return [...this.#heardAt.keys()].sort();
  }

  heard(host: MemberName, now: Instant): void {
    this.#heardAt.set(host, now);
  }

  /** Call when a speaker may be answering on a neighbour. */
  hint(now: Instant): void {
    this.#checkUntil = after(now, CHECK_MS);
  }

  isChecking(now: Instant): boolean {
    return now < this.#checkUntil;
  }

  /** Returns the requests to send. */
  advance(now: Instant): readonly ProbeFrame[] {
    if (now < this.#nextRoundAt) return [];
    this.#nextRoundAt = after(now, ROUND_MS);
    for (const host of this.replies.endRound()) this.heard(host, now);
    for (const [host, at] of this.#heardAt) if (now - at >= SPEAKER_EXPIRY_MS) this.#heardAt.delete(host);
    const peers = this.isChecking(now) ? this.#election().detector.peers() : [];
    return this.replies.beginRound(
      [...new Set(peers.map(({ name }) => name))].flatMap((name) => this.#neighbour(name) ?? []),
      ({ ifIndex, ip }) => this.#layer2.rateLimiter.take('confirm', ifIndex, ip, now),
    );
  }

  #neighbour(name: MemberName): Neighbour | undefined {
    const { swim, ownership } = this.#election();
    const { vipStates } = ownership.inspect();
    const meta = swim.member(name)?.meta;
    if (meta === undefined) return undefined;
    const vips = [...ownership.claims().ownedBy(name)].flatMap((ip) => vipStates.get(ip)?.vip ?? []);
    return {
      name,
      vipRequest: (turn) => {
        const vip = vips[turn % vips.length];
        const nic = attachmentsOf(meta).find(({ key }) => vip?.groups.some((group) => group.key === key));
        return vip && nic && this.#request(vip.ip, nic.mac);
      },
      control: meta.segments.flatMap(({ ip, mac }) => this.#request(ip, mac) ?? [])[0],
    };
  }

  #request(ip: Ip, to: Mac): ProbeFrame | undefined {
    const ifIndex = nicOf(selectNic(ip, this.#layer2.host()));
    return ifIndex === undefined ? undefined : { ifIndex, ip, to };
  }
}
