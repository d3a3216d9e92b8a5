/**
 * Control characters (C0, DEL, C1), line separators and formatting characters. They can move a terminal's cursor, reorder or hide
 * text (Unicode TR 36), or make journalctl show a line as "blob data".
 */
export const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}\u200b-\u200f\u202a-\u202e\u2066-\u2069\ufeff]/gu;

/** Matches text that is all printable ASCII, as almost all is. Testing this first is much faster than searching for `UNPRINTABLE`. */
export const PRINTABLE_ASCII = /^[ -~]*$/;

const NOT_PLAIN_LINES = /[^ -~\n]/;

/**
 * Makes a whole output safe for a terminal or journalctl. Keeps tabs and line breaks, also CRLF. The escapes have the form `\u001b`,
 * so a quoted string in JSON, TOML or YAML keeps its value.
 */
export function printableLines(text: string): string {
  if (!NOT_PLAIN_LINES.test(text)) return text;
  return text.replaceAll(UNPRINTABLE, (character, offset: number) => {
    const isLayout = character === '\n' || character === '\t' || text.startsWith('\r\n', offset);
    return isLayout ? character : `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  });
}

/** Escapes the characters that are legal in JSON but unsafe for a terminal or journalctl. A parser gets the original strings. */
export function printableJson(json: string): string {
  return printableLines(json);
}

/** Makes untrusted text safe for a terminal: control characters are escaped, and newlines become spaces. */
export function printable(text: string): string {
  // Fast path: a table has thousands of cells, and most need no escaping.
  if (PRINTABLE_ASCII.test(text)) return text;
  return text.replaceAll(UNPRINTABLE, (character) => {
    const code = character.codePointAt(0) ?? 0;
    return code === 0x0a || code === 0x09 ? ' ' : `\\u{${code.toString(16)}}`;
  });
}
