/** Sends VIP claims and hand-over requests directly to one member, ahead of gossip. Batched, so 1,000 VIPs take a few packets. */

import type { Random } from '../../lib/prng.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import { fallbackEndpoints } from '../member-addresses.ts';
import { segmentKey } from '../segment-key.ts';
import type { Claim, Member, MemberName, SegmentKey } from '../types.ts';
import { updateBytes } from '../wire/codec-updates.ts';
import { type ClaimUpdate, MAX_HANDOVER_CLAIMS, MAX_UPDATES_BYTES } from '../wire/message.ts';

/** Claims and hand-over requests that are queued within this time are sent together. */
const BATCH_DELAY_MS = 2;
/** After an isolation, this host exchanges its full gossip state with this many members. */
const CATCH_UP_MEMBERS = 3;

export class ClaimNotices {
  readonly #self: MemberName;
  readonly #random: Random;
  readonly #members: () => ReadonlyMap<MemberName, Member>;
  readonly #out: Effect[];
  readonly #queuedClaims = new Map<MemberName, ClaimUpdate[]>();
  readonly #queuedRequests = new Map<MemberName, Claim[]>();
  #sendAt: Instant = NEVER;

  constructor(
    self: MemberName,
    random: Random,
    members: () => ReadonlyMap<MemberName, Member>,
    out: Effect[],
  ) {
    this.#self = self;
    this.#random = random;
    this.#members = members;
    this.#out = out;
  }

  /** Queues a VIP's current claim for the member `to`, which may have an outdated one. */
  notify(to: MemberName, claim: Claim, now: Instant): void {
    if (to === this.#self) return;
    append(this.#queuedClaims, to, { kind: 'claim', ...claim });
    this.#sendAt = earliest(this.#sendAt, after(now, BATCH_DELAY_MS));
  }

  requestHandOver(owner: MemberName, claim: Claim, now: Instant): void {
    append(this.#queuedRequests, owner, claim);
    this.#sendAt = earliest(this.#sendAt, after(now, BATCH_DELAY_MS));
  }

  /** Exchanges full gossip state with a few random members in this subnet. */
  exchangeStateIn(segment: SegmentKey): void {
    const chosen: Member[] = [];
    let memberCount = 0;
    for (const member of this.#members().values()) {
      if (member.name === this.#self || member.state === 'left') continue;
      if (!member.meta.segments.some(({ subnet }) => segmentKey(subnet) === segment)) continue;
      // Reservoir sampling: each member so far is equally likely to be chosen.
      memberCount += 1;
      const index =
        memberCount <= CATCH_UP_MEMBERS ? chosen.length : Math.floor(this.#random() * memberCount);
      if (index < CATCH_UP_MEMBERS) chosen[index] = member;
    }
    for (const { meta } of chosen) this.#out.push({ kind: 'exchange', with: meta.endpoint });
  }

  advance(now: Instant): void {
    if (now < this.#sendAt) return;
    this.#sendAt = NEVER;
    for (const [name, updates] of this.#queuedClaims) this.#sendClaims(name, updates);
    for (const [owner, claims] of this.#queuedRequests) this.#sendRequests(owner, claims);
    this.#queuedClaims.clear();
    this.#queuedRequests.clear();
  }

  deadline(): Instant {
    return this.#sendAt;
  }

  #sendClaims(name: MemberName, updates: readonly ClaimUpdate[]): void {
    const member = this.#members().get(name);
    if (member === undefined) return;
    // Send to all the member's addresses: it may answer ARP on a working network while its gossip endpoint is on a broken one.
    const endpoints = [member.meta.endpoint, ...fallbackEndpoints(member)];
    let packet: ClaimUpdate[] = [];
    let bytes = 0;
    const send = (): void => {
      const message = { kind: 'gossip', from: this.#self, updates: packet } as const;
      for (const to of endpoints) this.#out.push({ kind: 'send', to, message, segment: undefined });
    };
    for (const update of updates) {
      const size = updateBytes(update);
      if (bytes + size > MAX_UPDATES_BYTES) {
        send();
        packet = [];
        bytes = 0;
      }
      packet.push(update);
      bytes += size;
    }
    send();
  }

  #sendRequests(owner: MemberName, claims: readonly Claim[]): void {
    const to = this.#members().get(owner)?.meta.endpoint;
    if (to === undefined) return;
    for (let from = 0; from < claims.length; from += MAX_HANDOVER_CLAIMS) {
      const seq = Math.floor(this.#random() * 0x7fff_ffff);
      const batch = claims.slice(from, from + MAX_HANDOVER_CLAIMS);
      const message = { kind: 'request', from: this.#self, seq, claims: batch } as const;
      this.#out.push({ kind: 'send', to, message, segment: undefined });
    }
  }
}

function append<Value>(lists: Map<MemberName, Value[]>, name: MemberName, value: Value): void {
  const list = lists.get(name);
  if (list === undefined) lists.set(name, [value]);
  else list.push(value);
}
