import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createConnection } from 'node:net';
import { type TestContext, test } from 'node:test';
import { AnnouncementCounter, cacheFor } from '../../../../src/daemon/run/metrics/metrics-controller.ts';
import { type MetricsLimits, MetricsServer } from '../../../../src/daemon/run/metrics/metrics-server.ts';
import { collectMetrics, type MetricSources } from '../../../../src/daemon/status/metrics.ts';
import {
  formatMetrics,
  labelledMetric,
  METRICS_CONTENT_TYPE,
  metric,
} from '../../../../src/daemon/status/metrics-text.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { IS_TEST_ALL } from '../../../support/level.ts';
import { waitFor } from '../../../support/wait.ts';
import { held, metricSources, X } from '../support/metric-sources.ts';

type Parsed = ReadonlyMap<string, { readonly type: string; readonly samples: ReadonlyMap<string, number> }>;

/** A strict parser for the Prometheus text format. Throws for anything outside the specification. */
function parse(text: string): Parsed {
  assert.ok(text.endsWith('\n'));
  const found = new Map<string, { type: string; samples: Map<string, number> }>();
  let current = '';
  for (const [index, line] of text.slice(0, -1).split('\n').entries()) {
    const [, keyword, name = '', rest = ''] = /^# (HELP|TYPE) ([a-z_][a-z0-9_]*) (.+)$/.exec(line) ?? [];
    if (keyword === 'HELP') {
      assert.ok(!found.has(name), `${name} again, line ${index}`);
      current = name;
      found.set(name, { type: '', samples: new Map() });
    } else if (keyword === 'TYPE') {
      assert.equal(name, current);
      assert.match(rest, /^(counter|gauge|untyped)$/);
      found.set(name, { type: rest, samples: new Map() });
    } else {
      const sample = /^([a-z_][a-z0-9_]*)(\{(?:[a-z_]+="(?:[^"\\\n]|\\[\\n"])*",?)+\})? (-?[\d.e+]+)$/.exec(
        line,
      );
      assert.ok(sample, `no sample: ${line}`);
      const [, sampleName, labels = '', value] = sample;
      assert.equal(sampleName, current);
      const { samples } = found.get(current) ?? assert.fail();
      assert.ok(!samples.has(labels), `${line} again`);
      samples.set(labels, Number(value));
    }
  }
  return found;
}

function collected(change: Partial<MetricSources> = {}): Parsed {
  return parse(formatMetrics(collectMetrics(metricSources(change))));
}

function figure(parsed: Parsed, name: string, labels = ''): number | undefined {
  return parsed.get(name)?.samples.get(labels);
}

test('formatMetrics() escapes special characters in labels and help', () => {
  const odd = 'a"b\\c\nd';
  const text = formatMetrics([labelledMetric('gauge', 'x', 'Back\\slash\nline.', 'label', [[odd, 1.5]])]);
  assert.equal(text, '# HELP x Back\\\\slash\\nline.\n# TYPE x gauge\nx{label="a\\"b\\\\c\\nd"} 1.5\n');
  assert.equal(formatMetrics([metric('gauge', 'x', 'None.', undefined)]).trim(), '');
});

test('formatMetrics() shows control characters in a label as text', () => {
  const text = formatMetrics([labelledMetric('gauge', 'x', 'Help.', 'label', [['a\u001b[2J\u202e', 1]])]);
  assert.equal(text.split('\n')[2], String.raw`x{label="a\\u001b[2J\\u202e"} 1`);
});

test('collectMetrics() follows the Prometheus naming conventions', () => {
  for (const [name, { type, samples }] of collected()) {
    assert.equal(type !== 'gauge', name.endsWith('_total'), `${name} is a ${type}`);
    assert.match(name, /^(lbd|process)_/);
    assert.doesNotMatch(name, /_(ms|kb|percent)(_|$)/);
    assert.ok(samples.size > 0);
  }
});

test('no two metrics are of one family in OpenMetrics', () => {
  const taken = new Map<string, string>();
  for (const { name, type } of collectMetrics(metricSources())) {
    // A family of counters also has the names of its samples.
    const family = type === 'counter' ? name.replace(/_total$/, '') : name;
    for (const each of type === 'counter' ? [family, `${family}_total`, `${family}_created`] : [family]) {
      assert.equal(taken.get(each), undefined, `${name} and ${taken.get(each)} are both ${each}`);
      taken.set(each, name);
    }
  }
});

