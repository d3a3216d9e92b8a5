/** Building blocks of the schema, with error messages that say what was expected. */

import * as z from 'zod/mini';
import { parseIp, parsePrefix } from '../../lib/ip.ts';
import { parseLabelSelector } from '../../lib/label-selector.ts';
import { DURATION_PATTERN } from '../duration.ts';

const ABSOLUTE_PATH = /^\/[^\0\r\n]*$/;
export const EXPECTED_PATH = 'expected an absolute path';
/** RFC 1123 label and subdomain, as Kubernetes checks names (apimachinery validation). */
export const DNS_LABEL = /^(?=.{1,63}$)[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$/;
export const DNS_SUBDOMAIN =
  /^(?=.{1,253}$)[a-z0-9](?:[-a-z0-9]*[a-z0-9])?(?:\.[a-z0-9](?:[-a-z0-9]*[a-z0-9])?)*$/;
/**
 * An interface name or glob: at most 15 characters (IFNAMSIZ), without `/`, `:` or white space (the kernel's dev_valid_name). An
 * alternative name has up to 127 (ALTIFNAMSIZ).
 */
const INTERFACE_PATTERN = /^(?:[^\s/:]{1,15}|[\w.-]{16,127})$/;
export const MAX_INTERFACES = 100;
const MAX_PATTERNS = 100;
const MAX_SELECTORS = 1000;
export const NAME_PATTERN = /^[-_.:*?A-Za-z0-9]{1,253}$/;

export function text(pattern: RegExp, expected: string) {
  return z.string().check(z.regex(pattern, expected));
}

export function absolutePath() {
  return text(ABSOLUTE_PATH, EXPECTED_PATH);
}

/** Makes a zod check from `problem`, which returns an error message, or undefined for a valid string. */
export function checkText(problem: (value: string) => string | undefined) {
  return z.check<string>((payload) => {
    const expected = problem(payload.value);
    if (expected !== undefined) {
      payload.issues.push({ code: 'custom', input: payload.value, message: expected, continue: true });
    }
  });
}

/** The schema of a string that is valid if `problem` returns no error message for it. */
export function checkedText(problem: (value: string) => string | undefined) {
  return z.string().check(checkText(problem));
}

/** The schema of a duration such as "30s". `problem` returns the error message for a malformed or out-of-range value. */
export function durationText(problem: (value: string) => string | undefined) {
  const error = (issue: { input?: unknown }) => problem(String(issue.input)) ?? '';
  return z.string().check(z.regex(DURATION_PATTERN, { error, abort: true }), checkText(problem));
}

export function optional<Schema extends z.ZodMiniType>(schema: Schema, description: string) {
  return z.optional(schema).check(z.describe(description));
}

export function withDefault<Schema extends z.ZodMiniType>(
  schema: Schema,
  value: z.core.util.NoUndefined<z.output<Schema>>,
  description: string,
) {
  return z._default(schema, value).check(z.describe(description));
}

export function listOf<Element extends z.ZodMiniType>(element: Element, max: number, noun: string) {
  return z.array(element).check(z.maxLength(max, `expected at most ${max} ${noun}`));
}

/** The schema of an integer from `min` to `max`. Every invalid value gets the same message, which names these limits. */
export function wholeNumber(min: number, max: number) {
  const expected = `expected a whole number from ${min} to ${max}`;
  return z.number(expected).check(z.int(expected), z.gte(min, expected), z.lte(max, expected));
}

/** The schema of a list of network interfaces, each given by name, glob pattern, or a CIDR prefix that contains its subnet. */
export function interfaceRules() {
  return listOf(checkedText(interfaceProblem), MAX_INTERFACES, 'names');
}

export function patterns(description: string) {
  return withDefault(
    listOf(text(NAME_PATTERN, 'expected a name, or a pattern with * and ?'), MAX_PATTERNS, 'names'),
    [],
    description,
  );
}

/** The schema of a Kubernetes label selector, or a list of at most `max` selectors. */
export function selector(max = MAX_SELECTORS) {
  const single = checkedText(selectorProblem);
  const list = z
    .array(single)
    .check(
      z.minLength(1, 'expected at least one selector'),
      z.maxLength(max, `expected at most ${max} selectors`),
    );
  return z.union([single, list], `expected a selector or a list of at most ${max}`);
}

function selectorProblem(value: string): string | undefined {
  const parsed = parseLabelSelector(value);
  return parsed.ok ? undefined : parsed.error;
}

export function interfaceProblem(value: string): string | undefined {
  if (!value.includes('/')) {
    return INTERFACE_PATTERN.test(value)
      ? undefined
      : 'expected the name of a network interface, a pattern such as "eth*" or a prefix such as 10.0.0.0/24';
  }
  const prefix = parsePrefix(value);
  return prefix.ok ? undefined : prefix.error;
}

export function ipProblem(value: string): string | undefined {
  return parseIp(value) === undefined ? 'expected an address' : undefined;
}

export function prefixProblem(value: string): string | undefined {
  // Accept a single IP as a /32 or /128 prefix.
  if (parseIp(value) !== undefined) return undefined;
  const prefix = parsePrefix(value);
  return prefix.ok ? undefined : prefix.error;
}
