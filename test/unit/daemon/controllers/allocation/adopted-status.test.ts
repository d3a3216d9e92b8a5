import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Ingress, Service } from '../../../../../src/kube/types.ts';
import { service } from '../../../ipam/fixtures.ts';
import { AllocatorBench, written } from '../../allocator-bench.ts';

const ip = '192.0.2.11';
const PROXY = [{ ip, ipMode: 'Proxy' }];

function adopted(entries: readonly Partial<Ingress>[], resourceVersion = '1'): Service {
  const ingress = entries.map((entry) => ({
    ip: undefined,
    hostname: undefined,
    ipMode: undefined,
    ...entry,
  }));
  return { ...service('a'), resourceVersion, ingress, ingressManager: 'controller' };
}

function benchWith(first: Service, hasCompat = true): AllocatorBench {
  return Object.assign(new AllocatorBench(), { hasCompat }).put(first).plan().plan();
}

test('a status that kube-proxy serves is adopted without a write', () => {
  for (const entries of [
    [{ ip }],
    [{ ip, ipMode: 'VIP', hostname: 'a.example' }],
    [{ hostname: 'a.example' }, {}, { ip }],
    [{ ip }, { ip }],
    [{ ip: '203.0.113.1', ipMode: 'Proxy' }, { ip }],
  ]) {
    const bench = benchWith(adopted(entries));
    assert.deepEqual([bench.said(), bench.held()], [[], [ip]], JSON.stringify(entries));
  }
});

test('ipMode Proxy is replaced once, and the VIP is served throughout', async () => {
  const bench = benchWith(adopted(PROXY));
  assert.deepEqual(bench.held(), [ip]);
  await bench.write(0).answer({ kind: 'written' });
  bench.put(written(adopted(PROXY), [ip])).plan();
  assert.deepEqual([bench.said(), bench.held(), bench.given, bench.warnings], [[`a=${ip}`], [ip], [], []]);
});

test("ipMode Proxy stays without compat, and if it is the result of lbd's own write", () => {
  assert.deepEqual(benchWith(adopted(PROXY), false).said(), []);
  const { ingressManager: _, ...mutated } = adopted(PROXY);
  assert.deepEqual(benchWith({ ...mutated, isIngressOwn: true }).said(), []);
});

test('lbd backs off if another controller keeps writing ipMode Proxy', async (context) => {
  context.mock.timers.enable({ apis: ['setTimeout'] });
  const bench = benchWith(adopted(PROXY));
  for (const round of [0, 1]) {
    await bench.write(round).answer({ kind: 'written' });
    bench.put(adopted(PROXY, `${10 + round}`)).plan();
  }
  assert.equal(bench.writes.length, 2);
  assert.match(bench.events.at(-1)?.note ?? '', /it set ipMode Proxy/);
  context.mock.timers.tick(1_000);
  assert.equal(bench.writes.length, 3);
});
