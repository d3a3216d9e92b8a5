/** Parses the argument that names a VIP, a Service or a host. */

import { FAMILY_BITS, familyOf, parseIp, parsePrefix } from '../../lib/ip.ts';
import { qualifyService } from './namespace.ts';

/** A URL's scheme and user name. */
const BEFORE_HOST = /^[a-z][a-z\d+.-]*:\/\/(?:[^/@]*@)?/i;
/** A URL's path, query or fragment, a prefix length, or the protocol in `80/TCP`. */
const AFTER_PORT = /[/?#].*/;
/** An IPv6 address in brackets or an IPv4 address, and then perhaps an interface and a port, as ss prints them. */
const HOST_AND_PORT = /^(?:\[(?<v6>[^\]]+)\]|(?<v4>[\d.]+))(?:%[^:]+)?(?::[\w-]+)?$/;

/** Returns the subject as the daemon knows it: a bare IP, or a name with the namespace of `-n`. */
export function parseSubject(namespace: string | undefined, argument: string): string {
  return qualifyService(namespace, withBareIp(argument));
}

/**
 * Returns the bare IP of an argument that was pasted from another tool: `192.0.2.1:80`, `http://192.0.2.1/` or `192.0.2.1/32`. Other
 * text is returned unchanged, such as the name of a Service, or a subnet, which must not stand for its first address.
 */
export function withBareIp(argument: string): string {
  const prefix = parsePrefix(argument);
  if (prefix.ok && prefix.value.length < FAMILY_BITS[familyOf(prefix.value.network)]) return argument;
  const host = argument.trim().replace(BEFORE_HOST, '').replace(AFTER_PORT, '');
  const { v4, v6 } = HOST_AND_PORT.exec(host)?.groups ?? {};
  // Try the whole text first: the last group of an IPv6 address without brackets is not a port.
  return parseIp(host) ?? parseIp(v4 ?? v6 ?? '') ?? argument;
}
