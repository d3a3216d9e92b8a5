import { safeParse } from 'zod/mini';
import { parseRange } from '../../lib/ip.ts';
import { suggestSelector } from '../../lib/label-selector.ts';
import { closestMatch } from '../../lib/text/suggest.ts';
import { suggestAddress, withPrefixLengths } from '../../lib/text/suggest-address.ts';
import { suggestCommunity } from '../community.ts';
import { HOST_KEYWORD } from '../defaults.ts';
import { formatDuration, formatFineDuration } from '../duration.ts';
import { formatValue, type KeyPath } from '../problem.ts';
import { schemaAt } from '../schema/tables.ts';
import { isMistypedIp } from '../seed.ts';
import { suggestChoice } from './aliases.ts';

/** Suggests valid TOML for a rejected value, such as `true` for "yes" or `"30s"` for 30. `choices` lists an enum's values. */
export function correctionOf(
  path: KeyPath,
  value: unknown,
  choices: readonly string[] = [],
): string | undefined {
  const genericGuesses = isSelector(path) ? guessSelectors(path, value) : guessValues(value, choices);
  const key = path.findLast((part) => typeof part === 'string') ?? '';
  const text = typeof value === 'object' || value === undefined ? undefined : String(value);
  const keyGuesses =
    text === undefined || text.length > MAX_TEXT_LENGTH
      ? []
      : [
          suggestChoice(text, choices),
          Object.hasOwn(GUESS_BY_KEY, key) ? GUESS_BY_KEY[key]?.(text) : undefined,
        ];
  const correction = [...genericGuesses, ...keyGuesses].find((guess) => isAccepted(path, guess));
  if (correction === undefined) return undefined;
  return Array.isArray(correction) ? `[${correction.map(formatValue).join(', ')}]` : formatValue(correction);
}

/** Lists what a number with separators may mean for a key that takes a whole number, such as "65546 if it is in asdot notation". */
export function numberReadings(path: KeyPath, text: string): readonly string[] {
  const digits = text.replace(/^as ?/i, '');
  const readings: (readonly [number, string])[] = [];
  if (/^[1-9]\d{0,2}([., ])\d{3}(?:\1\d{3})*$/.test(digits))
    readings.push([Number(digits.replaceAll(/\D/g, '')), 'if the digits are grouped in thousands']);
  // RFC 5396: the high and the low 16 bits of an ASN.
  const [, high, low] = /^(\d{1,5})\.(0|[1-9]\d{0,4})$/.exec(digits) ?? [];
  if (/(?:^|_)asn$/.test(String(path.at(-1))) && Number(low) < ASDOT_BASE)
    readings.push([Number(high) * ASDOT_BASE + Number(low), 'if it is in asdot notation']);
  return readings.filter(([number]) => isAccepted(path, number)).map((reading) => reading.join(' '));
}

const ASDOT_BASE = 0x1_0000;

