import { FAMILY_NAMES, type Family, formatEndpoint, type Ip } from '../../lib/ip.ts';
import { boundedRequest } from '../../sys/http-request.ts';
import { ProxyLines } from '../proxy-lines.ts';

type ProxyEndpoint = { readonly ip: Ip; readonly port: number };

/** The defaults of kube-proxy's `metricsBindAddress`. The second applies if its `bindAddress` is IPv6. */
export const KUBE_PROXY_METRICS: readonly ProxyEndpoint[] = [
  { ip: '127.0.0.1' as Ip, port: 10_249 },
  { ip: '::1' as Ip, port: 10_249 },
];

/** The default port of kube-proxy's `healthzBindAddress`. */
const HEALTH_PORT = 10_256;

/** The request for kube-proxy's metrics. On k3s the response has over 10 MiB and takes seconds, so prefer `/proxyMode`. */
const METRICS_REQUEST = { path: '/metrics', timeoutMs: 10_000, maxBytes: 1 << 30 };
const MODE_REQUEST = { path: '/proxyMode', timeoutMs: 1_000, maxBytes: 100 };
/** A large response costs the server CPU time, so lbd delays the next scrape by this much per MiB. */
export const DELAY_PER_MIB_MS = 200;
/** How long to wait for kube-proxy's metrics when reading its last sync time. It is short, because an nftables update is waiting. */
const SCRAPE_WAIT_MS = 1_000;

/** Matches the time of kube-proxy's last rule sync, 0 for never. Newer versions export one line for each IP family that has synced. */
const SYNCED_PATTERN = /^kubeproxy_sync_proxy_rules_last_timestamp_seconds(\{[^}\n]*\})? (\S+)$/gm;
const QUEUED_PATTERN = /^kubeproxy_sync_proxy_rules_last_queued_timestamp_seconds(\{[^}\n]*\})? (\S+)$/gm;

const ANY_METRIC_PATTERN = /^kubeproxy_/m;

/** Whether kube-proxy has programmed its rules. `unknown`: it runs, but its metrics were not read. `absent`: it does not respond. */
export type ProxyRules = 'written' | 'unwritten' | 'unknown' | 'absent';

/** `unhealthy`: kube-proxy has failed to write a change for a minute. `absent`: it has exited or hangs. */
export type ProxyHealth = 'healthy' | 'unhealthy' | 'absent';

/** When kube-proxy last wrote the rules of an IP family. */
export type ProxySync = {
  /** In seconds since 1970; 0 if this kube-proxy process never has. */
  readonly atS: number;
  readonly ageMs: number;
  /** It has never written them, or has queued a change since. */
  readonly isBehind: boolean;
};

/** Returns the mode of this host's kube-proxy, such as `nftables`. Undefined if it does not respond. Never rejects. */
export async function fetchProxyMode(endpoints: readonly ProxyEndpoint[]): Promise<string | undefined> {
  const responses = await Promise.all(
    endpoints.map(async (endpoint) => {
      let text = '';
      const isComplete = await streamResponse(endpoint, MODE_REQUEST, (chunk) => {
        text += chunk.toString('latin1');
      });
      return isComplete ? text : '';
    }),
  );
  return responses.find((text) => /^\w+$/.test(text));
}

/** Scrapes the metrics of this host's kube-proxy, which listens on one of the endpoints. No method rejects. */
export class KubeProxyMetrics {
  readonly #endpoints: readonly ProxyEndpoint[];
  readonly #nowMs: () => number;
  /** The few metric lines that lbd needs, from the last scrape. */
  #lines = '';
  #pendingScrape: Promise<string> | undefined;
  #nextScrapeAtMs = 0;
  /** The mode that kube-proxy last reported to `rules()`. */
  lastMode: string | undefined;

  constructor(endpoints: readonly ProxyEndpoint[], nowMs = () => performance.now()) {
    this.#endpoints = endpoints;
    this.#nowMs = nowMs;
  }

