/** Type-checked readers for untrusted JSON from the API server. Each returns the expected type or a fallback, and never throws. */

export type RawRecord = Readonly<Record<string, unknown>>;

const EMPTY_RECORD: RawRecord = Object.freeze({});

/** Returns the value if it is an object, or else an empty object. */
export function recordOf(value: unknown): RawRecord {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
    ? (value as RawRecord)
    : EMPTY_RECORD;
}

/** Returns the first `limit` elements, or an empty array if the value is not an array. */
export function listOf(value: unknown, limit: number): readonly unknown[] {
  if (!Array.isArray(value)) return [];
  return value.length > limit ? value.slice(0, limit) : value;
}

/** Returns the value if it is an array, or else an empty array. There is no size limit, so do not store the result. */
export function fullListOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

/** Returns the string, truncated to `limit` characters with a final `…` if necessary. Undefined if the value is not a string. */
export function textOf(value: unknown, limit: number): string | undefined {
  if (typeof value !== 'string') return undefined;
  return value.length <= limit ? value : copyString(`${value.slice(0, limit - 1)}…`);
}

/** Returns the value if it is a string of 1 to `limit` characters. */
export function shortTextOf(value: unknown, limit: number): string | undefined {
  return typeof value === 'string' && value.length > 0 && value.length <= limit ? value : undefined;
}

/** Returns the value if it is an integer from `low` to `high`. */
export function integerOf(value: unknown, low: number, high: number): number | undefined {
  return typeof value === 'number' && Number.isInteger(value) && value >= low && value <= high
    ? value
    : undefined;
}

/** Returns the matching element of `words`, if any, so that equal strings are stored only once. */
export function enumOf<Word extends string>(value: unknown, words: readonly Word[]): Word | undefined {
  return words.find((word) => word === value);
}

/** Copies a string. A V8 slice of 13 or more characters would keep its whole source alive, such as a 1 MB annotation. */
function copyString(text: string): string {
  return ` ${text}`.slice(1);
}

const SECOND_MS = 1_000;
const DAY_MS = 86_400_000;

/** Converts a metav1.Time or MicroTime (RFC 3339, UTC) to milliseconds since the epoch. Undefined for other values. */
export function epochMsOf(value: unknown): number | undefined {
  if (typeof value !== 'string' || value.length > 40) return undefined;
  const match = /^(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.(\d{1,9}))?Z$/.exec(value);
  if (match === null) return undefined;
  const [year = 0, month = 0, day = 0, hour = 0, minute = 0, second = 0] = match.slice(1, 7).map(Number);
  const fractionMs = Math.floor(Number(`0.${match[7] ?? '0'}`) * SECOND_MS);
  return (
    daysFromCivil(year, month, day) * DAY_MS + ((hour * 60 + minute) * 60 + second) * SECOND_MS + fractionMs
  );
}

/** Days since 1970-01-01 in the proleptic Gregorian calendar; years start in March so that the leap day comes last. */
function daysFromCivil(year: number, month: number, day: number): number {
  const shifted = month <= 2 ? year - 1 : year;
  const era = Math.floor(shifted / 400);
  const yearOfEra = shifted - era * 400;
  const dayOfYear = Math.floor((153 * (month + (month > 2 ? -3 : 9)) + 2) / 5) + day - 1;
  const dayOfEra = yearOfEra * 365 + Math.floor(yearOfEra / 4) - Math.floor(yearOfEra / 100) + dayOfYear;
  return era * 146_097 + dayOfEra - 719_468;
}
