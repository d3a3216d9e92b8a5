import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodeAnswers, type Question } from '../../../../../src/daemon/features/spread/node-answers.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { type Instant, instant } from '../../../../../src/lib/time.ts';

const [N1, N2, N3] = ['10.0.0.11', '10.0.0.12', '10.0.0.13'] as [Ip, Ip, Ip];
const macOf = (ip: Ip) => `02:00:00:00:00:${ip.slice(-2)}` as Mac;

type Port = 'open' | 'closed' | 'drops';

/** Asks until `until`; those in `there` answer. Returns when `macOf()` changed, and the questions. */
function run(answers: NodeAnswers, there: readonly Ip[], until: Instant, port: Port = 'open') {
  const asked: (Question & { readonly at: Instant })[] = [];
  const news: Instant[] = [];
  for (let at = answers.deadline(); at <= until; at = answers.deadline()) {
    const { ask, isNews } = answers.advance(at);
    if (isNews) news.push(at);
    for (const question of ask) {
      const { ip, byArp, byPort } = question;
      asked.push({ ...question, at });
      if (!there.includes(ip)) continue;
      if (byArp && answers.heard(ip, macOf(ip), at)) news.push(at);
      if (byPort && port !== 'drops' && answers.reached(ip, port === 'open', at)) news.push(at);
    }
  }
  return { asked, news };
}

function started(...nodes: readonly Ip[]): NodeAnswers {
  const answers = new NodeAnswers();
  answers.update(new Set(nodes), instant(0));
  return answers;
}

const present = (answers: NodeAnswers) => [N1, N2, N3].filter((ip) => answers.macOf(ip) !== undefined);

test('a dead node is out within a second, and back when it answers', () => {
  for (const port of ['open', 'drops'] as const) {
    const answers = started(N1, N2, N3);
    assert.equal(answers.isSettled, false);
    run(answers, [N1, N2, N3], instant(5_000), port);
    assert.deepEqual(present(answers), [N1, N2, N3]);
    const { news } = run(answers, [N1, N3], instant(10_000), port);
    assert.deepEqual(present(answers), [N1, N3]);
    assert.equal(news.length, 1);
    const limit = port === 'open' ? 1_000 : 1_500;
    assert.ok((news[0] ?? 0) - 5_000 <= limit, `${port}: ${news}`);
    run(answers, [N1, N2, N3], instant(12_000), port);
    assert.deepEqual(present(answers), [N1, N2, N3]);
  }
});

test('while no node answers, all stay: this host is cut off itself', () => {
  const answers = started(N1, N2, N3);
  run(answers, [N1, N2], instant(5_000));
  assert.equal(answers.isSettled, true);
  assert.deepEqual(run(answers, [], instant(20_000)).news, []);
  assert.deepEqual(present(answers), [N1, N2]);
});

test('a new node counts as there until it has not answered three questions', () => {
  const answers = started(N1, N2, N3);
  const there = () => [N1, N2, N3].filter((ip) => answers.isThere(ip));
  assert.deepEqual(there(), [N1, N2, N3]);
  const { asked, news } = run(answers, [N1, N2], instant(5_000));
  assert.deepEqual(there(), [N1, N2]);
  assert.equal(asked.filter(({ ip, at }) => ip === N3 && at < (news.at(-1) ?? 0)).length, 3);
});

test('with many nodes, lbd sends at most five ARP frames a second, and all nodes have their turn', () => {
  const nodes = Array.from({ length: 40 }, (_, index) => `10.0.1.${index + 10}` as Ip);
  for (const there of [nodes, []]) {
    const answers = started(...nodes);
    const { asked } = run(answers, there, instant(30_000), 'drops');
    const frames = asked.filter(({ byArp }) => byArp);
    assert.ok(frames.length <= 151, String(frames.length));
    assert.equal(new Set(frames.map(({ ip }) => ip)).size, nodes.length);
  }
});

test('a node that has booted gets connections when its kube-proxy accepts one, or after two minutes', () => {
  for (const [port, atMs] of [
    ['open', 20_000],
    ['closed', 130_000],
    ['drops', 130_000],
  ] as const) {
    const answers = started(N1, N2);
    run(answers, [N1, N2], instant(5_000));
    run(answers, [N1], instant(8_000));
    // Its kernel answers, and kube-proxy has not started yet.
    run(answers, [N1, N2], instant(20_000), 'closed');
    assert.deepEqual(present(answers), [N1]);
    assert.equal(answers.isThere(N2), false);
    const { news } = run(answers, [N1, N2], instant(180_000), port);
    assert.deepEqual(present(answers), [N1, N2]);
    assert.ok((news[0] ?? 0) <= atMs + 1_000, `${port}: ${news}`);
  }
});

test('a node that joins, or was off when lbd started, gets connections when its kube-proxy accepts one', () => {
  for (const answers of [started(N1), started(N1, N2)]) {
    run(answers, [N1], instant(5_000));
    answers.update(new Set([N1, N2]), instant(5_000));
    assert.equal(answers.isThere(N2), false);
    run(answers, [N1, N2], instant(35_000), 'closed');
    assert.equal(answers.isThere(N2), false);
    run(answers, [N1, N2], instant(36_000));
    assert.deepEqual(present(answers), [N1, N2]);
  }
});

test('where no kube-proxy has ever accepted a connection, a node is back when it answers', () => {
  const answers = started(N1, N2);
  run(answers, [N1, N2], instant(5_000), 'closed');
  run(answers, [N1], instant(8_000), 'closed');
  run(answers, [N1, N2], instant(9_000), 'closed');
  assert.deepEqual(present(answers), [N1, N2]);
});
