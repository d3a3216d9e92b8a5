import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { LOG_EVENTS, type LogEvent } from '../../../../src/lib/log/log-events.ts';
import { sentenceOf } from '../../../../src/lib/log/log-sentence.ts';
import type { Logger } from '../../../../src/lib/log/logger.ts';

const ROOT = new URL('../../../../', import.meta.url);

test('an event ends only warnings and errors of the table', () => {
  const events: Readonly<Record<string, LogEvent>> = LOG_EVENTS;
  const ended = Object.values(events).flatMap(({ ends = [] }) => ends);
  assert.deepEqual(
    ended.filter((name) => !/warn|error|problem/.test(events[name]?.level ?? '')),
    [],
  );
});

test('an event that is not in the table does not compile', () => {
  const names: string[] = [];
  const logger: Pick<Logger, 'info'> = { info: (_, event) => void names.push(event) };
  logger.info({}, 'kube.allocator.acquired');
  // @ts-expect-error: there is no such event
  logger.info({}, 'daemon.begun');
  assert.equal(names.length, 2);
});

test('a log line that lacks a field of its sentence does not compile', () => {
  const sentences: string[] = [];
  const logger: Pick<Logger, 'info'> = {
    info: (fields, event) => void sentences.push(sentenceOf(event, fields)),
  };
  logger.info({ uptimeMs: 9_000 }, 'host.forwards');
  // @ts-expect-error: the field has another name
  logger.info({ uptime: 9_000 }, 'host.forwards');
  // @ts-expect-error: the field may be undefined
  logger.info({ uptimeMs: [9_000][1] }, 'host.forwards');
  assert.deepEqual(
    sentences.map((sentence) => sentence.includes('unknown')),
    [false, true, true],
  );
});

test('the code logs each event at the level of the table', () => {
  const calls = /\.(debug|info|warn|error)\((?:[^;()]|\([^;()]*\))*?'([a-z-]+(?:\.[a-z-]+)+)',?\s*\)/g;
  const files = globSync('src/**/*.ts', { cwd: ROOT }).map((file) =>
    readFileSync(new URL(file, ROOT), 'utf8'),
  );
  const found = files.flatMap((text) =>
    [...text.matchAll(calls)].map(([, level, event]) => ({ level, event })),
  );
  assert.ok(found.length > 50, `only ${found.length} calls were found`);
  const wrong = found.filter(
    ({ level, event }) => (LOG_EVENTS as Record<string, LogEvent>)[`${event}`]?.level !== level,
  );
  assert.deepEqual(wrong, []);
});

/** Every text that a sentence can contain, without the names of fields. */
function wordsOf({ text, valueTexts = {} }: LogEvent): readonly string[] {
  return [text.replaceAll(/\{[^}]*\}/g, ''), ...Object.values(valueTexts).flatMap(Object.values)];
}

test("no sentence needs the election's own terms", () => {
  const texts = Object.values<LogEvent>(LOG_EVENTS).flatMap(wordsOf);
  assert.deepEqual(
    texts.filter((text) => /epoch|\bclaim|segment|incarnation/i.test(text)),
    [],
  );
});

test('no sentence shows an epoch, a whole claim or acquisition, or a time of the monotonic clock', () => {
  const internal = /[{|](?:[\w.]*(?:epoch|notBefore|[a-z]At)|entry[\w.]*|claim|silence)[|}]/;
  assert.deepEqual(
    Object.values<LogEvent>(LOG_EVENTS).filter(({ text }) => internal.test(text)),
    [],
  );
});

for (const [event, fields, sentence] of [
  [
    'address.held',
    { ip: '192.0.2.1', how: 'taken', interface: 'eth0' },
    '192.0.2.1 is announced on eth0 (added)',
  ],
  ['address.held', { ip: '192.0.2.1', how: 'taken' }, '192.0.2.1 is announced (added)'],
  [
    'address.rival-heard',
    { ip: '192.0.2.1', mac: '02::1' },
    '02::1 also answers for 192.0.2.1, which this host announces',
  ],
  [
    'address.rival-heard',
    { ip: '192.0.2.1', mac: '02::1', member: 'h2' },
    'h2 also answers for 192.0.2.1, which this host announces',
  ],
  [
    'gossip.verdict',
    { name: 'h2', silence: { why: 'silent', silentMs: 152 } },
    'h2 is unreachable: last seen 152 ms ago',
  ],
  [
    'gossip.verdict',
    { name: 'h2', silence: { why: 'process-gone', silentMs: 9 } },
    'h2 is not running lbd: last seen 9 ms ago',
  ],
  ['config-map.taken', { name: 'a/b' }, 'applied the ConfigMap a/b'],
  ['gossip.joined', {}, 'unknown has joined'],
  ['gossip.paused', { forMs: 1234.5678 }, 'this host was paused for 1235 ms'],
  ['gossip.paused', { forMs: 1.23 }, 'this host was paused for 1.2 ms'],
  ['kube.event.lost', { error: 'two\nlines' }, 'cannot write Events: two lines'],
  ['kube.event.lost', { error: '\u009b31m red, \u202edesrever' }, 'cannot write Events:  31m red,  desrever'],
  [
    'service.released',
    { service: 'a/b', before: Array.from({ length: 12 }, (_, index) => index) },
    'a/b released 0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 2 more',
  ],
  [
    'source-routing.changed',
    { changes: [{ ip: '192.0.2.1', port: 1 }] },
    'updated routing rules: ip 192.0.2.1, port 1',
  ],
  [
    'gossip.paused',
    { forMs: 90, repeats: 7, repeatsWithinMs: 60_000 },
    'earlier (7 more times in 60 s): this host was paused for 90 ms',
  ],
  [
    'gossip.isolated',
    { segment: '192.0.2.0/24', pausedMs: 900 },
    'this host is isolated on 192.0.2.0/24; possible cause: this host was paused for 900 ms',
  ],
  ['of.tomorrow', { ip: '192.0.2.1' }, 'of.tomorrow'],
  ['toString', {}, 'toString'],
] as const) {
  test(`sentenceOf() makes "${sentence}"`, () => assert.equal(sentenceOf(event, fields), sentence));
}
