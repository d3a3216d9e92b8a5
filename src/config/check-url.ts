import { type Ip, isLoopback, parseIp } from '../lib/ip.ts';
import { fail, ok, type Result } from '../lib/result.ts';

type CheckUrl = {
  /** The health check's URL as written in the configuration. */
  readonly text: string;
  readonly scheme: 'http' | 'https' | 'tcp';
  /** The loopback IP to connect to; undefined for `localhost`. */
  readonly host: Ip | undefined;
  readonly port: number;
  /** The HTTP path and query; empty for a TCP check. */
  readonly path: string;
};

const EXPECTED_URL_MESSAGE = 'expected a URL without a host, such as "https://:6443/readyz" or "tcp://:53"';
const DEFAULT_PORTS = { http: 80, https: 443, tcp: undefined } as const;

/** Parses a health check URL such as `https://:6443/readyz`. The error says what was expected. */
export function parseCheckUrl(value: string): Result<CheckUrl, string> {
  const [, name = '', rest = ''] = /^(https?|tcp):\/\/(\S+)$/i.exec(value.trim()) ?? [];
  const scheme = name.toLowerCase() as CheckUrl['scheme'] | '';
  // `URL` needs a host, so insert one. Use a dummy scheme, because `URL` drops the default port of http and https.
  const url = scheme === '' ? null : URL.parse(`check://${rest.startsWith(':') ? 'localhost' : ''}${rest}`);
  if (scheme === '' || url === null || url.username !== '' || url.hash !== '')
    return fail(EXPECTED_URL_MESSAGE);
  const host = url.hostname.replace(/^\[|\]$/g, '');
  if (!isLoopback(url.hostname))
    return fail(`${EXPECTED_URL_MESSAGE}: health checks always connect to the local host`);
  const port = url.port === '' ? DEFAULT_PORTS[scheme] : Number(url.port);
  if (port === undefined || port === 0) return fail('expected a port from 1 to 65535, as in "tcp://:53"');
  const path = `${url.pathname === '' ? '/' : url.pathname}${url.search}`;
  if (scheme === 'tcp' && path !== '/') return fail('expected no path after the port of a tcp check');
  return ok({ text: value.trim(), scheme, host: parseIp(host), port, path: scheme === 'tcp' ? '' : path });
}