test('collectMetrics() returns the metrics of the host, its members and its addresses', () => {
  const parsed = collected();
  const expected: readonly (readonly [string, string, number])[] = [
    ['lbd_members', '{state="alive"}', 2],
    ['lbd_members', '{state="dead"}', 1],
    ['lbd_members', '{state="suspect"}', 0],
    ['lbd_members_drifting', '', 1],
    ['lbd_owned_addresses', '', 2],
    ['lbd_claims', '', 3],
    ['lbd_silent_addresses', '', 1],
    ['lbd_drained', '', 0],
    ['lbd_addresses', '{state="held"}', 1],
    ['lbd_addresses', '{state="conflict"}', 0],
    ['lbd_addresses', '{state="unserved"}', 0],
    ['lbd_address_info', '{ip="192.0.2.10",kind="local",interface="eth0"}', 1],
    ['lbd_addresses_unlisted', '', 0],
    ['lbd_problems', '{severity="error"}', 1],
    ['lbd_problems', '{severity="warning"}', 2],
    ['lbd_kubernetes_token_expiry_seconds', '', 300 * 86_400],
    ['lbd_kubernetes_token_lifetime_seconds', '', 360 * 86_400],
    ['lbd_address_events_total', '{event="held"}', 7],
    ['lbd_address_announcements_total', '', 21],
    ['lbd_wire_frames_received_total', '', 30],
    ['lbd_wire_frames_refused_total', '{reason="own"}', 2],
    ['lbd_wire_frames_sent_total', '', 40],
    ['lbd_wire_frames_unsent_total', '', 6],
    ['lbd_address_renewal_age_seconds', '', 1.5],
    ['lbd_address_lifetime_seconds', '', 30],
    ['lbd_check_passes', '{address="control-plane"}', 1],
    ['lbd_kube_proxy_services', '{state="unready"}', 1],
    ['lbd_addresses_taken_total', '{how="take-over"}', 0],
    ['lbd_gossip_refused_packets_total', '{reason="key"}', 2],
    ['lbd_gossip_sent_bytes_total', '', 400],
    ['lbd_gossip_connections', '', 2],
    ['lbd_segment_isolated', '{segment="192.0.2.0/24"}', 0],
    ['lbd_pool_free_addresses', '{pool="b"}', 2],
    ['lbd_pool_addresses', '{pool="a"}', 2 ** 64],
    ['lbd_pool_family_addresses', '{pool="b",family="ipv4",state="free"}', 2],
    ['lbd_pool_family_addresses', '{pool="b",family="ipv6",state="free"}', 4],
    ['lbd_pool_family_addresses', '{pool="b",family="ipv4",state="taken"}', 1],
    ['lbd_kubernetes_reachable', '', 1],
    ['process_resident_memory_bytes', '', 90_000_000],
    ['lbd_build_info', '{version="0.1.0",commit="abc1234",node="v26.10.0"}', 1],
  ];
  for (const [name, labels, value] of expected) assert.equal(figure(parsed, name, labels), value, name);
});

test('collectMetrics() leaves out unknown values, and gossip metrics on a host that does not gossip', () => {
  const parsed = collected({ gossip: undefined, renewalAgeMs: undefined, kubeProxy: undefined });
  assert.equal(parsed.has('lbd_address_renewal_age_seconds'), false);
  assert.equal(parsed.has('lbd_kube_proxy_services'), false);
  assert.deepEqual(
    [...parsed.keys()].filter((name) => /gossip|member|claim/.test(name)),
    [],
  );
});

test('collectMetrics() reports the drain of a host that does not gossip', () => {
  assert.equal(figure(collected({ gossip: undefined, isDrained: true }), 'lbd_drained'), 1);
});

test('lbd_address_info lists what this host holds, at most 1,000 addresses, and counts the rest', () => {
  const ips = Array.from({ length: 1_002 }, (_, index) => `10.0.${index >> 8}.${index & 255}` as Ip);
  const addresses = ips.map((ip) => held(ip, 0));
  const claimed = { ...held('10.1.0.1' as Ip, 0), state: 'conflict' as const };
  const lacking = { ...held(X, 0), state: 'probing' as const, heldSinceMs: undefined };
  const few = collected({ addresses: [lacking, claimed, ...addresses.slice(0, 999)] });
  assert.equal(few.get('lbd_address_info')?.samples.size, 1_000);
  assert.equal(figure(few, 'lbd_addresses_unlisted'), 0);
  const many = collected({ addresses });
  const listed = [...(many.get('lbd_address_info')?.samples.keys() ?? [])];
  assert.deepEqual(
    listed.map((labels) => /ip="([^"]+)"/.exec(labels)?.[1]),
    ips.slice(0, 1_000),
  );
  assert.equal(figure(many, 'lbd_addresses_unlisted'), 2);
});