const GUESS_BY_KEY: Readonly<Record<string, (text: string) => string | undefined>> = {
  communities: suggestCommunity,
  addresses: (text) => closestMatch(text, [HOST_KEYWORD]),
  // lbd knows the interface, so a link-local gateway needs no zone.
  gateways: (text) => text.replace(/%.*/, ''),
  exclude_labelled_nodes: (text) => closestMatch(text, ['last']),
  // Suggests an IP and port for a URL, `localhost:7472` or a bare port. As in Go, ":7472" means all local IPs.
  listen: (text) =>
    text
      .replace(/^https?:\/\/|\/metrics$/g, '')
      .replace(/^localhost:/, '127.0.0.1:')
      .replace(/^(?:\*?:)?(?=\d+$)/, '0.0.0.0:'),
  config_map: (text) =>
    text.includes('/') ? text.replace(/\/(?:configmaps?|cm)\//, '/') : `kube-system/${text}`,
  // Suggests `tcp://:53` for a bare port, and drops the host from a URL, because health checks always connect to localhost.
  check: (text) =>
    /^:?\d+$/.test(text)
      ? `tcp://:${text.replace(':', '')}`
      : text.replace(/^(\w+:\/\/)[\w.-]+(?=:\d)/, '$1'),
};

/** Whether the key holds label selectors. "a,b" must not be corrected to a list there: a comma means AND, and a list means OR. */
function isSelector(path: KeyPath): boolean {
  return path.some((part) => typeof part === 'string' && /_selector$|^prefer_nodes$/.test(part));
}

/** Guesses the label selector that a value means, including a table such as `{ app = "web" }`. */
function guessSelectors(path: KeyPath, value: unknown): readonly unknown[] {
  // As in `lbd.io/prefer-nodes`, semicolons separate the ranks, which one selector cannot express.
  if (typeof value === 'string' && value.includes(';') && path.includes('prefer_nodes'))
    return [value.split(';').flatMap((rank) => suggestSelector(rank.trim()) ?? (rank.trim() || []))];
  if (typeof value === 'string') return [suggestSelector(value)];
  if (typeof value === 'number') return [String(value)];
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return [];
  const labels = Object.entries(value);
  const isFlat = labels.every(([, text]) => typeof text === 'string');
  return isFlat ? [labels.map((label) => label.join('=')).join(',')] : [];
}

/** Whether a hint may propose `value` for the key. */
export function isAccepted(path: KeyPath, value: unknown): boolean {
  // The schema lets these seeds pass as DNS names, and a later check reports them.
  if (path.includes('seeds') && [value].flat().some((seed) => typeof seed === 'string' && isMistypedIp(seed)))
    return false;
  const schema = value === undefined ? undefined : schemaAt(path);
  return schema !== undefined && safeParse(schema, value).success;
}

/** Returns guesses at what the user meant by an invalid value, the most likely first. */
function guessValues(value: unknown, choices: readonly string[]): readonly unknown[] {
  if (Array.isArray(value)) return value.length === 1 ? value : [];
  if (typeof value === 'number') return [String(value), ...guessValues(String(value), choices)];
  if (typeof value !== 'string' || value === '' || value.length > MAX_TEXT_LENGTH) return [];
  const lower = value.toLowerCase();
  const list = splitValues(value);
  const number = /^(?:as|\/)?(\d{1,10})$/.exec(lower)?.[1];
  return [
    ...(list === undefined ? [] : [list]),
    [value],
    ...(number === undefined ? [] : [Number(number)]),
    ...(Object.hasOwn(BOOLEAN_WORDS, lower) ? [BOOLEAN_WORDS[lower]] : []),
    lower,
    ...guessDurations(lower),
    suggestAddress(value),
    [suggestAddress(value)],
    guessSingleIp(withPrefixLengths(value)),
    closestMatch(value, choices),
  ];
}

/** Strips a prefix length or a port from an IP. Does not turn a subnet into its network address, which is not a host. */
function guessSingleIp(text: string): string | undefined {
  const isSubnet = parseRange(text).ok && !/\..*\/3[12]$|\/128$/.test(text);
  return isSubnet ? undefined : text.replace(/\/(?:\d|[12]\d|3[0-2]|64|128)$|(?<=^[\d.]+):\d+$/, '');
}

const MAX_TEXT_LENGTH = 200;

const BOOLEAN_WORDS: Readonly<Record<string, boolean>> = {
  ...{ true: true, yes: true, on: true, 1: true },
  ...{ false: false, no: false, off: false, 0: false },
};

const UNITS: readonly { readonly pattern: RegExp; readonly symbol: string; readonly ms: number }[] = [
  { pattern: /^(?:ms|milliseconds?|msecs?|millis)$/, symbol: 'ms', ms: 1 },
  { pattern: /^(?:s|seconds?|secs?)$/, symbol: 's', ms: 1_000 },
  { pattern: /^(?:m|minutes?|mins?)$/, symbol: 'm', ms: 60_000 },
  { pattern: /^(?:h|hours?|hrs?)$/, symbol: 'h', ms: 3_600_000 },
  { pattern: /^(?:d|days?)$/, symbol: 'd', ms: 86_400_000 },
];

/** Matches an amount and its unit, such as `1,5 h` or `30min`. */
const DURATION_PART = /(\d+(?:[.,]\d+)?) *([a-z]+)[, ]*/g;

/** Returns the durations that a string such as `5 sec`, `1,5h` or `300` could mean. */
function guessDurations(lower: string): readonly string[] {
  const number = /^(\d+)(?:\.0)?$/.exec(lower)?.[1];
  if (number !== undefined) return [`${number}ms`, `${number}s`];
  // `1,500s` and `1.500s` may be 1.5 or 1500 seconds.
  const isAmbiguous = /[1-9]\d*[.,]\d{3}(?!\d)/.test(lower);
  if (isAmbiguous || lower.replaceAll(DURATION_PART, '') !== '') return [];
  let [text, totalMs] = ['', 0];
  for (const [, digits = '', word = ''] of lower.matchAll(DURATION_PART)) {
    const unit = UNITS.find(({ pattern }) => pattern.test(word));
    if (unit === undefined) return [];
    const amount = digits.replace(',', '.');
    text += `${amount}${unit.symbol}`;
    totalMs += Number(amount) * unit.ms;
  }
  const ms = Math.round(totalMs);
  // Rounded to 0, a duration would turn its feature off.
  if (ms === 0) return [text];
  return [text, ms % 1_000 === 0 ? formatDuration(ms) : formatFineDuration(ms)];
}

/** Returns the "expected …" message for a non-string value of a key that needs a string, such as `listen = 7472`. */
export function expectedText(path: KeyPath, value: unknown): string | undefined {
  const schema = schemaAt(path);
  if (schema === undefined || typeof value === 'object') return undefined;
  const parsed = safeParse(schema, value === undefined ? '' : String(value));
  return parsed.error?.issues.find(({ message }) => message.startsWith('expected'))?.message;
}

/** Splits a string that seems to contain several values. Returns undefined for a single value. */
export function splitValues(text: string, path: KeyPath = []): readonly string[] | undefined {
  if (isSelector(path) || (text.length <= MAX_TEXT_LENGTH && isOneValue(text))) return undefined;
  const parts = withPrefixLengths(text)
    .split(/[\s,;]+/)
    .filter((part) => part !== '');
  return parts.length < 2 || parts.length > MAX_PARTS || !parts.every(isValue) ? undefined : parts;
}

const MAX_PARTS = 8;

/** Whether the commas or spaces are part of a number, a duration or an address, as in `1,000`, `1h, 30m` or `192,0,2,1`. */
function isOneValue(text: string): boolean {
  return (
    /^\d+,\d+ *[a-z]+$|^\d{1,3}(?:,\d{3})+$/i.test(text) ||
    guessDurations(text.toLowerCase()).length > 0 ||
    suggestAddress(text) !== undefined
  );
}

/** Whether a word could be a list element. The `-` or "to" in a range such as "192.0.2.1 - 192.0.2.9" cannot. */
function isValue(part: string): boolean {
  return /^[\w.:*?/[\]-]+$/.test(part) && !/^-|-$|^to$/.test(part);
}
