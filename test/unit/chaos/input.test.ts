import assert from 'node:assert/strict';
import { test } from 'node:test';
import { optionsOf } from '../../chaos/options.ts';
import { formatPlan, parsePlan, stepOf } from '../../chaos/plan/steps.ts';
import { planOf } from './plans.ts';

test('a plan may have a BOM, CRLF, comments and extra spaces, and a command stays as written', () => {
  const text =
    '\uFEFFhosts 2\r\n# why\r\n\r\n service\ts1  pods=h1:unready key=\r\nshow h1 a=1 echo "b  #c"\r\n';
  assert.deepEqual(parsePlan(text, 'plan'), [
    stepOf('hosts', '2'),
    stepOf('service', 's1', '', { pods: 'h1:unready', key: '' }),
    stepOf('show', 'h1', 'a=1 echo "b  #c"'),
  ]);
});

test('each variant of a plan has its own lines and the common ones', () => {
  const text = 'fault: hosts 2\ncontrol: hosts 3\ncheck';
  assert.equal(formatPlan(parsePlan(text, 'plan')), 'hosts 2\ncheck\n');
  assert.equal(formatPlan(parsePlan(text, 'plan', 'control')), 'hosts 3\ncheck\n');
});

for (const [text, message] of Object.entries({
  '# empty': /^plan: .*no steps/,
  check: /^plan:1: "hosts" must be the first/,
  'hosts 2;hosts 2': /^plan:2: "hosts" must be the first/,
  'hosts 5': /^plan:1: .*got "5"/,
  'hosts 2 released=h3': /^plan:1: .*got "h3"/,
  'hosts 2;;constructor': /^plan:3: .*drain.*got "constructor"/,
  'hosts 2;drain h3': /^plan:2: drain: expected h1 \| h2, got "h3"/,
  'hosts 2;drain h1 h2': /end of the line, got "h2"/,
  'hosts 2;cable h1': /eth0 \| eth1, got ""/,
  'hosts 2;wait -1': /seconds, got "-1"/,
  'hosts 2;show h1': /a command/,
  'hosts 2;config sprad=true': /spread=.*got "sprad=true"/,
  'hosts 2;service s1 dual=false': /dual: expected true, got "false"/,
}))
  test(`the plan "${text}" is refused with the cause`, () => assert.throws(() => planOf(text), { message }));

test('a long run is divided between consecutive seeds', () => {
  const { seeds, minutesPerSeed } = optionsOf({ SEED: '0', MINUTES: '24', PLAN: '' });
  assert.deepEqual([seeds, minutesPerSeed], [[0, 1, 2], 8]);
});

test('invalid variables of `make chaos` are refused by name', () => {
  assert.throws(() => optionsOf({ SEED: 'x' }), /SEED: .*got "x"/);
  assert.throws(() => optionsOf({ MINUTES: '0' }), /MINUTES: .*got "0"/);
  assert.throws(() => optionsOf({ PLAN: 'file', SEED: '1' }), /PLAN cannot/);
});
