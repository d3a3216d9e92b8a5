import assert from 'node:assert/strict';
import { test } from 'node:test';
import { wakingAfterDelay } from '../../../../../src/features/dead-nodes/io/idle-clients.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';

const [LAYER2, ROUTED] = ['10.0.0.200', '198.51.100.1'] as [Ip, Ip];

test('idle clients are woken at once, or after the delay of their VIP, also if that begins again', (context) => {
  context.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  const woken: Ip[] = [];
  let delayEndsAtMs = 9_000;
  const wake = wakingAfterDelay(
    (vip) => (vip === ROUTED ? delayEndsAtMs - Date.now() : 0),
    (connections) => woken.push(...connections.map(({ vip }) => vip)),
  );
  for (const vip of [ROUTED, LAYER2])
    wake(vip, [{ vip, port: 80, client: '10.0.0.9' as Ip, clientPort: 40_000 }]);
  assert.deepEqual(woken, [LAYER2]);
  delayEndsAtMs = 15_000;
  context.mock.timers.tick(10_000);
  assert.deepEqual(woken, [LAYER2]);
  context.mock.timers.tick(6_000);
  assert.deepEqual(woken, [LAYER2, ROUTED]);
});
