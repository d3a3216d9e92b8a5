/**
 * Patterns for the strings that lbd checks with code. Each accepts all that lbd accepts, and as little else as a regular expression can.
 * The hosts refuse the rest.
 */

import * as z from 'zod/mini';
import { DURATION_PATTERN, FINE_DURATION_PATTERN } from '../../src/config/duration.ts';
import type { KeyPath } from '../../src/config/problem.ts';
import { NAME_PATTERN } from '../../src/config/schema/schema-text.ts';
import { schemaAt } from '../../src/config/schema/tables.ts';
import { type Format, numbersFrom, type Schema, whole } from './json-schema.ts';

const OCTET = String.raw`(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)`;
const V4 = String.raw`${OCTET}(?:\.${OCTET}){3}`;
const GROUP = '[0-9a-fA-F]{1,4}';
const GROUPS = `(?:${GROUP}:){0,6}${GROUP}`;
const V6 = `(?:(?:${GROUP}:){7}${GROUP}|(?:${GROUPS})?::(?:${GROUPS})?|[0-9a-fA-F:]*:${V4})`;
const IP = `${V4}|${V6}`;
const PREFIX = `${V4}/${numbersFrom(0, 32)}|${V6}/${numbersFrom(0, 128)}`;
/** lbd reads every Unicode dash as a hyphen. */
const DASH = String.raw`\s*[^\s!-,.-~]\s*`;
const RANGE = `${V4}(?:${DASH}${V4})?|${V6}(?:${DASH}${V6})?|${PREFIX}`;
const PORT = `0*${numbersFrom(1, 65_535)}`;
const U16 = `0*${numbersFrom(0, 65_535)}`;
const LOOPBACK = String.raw`[Ll][Oo][Cc][Aa][Ll][Hh][Oo][Ss][Tt]|127\.[\d.]+|\[[0:.]+1\]`;
const DNS_NAME = String.raw`[\w.-]*[A-Za-z_-][\w.-]*`;

export const DNS_LABEL = '[a-z0-9](?:[-a-z0-9]*[a-z0-9])?';
const LABEL_NAME = String.raw`[A-Za-z0-9](?:[-\w.]{0,61}[A-Za-z0-9])?`;
export const LABEL_KEY = `(?:[a-z0-9](?:[-.a-z0-9]*[a-z0-9])?/)?${LABEL_NAME}`;
export const LABEL_VALUE = `(?:${LABEL_NAME})?`;
const VALUE_SET = String.raw`\(\s*${LABEL_VALUE}(?:\s*,\s*${LABEL_VALUE})*\s*\)`;
const REQUIREMENT = String.raw`(?:!\s*${LABEL_KEY}|${LABEL_KEY}(?:\s*(?:==?|!=)\s*${LABEL_VALUE}|\s+(?:in|notin)\s*${VALUE_SET})?)`;

/** By the key's path without indices. `*` stands for a key that the user chooses. */
const FORMATS: readonly (readonly [keys: RegExp, source: string])[] = [
  [/^pool\.addresses$/, `host|${RANGE}`],
  [/^pool\.exclude$/, RANGE],
  [/^pool\.subnets$/, PREFIX],
  [/\.gateways$|^pool\.reserve\.\*$|^bgp\.peer\.address$|^gossip\.reference$/, IP],
  [/^egress\.inside$|^gossip\.(?:bind|allow)$|^bgp\.peer\.source$/, `${IP}|${PREFIX}`],
  [/^address\.v4$|^bgp\.router_id$/, V4],
  [/^address\.v6$/, V6],
  [
    /\.interfaces$|^pool\.node_interfaces\.\*$|^interface\.name$/,
    String.raw`[^\s/:]{1,15}|[\w.-]{16,127}|${PREFIX}`,
  ],
  [/^bgp\.peer\.interface$/, String.raw`[^\s/:,;@]{1,15}|[\w.-]{16,127}`],
  [/_selector$|^pool\.prefer_nodes$/, String.raw`${REQUIREMENT}(?:\s*,\s*${REQUIREMENT})*`],
  [
    /^address\.check$/,
    String.raw`(?:[Hh][Tt][Tt][Pp][Ss]?|[Tt][Cc][Pp])://(?:(?:${LOOPBACK})?:(?:${PORT})?|${LOOPBACK})(?:[/?#]\S*)?`,
  ],
  [
    /^bgp\.advertise\.communities$/,
    String.raw`${U16}:${U16}|(?:large:)?\d{1,10}(?::\d{1,10}){2}|[-_ ]*[A-Za-z][-_ A-Za-z46]*`,
  ],
  [/^ipam\.url$/, '[Hh][Tt][Tt][Pp][Ss]?:/*[^/@?#]+(?:/[^?#]*)?[?]?#?'],
  [/^local\.reply_mark_mask$/, String.raw`0[xX][0-9a-fA-F]+|\d+`],
  [/^metrics\.listen$/, String.raw`(?:${V4}|\[${V6}\]):${PORT}`],
  [/^gossip\.seeds$/, String.raw`${V6}|(?:${V4}|\[${V6}\]|${DNS_NAME})(?::${PORT})?`],
  [/^bgp\.peer\.(?:hold_time|bfd)$/, FINE_DURATION_PATTERN.source],
];

