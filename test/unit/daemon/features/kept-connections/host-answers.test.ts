import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HostAnswers, type Life } from '../../../../../src/daemon/features/kept-connections/host-answers.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { type Instant, instant, NEVER } from '../../../../../src/lib/time.ts';

const H1 = '10.0.0.1' as Ip;
const H2 = '10.0.0.2' as Ip;

function answersWith(inUse: readonly Ip[]): HostAnswers {
  return new HostAnswers(new Map(inUse.map((host) => [host, 1])));
}

function lives(...entries: readonly (readonly [Ip, Life])[]): ReadonlyMap<Ip, Life> {
  return new Map(entries);
}

/** Lets time pass until nothing is due; answers each question if `isThere`. Resolves with how many questions there were. */
function run(answers: HostAnswers, isThere: boolean, until: Instant): number {
  let asked = 0;
  for (let at = answers.deadline(); at <= until; at = answers.deadline()) {
    const { ask } = answers.advance(at);
    asked += ask.length;
    if (isThere) for (const host of ask) answers.heard(host, at);
  }
  return asked;
}

test('a host whose lbd has ended answers until three questions in a row had no answer', () => {
  const answers = answersWith([H1]);
  answers.update(lives([H1, 'ended']), instant(0));
  assert.equal(run(answers, true, instant(10_000)), 11);
  assert.equal(answers.answers(H1), true);
  assert.equal(run(answers, false, instant(20_000)), 3);
  assert.equal(answers.answers(H1), false);
  assert.equal(answers.deadline(), NEVER);
});

test('a host that gossip misses keeps its connections until probes rule out a short freeze', () => {
  const answers = answersWith([H1]);
  assert.deepEqual(answers.update(lives([H1, 'silent']), instant(0)), new Set());
  run(answers, false, instant(699));
  assert.equal(answers.answers(H1), true);
  run(answers, false, instant(700));
  assert.equal(answers.answers(H1), false);
});

test('a host that fell silent before it was in use is probed as soon as it is', () => {
  const inUse = new Map<Ip, number>();
  const answers = new HostAnswers(inUse);
  answers.update(lives([H1, 'silent']), instant(0));
  assert.deepEqual([answers.answers(H1), answers.deadline()], [true, NEVER]);
  inUse.set(H1, 1);
  assert.equal(run(answers, false, instant(1_000)), 3);
  assert.equal(answers.answers(H1), false);
});

test('a silent host that is heard on the wire answers again, and one whose lbd is back is not asked', () => {
  const answers = answersWith([H1, H2]);
  answers.update(lives([H2, 'ended'], [H1, 'silent']), instant(0));
  run(answers, false, instant(1_000));
  assert.equal(answers.heard(H1, instant(1_005)), true);
  assert.equal(answers.heard(H1, instant(1_006)), false);
  assert.equal(answers.answers(H1), true);
  answers.update(lives([H2, 'runs'], [H1, 'runs']), instant(1_010));
  assert.equal(answers.deadline(), NEVER);
});

test('a host in use that gossip does not know yet counts as one whose lbd has ended', () => {
  const answers = answersWith([H1]);
  answers.update(lives(), instant(0));
  assert.equal(answers.answers(H1), true);
  assert.deepEqual(answers.advance(instant(0)).ask, [H1]);
});
