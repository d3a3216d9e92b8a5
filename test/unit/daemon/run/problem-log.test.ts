import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problem, truncateProblems } from '../../../../src/daemon/messages/problems/problem.ts';
import { PROBLEM_KINDS } from '../../../../src/daemon/messages/problems/problem-codes.ts';
import { type Finder, ProblemLog } from '../../../../src/daemon/run/problem-log.ts';
import { collectMetrics } from '../../../../src/daemon/status/metrics.ts';
import { formatMetrics } from '../../../../src/daemon/status/metrics-text.ts';
import type { Problem } from '../../../../src/daemon/types.ts';
import { sentenceOf } from '../../../../src/lib/log/log-sentence.ts';
import { instant } from '../../../../src/lib/time.ts';
import { metricSources } from '../support/metric-sources.ts';

const LONG_MS = 10_000;
const dead = (host: string) => problem('member-dead', { variant: 'dead', host });
const refused = (service: string, reason = 'full') => problem('service-refused', { service, reason });
const refusals = (count: number) => Array.from({ length: count }, (_, index) => refused(`a/s${index}`));

function setUp(pausedMs?: number) {
  let now = 0;
  const lines: string[] = [];
  const entries: { readonly fields: object; readonly about: unknown }[] = [];
  const at = (level: string) => (fields: Record<string, unknown>, event: string, about?: unknown) => {
    lines.push(`${level} ${sentenceOf(event, fields)}`);
    entries.push({ fields: { ...fields, event, level }, about });
  };
  const log = new ProblemLog({
    logger: { info: at('info'), warn: at('warn'), error: at('error'), pausedMs: () => pausedMs },
    now: () => instant(now),
  });
  /** Returns the new lines. */
  const see = (problems: readonly Problem[], afterMs = 0, finder: Finder = 'host') => {
    now += afterMs;
    log.observe(finder, problems);
    return lines.splice(0);
  };
  return { log, see, entries };
}

test('every code is logged at its beginning and its end, and exported', () => {
  for (const [code, { severity, text }] of Object.entries(PROBLEM_KINDS)) {
    const variant = typeof text === 'string' ? '' : Object.keys(text)[0];
    const problems = [problem(code as 'drained', { variant } as never)];
    const { see, entries } = setUp();
    for (const each of [problems, problems, problems, [], []]) see(each, 60_000);
    const level = severity === 'error' ? 'error' : 'warn';
    assert.equal(entries.length, 2, code);
    assert.partialDeepStrictEqual(
      entries.map(({ fields }) => fields),
      [
        { event: 'problem.began', code, level },
        { event: 'problem.ended', code, level: 'info' },
      ],
    );
    const exported = formatMetrics(collectMetrics(metricSources({ problems })));
    assert.ok(exported.includes(`\nlbd_problems_by_code{code="${code}",severity="${severity}"} 1\n`), code);
  }
});

test('a new cause is logged, but not a new number', () => {
  const { see } = setUp();
  assert.deepEqual(see([refused('a/b', '1 in use')]), ['warn a/b has no VIP: 1 in use (service-refused)']);
  assert.deepEqual(see([refused('a/b', '20 in use; retrying')]), []);
  assert.deepEqual(see([refused('a/b')]), ['warn now: a/b has no VIP: full (service-refused)']);
  assert.deepEqual(see([]), ['info resolved: a/b has no VIP: full (service-refused)']);
});

test('a VIP whose owner is unconfirmed during a restart is not logged, neither at the beginning nor at the end', () => {
  const { log, see } = setUp();
  const moving = problem('address-moving', { address: '10.0.0.200', reason: 'lbd has just started' });
  assert.doesNotMatch(moving.text, /no owner/);
  assert.deepEqual([see([moving]), see([moving], LONG_MS - 1), log.awaits('host')], [[], [], true]);
  assert.deepEqual([see([], 1), log.awaits('host')], [[], false]);
});

test('a health check that has passed before is logged at once, and one that is starting only if it goes on failing', () => {
  const { see } = setUp();
  const fails = (name: string, logsAfterS?: number) =>
    problem('check-fails', { name, reason: 'refused', scope: 'host', logsAfterS });
  const problems = [fails('old', 0), fails('new')];
  assert.deepEqual(see(problems), ['warn old: refused (check-fails)']);
  assert.deepEqual(see(problems, LONG_MS), ['warn new: refused (check-fails)']);
});

