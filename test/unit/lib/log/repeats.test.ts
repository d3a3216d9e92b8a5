import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EventName, LogLevel } from '../../../../src/lib/log/log-events.ts';
import { sentenceOf } from '../../../../src/lib/log/log-sentence.ts';
import {
  type LogLine,
  MAX_BURST,
  MAX_WARNINGS,
  RepeatSuppressor,
  WINDOW_MS,
} from '../../../../src/lib/log/repeats.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';

class Bench {
  readonly repeats = new RepeatSuppressor();
  readonly #written: LogLine[] = [];
  #nowMs = 0;

  log(level: LogLevel, event: EventName, fields: LogLine['fields'], times = 1): void {
    for (let count = 0; count < times; count++)
      this.#written.push(
        ...this.repeats.record({ level, event, fields, subjects: {} }, instant(this.#nowMs)),
      );
  }

  pass(ms: number): void {
    this.#nowMs += ms;
    for (let at = this.repeats.deadline(); at <= this.#nowMs; at = this.repeats.deadline())
      this.#written.push(...this.repeats.advance(at));
  }

  /** The sentences since the last call. */
  take(): readonly string[] {
    return this.#written.splice(0).map(({ event, fields }) => sentenceOf(event, fields));
  }
}

test('a repeating warning is logged a few times, then summarised once per window with its longest duration, then reported as ended', () => {
  const bench = new Bench();
  bench.log('warn', 'gossip.paused', { forMs: 5_000 }, MAX_BURST);
  assert.equal(bench.take().length, MAX_BURST);
  for (const longest of [900, 200]) {
    for (const forMs of [80, longest, 80]) bench.log('warn', 'gossip.paused', { forMs }, 100);
    bench.pass(WINDOW_MS - 1);
    assert.deepEqual(bench.take(), []);
    bench.pass(1);
    assert.deepEqual(bench.take(), [
      `earlier (300 more times in 60 s): this host was paused for ${longest} ms`,
    ]);
  }
  bench.pass(WINDOW_MS);
  assert.deepEqual(bench.take(), ['stopped repeating after 605 times: this host was paused for 200 ms']);
  assert.equal(bench.repeats.deadline(), NEVER);
  bench.log('warn', 'gossip.paused', { forMs: 70 });
  assert.deepEqual(bench.take(), ['this host was paused for 70 ms']);
});

test('warnings about different things, rare warnings and other levels are all written, without an end', () => {
  const bench = new Bench();
  const times = 2 * MAX_BURST;
  for (let index = 0; index < times; index++) {
    bench.log('warn', 'gossip.superseded', { claim: { ip: `192.0.2.${index}`, epoch: 1 } });
    bench.log('info', 'control.command', { command: 'drain' });
  }
  for (let index = 0; index < times; index++) {
    bench.log('error', 'metrics.request-failed', { error: 'no' });
    bench.pass(WINDOW_MS);
  }
  assert.equal(bench.take().length, 3 * times);
});

test('an event that ends a warning comes after its summary, and the next such warning is written at once', () => {
  for (const [warning, end, fields] of [
    ['bgp.session.down', 'bgp.session.up', { peer: 'core', reason: 'reset' }],
    ['state.write-failed', 'state.recovered', { file: 'nodes.json', error: 'ENOSPC' }],
    ['kube.status-map.failed', 'kube.status-map.recovered', { name: 'a/b', error: 'refused' }],
    ['problem.began', 'problem.ended', { text: 'refused', code: 'api-refuses' }],
  ] as const) {
    const bench = new Bench();
    bench.log('warn', warning, fields, MAX_BURST + 1);
    bench.log('info', end, fields);
    bench.log('warn', warning, fields);
    const down = sentenceOf(warning, fields);
    assert.deepEqual(bench.take().slice(MAX_BURST), [
      `earlier (1 more time in 0 s): ${down}`,
      sentenceOf(end, fields),
      down,
    ]);
  }
});

test('beyond the limit, warnings are written each time', () => {
  const bench = new Bench();
  for (let index = 0; index < MAX_WARNINGS; index++)
    bench.log('warn', 'gossip.died', { member: `h${index}` });
  bench.take();
  bench.log('warn', 'gossip.died', { member: 'other' }, 2 * MAX_BURST);
  assert.equal(bench.take().length, 2 * MAX_BURST);
});

test('a summary has the age of the last warning that it counts', () => {
  const bench = new Bench();
  bench.log('warn', 'gossip.paused', { forMs: 80 }, MAX_BURST);
  bench.pass(2_000);
  bench.log('warn', 'gossip.paused', { forMs: 80 });
  assert.equal(bench.repeats.advance(instant(WINDOW_MS))[0]?.fields['agoMs'], WINDOW_MS - 2_000);
});
