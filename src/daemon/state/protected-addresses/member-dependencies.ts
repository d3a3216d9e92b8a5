import type { Election } from '../../../election/election.ts';
import type { NeededAddress } from '../../../ipam/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { alone } from './protected-addresses.ts';

/** A need counts for this long after the last host stopped telling it. An lbd that starts has not read the files of its host yet. */
export const NEED_KEPT_MS = 30_000;

/** `until`: NEVER while a host tells it. */
type AdvertisedNeed = { readonly host: string; readonly until: Instant };

/** Finds the addresses that the other hosts need, by what they tell in gossip. */
export class MemberNeeds {
  readonly #self: string;
  #version: number | undefined;
  #advertised: ReadonlyMap<Ip, AdvertisedNeed> = new Map();
  /** When the first of them ends. */
  #validUntil: Instant = NEVER;
  #needs: readonly NeededAddress[] = [];

  /** `self`: this host, whose own needs are left out. */
  constructor(self: string) {
    this.#self = self;
  }

  /**
   * The same array while nothing changes. Undefined for a moment after the start: this host has heard no other one yet, and there
   * may be some. A member that is dead or has left still counts, because it needs its router when it is back. None without gossip.
   */
  of(
    election: Pick<Election, 'swim' | 'ownership'> | undefined,
    now: Instant,
  ): readonly NeededAddress[] | undefined {
    if (election === undefined) return this.#needs;
    const { swim, ownership } = election;
    const members = swim.members();
    if (members.size < 2 && !ownership.inspect().settling.isSettled) return undefined;
    if (swim.version === this.#version && now < this.#validUntil) return this.#needs;
    this.#version = swim.version;
    const advertised = new Map<Ip, AdvertisedNeed>();
    for (const { name, meta } of members.values()) {
      if (name === this.#self) continue;
      // Most hosts need the same addresses. Name one host, always the same one.
      for (const ip of meta.needed ?? [])
        if (name < (advertised.get(ip)?.host ?? '\u{10ffff}'))
          advertised.set(ip, { host: name, until: NEVER });
    }
    this.#keepWithdrawn(advertised, now);
    const isSame =
      advertised.size === this.#advertised.size &&
      advertised.entries().every(([ip, { host }]) => this.#advertised.get(ip)?.host === host);
    if (!isSame) this.#needs = Array.from(advertised, ([ip, { host }]) => needOf(ip, host));
    this.#advertised = advertised;
    return this.#needs;
  }

  #keepWithdrawn(advertised: Map<Ip, AdvertisedNeed>, now: Instant): void {
    this.#validUntil = NEVER;
    for (const [ip, known] of this.#advertised) {
      const until = earliest(known.until, after(now, NEED_KEPT_MS));
      if (advertised.has(ip) || until <= now) continue;
      advertised.set(ip, { host: known.host, until });
      this.#validUntil = earliest(this.#validUntil, until);
    }
  }
}

/** It may be a Service: the other host knows what is there. */
function needOf(ip: Ip, host: string): NeededAddress {
  return { prefix: alone(ip), why: `an address that the host ${host} needs`, mayBeService: true };
}
