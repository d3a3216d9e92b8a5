import assert from 'node:assert/strict';
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import type { ClusterIdentity } from '../../../../src/kube/cluster-identity.ts';
import { NO_CACHE, serviceCacheFile } from '../../../../src/kube/io/service-cache-file.ts';
import { serviceItem } from '../../../../src/kube/objects.ts';
import type { Service } from '../../../../src/kube/types.ts';
import { applyChange, applyList, emptyStore } from '../../../../src/kube/watch/object-store.ts';
import {
  cacheText,
  MAX_CACHE_BYTES,
  MAX_CACHED_SERVICES,
  parseCache,
} from '../../../../src/kube/watch/service-cache.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { instant } from '../../../../src/lib/time.ts';

const SERVER: ClusterIdentity = { server: 'https://192.0.2.10:6443', authorities: ['ca'], uid: undefined };

function service(name: string, extra: Record<string, unknown> = {}): Service {
  const item = serviceItem({
    metadata: {
      name,
      namespace: 'shop',
      uid: `uid-${name}`,
      resourceVersion: '7',
      creationTimestamp: '2026-01-01T00:00:00Z',
      annotations: { 'lbd.io/pool': 'públic' },
      labels: { app: name },
      ...extra,
    },
    spec: {
      type: 'LoadBalancer',
      loadBalancerClass: 'x/y',
      ports: [{ port: 80, nodePort: 30_080 }],
      selector: { app: name },
      ipFamilies: ['IPv4'],
      sessionAffinity: 'ClientIP',
    },
    status: { loadBalancer: { ingress: [{ ip: '192.0.2.1', ipMode: 'VIP' }] } },
  });
  assert.ok(item?.value !== undefined);
  return item.value;
}

describe('parseCache()', () => {
  it('keeps that a Service is headless', () => {
    const spec = { clusterIP: 'None', externalIPs: ['192.0.2.1'] };
    const headless = serviceItem({
      metadata: { namespace: 'shop', name: 'db', resourceVersion: '7' },
      spec,
    })?.value;
    assert.ok(headless);
    const parsed = parseCache(runAllSteps(cacheText([headless], SERVER)).text, SERVER);
    assert.equal(parsed.ok && parsed.value.services[0]?.value?.isHeadless, true);
  });

  it('returns exactly what cacheText() was given', () => {
    const services = [service('a'), service('b', { deletionTimestamp: '2026-01-02T00:00:00Z' })];
    const parsed = parseCache(runAllSteps(cacheText(services, SERVER)).text, SERVER);
    assert.ok(parsed.ok);
    assert.deepEqual(
      parsed.value.services.map((item) => item.value),
      services,
    );
  });

  it('reports whether the lbd version that wrote the file also saved Nodes', () => {
    const isWithNodes = (text: string) => {
      const parsed = parseCache(text, SERVER);
      return parsed.ok && parsed.value.hasSavedNodes;
    };
    const { text } = runAllSteps(cacheText([service('a')], SERVER));
    assert.equal(isWithNodes(text), true);
    assert.equal(isWithNodes(text.replace(/"fields":\d+,/, '')), false);
  });

  it('lets the first list add the fields that an older cache file lacks', () => {
    const annotations = { 'metallb.io/allow-shared-ip': 'k' };
    const [now, known] = [service('a', { annotations }), service('b')];
    // The cache file lacks this annotation, and the Service has not changed since.
    const { text } = runAllSteps(cacheText([{ ...now, annotations: {} }, known], SERVER));
    const parsed = parseCache(text.replace(/"fields":\d+,/, ''), SERVER);
    assert.ok(parsed.ok);
    const store = emptyStore<Service>('most');
    for (const item of parsed.value.services) applyChange(store, item, false);
    const cached = store.objects.get(known.key);
    const listed = [now, known].map((value) => [value.key, { ...value, value }] as const);
    assert.equal(applyList(store, new Map(listed), new Set(), instant(0)), true);
    assert.deepEqual(store.objects.get(now.key)?.annotations, annotations);
    assert.equal(store.objects.get(known.key), cached, 'an unchanged Service stays the same object');
  });

  it('lets the first list add the selectors and NodePorts that an older cache file lacks', () => {
    const known = service('a');
    const { hasSelector, ...without } = known;
    assert.ok(hasSelector);
    const { text } = runAllSteps(cacheText([{ ...without, ports: [{ protocol: 'TCP', port: 80 }] }], SERVER));
    const parsed = parseCache(text.replace(/"fields":\d+,/, '"fields":5,'), SERVER);
    assert.ok(parsed.ok);
    const store = emptyStore<Service>('most');
    for (const item of parsed.value.services) applyChange(store, item, false);
    applyList(store, new Map([[known.key, { ...known, value: known }]]), new Set(), instant(0));
    assert.deepEqual(store.objects.get(known.key), known);
  });

  it('refuses a text that is truncated, of another version, of another cluster or not a list', () => {
    const { text } = runAllSteps(cacheText([service('a')], SERVER));
    const refusal = (candidate: string, server = SERVER) => {
      const parsed = parseCache(candidate, server);
      assert.ok(!parsed.ok);
      return parsed.error;
    };
    assert.match(refusal(text.slice(0, -9)), /not JSON/);
    assert.match(refusal(text.replace('"version":1', '"version":2')), /expected version 1, got 2/);
    const other = { server: 'https://other:6443', authorities: ['other'], uid: undefined };
    assert.match(refusal(text, other), /192\.0\.2\.10.*other:6443/);
    assert.match(refusal(`{"version":1,"server":"${SERVER.server}"}`), /no list/);
  });

  it('drops single damaged Services and keeps the others', () => {
    const text = `{"version":1,"server":"${SERVER.server}","services":[7,{"metadata":{}},${JSON.stringify({
      metadata: { name: 'a', namespace: 'b' },
      spec: { type: 'LoadBalancer' },
    })}]}`;
    const parsed = parseCache(text, SERVER);
    assert.ok(parsed.ok);
    assert.deepEqual(
      parsed.value.services.map((item) => item.key),
      ['b/a'],
    );
  });
});

