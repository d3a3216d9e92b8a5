import type { LabHost } from '../lab/lab-host.ts';
import type { LabProcess } from '../lab/lab-process.ts';

/** What a host sees of kube-proxy apart from its rules: the metrics port and the health port. It is healthy while it runs. */

const METRICS_FILE = '/etc/kube-proxy-metrics';
const PROGRAM = `const { createServer } = require('node:http');
  const metrics = () => require('node:fs').readFileSync('${METRICS_FILE}');
  createServer((_, response) => response.end('{"healthy":true}')).listen(10256, () =>
    createServer(({ url }, response) => response.end(url === '/proxyMode' ? 'nftables' : metrics()))
      .listen(10249, '127.0.0.1', () => console.log('listening')))`;

/** Its metrics say that it has written no rules, until `reportSync()`. */
export async function startProxyProcess(host: LabHost): Promise<LabProcess> {
  await reportSync(host, 0, 0);
  const proxy = await host.spawn([process.execPath, '-e', PROGRAM]);
  await proxy.waitForLine(/listening/);
  return proxy;
}

/** Both are times of day. */
export async function reportSync(host: LabHost, queuedAtMs: number, syncedAtMs: number): Promise<void> {
  await host.writeFile(
    `${METRICS_FILE}.new`,
    `kubeproxy_sync_proxy_rules_last_queued_timestamp_seconds ${queuedAtMs / 1_000}
kubeproxy_sync_proxy_rules_last_timestamp_seconds ${syncedAtMs / 1_000}\n`,
  );
  await host.run(['mv', `${METRICS_FILE}.new`, METRICS_FILE]);
}
