import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { problem, truncateProblems } from '../../../../src/daemon/messages/problems/problem.ts';
import { MAX_CHECK_GAP_MS, MIN_CHECK_GAP_MS, ProblemLog } from '../../../../src/daemon/run/problem-log.ts';
import type { Problem } from '../../../../src/daemon/types.ts';
import { instant } from '../../../../src/lib/time.ts';

const dead = (host: string, reason?: string) => problem('member-dead', { variant: 'dead', host, reason });

function setUp(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  const host = { problems: [] as readonly Problem[], checks: 0, ended: [] as unknown[] };
  const log: ProblemLog = new ProblemLog({
    requestStatus: () => {
      host.checks += 1;
      log.observe(host.problems);
    },
    logger: { info: ({ text }) => host.ended.push(text) },
    now: () => instant(Date.now()),
  });
  const pass = (ms: number) => {
    for (let left = ms; left > 0; left -= 1_000) t.mock.timers.tick(1_000);
  };
  return { host, log, pass };
}

test('the end of each problem is logged once, and a changed text is not an end', (t) => {
  const { host, log, pass } = setUp(t);
  host.problems = [dead('h2'), dead('h3')];
  log.onWarning();
  pass(MIN_CHECK_GAP_MS);
  host.problems = [dead('h3', 'nothing is heard from it')];
  pass(MAX_CHECK_GAP_MS);
  assert.deepEqual(host.ended, ['h2 is dead']);
  host.problems = [];
  pass(3 * MAX_CHECK_GAP_MS);
  assert.deepEqual(host.ended, ['h2 is dead', 'h3 is dead: nothing is heard from it']);
});

test('a healthy host builds no status, and one with a lasting problem builds one a minute', (t) => {
  const { host, log, pass } = setUp(t);
  log.onWarning();
  pass(10 * MAX_CHECK_GAP_MS);
  assert.equal(host.checks, 1);
  host.problems = [dead('h2')];
  log.observe(host.problems);
  pass(2 * MAX_CHECK_GAP_MS);
  host.checks = 0;
  pass(10 * MAX_CHECK_GAP_MS);
  assert.equal(host.checks, 10);
});

test('a problem that a long list no longer shows has not ended', (t) => {
  const { host, log, pass } = setUp(t);
  host.problems = [dead('last')];
  log.onWarning();
  pass(MIN_CHECK_GAP_MS);
  const others = Array.from({ length: 10 }, (_, index) => dead(`h${index}`));
  log.observe(truncateProblems([...others, dead('last')]));
  assert.deepEqual(host.ended, []);
  log.observe(others);
  assert.deepEqual(host.ended, ['last is dead']);
});

test('no end is logged for a transient problem, nor for one that another problem of the same host replaces', (t) => {
  const { host, log, pass } = setUp(t);
  log.observe([dead('h3')]);
  host.problems = [problem('member-suspected', { host: 'h2' })];
  pass(MIN_CHECK_GAP_MS);
  host.problems = [dead('h2')];
  pass(MAX_CHECK_GAP_MS);
  assert.deepEqual(host.ended, []);
  log.observe([]);
  assert.deepEqual(host.ended, ['h2 is dead']);
});

test('the wording of problems does not decide which of them have ended', (t) => {
  const { host, log, pass } = setUp(t);
  const warning = (text: string) => problem('config-warning', { variant: 'setting', reason: text });
  const others = Array.from({ length: 11 }, (_, index) => dead(`h${index}`));
  host.problems = [problem('member-suspected', { host: 'a' }), warning('x 1'), warning('x 2')];
  log.onWarning();
  pass(MIN_CHECK_GAP_MS);
  host.problems = [problem('member-dead', { variant: 'dead', host: 'a' }), warning('x 2')];
  pass(MAX_CHECK_GAP_MS);
  const reworded = truncateProblems(others).map((each) => ({ ...each, text: 'reworded' }));
  log.observe([...reworded, warning('y 3')]);
  assert.deepEqual(host.ended, ['x 1']);
});