if (IS_TEST_ALL)
  test('promtool accepts the metrics without a warning', (t) => {
    const found = spawnSync('promtool', ['check', 'metrics'], {
      input: formatMetrics(collectMetrics(metricSources())),
      encoding: 'utf8',
    });
    if (found.error !== undefined) return t.skip('promtool is not installed (Debian package prometheus)');
    assert.deepEqual([found.status, found.stderr], [0, '']);
  });

test('the total of Announcements never falls when addresses leave and return', () => {
  const counted = new AnnouncementCounter();
  assert.equal(counted.total([held(X, 3)]), 3);
  assert.equal(counted.total([held(X, 5), held('192.0.2.11' as Ip, 1)]), 6);
  assert.equal(counted.total([]), 6);
  // The address is back, and its own count starts from zero.
  assert.equal(counted.total([held(X, 2)]), 8);
});

const PATIENT: MetricsLimits = { maxConnections: 16, requestTimeoutMs: 60_000, idleTimeoutMs: 60_000 };

async function serving(t: TestContext): Promise<{ url: string; port: number }> {
  const server = new MetricsServer({
    ip: '127.0.0.1' as Ip,
    port: 0,
    paths: { '/metrics': () => ({ status: 200, type: METRICS_CONTENT_TYPE, body: 'x 1\n' }) },
    logger: SILENT_LOGGER,
    limits: PATIENT,
  });
  const port = await server.listen();
  t.after(() => server.close());
  return { url: `http://127.0.0.1:${port}`, port };
}

test('MetricsServer answers GET of its paths and nothing else', async (t) => {
  const { url } = await serving(t);
  const answer = await fetch(`${url}/metrics`);
  assert.equal(answer.status, 200);
  assert.match(answer.headers.get('content-type') ?? '', /^text\/plain; version=0\.0\.4/);
  assert.equal((await answer.text()).split('\n').at(-2), 'x 1');
  const post = await fetch(`${url}/metrics`, { method: 'POST', body: 'x' });
  assert.deepEqual([post.status, post.headers.get('allow')], [405, 'GET, HEAD']);
  for (const path of ['/', '/v1/status', '/metrics/', '/toString'])
    assert.equal((await fetch(url + path)).status, 404);
});

test('cacheFor() reuses its result until the interval is over', () => {
  let made = 0;
  let nowMs = 0;
  const ask = cacheFor(
    200,
    () => ++made,
    () => nowMs,
  );
  assert.deepEqual([ask(), ask()], [1, 1]);
  nowMs = 199;
  assert.equal(ask(), 1);
  nowMs = 200;
  assert.equal(ask(), 2);
});

/** Opens connections from one address that send nothing. `connected()` returns how many are still open. */
async function startIdleClients(t: TestContext, port: number, count: number, localAddress: string) {
  let connected = 0;
  const sockets = Array.from({ length: count }, () => {
    const socket = createConnection({ port, host: '127.0.0.1', localAddress });
    t.after(() => socket.destroy());
    socket.on('error', () => {});
    socket.on('close', () => connected--);
    return socket.resume();
  });
  await Promise.all(sockets.map((socket) => once(socket, 'connect')));
  connected = count;
  return { sockets, connected: () => connected };
}

test('MetricsServer answers Prometheus when idle clients use all connections', async (t) => {
  const { port, url } = await serving(t);
  const idle = await startIdleClients(t, port, 16, '127.0.0.1');
  for (let round = 0; round < 3; round++) assert.match(await (await fetch(`${url}/metrics`)).text(), /^x /m);
  await waitFor(() => idle.sockets[0]?.closed, { describe: 'the end of the oldest idle client' });
  assert.equal(idle.sockets.at(-1)?.closed, false);
});

test('MetricsServer closes a connection of the client with the most connections to admit a new client', async (t) => {
  const { port } = await serving(t);
  const patient = await startIdleClients(t, port, 2, '127.0.0.2');
  const greedy = await startIdleClients(t, port, 30, '127.0.0.3');
  await waitFor(() => greedy.connected() === 14, { describe: 'as many clients as there is room for' });
  assert.equal(patient.connected(), 2);
});

test('MetricsServer reports why it cannot listen, and the daemon continues', async (t) => {
  const { port } = await serving(t);
  const options = { ip: '127.0.0.1' as Ip, port, paths: {}, logger: SILENT_LOGGER };
  const server = new MetricsServer(options);
  t.after(() => server.close());
  await assert.rejects(server.listen(), { code: 'metrics.listen-failed' });
  const second = new MetricsServer(options);
  t.after(() => second.close());
  second.start();
  while (second.problem === undefined) await new Promise((resolve) => setImmediate(resolve));
  assert.match(
    second.problem,
    new RegExp(`^cannot listen on 127.0.0.1 port ${port} for Prometheus: .*EADDRINUSE`),
  );
});
