/** Parsers for the values of Service annotations. Each gets trimmed, non-empty text. An error reads "expected …, got …". */

import { type Ip, parseIp, parseRange } from './ip.ts';
import {
  MAX_PREFER_SELECTORS,
  parseLabelSelector,
  suggestSelector,
  withoutStrayCommas,
} from './label-selector.ts';
import { memoize } from './memoize.ts';
import { fail, ok, type Result } from './result.ts';
import { listNames } from './text/list-names.ts';
import { nonAsciiIn } from './text/non-ascii.ts';
import { quote } from './text/quote.ts';
import { suggestAddress, withPrefixLengths } from './text/suggest-address.ts';

/** The most VIPs per Service. A request for more is invalid, and lbd removes further entries from a Service's status. */
export const MAX_SERVICE_VIPS = 16;
/** The most label requirements in one annotation's node selectors. Every host evaluates them for every node. */
export const MAX_REQUIREMENTS = MAX_PREFER_SELECTORS;
/** The longest selector annotation accepted. It is below the length at which lbd truncates annotations, which would widen a selector. */
export const MAX_SELECTOR_LENGTH = 1_000;
const SELECTOR_CACHE_SIZE = 4_096;
const PREFIX_LENGTH = /\/\d+$/;

export function parseBoolean(text: string): Result<boolean, string> {
  const word = text.toLowerCase();
  if (word === 'true' || word === 'false') return ok(word === 'true');
  return fail(`expected "true" or "false", got ${quote(text)}`);
}

export function parsePoolNames(text: string): Result<readonly string[], string> {
  const names = splitList(text, ',');
  return names.length > 0 ? ok(names) : fail(`expected pool names separated by commas, got ${quote(text)}`);
}

export function parseAddresses(text: string): Result<readonly Ip[], string> {
  const addresses = new Set<Ip>();
  const parts = splitList(text, ',');
  for (const part of parts.length === 0 ? [text] : parts) {
    const ip = parseIp(part);
    if (ip === undefined) return fail(addressesError(text, part));
    addresses.add(ip);
    if (addresses.size > MAX_SERVICE_VIPS)
      return fail(`expected at most ${MAX_SERVICE_VIPS} addresses, got more`);
  }
  return ok([...addresses]);
}

/**
 * Says why `part` of the list `text` is not an address. lbd suggests the correct form, but must not accept the wrong one: a Service
 * keeps its VIP while its request is invalid, and an upgrade that began to grant the request would replace that VIP (safety rule 6).
 */
function addressesError(text: string, part: string): string {
  const expected = 'expected IP addresses separated by commas';
  const nonAscii = nonAsciiIn(part);
  if (nonAscii !== undefined) return `${expected}, got ${quote(part)}; ${nonAscii}`;
  const range = parseRange(part);
  if (range.ok && range.value.first !== range.value.last)
    return `expected single IP addresses, got the range ${quote(part)}; to get any address of a pool, use lbd.io/pool`;
  const withLengths = withPrefixLengths(text);
  const entries = looseEntries(withLengths).map((entry) => entry.replace(PREFIX_LENGTH, ''));
  if (entries.length === 0 || entries.some((entry) => parseIp(entry) === undefined))
    return `${expected}, got ${quote(part)}${addressHint(part)}`;
  const hint = `did you mean ${listNames(entries, MAX_SERVICE_VIPS, { separator: ',' })}?`;
  if (withLengths !== text) return `expected IP addresses without a netmask, got ${quote(text)}; ${hint}`;
  const mistake = listMistake(text);
  if (mistake !== undefined) return `${expected}, ${mistake}, got ${quote(text)}; ${hint}`;
  return PREFIX_LENGTH.test(part)
    ? `expected IP addresses without a prefix length, got ${quote(part)}; ${hint}`
    : `${expected}, got ${quote(part)}; ${hint}`;
}

/** Returns a hint such as `; did you mean 192.0.2.1?` for an invalid IP address, or an empty string. */
function addressHint(text: string): string {
  const suggestion = suggestAddress(text.replaceAll(/^["']|["']$/g, ''));
  return suggestion !== undefined && parseIp(suggestion) !== undefined ? `; did you mean ${suggestion}?` : '';
}

/** Says how a list is written if not with commas, such as `not by spaces`. Undefined for a list with commas. */
export function listMistake(text: string): string | undefined {
  if (text.startsWith('[')) return 'not a JSON list';
  if (text.startsWith('- ')) return 'not a YAML list';
  if (text.includes(';')) return 'not by semicolons';
  const entries = splitList(text, ',');
  if (entries.some((entry) => entry.includes('\n'))) return 'not by line breaks';
  return entries.some((entry) => /\s/.test(entry)) ? 'not by spaces' : undefined;
}

/** The entries of a list in any of the forms that `listMistake()` knows. */
function looseEntries(text: string): readonly string[] {
  return text.replaceAll(/^ *- /gm, '').match(/[^\s,;[\]"']+/g) ?? [];
}

/** Validates one label selector, and returns its text as a list of one. */
export const parseSelector = memoize(SELECTOR_CACHE_SIZE, (text) =>
  checkSelectors(text, [text.replace(/;$/, '')]),
);
/** Validates label selectors that are separated by semicolons, and returns their texts. */
export const parseSelectors = memoize(SELECTOR_CACHE_SIZE, (text) =>
  checkSelectors(text, splitList(text, ';')),
);

function checkSelectors(text: string, written: readonly string[]): Result<readonly string[], string> {
  const invalid = (expected: string) => fail(`${expected}, got ${quote(text)}`);
  if (text.length > MAX_SELECTOR_LENGTH)
    return fail(`expected at most ${MAX_SELECTOR_LENGTH} characters, got ${text.length}`);
  const selectors = written.map((selector) => withoutStrayCommas(selector).trim());
  let requirements = 0;
  for (const selector of selectors) {
    const parsed = parseLabelSelector(selector);
    if (!parsed.ok) {
      const suggestion = suggestSelector(selector);
      return invalid(
        suggestion === undefined ? parsed.error : `expected a label selector such as "${suggestion}"`,
      );
    }
    requirements += parsed.value.length;
  }
  return requirements > MAX_REQUIREMENTS
    ? invalid(`expected at most ${MAX_REQUIREMENTS} labels`)
    : ok(selectors);
}

/** Trims the entries and drops empty ones, so that a trailing separator is valid. */
function splitList(text: string, separator: string): readonly string[] {
  return text.split(separator).flatMap((entry) => entry.trim() || []);
}
