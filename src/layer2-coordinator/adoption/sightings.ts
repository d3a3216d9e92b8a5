/** Where the hosts hear the predecessor, as they gossip it. A host cannot hear a speaker on its own node, so it depends on the others. */

import type { Member, MemberName, Sighting } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { FactSet } from '../../placement/facts/fact-set.ts';
import { type OwnFacts, SETS } from '../../placement/facts/facts.ts';

/** Encodes this host's sightings, most important first, and the members on which it has heard a speaker. */
export function sightingFacts(
  sightings: readonly (readonly [Ip, Sighting])[],
  hosts: readonly MemberName[],
): OwnFacts {
  // Take one more than fits, so that readers know that the set is partial.
  const listed = sightings.slice(0, SETS.predecessorVips.max + 1);
  return {
    predecessorVips: listed.flatMap(([ip, { host }]) => (host === undefined ? ip : [`${ip} ${host}`, ip])),
    predecessorHosts: hosts,
  };
}

/** A snapshot of what the other live members report. */
export class ReportedSightings {
  /** The members on which a speaker answers. */
  readonly hosts: readonly MemberName[];
  /** A member hears the predecessor for more VIPs than it can list. */
  readonly isPartial: boolean;
  readonly #reporters: readonly { readonly name: MemberName; readonly vips: FactSet }[];
  readonly #names: readonly MemberName[];

  /** `names` has all members, including this host and those that are down. */
  constructor(reporters: readonly Member[] = [], names: readonly MemberName[] = []) {
    this.#names = names;
    this.#reporters = reporters.flatMap(({ name, meta: { facts } }) =>
      facts.predecessorVips === undefined ? [] : { name, vips: facts.predecessorVips },
    );
    this.isPartial = this.#reporters.some(({ vips }) => vips.isPartial);
    this.hosts = names.filter(
      FactSet.union(reporters.flatMap(({ meta }) => meta.facts.predecessorHosts ?? [])),
    );
  }

  /** The reports about a VIP. Those that name a host come first. */
  of(ip: Ip): readonly Sighting[] {
    const sightings = this.#reporters.flatMap(({ name, vips }) =>
      vips.has(ip) ? { by: name, host: this.#names.find((host) => vips.has(`${ip} ${host}`)) } : [],
    );
    return sightings.sort((one, other) => Number(one.host === undefined) - Number(other.host === undefined));
  }
}
