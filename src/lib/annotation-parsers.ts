/** Parsers for the values of Service annotations. Each gets trimmed, non-empty text. An error reads "expected …, got …". */

import { type Ip, parseIp } from './ip.ts';
import { MAX_PREFER_SELECTORS, parseLabelSelector, suggestSelector } from './label-selector.ts';
import { memoize } from './memoize.ts';
import { fail, ok, type Result } from './result.ts';
import { lookalikeIn } from './text/lookalikes.ts';
import { quote } from './text/quote.ts';
import { suggestAddress } from './text/suggest-address.ts';

/** The most VIPs per Service. A request for more is invalid, and lbd removes further entries from a Service's status. */
export const MAX_SERVICE_VIPS = 16;
/** The most label requirements in one annotation's node selectors. Every host evaluates them for every node. */
export const MAX_REQUIREMENTS = MAX_PREFER_SELECTORS;
/** The longest selector annotation accepted. It is below the length at which lbd truncates annotations, which would widen a selector. */
const MAX_SELECTOR_LENGTH = 1_000;
const SELECTOR_CACHE_SIZE = 4_096;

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
    if (ip === undefined)
      return fail(`expected IP addresses separated by commas, got ${quote(part)}${addressHint(part)}`);
    addresses.add(ip);
    if (addresses.size > MAX_SERVICE_VIPS)
      return fail(`expected at most ${MAX_SERVICE_VIPS} addresses, got more`);
  }
  return ok([...addresses]);
}

/** Returns a hint such as `; did you mean 192.0.2.1?` for an invalid IP address, or an empty string. */
function addressHint(text: string): string {
  const lookalike = lookalikeIn(text);
  if (lookalike !== undefined) return `; ${lookalike}`;
  const suggestion = suggestAddress(text.replaceAll(/^["']|["']$/g, ''));
  return suggestion !== undefined && parseIp(suggestion) !== undefined ? `; did you mean ${suggestion}?` : '';
}

/** Validates one label selector, and returns its text as a list of one. */
export const parseSelector = memoize(SELECTOR_CACHE_SIZE, (text) => checkSelectors(text, [text]));
/** Validates label selectors that are separated by semicolons, and returns their texts. */
export const parseSelectors = memoize(SELECTOR_CACHE_SIZE, (text) =>
  checkSelectors(text, splitList(text, ';')),
);

function checkSelectors(text: string, selectors: readonly string[]): Result<readonly string[], string> {
  const invalid = (expected: string) => fail(`${expected}, got ${quote(text)}`);
  if (text.length > MAX_SELECTOR_LENGTH) return invalid(`expected at most ${MAX_SELECTOR_LENGTH} characters`);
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