const UNITS_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const MAX_FIRST_AMOUNT = 1_000;
const MAX_AMOUNT = 9_999_999;

/** The constraints for the string at `path` in lbd.toml. `ownPattern` is the pattern of lbd's JSON Schema, if that has one. */
export function stringFormat(path: KeyPath, ownPattern: string | undefined): Schema {
  const key = path.filter((part) => typeof part === 'string').join('.');
  const source = ownPattern ?? FORMATS.find(([keys]) => keys.test(key))?.[1];
  if (source === undefined)
    throw new Error(`expected a format for ${key} in ${import.meta.filename}, got none`);
  const isDuration = source === DURATION_PATTERN.source || source === FINE_DURATION_PATTERN.source;
  const expected = expectedAt(path, '\0 /');
  return { formats: [...withoutLookaheads(expected, source), ...(isDuration ? [durationRange(path)] : [])] };
}

/** The constraints for the keys of a table whose keys the user chooses. lbd does not trim keys. */
export function keyFormat(path: KeyPath, ownPattern = NAME_PATTERN.source): Schema {
  return {
    formats: [{ expected: expectedAt(path, { '\0': [] }), pattern: ownPattern.replaceAll(LOOKAHEAD, '') }],
  };
}

const LOOKAHEAD = /\(\?([=!])([^()]*)\)/g;

/** Turns a lookahead at the start into a constraint of its own, and drops the others. */
function withoutLookaheads(expected: string, source: string): readonly Format[] {
  const rest = source.replaceAll(LOOKAHEAD, '').replaceAll(/(?<=^|\|)\^|\$(?=$|\|\^)/g, '');
  const [first] = source.matchAll(LOOKAHEAD);
  const main = { expected, pattern: whole(rest) };
  if (first?.index !== 1) return [main];
  const ahead = String.raw`^\s*(?:${first[2]?.replaceAll('$', String.raw`\s*$`)})`;
  return [main, { expected, pattern: ahead, ...(first[1] === '!' && { isForbidden: true }) }];
}

/** Limits a duration with one unit, such as "90s". Those with several units or a fraction pass. */
function durationRange(path: KeyPath): Format {
  const limitsMs = Object.entries(UNITS_MS).flatMap(([unit, unitMs]) =>
    amountLimits((amount) => problemAt(path, `${amount}${unit}`) === undefined).map(
      (amount) => amount * unitMs,
    ),
  );
  const [minMs, maxMs] = [Math.min(...limitsMs), Math.max(...limitsMs)];
  const ranges = Object.entries(UNITS_MS).flatMap(([unit, unitMs]) => {
    const [min, max] = [Math.ceil(minMs / unitMs), Math.floor(maxMs / unitMs)];
    return min > max ? [] : `0*${numbersFrom(min, max)}${unit}`;
  });
  const zero = problemAt(path, '0s') === undefined ? ['0+[a-z]*'] : [];
  const others = String.raw`.*(?:[a-z]\d|\.).*`;
  const messages = new Set(['0s', '1s', '9999h'].flatMap((value) => problemAt(path, value) ?? []));
  return { expected: [...messages].join('; '), pattern: whole([...zero, ...ranges, others].join('|')) };
}

/** Finds the lowest and the highest positive amount that lbd accepts, so that the limits have one source. */
function amountLimits(accepts: (amount: number) => boolean): readonly number[] {
  let min = 1;
  while (!accepts(min)) if (++min > MAX_FIRST_AMOUNT) return [];
  let [low, high] = [min, MAX_AMOUNT];
  while (low < high) {
    const middle = Math.ceil((low + high) / 2);
    if (accepts(middle)) low = middle;
    else high = middle - 1;
  }
  return [min, low];
}

/** lbd's message for a value that it refuses. Of a message with a long list, only the start. */
function expectedAt(path: KeyPath, invalid: unknown): string {
  return (problemAt(path, invalid) ?? 'expected another value').replace(/ \(.{40,}\)$/, '');
}

function problemAt(path: KeyPath, value: unknown): string | undefined {
  const schema = schemaAt(path);
  const issue = schema && z.safeParse(schema, value).error?.issues[0];
  if (issue?.code === 'invalid_key') return issue.issues[0]?.message;
  const nested = issue?.code === 'invalid_union' ? issue.errors.flat() : [];
  return (nested.find(({ message }) => message.startsWith('expected')) ?? issue)?.message;
}
