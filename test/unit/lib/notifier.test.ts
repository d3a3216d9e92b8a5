import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Notifier } from '../../../src/lib/notifier.ts';

type Topics = { moved: [ip: string]; idle: []; unheard: [] };

test('a notification reaches the listeners of its topic in the order in which they subscribed', () => {
  const notifier = new Notifier<Topics>();
  const calls: string[] = [];
  notifier.on('moved', (ip) => calls.push(`first ${ip}`));
  notifier.onAny(['moved', 'idle'], (...details) => calls.push(`any, with ${details.length} arguments`));
  notifier.emit('moved', '192.0.2.1');
  notifier.emit('idle');
  notifier.emit('unheard');
  assert.deepEqual(calls, ['first 192.0.2.1', 'any, with 0 arguments', 'any, with 0 arguments']);
});

test('an emitter reaches a listener that subscribed after it was made', () => {
  const notifier = new Notifier<Topics>();
  const moved = notifier.emitter('moved');
  const ips: string[] = [];
  notifier.on('moved', (ip) => ips.push(ip));
  moved('192.0.2.1');
  assert.deepEqual(ips, ['192.0.2.1']);
});
