import * as z from 'zod/mini';
import { familyOf, parseIp, unusableReason } from '../../lib/ip.ts';
import { parseCheck } from '../check-url.ts';
import { DURATION_PATTERN, parseDuration } from '../duration.ts';
import { checkText, DNS_SUBDOMAIN, patterns, text } from './schema-text.ts';

/** The keys of [[address]]. */

export const MAX_STATIC_ADDRESSES = 1000;
const SHORTEST_TIMEOUT_MS = 1_000;
const LONGEST_TIMEOUT_MS = 300_000;

export function addressKeys() {
  return {
    name: text(DNS_SUBDOMAIN, 'expected a name of lower-case letters, digits, "-" and "."').check(
      z.describe('The name of the address. Status and logs use it where Services have namespace and name.'),
    ),
    v4: z
      .optional(z.string().check(checkText((value) => addressProblem(value, 'v4'))))
      .check(z.describe('The IPv4 address.')),
    v6: z
      .optional(z.string().check(checkText((value) => addressProblem(value, 'v6'))))
      .check(z.describe('The IPv6 address, instead of an IPv4 address or beside it.')),
    check: z
      .optional(
        z.string().check(
          checkText((value) => {
            const check = parseCheck(value);
            return check.ok ? undefined : check.error;
          }),
        ),
      )
      .check(
        z.describe(
          'What lbd asks on this host every second: a URL without a host, such as "https://:6443/readyz", or "tcp://:53". Only a host where it answers takes the address. Default: every host can have it.',
        ),
      ),
    timeout: z
      ._default(
        z
          .string()
          .check(z.regex(DURATION_PATTERN, { error: timeoutError, abort: true }), checkText(timeoutProblem)),
        '5s',
      )
      .check(
        z.describe(
          'The address moves to another host after this long without a good answer, 1s to 5m. With less than 5s, lbd asks five times within it. Where nothing listens any more, it moves at once.',
        ),
      ),
    spread: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'All hosts where the check passes serve the TCP connections to its port, and answer the clients directly. A host where it fails gets none, and hands the VIP over, because the owner serves all other ports. Set it on every host.',
        ),
      ),
    hosts: patterns('Only these hosts can have the address, by host.name. If empty, all.'),
  };
}

function addressProblem(value: string, family: 'v4' | 'v6'): string | undefined {
  const expected = `expected an ${family === 'v4' ? 'IPv4' : 'IPv6'} address`;
  const ip = parseIp(value);
  if (ip === undefined || familyOf(ip) !== family) {
    return value.includes('/') ? `${expected} without a prefix length` : expected;
  }
  const reason = unusableReason(ip);
  return reason === undefined ? undefined : `${expected} that a host can have; this one is ${reason}`;
}

function timeoutError(issue: { readonly input?: unknown }): string {
  return timeoutProblem(String(issue.input)) ?? '';
}

function timeoutProblem(value: string): string | undefined {
  const duration = parseDuration(value);
  if (!duration.ok) return duration.error;
  const isWithin = duration.value >= SHORTEST_TIMEOUT_MS && duration.value <= LONGEST_TIMEOUT_MS;
  return isWithin ? undefined : 'expected 1s to 5m';
}
