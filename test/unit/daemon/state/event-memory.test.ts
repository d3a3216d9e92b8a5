import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import {
  EVENTS_PER_TURN,
  EventMemory,
  MAX_BYTES,
  MAX_DEBUG_EVENTS,
  MAX_EVENTS,
  MAX_QUEUED_EVENTS,
} from '../../../../src/daemon/state/event-memory.ts';
import { MAX_GROUP_SIZE } from '../../../../src/lib/log/log-groups.ts';
import { instant } from '../../../../src/lib/time.ts';

const START = '2026-03-01T03:12:00.000Z';

function memory(): { readonly events: EventMemory; readonly pass: (ms: number) => void } {
  let now = 1_000;
  const pass = (ms: number): void => {
    now += ms;
  };
  return { events: new EventMemory(() => instant(now), START), pass };
}

test('document() has the events in their order, with their age, sentence and subjects', () => {
  const { events, pass } = memory();
  events.add('info', 'address.held', { ip: '192.0.2.1', how: 'taken', services: ['default/web'] });
  pass(500);
  events.add('warn', 'gossip.died', { member: 'h2' });
  assert.deepEqual(events.document('h1', 0), {
    version: 1,
    host: 'h1',
    start: START,
    next: 2,
    forgotten: 0,
    reachesMs: 500,
    events: [
      {
        id: 1,
        agoMs: 500,
        severity: 'info',
        event: 'address.held',
        text: '192.0.2.1 is announced (added)',
        addresses: ['192.0.2.1'],
        services: ['default/web'],
      },
      {
        id: 2,
        agoMs: 0,
        severity: 'warning',
        event: 'gossip.died',
        text: 'h2 is considered dead: its lbd does not respond',
        members: ['h2'],
      },
    ],
  });
  assert.deepEqual(
    events.document('h1', 1).events.map(({ id }) => id),
    [2],
  );
});

test('a subject finds its own events only', () => {
  const { events } = memory();
  events.add('warn', 'gossip.died', { member: 'h2' });
  events.add('info', 'gossip.handed-over', { claim: { ip: '192.0.2.1', owner: 'h2', epoch: 2 }, tookMs: 3 });
  events.add('info', 'gossip.joined', { member: 'h3' });
  events.add('info', 'address.held', { ip: '192.0.2.1', services: ['default/web'] });
  events.add('info', 'address.held', { ip: '192.0.2.10', services: ['default/web-2'] });
  const found = (...subjects: readonly string[]) =>
    events.document('h1', 0, subjects).events.map(({ id }) => id);
  assert.deepEqual(found('192.0.2.1'), [2, 4]);
  assert.deepEqual(found('default/web'), [4]);
  assert.deepEqual(found('default/web', '192.0.2.1'), [2, 4]);
  assert.deepEqual(found('default/next', '192.0.2.1'), [2], 'not those of another Service with its VIP');
  assert.deepEqual(found('h2'), [1, 2]);
  assert.deepEqual(found('h3'), [3]);
  assert.deepEqual(found('nobody'), []);
});

function hold(events: EventMemory, index: number): void {
  const fields = { ip: `10.77.0.${index}`, how: 'taken', services: [`default/web-${index}`] };
  events.add('info', 'address.held', fields);
}

test('events that differ only in their address are merged, and each address still finds the event', () => {
  const { events, pass } = memory();
  for (let index = 1; index <= 20; index++) {
    hold(events, index);
    events.add('info', 'gossip.handed-over', {
      claim: { ip: `10.77.0.${index}`, owner: index === 5 ? 'h3' : 'h2', epoch: 2 },
      tookMs: 3,
    });
  }
  pass(1_000);
  hold(events, 21);
  const texts = (...subjects: readonly string[]) =>
    events.document('h1', 0, subjects).events.map(({ text, services }) => `${services?.length ?? 0} ${text}`);
  assert.deepEqual(texts(), [
    '20 10.77.0.1 is announced (added); the same for 19 other VIPs',
    '0 this host handed 10.77.0.1 over to h2 in 3 ms; the same for 3 other VIPs',
    '0 this host handed 10.77.0.5 over to h3 in 3 ms',
    '0 this host handed 10.77.0.6 over to h2 in 3 ms; the same for 14 other VIPs',
    '1 10.77.0.21 is announced (added)',
  ]);
  assert.deepEqual(texts('default/web-7', '10.77.0.7'), [
    '20 10.77.0.7 is announced (added); the same for 19 other VIPs',
    '0 this host handed 10.77.0.7 over to h2 in 3 ms; the same for 14 other VIPs',
  ]);
});

