import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  emptyEventQueue,
  eventsDeadline,
  eventWritten,
  MAX_QUEUED_EVENTS,
  MAX_RECENT_EVENTS,
  offerEvent,
  takeEvent,
} from '../../../src/kube/events.ts';
import type { EventNote } from '../../../src/kube/types.ts';
import { instant, NEVER } from '../../../src/lib/time.ts';

function note(text: string, service = 'web'): EventNote {
  return {
    service: { namespace: 'shop', name: service, uid: `uid-${service}` },
    type: 'Normal',
    reason: 'Allocated',
    action: 'Allocate',
    note: text,
  };
}

describe('EventQueue', () => {
  it('escapes control characters', () => {
    const queue = emptyEventQueue(instant(0));
    offerEvent(queue, note('a\u009b\u202e'), instant(0));
    const write = takeEvent(queue, instant(0));
    assert.equal(write?.kind === 'create' && write.note.note, 'a\\u{9b}\\u{202e}');
  });

  it('writes the same Event once within five minutes, and counts the repetitions', () => {
    const queue = emptyEventQueue(instant(0));
    offerEvent(queue, note('a'), instant(0));
    const first = takeEvent(queue, instant(0));
    assert.equal(first?.kind, 'create');
    eventWritten(queue, first?.digest ?? '', 'web.1');
    offerEvent(queue, note('a'), instant(30_000));
    assert.equal(
      takeEvent(queue, instant(30_000)),
      undefined,
      'no second Event, and no count within a minute',
    );
    offerEvent(queue, note('a'), instant(61_000));
    assert.deepEqual(takeEvent(queue, instant(61_000)), {
      kind: 'count',
      digest: first?.digest,
      eventName: 'web.1',
      namespace: 'shop',
      count: 3,
    });
    offerEvent(queue, note('a'), instant(300_000));
    assert.equal(takeEvent(queue, instant(300_000))?.kind, 'create');
  });

  it('writes the latest note as the last Event, even when the same note was written before', () => {
    const queue = emptyEventQueue(instant(0));
    const written: string[] = [];
    const takeAll = (at: number) => {
      for (
        let write = takeEvent(queue, instant(at));
        write !== undefined;
        write = takeEvent(queue, instant(at))
      )
        written.push(write.kind === 'create' ? write.note.note : 'count');
    };
    for (const [at, text] of [
      [0, 'Allocated'],
      [1_000, 'Released'],
      [60_000, 'Allocated'],
    ] as const) {
      offerEvent(queue, note(text), instant(at));
      takeAll(at);
    }
    assert.deepEqual(written, ['Allocated', 'Released', 'Allocated']);
    assert.equal(eventsDeadline(queue, instant(60_000)), NEVER);
  });

  it('writes a few Events for a Service that flaps 100 times a second, and ends with the correct one', () => {
    const queue = emptyEventQueue(instant(0));
    const written: string[] = [];
    for (let at = 0; at < 60_000; at += 10) {
      if (at < 30_000) offerEvent(queue, note(at % 20 === 0 ? 'Allocated' : 'Released'), instant(at));
      const write = takeEvent(queue, instant(at));
      if (write?.kind === 'create') written.push(write.note.note);
    }
    assert.ok(written.length <= 10, `${written.length} Events`);
    assert.equal(written.at(-1), 'Released');
  });

  it('treats notes with another Service or text as different', () => {
    const queue = emptyEventQueue(instant(0));
    for (const each of [note('a'), note('b'), note('a', 'api')]) offerEvent(queue, each, instant(0));
    assert.equal(queue.waiting.length, 3);
  });

  it('drops the oldest note over its limit, counts it, and accepts it again later', () => {
    const queue = emptyEventQueue(instant(0));
    for (let index = 0; index <= MAX_QUEUED_EVENTS; index++) offerEvent(queue, note(`${index}`), instant(0));
    assert.equal(queue.waiting.length, MAX_QUEUED_EVENTS);
    assert.equal(queue.dropped, 1);
    const next = takeEvent(queue, instant(0));
    assert.equal(next?.kind === 'create' && next.note.note, '1');
    offerEvent(queue, note('0'), instant(0));
    assert.equal(queue.waiting.length, MAX_QUEUED_EVENTS);
  });

  it('neither drops nor delays the Event of one namespace in a flood from another', () => {
    const queue = emptyEventQueue(instant(0));
    const flood = (from: number) => {
      for (let index = from; index < from + MAX_QUEUED_EVENTS; index++)
        offerEvent(queue, note(`${index}`), instant(0));
    };
    flood(0);
    offerEvent(queue, { ...note('mine'), service: { namespace: 'bank', name: 'api', uid: 'u' } }, instant(0));
    flood(MAX_QUEUED_EVENTS);
    takeEvent(queue, instant(0));
    const second = takeEvent(queue, instant(0));
    assert.equal(second?.kind === 'create' && second.note.note, 'mine');
  });

  it('allows 25 Events at once, then 5 a second', () => {
    const queue = emptyEventQueue(instant(0));
    for (let index = 0; index < 40; index++) offerEvent(queue, note(`${index}`), instant(0));
    const take = (at: number) => {
      let taken = 0;
      while (takeEvent(queue, instant(at)) !== undefined) taken++;
      return taken;
    };
    assert.equal(take(0), 25);
    assert.equal(take(1_000), 5);
    assert.equal(take(3_000), 10);
    assert.equal(eventsDeadline(queue, instant(3_000)), NEVER);
  });

  it('writes a backlog in groups of 20, and its end as soon as the rate allows', () => {
    const queue = emptyEventQueue(instant(0));
    for (let index = 0; index < 66; index++) offerEvent(queue, note(`${index}`), instant(0));
    const groups: string[] = [];
    for (let at = instant(0); at !== NEVER; at = eventsDeadline(queue, at)) {
      let taken = 0;
      while (takeEvent(queue, at) !== undefined) taken++;
      groups.push(`${taken} at ${at}`);
    }
    assert.deepEqual(groups, ['25 at 0', '20 at 4000', '20 at 8000', '1 at 8200']);
  });

  it('remembers a bounded number of notes', () => {
    const queue = emptyEventQueue(instant(0));
    for (let index = 0; index < MAX_RECENT_EVENTS * 2; index++)
      offerEvent(queue, note(`${index}`), instant(0));
    assert.ok(queue.recent.size <= MAX_RECENT_EVENTS);
  });

  it('cuts a note to the maximum length of the API, in bytes', () => {
    const queue = emptyEventQueue(instant(0));
    offerEvent(queue, note('x'.repeat(5_000)), instant(0));
    offerEvent(queue, note('ü€'.repeat(5_000)), instant(0));
    for (const write of queue.waiting) {
      assert.ok(write.kind === 'create' && Buffer.byteLength(write.note.note) <= 1_024);
    }
  });
});
