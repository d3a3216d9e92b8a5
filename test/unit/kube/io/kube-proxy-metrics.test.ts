import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import {
  askProxyChange,
  askProxyMode,
  askProxyRules,
  proxyRules,
} from '../../../../src/kube/io/kube-proxy-metrics.ts';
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

test('askProxyMode() takes the answer of the endpoint where kube-proxy is', async (t) => {
  const proxy = await serveOn(t, '::1', ({ url }, response) =>
    response.end(url === '/proxyMode' ? 'nftables' : ''),
  );
  const other = await serveOn(t, '127.0.0.1', (_, response) => response.writeHead(404).end('lost'));
  assert.equal(await askProxyMode([other, proxy]), 'nftables');
  assert.equal(await askProxyMode([other]), undefined);
});

test('askProxyRules() takes the answer of the endpoint where kube-proxy is', async (t) => {
  const serve = (ip: string, answer: RequestListener) => serveOn(t, ip, answer);
  const proxy = await serve('::1', (_, response) => response.end(`${NAME} 7\n`));
  const other = await serve('127.0.0.1', (_, response) => response.end('another_metric 1\n'));
  const broken = await serve('127.0.0.1', (_, response) => response.destroy());
  assert.equal(await askProxyRules([broken, proxy]), 'written');
  assert.equal(await askProxyRules([proxy, other]), 'written');
  assert.equal(await askProxyRules([broken, other]), 'absent');
});

test('askProxyChange() gives the latest change of both families', async (t) => {
  const metrics = `${QUEUED}{ip_family="IPv4"} 1.782e+09\n${QUEUED}{ip_family="IPv6"} 1.781e+09\n${NAME} 1.9e+09\n`;
  const proxy = await serveOn(t, '::1', (_, response) => response.end(metrics));
  const other = await serveOn(t, '127.0.0.1', (_, response) => response.end('another_metric 1\n'));
  assert.equal(await askProxyChange([other, proxy]), 1.782e12);
  assert.equal(await askProxyChange([other]), undefined);
});
