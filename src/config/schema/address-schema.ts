/** The schema of `[[address]]` in lbd.toml: a static VIP that belongs to no Service. */

import * as z from 'zod/mini';
import { familyOf, parseIp, unusableReason } from '../../lib/ip.ts';
import { parseCheckUrl } from '../check-url.ts';
import { DEFAULT_CHECK_TIMEOUT } from '../defaults.ts';
import { parseDuration } from '../duration.ts';
import {
  checkedText,
  DNS_SUBDOMAIN,
  durationText,
  optional,
  patterns,
  text,
  withDefault,
} from './schema-text.ts';

export const MAX_STATIC_ADDRESSES = 1000;
const MIN_TIMEOUT_MS = 1_000;
const MAX_TIMEOUT_MS = 300_000;

export function addressKeys() {
  return {
    name: text(DNS_SUBDOMAIN, 'expected a name of lower-case letters, digits, "-" and "."').check(
      z.describe("The name of the VIP. Status and logs show it in place of a Service's namespace and name."),
    ),
    v4: optional(
      checkedText((value) => addressProblem(value, 'v4')),
      'The IPv4 address.',
    ),
    v6: optional(
      checkedText((value) => addressProblem(value, 'v6')),
      'The IPv6 address. Set v4, v6 or both.',
    ),
    check: optional(
      checkedText((value) => {
        const check = parseCheckUrl(value);
        return check.ok ? undefined : check.error;
      }),
      'A health check that lbd runs against this host every second: a URL without a host name, such as "https://:6443/readyz" or "tcp://:53". Only hosts that pass it are eligible for the VIP. Default: no health check.',
    ),
    timeout: withDefault(
      durationText(timeoutProblem),
      DEFAULT_CHECK_TIMEOUT,
      'The VIP fails over when the health check has not passed for this long, 1s to 5m. Below 5s, lbd checks five times within the timeout. If nothing listens on the port, the VIP fails over immediately.',
    ),
    spread: withDefault(
      z.boolean(),
      false,
      'Make the VIP active-active for TCP connections to the port of the health check: all healthy hosts serve them and reply directly to the clients. An unhealthy host gets no connections and hands the VIP over, because the owner serves all other ports. Set it on every host.',
    ),
    prefix: optional(
      z.enum(['host', 'subnet']),
      'Overrides local.prefix for the IPv4 address. With "subnet", the owner connects to a VIP in its subnet from its own IP instead of 169.254.255.108, but loses the VIP while that IP is missing. Default: local.prefix.',
    ),
    hosts: patterns(
      'Restrict the VIP to these hosts: values of host.name, or patterns with * and ?. If empty, all hosts.',
    ),
  };
}

function addressProblem(value: string, family: 'v4' | 'v6'): string | undefined {
  const expected = `expected an ${family === 'v4' ? 'IPv4' : 'IPv6'} address`;
  const ip = parseIp(value);
  if (ip === undefined || familyOf(ip) !== family) {
    return value.includes('/') ? `${expected} without a prefix length` : expected;
  }
  const reason = unusableReason(ip);
  return reason === undefined ? undefined : `${expected} that is usable as a VIP; this one is ${reason}`;
}

function timeoutProblem(value: string): string | undefined {
  const duration = parseDuration(value);
  if (!duration.ok) return duration.error;
  const isInRange = duration.value >= MIN_TIMEOUT_MS && duration.value <= MAX_TIMEOUT_MS;
  return isInRange ? undefined : 'expected 1s to 5m';
}
