/** Text that was pasted from a document may have characters that look like ASCII or are invisible, so error messages point them out. */

/** Describes the first such character, as in `it has the non-ASCII character U+2013`; undefined if there is none. */
export function nonAsciiIn(text: string): string | undefined {
  const code = /\P{ASCII}/u.exec(text)?.[0].codePointAt(0);
  return code === undefined
    ? undefined
    : `it has the non-ASCII character U+${code.toString(16).toUpperCase().padStart(4, '0')}`;
}

/** Replaces every Unicode dash with `-`. Safe for address ranges, where a dash has no other meaning. */
export function withPlainDashes(text: string): string {
  return text.replaceAll(/\p{Dash}/gu, '-');
}
