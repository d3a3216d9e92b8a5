import { PRINTABLE_ASCII, printableJson, UNPRINTABLE } from '../../lib/text/printable.ts';

/** Makes text from outside (the cluster, a file, the daemon) safe for a terminal: no escapes, one line. */
export function printable(text: string): string {
  // Most texts need no change, and a table has thousands of them.
  if (PRINTABLE_ASCII.test(text)) return text;
  return text.replaceAll(UNPRINTABLE, (character) => {
    const code = character.codePointAt(0) ?? 0;
    return code === 0x0a || code === 0x09 ? ' ' : `\\u{${code.toString(16)}}`;
  });
}

/** A document for `--json`, also safe for a terminal. Without `indent`, it is one line. */
export function jsonText(value: unknown, indent = 2): string {
  return `${printableJson(JSON.stringify(value, undefined, indent))}\n`;
}

/** A duration in milliseconds by its two largest units: `3d4h`, `12m5s`, `0s`. */
export function formatAge(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const largest = AGE_UNITS.findIndex(([length]) => seconds >= length);
  const [length, letter] = AGE_UNITS[largest] ?? [1, 's'];
  const [smaller, smallerLetter] = AGE_UNITS[largest + 1] ?? [1, 's'];
  const rest = Math.floor((seconds % length) / smaller);
  return `${Math.floor(seconds / length)}${letter}${rest === 0 ? '' : `${rest}${smallerLetter}`}`;
}

/** In seconds. */
const AGE_UNITS: readonly (readonly [length: number, letter: string])[] = [
  [86_400, 'd'],
  [3600, 'h'],
  [60, 'm'],
  [1, 's'],
];

/** `2026-03-01`, local time. */
export function formatDay(ms: number): string {
  const date = new Date(ms);
  return [date.getFullYear(), twoDigits(date.getMonth() + 1), twoDigits(date.getDate())].join('-');
}

/** `03:12:07`, local time. */
export function formatClock(ms: number): string {
  const date = new Date(ms);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(twoDigits).join(':');
}

export function twoDigits(value: number): string {
  return String(value).padStart(2, '0');
}

/** `33 %`, of a number from 0 to 1. */
export function formatShare(share: number): string {
  return `${Math.round(share * 100)} %`;
}

/** `1 Service`, `2 Services`. */
export function plural(count: number, singular: string): string {
  return `${count} ${singular}${count === 1 ? '' : 's'}`;
}

/** A count of addresses: exact up to nine digits; larger ones as `2^64` or `about 2^64`. */
export function formatCount(count: bigint): string {
  const isExact = count < EXACT_BELOW || (count & (count - 1n)) === 0n;
  return `${isExact ? '' : 'about '}${roundCount(count)}`;
}

/** The same without "about", for the columns of a table. */
export function roundCount(count: bigint): string {
  return count < EXACT_BELOW ? String(count) : `2^${Math.round(Math.log2(Number(count)))}`;
}

const EXACT_BELOW = 1_000_000_000n;