test('a problem that another one replaces or hides is not called resolved', () => {
  const { see } = setUp();
  const before = [problem('member-suspected', { host: 'h2' }), problem('lease-failed', { reason: '500' })];
  see(before);
  see(before, LONG_MS);
  assert.deepEqual(see([dead('h2'), problem('api-unreachable', { server: 's', reason: 'timeout' })]), [
    'info replaced by member-dead: h2 is suspected (member-suspected)',
    'info replaced by api-unreachable: allocator: 500 (lease-failed)',
    'warn h2 is dead (member-dead)',
    'error Kubernetes API: timeout (api-unreachable)',
  ]);
});

test('each refused reload is logged, even if only a number in its error differs', () => {
  const { see } = setUp();
  const lines = [42, 42, 33].map((length, attempt) =>
    see([problem('reload-refused', { reason: `got /${length}`, attempt })]),
  );
  assert.deepEqual(
    lines.map(([line]) => line?.match(/got \S+/)?.[0]),
    ['got /42', 'got /42', 'got /33'],
  );
});

test('errors that are left over from an outage of the API server are logged only if they last', () => {
  const { see } = setUp();
  const error = { server: 's', reason: 'ECONNREFUSED' };
  const [write, lease] = [
    problem('status-unwritten', { service: 'a/b', ...error }),
    problem('lease-failed', error),
  ];
  see([problem('api-unreachable', error)]);
  assert.deepEqual(see([write, lease]), ['info resolved: Kubernetes API: ECONNREFUSED (api-unreachable)']);
  assert.deepEqual(see([lease], LONG_MS), ['error allocator: ECONNREFUSED (lease-failed)']);
});

test('one fault gives one warning: its symptoms are only info', () => {
  const { see } = setUp();
  const problems = [
    dead('h2'),
    problem('host-unreachable', { variant: 'vip', host: 'h2', address: '10.0.0.1' }),
  ];
  see(problems);
  assert.deepEqual(
    see(problems, LONG_MS).map((line) => line.split(' ')[0]),
    ['warn', 'info'],
  );
});

test('the log and the metric have the problems that the status omits from a long list', () => {
  const { see } = setUp();
  assert.equal(see(truncateProblems(refusals(11))).length, 11);
  assert.deepEqual(see(truncateProblems(refusals(12))), ['warn a/s11 has no VIP: full (service-refused)']);
  assert.deepEqual(see(truncateProblems(refusals(11))), [
    'info resolved: a/s11 has no VIP: full (service-refused)',
  ]);
  const problems = truncateProblems([...refusals(12), dead('h2')]);
  const exported = formatMetrics(collectMetrics(metricSources({ problems })));
  assert.match(exported, /"service-refused".* 12\n.*"member-dead".* 1\n/);
});

test('thousands of problems give a hundred lines and a count, and one that drops out of these has not ended', () => {
  const { see } = setUp();
  see([refused('a/last')]);
  const lines = see(truncateProblems([...refusals(5_000), refused('a/last')]));
  assert.deepEqual(
    [lines.length, lines.at(-1)],
    [101, 'warn … and 4901 more of the same kind (service-refused)'],
  );
  assert.ok(see([]).includes('info resolved: a/last has no VIP: full (service-refused)'));
});

test('several problems without subjects end one by one', () => {
  const { see } = setUp();
  const warning = (reason: string) => problem('config-warning', { variant: 'setting', reason });
  see([warning('x 1'), warning('x 2')]);
  assert.deepEqual(see([warning('x 2')]), ['info resolved: x 1 (config-warning)']);
});

test('only the check that finds a problem can end it, and both together log it once', () => {
  const { see } = setUp();
  see([refused('a/b')], 0, 'status');
  assert.deepEqual([see([]), see([refused('a/b')]), see([], 0, 'status')], [[], [], []]);
  assert.equal(see([]).length, 1);
});

test('a line can be found by its VIP, Service and host, and names a pause only if that can be the cause', () => {
  const { see, entries } = setUp(700);
  const failed = problem('probe-failed', { service: 'a/b', address: '10.0.0.1', host: 'h2' });
  const lines = see([failed, problem('lease-failed', { reason: 'timeout' })]);
  assert.deepEqual(entries[0]?.about, { addresses: ['10.0.0.1'], services: ['a/b'], members: ['h2'] });
  assert.deepEqual(
    lines.map((line) => line.includes('paused for 700 ms')),
    [false, true],
  );
});
