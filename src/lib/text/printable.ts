/**
 * Control characters (C0, DEL, C1), line separators and formatting characters. They can move a terminal's cursor, reorder or hide
 * text (Unicode TR 36), or make journalctl show a line as "blob data".
 */
export const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}\u200b-\u200f\u202a-\u202e\u2066-\u2069\ufeff]/gu;

/** Matches text that is all printable ASCII, as almost all is. Testing this first is much faster than searching for `UNPRINTABLE`. */
export const PRINTABLE_ASCII = /^[ -~]*$/;

const NOT_PLAIN_JSON = /[^ -~\n]/;

/** Escapes the characters that are legal in JSON but unsafe for a terminal or journalctl. Keeps line breaks between values. */
export function printableJson(json: string): string {
  if (!NOT_PLAIN_JSON.test(json)) return json;
  return json.replaceAll(UNPRINTABLE, (character) =>
    character === '\n' ? character : `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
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
