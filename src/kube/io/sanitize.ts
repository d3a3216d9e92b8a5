import { REMOVED, SecretFilter } from '../../lib/text/secret-filter.ts';

/** Prepares another program's text for a message: short, on one line, and without possible secrets. */

const LONGEST = 200;
/** Includes the rest of an escape sequence that sets a colour. */
const UNPRINTABLE = /[^ -~…](?:\[[\d;]*m)?/g;
const HIDDEN = '…';
const LONGEST_WORD = 24;
const LONGEST_NUMBER = 5;
/** Words of letters and digits up to this length are shown: `v1` and `ipv4` are too short for a secret. */
const LONGEST_MIXED = 4;
/** Shorter values are hidden only where they are whole words: `-c` and `eu` are parts of many words. */
const SHORTEST_SECRET = 4;
/** Matches the text after `password=`, `"token": ` and the like, and after `Bearer `. */
const NAMED_SECRET =
  /((?:passw\w*|secret\w*|token|\w*key|credential\w*|authorization)["']?\s*[:=]\s*|bearer\s+)\S.*$/i;

/**
 * Returns at most 200 characters of the last line of `text` with words in it. Hides possible secrets: words that mix letters and
 * digits, long numbers, very long words, and the text after the name of a secret. Also hides all values in `given`.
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

/** Hides the values, each single line of them, and the text after the `=` of `--password=…`. */
function withoutValues(text: string, values: readonly string[]): string {
  const parts = values
    .flatMap((value) => value.split(/[\r\n]+/))
    .flatMap((line) => [line.trim(), line.replace(/^\s*[\w.-]+=/, '').trim()])
    .filter((part) => /[^\W_]/.test(part));
  // The longest first: if a shorter one is part of a longer one, hiding it first would leave the rest of the longer one.
  const longestFirst = [...new Set(parts)].sort((left, right) => right.length - left.length);
  return longestFirst.reduce((left, part) => {
    if (part.length >= SHORTEST_SECRET) return left.replaceAll(part, HIDDEN);
    return left.replaceAll(new RegExp(`(?<!\\w)${RegExp.escape(part)}(?!\\w)`, 'g'), HIDDEN);
  }, text);
}

/** Hides what else may be secret, such as a value in base64 within a request that the program quotes. */
function withoutEncoded(text: string, values: readonly string[]): string {
  const filter = new SecretFilter(values.map((value) => Buffer.from(value)));
  return filter.apply(text).text.replaceAll(REMOVED, HIDDEN);
}

function isPlain(word: string): boolean {
  return (word.match(/[a-z0-9]+/gi) ?? []).every((part) => {
    if (/^\d+$/.test(part)) return part.length <= LONGEST_NUMBER;
    return part.length <= (/\d/.test(part) ? LONGEST_MIXED : LONGEST_WORD);
  });
}
