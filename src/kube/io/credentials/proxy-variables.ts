/** Chooses a proxy from the environment as kubectl does, which is by Go's rules. Node.js has others: it lacks CIDRs and SOCKS. */

import { LbdError } from '../../../lib/errors.ts';
import { FAMILY_BITS, familyOf, isLoopback, parseIp, prefixContains, prefixOf } from '../../../lib/ip.ts';

export type Environment = Readonly<Record<string, string | undefined>>;

/** Returns the URL of the proxy for `server`, if it has one. Throws an LbdError `kube.credentials` for an unknown kind of proxy. */
export function proxyFromEnvironment(server: URL, env: Environment): string | undefined {
  const read = (name: string) => env[name] || env[name.toLowerCase()] || '';
  const variable = server.protocol === 'https:' ? 'HTTPS_PROXY' : 'HTTP_PROXY';
  const proxy = read(variable);
  const exceptions = read('NO_PROXY').toLowerCase().split(',');
  if (proxy === '' || isLoopback(server.hostname) || exceptions.some((each) => matches(each.trim(), server)))
    return undefined;
  const url = proxy.includes('://') ? proxy : `http://${proxy}`;
  if (!URL.canParse(url)) return undefined;
  if (isProxyUrl(url)) return url;
  // The value may contain a password.
  throw new LbdError('kube.credentials', `${variable} ${NOT_A_PROXY_URL}`);
}

export const NOT_A_PROXY_URL = 'is not a proxy URL: expected http://, https:// or socks5://HOST:PORT';

export function isProxyUrl(url: string): boolean {
  return /^(?:https?|socks\w*):$/.test(URL.parse(url)?.protocol ?? '');
}

/** An exception is `*`, a CIDR, or else an IP or domain with an optional port. A leading `.` or `*.` excludes the domain itself. */
function matches(exception: string, { hostname, port, protocol }: URL): boolean {
  if (exception === '*') return true;
  const ip = parseIp(withoutBrackets(hostname));
  const [, base = '', length] = /^(.+)\/(\d+)$/.exec(exception) ?? [];
  const network = parseIp(base);
  if (network !== undefined) {
    const isValid = Number(length) <= FAMILY_BITS[familyOf(network)];
    return isValid && ip !== undefined && prefixContains(prefixOf(network, Number(length)), ip);
  }
  const [, host = exception, onlyPort] = /^(\[.*\]|[^:]*):(\d+)$/.exec(exception) ?? [];
  if (onlyPort !== undefined && onlyPort !== (port || (protocol === 'https:' ? '443' : '80'))) return false;
  if (ip !== undefined) return parseIp(withoutBrackets(host)) === ip;
  return host !== '' && (hostname === host || hostname.endsWith(`.${host.replace(/^\*?\./, '')}`));
}

function withoutBrackets(host: string): string {
  return host.replace(/^\[(.*)\]$/, '$1');
}
