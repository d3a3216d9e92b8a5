import { hashText } from '../wire/rank.ts';

/** A set of VIPs, hosts or other subjects in a member's gossip metadata. Each subject travels as a 32-bit hash. */
export class FactSet {
  readonly hashes: ReadonlySet<number>;
  /** The set has overflowed: the member has more subjects than these. */
  readonly isPartial: boolean;
  readonly #hashOf: (subject: string) => number;
  #subjects: readonly string[] = [];

  constructor(hashes: ReadonlySet<number>, isPartial: boolean, hashOf = hashText) {
    this.hashes = hashes;
    this.isPartial = isPartial;
    this.#hashOf = hashOf;
  }

  static of(subjects: readonly string[], isPartial = false): FactSet {
    const set = new FactSet(new Set(subjects.map(hashText)), isPartial);
    set.#subjects = [...new Set(subjects)];
    return set;
  }

  /** Returns a test for whether any of the sets has a subject. Its cost does not grow with the number of sets. */
  static union(sets: readonly FactSet[]): (subject: string) => boolean {
    const unions = Array.from(
      Map.groupBy(sets, (set) => set.#hashOf),
      ([hashOf, group]) => new FactSet(new Set(group.flatMap(({ hashes }) => [...hashes])), false, hashOf),
    );
    return (subject) => unions.some((union) => union.has(subject));
  }

  /** The subjects of one of this host's own sets, most important first. Empty for a set from gossip. */
  get subjects(): readonly string[] {
    return this.#subjects;
  }

  has(subject: string): boolean {
    return this.hashes.has(this.#hashOf(subject));
  }

  /** The entries for people: by their name in `names`, or else as a hash. Undefined if the sender's format cannot be listed. */
  list(names: ReadonlyMap<number, string>): readonly string[] | undefined {
    if (this.#hashOf !== hashText) return undefined;
    return Array.from(
      this.hashes,
      (hash) => names.get(hash) ?? `#${hash.toString(16).padStart(8, '0')}`,
    ).sort();
  }

  /** The same value for equal sets, whatever the order of their entries. */
  toJSON(): readonly [isPartial: boolean, ...hashes: number[]] {
    return [this.isPartial, ...[...this.hashes].sort((left, right) => left - right)];
  }
}
