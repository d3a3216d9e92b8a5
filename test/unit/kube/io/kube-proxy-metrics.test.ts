import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import {
  DELAY_PER_MIB_MS,
  fetchProxyMode,
  KubeProxyMetrics,
  proxyRules,
} from '../../../../src/kube/io/kube-proxy-metrics.ts';
import { MAX_LINE_BYTES, MAX_LINES, ProxyLines } from '../../../../src/kube/proxy-lines.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const NAME = 'kubeproxy_sync_proxy_rules_last_timestamp_seconds';
const [V4, V6] = [`${NAME}{ip_family="IPv4"}`, `${NAME}{ip_family="IPv6"}`];
const QUEUED = 'kubeproxy_sync_proxy_rules_last_queued_timestamp_seconds';
const BOTH_QUEUED = `${QUEUED}{ip_family="IPv4"} 1.781e+09\n${QUEUED}{ip_family="IPv6"} 1.781e+09\n`;

for (const [metrics, expected] of [
  [`# TYPE ${NAME} gauge\n${NAME} 1.7820000001e+09\n`, 'written'],
  [`# TYPE ${NAME} gauge\n${NAME} 0\n`, 'unwritten'],
  [`${V4} 1.782e+09\n${V6} 0\n`, 'unwritten'],
  [`${V4} 1.782e+09\n${V6} 1.782e+09\n`, 'written'],
  // As kube-proxy 1.34 answers when it has written the rules of one family.
  [`${BOTH_QUEUED}${V4} 1.782e+09\n`, 'unwritten'],
  [`${BOTH_QUEUED}${V4} 1.782e+09\n${V6} 1.782e+09\n`, 'written'],
  [`${QUEUED} 1.781e+09\n${NAME} 1.782e+09\n`, 'written'],
  ['kubeproxy_sync_proxy_rules_endpoint_changes_total 0\n', 'unwritten'],
  ['another_metric 1\n', 'absent'],
] as const) {
  test(`proxyRules() is ${expected} for ${JSON.stringify(metrics)}`, () => {
    assert.equal(proxyRules(metrics), expected);
  });
}

async function serveOn(t: TestContext, ip: string, answer: RequestListener) {
  const server = createServer(answer).listen(0, ip);
  t.after(() => server.close());
  await once(server, 'listening');
  return { ip: ip as Ip, port: (server.address() as AddressInfo).port };
}

test('fetchProxyMode() uses the endpoint on which kube-proxy listens', async (t) => {
  const proxy = await serveOn(t, '::1', ({ url }, response) =>
    response.end(url === '/proxyMode' ? 'nftables' : ''),
  );
  const other = await serveOn(t, '127.0.0.1', (_, response) => response.writeHead(404).end('lost'));
  assert.equal(await fetchProxyMode([other, proxy]), 'nftables');
  assert.equal(await fetchProxyMode([other]), undefined);
});

for (const [what, statuses, expected] of [
  ['a kube-proxy whose Node is being deleted', { '/livez': 200, '/healthz': 503 }, 'healthy'],
  ['a kube-proxy that fails to write its rules', { '/livez': 503, '/healthz': 503 }, 'unhealthy'],
  ['one without /livez', { '/healthz': 503 }, 'unhealthy'],
  ['one that answers only for its metrics', { '/proxyMode': 200 }, 'healthy'],
] as const)
  test(`health() is ${expected} for ${what}`, async (t) => {
    const proxy = await serveOn(t, '127.0.0.1', ({ url }, response) =>
      response.writeHead(statuses[url as keyof typeof statuses] ?? 404).end(),
    );
    assert.equal(await new KubeProxyMetrics([proxy]).health(proxy.port), expected);
  });

test('health() is absent without any response', async (t) => {
  const broken = await serveOn(t, '127.0.0.1', (_, response) => response.destroy());
  assert.equal(await new KubeProxyMetrics([broken]).health(broken.port), 'absent');
});

test('health() is silent if not even a reset comes back', async (t) => {
  const hanging = await serveOn(t, '127.0.0.1', () => {});
  assert.equal(await new KubeProxyMetrics([hanging]).health(hanging.port), 'silent');
});

test('rules() uses the endpoint on which kube-proxy listens', async (t) => {
  const serve = (ip: string, answer: RequestListener) => serveOn(t, ip, answer);
  const proxy = await serve('::1', (_, response) => response.end(`${NAME} 7\n`));
  const other = await serve('127.0.0.1', (_, response) => response.end('another_metric 1\n'));
  const broken = await serve('127.0.0.1', (_, response) => response.destroy());
  assert.equal(await new KubeProxyMetrics([broken, proxy]).rules(), 'written');
  assert.equal(await new KubeProxyMetrics([proxy, other]).rules(), 'written');
  assert.equal(await new KubeProxyMetrics([broken, other]).rules(), 'absent');
});

test('changedAtMs() gives the latest change of both families', async (t) => {
  const metrics = `${QUEUED}{ip_family="IPv4"} 1.782e+09\n${QUEUED}{ip_family="IPv6"} 1.781e+09\n${NAME} 1.9e+09\n`;
  const proxy = await serveOn(t, '::1', (_, response) => response.end(metrics));
  const other = await serveOn(t, '127.0.0.1', (_, response) => response.end('another_metric 1\n'));
  assert.equal(await new KubeProxyMetrics([other, proxy]).lastSyncQueuedAtMs(), 1.782e12);
  assert.equal(await new KubeProxyMetrics([other]).lastSyncQueuedAtMs(), undefined);
});

