import { REDACTED, SecretFilter } from '../../lib/text/secret-filter.ts';

/** Sanitises another program's output for a message: short, on one line, and without possible secrets. */

const LONGEST = 200;
/** Matches an unprintable character, with the rest of an ANSI colour sequence. */
const UNPRINTABLE = /[^ -~…](?:\[[\d;]*m)?/g;
const HIDDEN = '…';
const LONGEST_WORD = 24;
const LONGEST_NUMBER = 5;
/** Words that mix letters and digits are shown up to this length: `v1` and `ipv4` are too short to be secrets. */
const LONGEST_MIXED = 4;
/** Shorter values are redacted only as whole words, because `-c` and `eu` occur inside many words. */
const SHORTEST_SECRET = 4;
/** Matches the text after `password=`, `"token": `, `Bearer ` and similar. */
const NAMED_SECRET =
  /((?:passw\w*|secret\w*|token|\w*key|credential\w*|authorization)["']?\s*[:=]\s*|bearer\s+)\S.*$/i;

/**
 * Returns up to 200 characters of the last line with letters. Redacts the values in `secrets` and anything that may be a secret:
 * words that mix letters and digits, long numbers, very long words, and text after a label such as `token:`.
 */
export function plainWords(text: string, given: readonly string[] = []): string {
  const lines = withoutEncoded(withoutValues(text, given), given)
    .split(/[\r\n]+/)
    .map((line) => line.replace(UNPRINTABLE, ' ').trim());
  const last = lines.findLast((line) => /[a-z]/i.test(line)) ?? '';
  const words = last.replace(NAMED_SECRET, `$1${HIDDEN}`).split(/\s+/);
  const shown = words.map((word) => (isPlain(word) ? word : HIDDEN)).join(' ');
  return shown.length > LONGEST ? `${shown.slice(0, LONGEST)}${HIDDEN}` : shown;
}

/** Redacts the values, each of their lines, and the text after the `=` in `--password=…`. */
function withoutValues(text: string, values: readonly string[]): string {
  const parts = values
    .flatMap((value) => value.split(/[\r\n]+/))
    .flatMap((line) => [line.trim(), line.replace(/^\s*[\w.-]+=/, '').trim()])
    .filter((part) => /[^\W_]/.test(part));
  // Redact the longest first. Otherwise a shorter value inside a longer one would leave the rest of that one visible.
  const longestFirst = [...new Set(parts)].sort((left, right) => right.length - left.length);
  return longestFirst.reduce((left, part) => {
    if (part.length >= SHORTEST_SECRET) return left.replaceAll(part, HIDDEN);
    return left.replaceAll(new RegExp(`(?<!\\w)${RegExp.escape(part)}(?!\\w)`, 'g'), HIDDEN);
  }, text);
}

/** Redacts encoded forms of the values, such as base64 within a request that the program quotes. */
function withoutEncoded(text: string, values: readonly string[]): string {
  const filter = new SecretFilter(values.map((value) => Buffer.from(value)));
  return filter.apply(text).text.replaceAll(REDACTED, HIDDEN);
}

function isPlain(word: string): boolean {
  return (word.match(/[a-z0-9]+/gi) ?? []).every((part) => {
    if (/^\d+$/.test(part)) return part.length <= LONGEST_NUMBER;
    return part.length <= (/\d/.test(part) ? LONGEST_MIXED : LONGEST_WORD);
  });
}
