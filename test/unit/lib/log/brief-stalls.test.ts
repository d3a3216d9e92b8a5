import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  BriefStalls,
  CAUSE_MS,
  DELAYED_MS,
  MAX_BRIEF_MS,
  MAX_COUNTS,
  STALL_WINDOW_MS,
} from '../../../../src/lib/log/brief-stalls.ts';
import type { EventName, LogLevel } from '../../../../src/lib/log/log-events.ts';
import { sentenceOf } from '../../../../src/lib/log/log-sentence.ts';
import type { LogLine } from '../../../../src/lib/log/repeats.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';

const VIP = '192.0.2.1';
const SUSPICION = ['h2 is unreachable: last seen 200 ms ago', 'h2 is not responding'];

class Bench {
  readonly stalls = new BriefStalls();
  readonly #written: LogLine[] = [];
  #nowMs = 0;

  log(level: LogLevel, event: EventName, fields: LogLine['fields']): void {
    const [line, now] = [{ level, event, fields, subjects: {} }, instant(this.#nowMs)];
    if (!this.stalls.tryCount(line, now)) this.#written.push(...this.stalls.linesBefore(line, now), line);
  }

  suspect(name = 'h2'): void {
    this.log('warn', 'gossip.verdict', { name, silence: { why: 'silent', silentMs: 200 } });
    this.log('warn', 'gossip.suspected', { member: name });
  }

  /** What the standby of a VIP logs when the owner stalls for a moment. */
  stall(): void {
    this.suspect();
    this.log('warn', 'address.still-served', { ip: VIP, by: 'h2', mac: '02::1' });
    this.pass(100);
    this.log('info', 'address.dropped', { ip: VIP, wasHeld: false });
    this.log('info', 'gossip.refuted', { member: 'h2' });
  }

  pass(ms: number): void {
    this.#nowMs += ms;
    for (let at = this.stalls.deadline(); at <= this.#nowMs; at = this.stalls.deadline())
      this.#written.push(...this.stalls.advance(at));
  }

  takeLines(): readonly LogLine[] {
    return this.#written.splice(0);
  }

  /** The sentences since the last call. */
  take(): readonly string[] {
    return this.takeLines().map(({ event, fields }) => sentenceOf(event, fields));
  }
}

/** A log in which the next suspicion of h2 is counted. */
function afterOneStall(): Bench {
  const bench = new Bench();
  bench.stall();
  assert.equal(bench.take().length, 5);
  return bench;
}

test('45 minutes with a stall every 10 s take one line per event and window, and the summaries count every line', () => {
  const bench = new Bench();
  const stalls = 270;
  for (let index = 0; index < stalls; index++) {
    bench.stall();
    bench.log('warn', 'gossip.paused', { forMs: 300 });
    bench.pass(9_900);
  }
  const lines = bench.takeLines();
  assert.equal(lines.length, 6 * (1 + 9));
  const byEvent = Map.groupBy(lines, ({ event }) => event);
  assert.deepEqual(
    [...byEvent.values()].map((group) =>
      group.reduce((sum, { fields }) => sum + Number(fields['repeats'] ?? 1), 0),
    ),
    Array(6).fill(stalls),
  );
});

test('a summary has the longest pause, and after a quiet window the next pause is written at once', () => {
  const bench = new Bench();
  for (const forMs of [1_500, 100, 900, 200]) bench.log('warn', 'gossip.paused', { forMs });
  bench.pass(2 * STALL_WINDOW_MS);
  assert.equal(bench.stalls.deadline(), NEVER);
  bench.log('warn', 'gossip.paused', { forMs: 70 });
  assert.deepEqual(bench.take(), [
    'this host was paused for 1500 ms',
    'earlier (3 more times in 300 s): this host was paused for 900 ms',
    'this host was paused for 70 ms',
  ]);
});

for (const event of [
  'gossip.died',
  'gossip.isolated',
  'gossip.claimed',
  'gossip.superseded',
  'gossip.moved',
  'address.lost',
] as const)
  test(`${event} follows the summaries and the suspicion that has led to it, and the next suspicion is written at once`, () => {
    const bench = afterOneStall();
    bench.stall();
    bench.pass(CAUSE_MS);
    bench.suspect();
    bench.pass(50);
    assert.deepEqual(bench.take(), []);
    bench.log('warn', event, {});
    const lines = bench.takeLines().map(({ event, fields }) => [event, fields['repeats'], fields['agoMs']]);
    assert.deepEqual(
      lines.slice(0, 5).map(([, repeats]) => repeats),
      [1, 1, 1, 1, 1],
    );
    assert.deepEqual(lines.slice(5), [
      ['gossip.verdict', undefined, 50],
      ['gossip.suspected', undefined, 50],
      [event, undefined, undefined],
    ]);
    bench.suspect();
    assert.deepEqual(bench.take(), SUSPICION);
  });

test('new VIPs and planned moves write no counted stall, and do not restart the count', () => {
  const bench = afterOneStall();
  bench.stall();
  bench.log('warn', 'gossip.paused', { forMs: 55 });
  bench.pass(CAUSE_MS + 1);
  bench.take();
  for (const event of ['gossip.claimed', 'gossip.moved'] as const) {
    bench.log('warn', 'gossip.paused', { forMs: 55 });
    bench.log('info', event, {});
  }
  bench.stall();
  assert.deepEqual(
    bench.takeLines().map(({ event }) => event),
    ['gossip.claimed', 'gossip.moved'],
  );
});

test("a pause is written before the loss of a VIP but not before another host's failover, and the next one is counted", () => {
  const bench = afterOneStall();
  const pausesBefore = (event: EventName) => {
    bench.log('warn', 'gossip.paused', { forMs: 300 });
    bench.suspect();
    bench.log('warn', event, {});
    return bench.take().filter((text) => text.includes('paused'));
  };
  const PAUSE = 'this host was paused for 300 ms';
  assert.deepEqual(pausesBefore('gossip.superseded'), [PAUSE]);
  assert.deepEqual(pausesBefore('gossip.superseded'), [PAUSE]);
  bench.suspect();
  assert.deepEqual(pausesBefore('gossip.claimed'), []);
  assert.deepEqual(pausesBefore('address.lost'), [`earlier (1 more time in 1 s): ${PAUSE}`, PAUSE]);
});

test('a suspicion that lasts is written in full when it is refuted', () => {
  const bench = afterOneStall();
  bench.suspect();
  bench.pass(MAX_BRIEF_MS);
  bench.log('info', 'gossip.refuted', { member: 'h2' });
  assert.deepEqual(bench.take(), [...SUSPICION.map((text) => `earlier: ${text}`), 'h2 is responding again']);
});

for (const event of [
  'gossip.refuted',
  'gossip.returned',
  'gossip.joined',
  'gossip.left',
  'gossip.removed',
] as const)
  test(`no summary calls a host unreachable after ${event}`, () => {
    const bench = afterOneStall();
    bench.log('warn', 'gossip.verdict', { name: 'h2', silence: { why: 'silent', silentMs: 200 } });
    bench.log('info', event, { member: 'h2' });
    bench.pass(STALL_WINDOW_MS);
    assert.deepEqual(
      bench.takeLines().map((line) => line.event),
      ['gossip.verdict', event],
    );
  });

test("one host's stalls do not hide another host, a crash, a restart, a long pause or a removed VIP", () => {
  const bench = afterOneStall();
  bench.log('warn', 'gossip.paused', { forMs: 100 });
  bench.suspect();
  bench.take();
  bench.suspect('h3');
  bench.log('info', 'gossip.refuted', { member: 'h3' });
  bench.log('warn', 'gossip.verdict', { name: 'h2', silence: { why: 'process-gone', silentMs: 9 } });
  bench.log('info', 'gossip.suspected', { member: 'h2', cause: 'restarting' });
  bench.log('warn', 'gossip.paused', { forMs: MAX_BRIEF_MS });
  bench.log('info', 'address.dropped', { ip: VIP, wasHeld: true });
  bench.pass(MAX_BRIEF_MS);
  bench.log('info', 'address.dropped', { ip: VIP, wasHeld: false });
  assert.equal(bench.take().length, 8);
});

test('beyond the limit, suspicions are written each time', () => {
  const bench = new Bench();
  for (let index = 0; index < MAX_COUNTS; index++)
    bench.log('warn', 'gossip.suspected', { member: `n${index}` });
  bench.take();
  bench.suspect();
  bench.suspect();
  assert.deepEqual(bench.take(), [...SUSPICION, ...SUSPICION]);
});

for (const ageMs of [DELAYED_MS, 4 * CAUSE_MS])
  test(`recoveries from ${ageMs} ms before a failover are marked as past, and have their own times`, () => {
    const bench = afterOneStall();
    bench.stall();
    bench.pass(900);
    bench.stall();
    bench.pass(ageMs);
    bench.suspect();
    bench.log('warn', 'gossip.died', { member: 'h2' });
    const lines = bench
      .takeLines()
      .map(({ event, fields }) => [sentenceOf(event, fields), fields['agoMs']] as const);
    assert.deepEqual(
      lines.filter(([text]) => text.includes('responding again')),
      ageMs > CAUSE_MS
        ? [['earlier (2 more times in 42 s): h2 is responding again', ageMs]]
        : [
            ['earlier (1 more time in 3 s): h2 is responding again', ageMs + 1_000],
            ['earlier: h2 is responding again', ageMs],
          ],
    );
    assert.deepEqual(
      lines.slice(-3, -1),
      SUSPICION.map((text) => [text, 0]),
    );
  });
