import { printableJson } from '../../lib/text/printable.ts';

export { printable } from '../../lib/text/printable.ts';

/** Serializes a document for `--json`, safely for a terminal. With an `indent` of 0, it is one line. */
export function jsonText(value: unknown, indent = 2): string {
  return `${printableJson(JSON.stringify(value, undefined, indent))}\n`;
}

/** Formats a duration with its two largest units: `3d4h`, `12m5s`, `0s`. */
export function formatAge(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const largest = AGE_UNITS.findIndex(([length]) => seconds >= length);
  const [length, suffix] = AGE_UNITS[largest] ?? [1, 's'];
  const [nextLength, nextSuffix] = AGE_UNITS[largest + 1] ?? [1, 's'];
  const rest = Math.floor((seconds % length) / nextLength);
  return `${Math.floor(seconds / length)}${suffix}${rest === 0 ? '' : `${rest}${nextSuffix}`}`;
}

/** Each unit's length in seconds, and its suffix. */
const AGE_UNITS: readonly (readonly [length: number, letter: string])[] = [
  [86_400, 'd'],
  [3600, 'h'],
  [60, 'm'],
  [1, 's'],
];

/** Formats a date in local time: `2026-03-01`. */
export function formatDay(ms: number): string {
  const date = new Date(ms);
  return [date.getFullYear(), twoDigits(date.getMonth() + 1), twoDigits(date.getDate())].join('-');
}

/** Formats a time of day in local time: `03:12:07`. */
export function formatClock(ms: number): string {
  const date = new Date(ms);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(twoDigits).join(':');
}

export function twoDigits(value: number): string {
  return String(value).padStart(2, '0');
}

/** Formats a fraction from 0 to 1 as a percentage: `33 %`. */
export function formatShare(share: number): string {
  return `${Math.round(share * 100)} %`;
}

/** A count with its noun: `1 Service`, `2 Services`. */
export function plural(count: number, singular: string): string {
  return `${count} ${singular}${count === 1 ? '' : 's'}`;
}

/** A count of addresses: exact up to nine digits; larger ones as `2^64` or `about 2^64`. */
export function formatCount(count: bigint): string {
  const isExact = count < MIN_ROUNDED_COUNT || (count & (count - 1n)) === 0n;
  return `${isExact ? '' : 'about '}${roundCount(count)}`;
}

/** Formats a count of addresses for a table column. From ten digits on, it is rounded to a power of two, such as `2^64`. */
export function roundCount(count: bigint): string {
  return count < MIN_ROUNDED_COUNT ? String(count) : `2^${Math.round(Math.log2(Number(count)))}`;
}

const MIN_ROUNDED_COUNT = 1_000_000_000n;
