/**
 * TOML allows each table header only once. The packaged file contains empty tables, and the documentation tells users to append their
 * own. So lbd ignores the header of an empty table if the same header appears again later.
 */

const TABLE_HEADER = /^\s*\[\s*([\w.-]+)\s*\]\s*(?:#.*)?$/;
const BLANK_OR_COMMENT = /^\s*(?:#.*)?$/;

/** Blanks the header of each empty table that is repeated later in the file. Line numbers are preserved. */
export function withoutEmptyTables(text: string): string {
  const lines = text.split('\n');
  const lastLineByTable = new Map<string, number>();
  for (const [index, line] of lines.entries()) {
    const name = TABLE_HEADER.exec(line)?.[1];
    if (name !== undefined) lastLineByTable.set(name, index);
  }
  let isEmpty = true;
  for (let index = lines.length - 1; index >= 0; index--) {
    const line = lines[index] ?? '';
    const name = TABLE_HEADER.exec(line)?.[1];
    if (name !== undefined && isEmpty && lastLineByTable.get(name) !== index) lines[index] = '';
    if (/^\s*\[/.test(line)) isEmpty = true;
    else if (!BLANK_OR_COMMENT.test(line)) isEmpty = false;
  }
  return lines.join('\n');
}