test('no address is merged into an event that was read, is full, or already has that address', () => {
  const { events } = memory();
  const sizes = () => events.document('h1', 0).events.map(({ addresses }) => addresses?.length);
  hold(events, 1);
  assert.deepEqual(sizes(), [1]);
  hold(events, 2);
  hold(events, 3);
  hold(events, 2);
  assert.deepEqual(sizes(), [1, 2, 1]);
  for (let index = 0; index <= MAX_GROUP_SIZE; index++) hold(events, index);
  assert.deepEqual(sizes(), [1, 2, 1, MAX_GROUP_SIZE, 1]);
});

test('latest() returns the last events with the given names, newest first', () => {
  const { events, pass } = memory();
  for (const member of ['h2', 'h3', 'h4']) {
    events.add('warn', 'gossip.died', { member });
    events.add('info', 'control.command', { command: 'drain' });
    pass(100);
  }
  // Moves are logged a moment later than they happen.
  events.add('warn', 'gossip.died', { member: 'h1', agoMs: 150 });
  const latest = events.latest(new Set(['gossip.died']), 3);
  assert.deepEqual(
    latest.map(({ id, agoMs, text }) => [id, agoMs, text.split(' ')[0]]),
    [
      [5, 100, 'h4'],
      [7, 150, 'h1'],
      [3, 200, 'h3'],
    ],
  );
});

test('the memory keeps the last 4,096 events and says how many it forgot', () => {
  const { events } = memory();
  for (let count = 0; count < MAX_EVENTS + 10; count++) events.add('info', 'gossip.joined', { member: 'h2' });
  const document = events.document('h1', 0);
  assert.deepEqual(
    [document.events.length, document.events[0]?.id, document.next, document.forgotten],
    [MAX_EVENTS, 11, MAX_EVENTS + 10, 10],
  );
});

test('long events take at most 2 MiB, and the newest one is always there', () => {
  const { events } = memory();
  const addresses = Array.from({ length: 500 }, (_, index) => `2001:db8::${index}`);
  for (let count = 0; count < 1_000; count++)
    events.add('info', 'service.allocated', { service: 'default/web', addresses });
  const document = events.document('h1', 0);
  assert.equal(document.events.at(-1)?.id, 1_000);
  assert.ok(JSON.stringify(document).length < MAX_BYTES, `${document.events.length} events`);
});

test('debug events from repeated connections of unknown hosts displace only other debug events', () => {
  const { events } = memory();
  events.add('warn', 'gossip.died', { member: 'h2' });
  for (let count = 0; count < 2 * MAX_EVENTS; count++)
    events.add('debug', 'gossip.connection.failed', { from: '192.0.2.9', failure: 'closed' });
  const { events: kept, forgotten } = events.document('h1', 0);
  assert.deepEqual([kept.length, kept[0]?.event], [MAX_DEBUG_EVENTS + 1, 'gossip.died']);
  assert.equal(forgotten, 2 * MAX_EVENTS - MAX_DEBUG_EVENTS);
});

test('thousands of events at once do not block the event loop, because they are formatted in later turns', async () => {
  const { events } = memory();
  let sentences = 0;
  const fields = {
    get member() {
      sentences += 1;
      return 'h2';
    },
  };
  const add = () => events.add('info', 'gossip.left', fields, { members: ['h2'] });
  for (let count = 0; count < MAX_QUEUED_EVENTS; count++) add();
  assert.equal(sentences, 0);
  add();
  assert.equal(sentences, EVENTS_PER_TURN, 'more do not wait');
  await turn();
  assert.equal(sentences, 2 * EVENTS_PER_TURN);
  assert.equal(events.document('h1', 0).next, MAX_QUEUED_EVENTS + 1, 'an answer has all of them');
});

test('a summary of old lines does not make a full memory seem to reach back to them', () => {
  const events = new EventMemory(() => instant(300_000), 'run');
  for (let count = 0; count <= MAX_EVENTS; count++)
    events.add('info', 'gossip.refuted', { member: 'h2', agoMs: 200_000 });
  assert.equal(events.document('h1', 0).reachesMs, 0);
});
