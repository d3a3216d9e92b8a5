/** A REASON text up to this length is repeated in each table row. A longer one that several rows share becomes a footnote. */
const MAX_REPEATED_LENGTH = 40;

/** The text in a table row's REASON column, and the VIP that the row is about. */
export type RowReason = { readonly reason: string; readonly ip: string | undefined };

/** Turns long REASON texts that several table rows share into footnotes. Texts that differ only in their row's VIP share one. */
export class RepeatedReasons {
  readonly #marks = new Map<string, string>();

  constructor(rows: Iterable<RowReason>) {
    const seenReasons = new Set<string>();
    for (const row of rows) {
      if (row.reason.length <= MAX_REPEATED_LENGTH) continue;
      const text = withVipMasked(row);
      if (seenReasons.has(text) && !this.#marks.has(text)) this.#marks.set(text, `[${this.#marks.size + 1}]`);
      seenReasons.add(text);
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
  // Replace the row's IP only where it is a whole word: 10.0.0.2 is also the start of 10.0.0.20 and of 10.0.0.2/32.
  return reason.replaceAll(/[\w.:/]*[\w]/g, (word) => (word === ip ? 'the VIP' : word));
}
