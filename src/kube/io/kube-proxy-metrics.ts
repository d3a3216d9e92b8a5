import { request } from 'node:http';
import type { Ip } from '../../lib/ip.ts';

type ProxyEndpoint = { readonly ip: Ip; readonly port: number };

/** The defaults of kube-proxy's `metricsBindAddress`: the second one when its `bindAddress` is of IPv6. */
export const KUBE_PROXY_METRICS: readonly ProxyEndpoint[] = [
  { ip: '127.0.0.1' as Ip, port: 10_249 },
  { ip: '::1' as Ip, port: 10_249 },
];

const TIMEOUT_MS = 1_000;
const BYTES_MAX = 8 << 20;
/**
 * The times of day at which kube-proxy last wrote all rules and last began to, 0 before the first time. Newer versions have both for each
 * family, and none before its first time. They write the rules of one family after those of the other.
 */
const SYNCED = /^kubeproxy_sync_proxy_rules_last_timestamp_seconds(\{[^}\n]*\})? (\S+)$/gm;
const QUEUED = /^kubeproxy_sync_proxy_rules_last_queued_timestamp_seconds(\{[^}\n]*\})? /gm;

const QUEUED_AT = /^kubeproxy_sync_proxy_rules_last_queued_timestamp_seconds(?:\{[^}\n]*\})? (\S+)$/gm;

const ANY = /^kubeproxy_/m;

/** What kube-proxy says of its rules; `absent`: none answers there. */
export type ProxyRules = 'written' | 'unwritten' | 'absent';

/** Asks the metrics of this host's kube-proxy, which answers at one of the endpoints. Never rejects. */
export async function askProxyRules(endpoints: readonly ProxyEndpoint[]): Promise<ProxyRules> {
  const answers = await Promise.all(endpoints.map((endpoint) => ask(endpoint, '/metrics')));
  return answers.map(proxyRules).find((rules) => rules !== 'absent') ?? 'absent';
}

/** Asks this host's kube-proxy for its mode, such as `nftables`; undefined when none answers. Never rejects. */
export async function askProxyMode(endpoints: readonly ProxyEndpoint[]): Promise<string | undefined> {
  const answers = await Promise.all(endpoints.map((endpoint) => ask(endpoint, '/proxyMode')));
  return answers.find((text) => /^\w{1,100}$/.test(text));
}

/** The time of day, in ms, at which this host's kube-proxy last learned of a change; undefined when none answers. Never rejects. */
export async function askProxyChange(endpoints: readonly ProxyEndpoint[]): Promise<number | undefined> {
  const answers = await Promise.all(endpoints.map((endpoint) => ask(endpoint, '/metrics')));
  const times = [...answers.join('\n').matchAll(QUEUED_AT)].map(([, seconds]) => Number(seconds) * 1_000);
  const latest = times.reduce((left, right) => Math.max(left, right), 0);
  return latest > 0 ? latest : undefined;
}

/** The text at `path`; empty when there is none. */
function ask({ ip, port }: ProxyEndpoint, path: string): Promise<string> {
  const { promise, resolve } = Promise.withResolvers<string>();
  const asked = request({ host: ip, port, path, agent: false }, (response) => {
    let text = '';
    response.setEncoding('latin1');
    response.on('data', (chunk: string) => {
      text += chunk;
      if (text.length > BYTES_MAX) asked.destroy();
    });
    response.on('end', () => resolve(response.statusCode === 200 ? text : ''));
    response.on('error', () => resolve(''));
  });
  const timer = setTimeout(() => asked.destroy(), TIMEOUT_MS);
  asked.on('error', () => resolve(''));
  asked.on('close', () => {
    clearTimeout(timer);
    resolve('');
  });
  asked.end();
  return promise;
}

export function proxyRules(metrics: string): ProxyRules {
  const written = new Map(
    [...metrics.matchAll(SYNCED)].map(([, family, time]) => [family, Number(time) > 0]),
  );
  const queued = [...metrics.matchAll(QUEUED)].map(([, family]) => family);
  if (written.size === 0) return ANY.test(metrics) ? 'unwritten' : 'absent';
  return [...written.keys(), ...queued].every((family) => written.get(family)) ? 'written' : 'unwritten';
}
