/** A reason up to this length is easier to read in each row than in a footnote. */
const MAX_REPEATED_LENGTH = 40;

/** The reason in a row of a table, and the VIP that the row is about. */
export type RowReason = { readonly reason: string; readonly ip: string | undefined };

/** Turns long reasons that several rows share into footnotes. Reasons that differ only in their row's VIP count as one. */
export class RepeatedReasons {
  readonly #marks = new Map<string, string>();

  constructor(rows: Iterable<RowReason>) {
    const seen = new Set<string>();
    for (const row of rows) {
      if (row.reason.length <= MAX_REPEATED_LENGTH) continue;
      const text = withVipMasked(row);
      if (seen.has(text) && !this.#marks.has(text)) this.#marks.set(text, `[${this.#marks.size + 1}]`);
      seen.add(text);
    }
  }

  /** The row's footnote mark; undefined if the row shows its reason in full. */
  markOf(row: RowReason): string | undefined {
    return row.reason.length <= MAX_REPEATED_LENGTH ? undefined : this.#marks.get(withVipMasked(row));
  }

  notes(): readonly string[] {
    return Array.from(this.#marks, ([text, mark]) => `${mark} ${text}`);
  }
}

function withVipMasked({ reason, ip }: RowReason): string {
  // Whole addresses only: 10.0.0.2 is also the start of 10.0.0.20 and of 10.0.0.2/32.
  return reason.replaceAll(/[\w.:/]*[\w]/g, (word) => (word === ip ? 'the VIP' : word));
}
