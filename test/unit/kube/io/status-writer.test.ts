import assert from 'node:assert/strict';
import { test } from 'node:test';
import { httpFailure, otherFailure } from '../../../../src/kube/api-failure.ts';
import { ApiError, type ApiRequest } from '../../../../src/kube/io/api-client.ts';
import { StatusWriter } from '../../../../src/kube/io/status-writer.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { buildApiClient } from '../../builders/api-client.ts';
import { service } from '../../ipam/fixtures.ts';
import { nextLoopRound } from '../../sys/support.ts';

test('StatusWriter sends at most 32 requests at a time', async () => {
  const pending: (() => void)[] = [];
  const client = { request: () => new Promise<void>((resolve) => pending.push(resolve)) };
  const writer = new StatusWriter(
    buildApiClient(client),
    () => true,
    () => undefined,
  );
  const outcomes = Array.from({ length: 100 }, (_, index) =>
    writer.write(service(`s${index}`), { ips: ['192.0.2.10' as Ip] }),
  );
  const batches: number[] = [];
  while (batches.reduce((sum, count) => sum + count, 0) < 100) {
    await nextLoopRound();
    const batch = pending.splice(0);
    batches.push(batch.length);
    for (const answer of batch) answer();
  }
  assert.deepEqual(batches, [32, 32, 32, 4]);
  assert.ok((await Promise.all(outcomes)).every((outcome) => outcome === 'written'));
});

test('writes that are not sent, because another host has the Lease, end in several turns of the event loop', async () => {
  let asked = 0;
  const client = {
    request: () => {
      asked += 1;
      return Promise.reject(new ApiError(otherFailure('withdrawn', 'not sent'), 'patch', 'services/status'));
    },
  };
  const writer = new StatusWriter(
    buildApiClient(client),
    () => false,
    () => undefined,
  );
  const outcomes = Array.from({ length: 100 }, (_, index) =>
    writer.write(service(`s${index}`), { conditions: {} }),
  );
  const turns: number[] = [];
  while (asked < 100) {
    const before = asked;
    await nextLoopRound();
    turns.push(asked - before);
  }
  assert.ok(Math.max(...turns) <= 32, turns.join());
  assert.ok((await Promise.all(outcomes)).every((outcome) => outcome === 'stale'));
});

test('StatusWriter sends waiting addresses before waiting conditions', async () => {
  const sent: string[] = [];
  const pending: (() => void)[] = [];
  const client = {
    request: ({ path }: { readonly path: string }) => {
      sent.push(path.split('/').at(-2) ?? '');
      return new Promise<void>((resolve) => pending.push(resolve));
    },
  };
  const writer = new StatusWriter(
    buildApiClient(client),
    () => true,
    () => undefined,
  );
  const address = { ips: ['192.0.2.10' as Ip] };
  for (let index = 0; index < 32; index++) void writer.write(service(`s${index}`), address);
  void writer.write(service('condition'), { conditions: {} });
  void writer.write(service('address'), address);
  await nextLoopRound();
  for (const answer of pending.splice(0, 2)) answer();
  await nextLoopRound();
  assert.deepEqual(sent.slice(32), ['address', 'condition']);
});

test('StatusWriter writes addresses right after the conditions of the same Service, even when these were refused', async () => {
  const sent: unknown[] = [];
  const pending: ((error: ApiError) => void)[] = [];
  const client = {
    request: ({ body }: ApiRequest) => {
      sent.push((body as { readonly status: unknown }).status);
      return sent.length > 1 ? Promise.resolve() : new Promise<void>((_, reject) => pending.push(reject));
    },
  };
  const writer = new StatusWriter(
    buildApiClient(client),
    () => true,
    () => undefined,
  );
  const conditions = writer.write(service('web'), { conditions: {} });
  await nextLoopRound();
  const addresses = writer.write(service('web'), { ips: ['192.0.2.10' as Ip] });
  await nextLoopRound();
  assert.equal(sent.length, 1);
  pending[0]?.(new ApiError(httpFailure(409, undefined, undefined), 'patch', 'services/status'));
  assert.equal(await conditions, 'stale');
  assert.equal(await addresses, 'written');
  assert.deepEqual(sent[1], { loadBalancer: { ingress: [{ ip: '192.0.2.10', ipMode: 'VIP' }] } });
});

test('StatusWriter lets namespaces take turns', async () => {
  const sent: string[] = [];
  const client = { request: async ({ path }: { readonly path: string }) => void sent.push(path) };
  const writer = new StatusWriter(
    buildApiClient(client),
    () => true,
    () => undefined,
  );
  const flood = Array.from({ length: 200 }, (_, index) => service(`s${index}`));
  await Promise.all(
    [...flood, service('web', { namespace: 'shop' })].map((each) => writer.write(each, { ips: [] })),
  );
  assert.equal(
    sent.findIndex((path) => path.includes('/shop/')),
    33,
  );
});

test('a write passes the timeout that the Lease allows on to the API server', async () => {
  const sent: unknown[] = [];
  const client = buildApiClient({
    request: async ({ path, timeoutMs }) => sent.push(path.split('?')[1], timeoutMs),
  });
  const writer = new StatusWriter(
    client,
    () => true,
    () => undefined,
    (write) => write(16_000),
  );
  await writer.write(service('web'), { conditions: {} });
  assert.deepEqual(sent, ['timeout=16000ms', 16_000]);
});
