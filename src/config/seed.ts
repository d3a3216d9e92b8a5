import { parseIp } from '../lib/ip.ts';

/** An RFC 1123 host name, with an optional trailing dot. */
const DNS_NAME =
  /^(?=.{1,254}$)[a-z0-9_](?:[-a-z0-9_]{0,61}[a-z0-9_])?(?:\.[a-z0-9_](?:[-a-z0-9_]{0,61}[a-z0-9_])?)*\.?$/i;

/** A host to contact in order to join the gossip cluster. `host` is an IP or a DNS name. */
type Seed = { readonly host: string; readonly port: number };

/** Parses `192.0.2.1`, `2001:db8::1`, `name`, `name:port`, `192.0.2.1:port` or `[2001:db8::1]:port`. Returns undefined otherwise. */
export function parseSeed(text: string, defaultPort: number): Seed | undefined {
  const plainIp = parseIp(text);
  if (plainIp !== undefined) return { host: plainIp, port: defaultPort };
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+))(?::(\d{1,5}))?$/.exec(text);
  if (match === null) return undefined;
  const [, bracketed, bare = '', digits] = match;
  const port = digits === undefined ? defaultPort : Number(digits);
  if (port < 1 || port > 65_535) return undefined;
  if (bracketed !== undefined) {
    const ip = bracketed.includes(':') ? parseIp(bracketed) : undefined;
    return ip === undefined ? undefined : { host: ip, port };
  }
  const ip = parseIp(bare);
  if (ip !== undefined) return { host: ip, port };
  // Reject a mistyped IPv4 address, or lbd would keep resolving it as a DNS name.
  if (!DNS_NAME.test(bare) || /^[\d.]+$/.test(bare)) return undefined;
  return { host: bare, port };
}

/** Whether `parseSeed()` takes a seed for a DNS name although it is a range or a mistyped IPv4 address, such as `192.0.2.1-9`. */
export function isMistypedIp(text: string): boolean {
  const host = parseSeed(text, 1)?.host ?? '';
  // No top-level domain begins with a digit.
  return parseIp(host) === undefined && /^(?:\d+\.){3}(?:\d[^.]*(?:\.\d+)*|x+)$/i.test(host);
}