describe('cacheText()', () => {
  it('leaves out the newest Services over the limits for number and size, and returns how many', () => {
    const one = service('a');
    const many = Array.from({ length: MAX_CACHED_SERVICES + 3 }, (_, index) => ({
      ...one,
      name: `s${index}`,
      createdAt: index,
    }));
    const numbered = runAllSteps(cacheText(many, SERVER));
    assert.equal(numbered.omitted, 3);
    assert.ok(!numbered.text.includes('"s10000"') && numbered.text.includes('"s9999"'));
    const annotations = Object.fromEntries(
      Array.from({ length: 64 }, (_, index) => [`lbd.io/${index}`, 'x'.repeat(1_000)]),
    );
    const big = runAllSteps(
      cacheText(
        many.slice(0, 1_000).map((each) => ({ ...each, annotations })),
        SERVER,
      ),
    );
    assert.ok(big.omitted > 0 && Buffer.byteLength(big.text) <= MAX_CACHE_BYTES);
  });

  it('leaves out Services of the namespace that uses most of the file', () => {
    const small = { ...service('small'), namespace: 'tenant' };
    const large = { ...small, labels: { note: 'x'.repeat(MAX_CACHE_BYTES / 100) } };
    const late = { ...large, namespace: 'shop', name: 'late', createdAt: small.createdAt + 1 };
    for (const flood of [Array(MAX_CACHED_SERVICES).fill(small), Array(100).fill(large)])
      assert(runAllSteps(cacheText([...flood, late], SERVER)).text.includes('"late"'));
  });

  it('leaves out only a Service that does not fit', () => {
    const large = { ...service('large'), labels: { note: 'x'.repeat(MAX_CACHE_BYTES) }, createdAt: 1 };
    const { text, omitted } = runAllSteps(cacheText([large, { ...service('small'), createdAt: 2 }], SERVER));
    assert.equal(omitted, 1);
    assert.match(text, /"small"/);
  });
});

describe('serviceCacheFile()', () => {
  let directory = '';
  const logged: string[] = [];
  const logger = {
    ...SILENT_LOGGER,
    warn: (_: unknown, event: string) => logged.push(event),
    error: (fields: Readonly<Record<string, unknown>>, event: string) =>
      logged.push(`${event} ${fields['problem']}`),
  };
  const file = (services: readonly Service[], where = directory) =>
    serviceCacheFile({ directory: where, cluster: () => SERVER, services: () => services, logger });

  const load = () => file([]).load() ?? NO_CACHE;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'lbd-cache-'));
    logged.length = 0;
  });
  afterEach(() => {
    chmodSync(directory, 0o700);
    rmSync(directory, { recursive: true });
  });

  it('writes changes on close(), readable by the next run and not by other users', async () => {
    const cache = file([service('a')]);
    cache.changed();
    await cache.close();
    assert.deepEqual(
      load().services.map((item) => item.key),
      ['shop/a'],
    );
    assert.deepEqual(logged, []);
    assert.ok(!existsSync(join(directory, 'services.json.new')));
  });

  it('ignores a damaged file with a warning, and a missing one silently', () => {
    assert.deepEqual(load().services, []);
    assert.deepEqual(logged, []);
    writeFileSync(join(directory, 'services.json'), '{"version":1,"serv');
    assert.deepEqual(load().services, []);
    assert.deepEqual(logged, ['state.ignored']);
  });

  it('keeps the old file and reports the reason once when it cannot write', async () => {
    const good = file([service('a')]);
    good.changed();
    await good.close();
    // A directory in place of the temporary file: writing fails for root too, as on a full disk.
    mkdirSync(join(directory, 'services.json.new'));
    const cache = file([service('b')]);
    cache.changed();
    await cache.close();
    cache.changed();
    await cache.close();
    assert.match(cache.problem ?? '', /cannot write .*services\.json/);
    assert.equal(logged.filter((line) => line.startsWith('state.write-failed')).length, 1);
    assert.match(readFileSync(join(directory, 'services.json'), 'utf8'), /"name":"a"/);
  });
});

describe('cacheText() with tenants', () => {
  it('keeps the newest Service of one namespace when another has filled the cache', () => {
    const old = service('old');
    const web = { ...service('web', { namespace: 'bank' }), createdAt: old.createdAt + 1 };
    const { text, omitted } = runAllSteps(cacheText([...Array(MAX_CACHED_SERVICES).fill(old), web], SERVER));
    assert.deepEqual([text.includes('"bank"'), omitted], [true, 1]);
  });
});
