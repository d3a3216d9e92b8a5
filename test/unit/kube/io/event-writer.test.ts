import assert from 'node:assert/strict';
import { test } from 'node:test';
import { httpFailure } from '../../../../src/kube/api-failure.ts';
import { ApiError, type ApiRequest } from '../../../../src/kube/io/api-client.ts';
import { EventWriter } from '../../../../src/kube/io/event-writer.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { instant } from '../../../../src/lib/time.ts';
import { buildApiClient } from '../../builders/api-client.ts';
import { nextLoopRound } from '../../sys/support.ts';

test('EventWriter holds Events back for 100 ms, so that a waiting client gets its address first', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const requests: ApiRequest[] = [];
  const client = { request: async (request: ApiRequest) => requests.push(request) };
  const events = new EventWriter({
    client: buildApiClient(client),
    hostName: 'h1',
    logger: SILENT_LOGGER,
    now: () => instant(0),
  });
  t.after(() => events.stop());
  const service = { namespace: 'default', name: 'web', uid: '1' };
  const about = { service, type: 'Normal', action: 'Allocate' } as const;

  events.offer({ ...about, reason: 'Allocated', note: 'Allocated 192.0.2.10' });
  t.mock.timers.tick(99);
  assert.deepEqual(requests, []);
  events.offer({ ...about, reason: 'Announced', note: 'h1 announces 192.0.2.10' });
  t.mock.timers.tick(1);
  assert.deepEqual(
    requests.map(({ body }) => (body as { readonly reason: string }).reason),
    ['Allocated', 'Announced'],
  );
});

test('EventWriter sends waiting Events when lbd stops', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const requests: ApiRequest[] = [];
  const client = { request: async (request: ApiRequest) => requests.push(request) };
  const events = new EventWriter({
    client: buildApiClient(client),
    hostName: 'h1',
    logger: SILENT_LOGGER,
    now: () => instant(0),
  });
  const service = { namespace: 'default', name: 'web', uid: '1' };
  events.offer({
    service,
    type: 'Normal',
    action: 'Release',
    reason: 'Released',
    note: 'h1 gave up 192.0.2.10',
  });
  events.stop();
  assert.equal(requests.length, 1);
});

test('EventWriter is silent about Services of a namespace that is being deleted, and warns of other refusals', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const ending = 'unable to create new content in namespace shop because it is being terminated';
  for (const [message, warnings] of [
    [`events.events.k8s.io "web.1" is forbidden: ${ending}`, []],
    ['no Events on Sundays', ['kube.event.lost']],
  ] as const) {
    const logged: string[] = [];
    const client = {
      request: () =>
        Promise.reject(new ApiError(httpFailure(403, { message }, undefined), 'create', 'events')),
    };
    const events = new EventWriter({
      client: buildApiClient(client),
      hostName: 'h1',
      logger: { ...SILENT_LOGGER, warn: (_, event) => logged.push(event) },
      now: () => instant(0),
    });
    const service = { namespace: 'shop', name: 'web', uid: '1' };
    const note = 'Released 192.0.2.10';
    events.offer({ service, type: 'Normal', action: 'Release', reason: 'Released', note });
    events.stop();
    await nextLoopRound();
    assert.deepEqual([logged, events.problem !== undefined], [warnings, warnings.length > 0]);
  }
});