  /** Returns whether kube-proxy has programmed its rules. With `onlyPresence`, checks only whether it runs, which needs no scrape. */
  async rules(onlyPresence = false): Promise<ProxyRules> {
    const mode = await fetchProxyMode(this.#endpoints);
    const hasMode = mode !== undefined;
    if (hasMode) this.lastMode = mode;
    if (hasMode && onlyPresence) return 'unknown';
    const rules = proxyRules(await this.#scrapeIfDue());
    return hasMode && rules === 'absent' ? 'unknown' : rules;
  }

  /**
   * Asks kube-proxy's health endpoint, on the IPs of its metrics. If that is turned off or elsewhere, any response for metrics will do.
   * `silent`: not even the kernel has answered with a reset, so kube-proxy hangs or this host drops the connections.
   */
  async health(port = HEALTH_PORT): Promise<ProxyHealth | 'silent'> {
    for (const { ip } of this.#endpoints) {
      // /healthz also fails while the Node is being deleted. /livez does not, and exists since Kubernetes 1.28.
      const liveStatus = await statusOf({ ip, port }, '/livez');
      const status = liveStatus === 404 ? await statusOf({ ip, port }, '/healthz') : liveStatus;
      if (status === 200 || status === 503) return status === 200 ? 'healthy' : 'unhealthy';
    }
    const statuses = await Promise.all(this.#endpoints.map((each) => statusOf(each, MODE_REQUEST.path)));
    if (statuses.some((status) => typeof status === 'number')) return 'healthy';
    return statuses.includes('reset') ? 'absent' : 'silent';
  }

  /** As of the last scrape. Before Kubernetes 1.33, both IP families share one time, so a working one can hide a broken one. */
  lastSync(family: Family, wallClockMs = Date.now()): ProxySync {
    const atS = timeOf(this.#lines, SYNCED_PATTERN, family);
    const isBehind = atS === 0 || timeOf(this.#lines, QUEUED_PATTERN, family) > atS;
    return { atS, ageMs: wallClockMs - atS * 1_000, isBehind };
  }

  /** Returns the wall-clock time when kube-proxy last queued a sync of its rules. If the scrape is slow, uses the previous scrape. */
  async lastSyncQueuedAtMs(): Promise<number | undefined> {
    const { promise: timeout, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, SCRAPE_WAIT_MS);
    await Promise.race([this.#scrapeIfDue(), timeout]);
    clearTimeout(timer);
    const times = [...this.#lines.matchAll(QUEUED_PATTERN)].map(([, , seconds]) => Number(seconds) * 1_000);
    const latest = Math.max(0, ...times);
    return latest > 0 ? latest : undefined;
  }

  #scrapeIfDue(): Promise<string> {
    if (this.#nowMs() < this.#nextScrapeAtMs) return Promise.resolve(this.#lines);
    this.#pendingScrape ??= Promise.all(this.#endpoints.map(scrape)).then((results) => {
      const bytes = results.reduce((sum, each) => sum + each.bytes, 0);
      this.#nextScrapeAtMs = this.#nowMs() + Math.floor(bytes / 2 ** 20) * DELAY_PER_MIB_MS;
      this.#lines = results.map(({ lines }) => lines).join('');
      this.#pendingScrape = undefined;
      return this.#lines;
    });
    return this.#pendingScrape;
  }
}

/** The latest time among the matching lines of this IP family; 0 if there is none. A line without a family counts for both. */
function timeOf(lines: string, pattern: RegExp, family: Family): number {
  const times = [...lines.matchAll(pattern)].map(([, labels = '', seconds]) => {
    const isOfFamily = !labels.includes('ip_family=') || labels.includes(`"${FAMILY_NAMES[family]}"`);
    return (isOfFamily && Number(seconds)) || 0;
  });
  return Math.max(0, ...times);
}

/** Fetches the metric lines that lbd needs. Discards an incomplete response, because it may lack the lines of one IP family. */
async function scrape(endpoint: ProxyEndpoint): Promise<{ readonly lines: string; readonly bytes: number }> {
  const filter = new ProxyLines();
  let bytes = 0;
  const isComplete = await streamResponse(endpoint, METRICS_REQUEST, (chunk) => {
    bytes += chunk.length;
    filter.push(chunk);
  });
  return { lines: isComplete ? filter.end() : '', bytes };
}

/** Resolves with the status code of a request, or with undefined if nothing at all comes back. */
function statusOf({ ip, port }: ProxyEndpoint, path: string): Promise<number | 'reset' | undefined> {
  const request = { timeoutMs: MODE_REQUEST.timeoutMs, maxBytes: 0, shouldReadBody: () => false };
  return boundedRequest(`http://${formatEndpoint(ip, port)}${path}`, request).then(
    ({ status }) => status,
    (error: NodeJS.ErrnoException) =>
      error.code === 'ECONNREFUSED' || error.code === 'ECONNRESET' ? 'reset' : undefined,
  );
}

/** Resolves with true if a 200 response arrived completely within the limits. */
function streamResponse(
  { ip, port }: ProxyEndpoint,
  { path, ...limits }: typeof METRICS_REQUEST,
  onChunk: (chunk: Buffer) => void,
): Promise<boolean> {
  const isOk = (status: number): boolean => status === 200;
  const url = `http://${formatEndpoint(ip, port)}${path}`;
  return boundedRequest(url, { ...limits, shouldReadBody: isOk, onChunk }).then(
    ({ status }) => isOk(status),
    () => false,
  );
}

export function proxyRules(metrics: string): ProxyRules {
  const written = new Map(
    [...metrics.matchAll(SYNCED_PATTERN)].map(([, family, time]) => [family, Number(time) > 0]),
  );
  const queued = [...metrics.matchAll(QUEUED_PATTERN)].map(([, family]) => family);
  if (written.size === 0) return ANY_METRIC_PATTERN.test(metrics) ? 'unwritten' : 'absent';
  return [...written.keys(), ...queued].every((family) => written.get(family)) ? 'written' : 'unwritten';
}
