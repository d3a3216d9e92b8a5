/** Sanitises another program's output for a message: short, on one line, and without possible secrets. */

import { REDACTED, SecretFilter } from '../../lib/text/secret-filter.ts';

const MAX_OUTPUT_LENGTH = 200;
/** Matches an unprintable character, with the rest of an ANSI colour sequence. */
const UNPRINTABLE = /[^ -~…](?:\[[\d;]*m)?/g;
const ELLIPSIS = '…';
const MAX_WORD_LENGTH = 24;
const MAX_NUMBER_LENGTH = 5;
/** Words that mix letters and digits are shown up to this length: `v1` and `ipv4` are too short to be secrets. */
const MAX_ALNUM_LENGTH = 4;
/** Secrets shorter than this are redacted only as whole words, because arguments such as `-c` and `eu` occur inside many words. */
const MIN_SECRET_LENGTH = 4;
/** Matches the text after `password=`, `"token": `, `Bearer ` and similar. */
const NAMED_SECRET =
  /((?:passw\w*|secret\w*|token|key|credential\w*|authorization)["']?\s*[:=]\s*|bearer\s+)\S.*$/i;

/**
 * Returns up to 200 characters of the last line with letters. Redacts the values in `secrets` and anything that may be a secret:
 * words that mix letters and digits, long numbers, very long words, and text after a label such as `token:`.
 */
export function sanitizeOutput(text: string, secrets: readonly string[] = []): string {
  const lines = withoutEncoded(withoutValues(text, secrets), secrets)
    .split(/[\r\n]+/)
    .map((line) => line.replace(UNPRINTABLE, ' ').trim());
  const last = lines.findLast((line) => /[a-z]/i.test(line)) ?? '';
  const words = last.replace(NAMED_SECRET, `$1${ELLIPSIS}`).split(/\s+/);
  const shown = words.map((word) => (isHarmless(word) ? word : ELLIPSIS)).join(' ');
  return shown.length > MAX_OUTPUT_LENGTH ? `${shown.slice(0, MAX_OUTPUT_LENGTH)}${ELLIPSIS}` : shown;
}

/** Redacts the values, each of their lines, and the text after the `=` in `--password=…`. */
function withoutValues(text: string, values: readonly string[]): string {
  const parts = values
    .flatMap((value) => value.split(/[\r\n]+/))
    .flatMap((line) => [line.trim(), line.replace(/^\s*[\w.-]+=/, '').trim()])
    .filter((part) => /[^\W_]/.test(part));
  // Redact the longest secrets first. Otherwise redacting a short secret inside a long one would leave the rest visible.
  const longestFirst = [...new Set(parts)].sort((left, right) => right.length - left.length);
  return longestFirst.reduce((left, part) => {
    if (part.length >= MIN_SECRET_LENGTH) return left.replaceAll(part, ELLIPSIS);
    return left.replaceAll(new RegExp(`(?<!\\w)${RegExp.escape(part)}(?!\\w)`, 'g'), ELLIPSIS);
  }, text);
}

/** Redacts encoded forms of the values, such as base64 within a request that the program quotes. */
function withoutEncoded(text: string, values: readonly string[]): string {
  const filter = new SecretFilter(values.map((value) => Buffer.from(value)));
  return filter.apply(text).text.replaceAll(REDACTED, ELLIPSIS);
}

function isHarmless(word: string): boolean {
  return (word.match(/[a-z0-9]+/gi) ?? []).every((part) => {
    if (/^\d+$/.test(part)) return part.length <= MAX_NUMBER_LENGTH;
    return part.length <= (/\d/.test(part) ? MAX_ALNUM_LENGTH : MAX_WORD_LENGTH);
  });
}