const [WRITTEN, BEHIND] = [
  { atS: 1.782e9, ageMs: 5_000, isBehind: false },
  { atS: 1.78e9, ageMs: 2_000_005_000, isBehind: true },
];
const NEVER_WRITTEN = { atS: 0, ageMs: 1.782e12 + 5_000, isBehind: true };
for (const [what, metrics, expected] of [
  [
    'tells a broken IP family from a working one',
    `${BOTH_QUEUED}${V4} 1.78e+09\n${V6} 1.782e+09\n`,
    [BEHIND, WRITTEN],
  ],
  ['knows a family that was never written', `${BOTH_QUEUED}${V4} 1.782e+09\n`, [WRITTEN, NEVER_WRITTEN]],
  ['applies a time without a family to both', `${QUEUED} 1.781e+09\n${NAME} 1.78e+09\n`, [BEHIND, BEHIND]],
  ['is behind before the first change is queued', `${QUEUED} 0\n${NAME} 0\n`, [NEVER_WRITTEN, NEVER_WRITTEN]],
] as const)
  test(`lastSync() ${what}`, async (t) => {
    const proxy = new KubeProxyMetrics([await serveOn(t, '::1', (_, response) => response.end(metrics))]);
    await proxy.rules();
    const wallClockMs = 1.782e12 + 5_000;
    assert.deepEqual([proxy.lastSync('v4', wallClockMs), proxy.lastSync('v6', wallClockMs)], expected);
  });

const MIB_OF_OTHERS = `${'apiserver_request_duration_seconds_bucket{le="1"} 7'.padEnd(63)}\n`.repeat(2 ** 14);

/** As k3s answers: the metrics are sorted by name, so the API server's come first. */
async function serveK3s(t: TestContext, mib: number) {
  const paths: string[] = [];
  const endpoint = await serveOn(t, '127.0.0.1', ({ url = '' }, response) => {
    paths.push(url);
    if (url === '/proxyMode') return void response.end('iptables');
    for (let sent = 0; sent < mib; sent += 1) response.write(MIB_OF_OTHERS);
    response.end(`${QUEUED} 1.781e+09\n${NAME} 1.782e+09\nworkqueue_depth 0\n`);
  });
  return { endpoint, scrapes: () => paths.filter((path) => path === '/metrics').length };
}

test('KubeProxyMetrics finds kube-proxy behind 40 MiB of other metrics, and delays the next scrape', async (t) => {
  const { endpoint, scrapes } = await serveK3s(t, 40);
  let nowMs = 0;
  const metrics = new KubeProxyMetrics([endpoint], () => nowMs);
  assert.equal(await metrics.rules(), 'written');
  nowMs = 40 * DELAY_PER_MIB_MS - 1;
  assert.equal(await metrics.lastSyncQueuedAtMs(), 1.781e12);
  assert.equal(scrapes(), 1);
  nowMs += 1;
  await metrics.rules();
  assert.equal(scrapes(), 2);
});

test('rules() reads no metrics to learn that kube-proxy runs', async (t) => {
  const { endpoint, scrapes } = await serveK3s(t, 1);
  assert.equal(await new KubeProxyMetrics([endpoint]).rules(true), 'unknown');
  assert.equal(scrapes(), 0);
});

test('rules() is unknown, not absent or written, when the response of a running kube-proxy is truncated', async (t) => {
  const proxy = await serveOn(t, '127.0.0.1', ({ url }, response) => {
    if (url === '/proxyMode') response.end('iptables');
    else response.write(`${V4} 1.782e+09\n`, () => response.destroy());
  });
  assert.equal(await new KubeProxyMetrics([proxy]).rules(), 'unknown');
});

test('changedAtMs() does not wait for a slow response, and a later call gets its result', async (t) => {
  const { promise: mayAnswer, resolve: answer } = Promise.withResolvers<void>();
  const proxy = await serveOn(t, '127.0.0.1', (_, response) => {
    void mayAnswer.then(() => response.end(`${QUEUED} 1.781e+09\n`));
  });
  const metrics = new KubeProxyMetrics([proxy]);
  assert.equal(await metrics.lastSyncQueuedAtMs(), undefined);
  answer();
  assert.equal(await metrics.lastSyncQueuedAtMs(), 1.781e12);
});

function filtered(text: string, chunkBytes: number): string {
  const [lines, bytes] = [new ProxyLines(), Buffer.from(text)];
  for (let at = 0; at < bytes.length; at += chunkBytes) lines.push(bytes.subarray(at, at + chunkBytes));
  return lines.end();
}

test('ProxyLines keeps the same lines wherever the chunks end', () => {
  const long = `${'x'.repeat(MAX_LINE_BYTES)}${NAME} 1\n${NAME}{a="${'x'.repeat(MAX_LINE_BYTES)}"} 2\n`;
  const text = `kubeproxy_a 1\nkubeproxy_b 1\n# HELP ${NAME}\n${long}${V4} 3\n\nother 1\n${V6} 4`;
  for (let chunkBytes = 1; chunkBytes <= text.length; chunkBytes += 1)
    assert.equal(filtered(text, chunkBytes), `kubeproxy_a 1\n${V4} 3\n${V6} 4\n`, `${chunkBytes} bytes`);
});

test('ProxyLines keeps at most MAX_LINES', () => {
  assert.equal(filtered(`${NAME} 1\n`.repeat(10 * MAX_LINES), 1_000), `${NAME} 1\n`.repeat(MAX_LINES));
});
