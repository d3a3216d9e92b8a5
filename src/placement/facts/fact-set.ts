import { hashText } from '../rendezvous.ts';

/** A set of VIPs, hosts or other subjects in a member's gossip metadata. Each subject travels as a 32-bit hash. */
export class FactSet {
  readonly hashes: ReadonlySet<number>;
  /** The set has overflowed: the member has more subjects than these. */
  readonly isPartial: boolean;
  #subjects: readonly string[] = [];

  constructor(hashes: ReadonlySet<number>, isPartial: boolean) {
    this.hashes = hashes;
    this.isPartial = isPartial;
  }

  static of(subjects: readonly string[], isPartial = false): FactSet {
    const set = new FactSet(new Set(subjects.map(hashText)), isPartial);
    set.#subjects = [...new Set(subjects)];
    return set;
  }

  /** Returns a test for whether any of the sets has a subject. Its cost does not grow with the number of sets. */
  static union(sets: readonly FactSet[]): (subject: string) => boolean {
    const hashes = new Set(sets.flatMap((set) => [...set.hashes]));
    return (subject) => hashes.size > 0 && hashes.has(hashText(subject));
  }

  /** The subjects of one of this host's own sets, most important first. Empty for a set from gossip. */
  get subjects(): readonly string[] {
    return this.#subjects;
  }

  has(subject: string): boolean {
    return this.hashes.has(hashText(subject));
  }

  /** The entries for people: by their name in `names`, or else as a hash. */
  list(names: ReadonlyMap<number, string>): readonly string[] {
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
