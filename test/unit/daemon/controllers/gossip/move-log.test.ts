import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import {
  MAX_BATCHES,
  MOVES_PER_EVENT,
  MoveLog,
} from '../../../../../src/daemon/controllers/gossip/move-log.ts';
import type { Move } from '../../../../../src/election/effects.ts';
import type { MemberName } from '../../../../../src/election/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { sentenceOf } from '../../../../../src/lib/log/log-sentence.ts';
import type { LogSubjects } from '../../../../../src/lib/log/log-subjects.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';

function move(index: number, from = 'h2', to = 'h3', why: Move['why'] = 'silent'): Move {
  const ip = `10.77.${index >> 8}.${index & 255}` as Ip;
  return { ip, from: from as MemberName, to: to as MemberName, epoch: 2, at: instant(0), why };
}

function setUp(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let now = 0;
  const lines: {
    readonly text: string;
    readonly fields: Record<string, unknown>;
    readonly about: LogSubjects;
  }[] = [];
  /** The present owner of each address. */
  const owners = new Map<Ip, MemberName>();
  const log = new MoveLog({
    logger: {
      ...SILENT_LOGGER,
      info: (fields, event, about = {}) =>
        void lines.push({ text: sentenceOf(event, fields), fields, about }),
    },
    servicesOf: (ips) => [...ips].map((ip) => `default/web-${ip}`),
    ownerOf: (ip) => owners.get(ip),
    now: () => instant(now),
  });
  const pass = (ms: number): void => {
    now += ms;
    t.mock.timers.tick(ms);
  };
  const add = (moves: readonly Move[]): void => {
    for (const { ip, to } of moves) owners.set(ip, to);
    log.add(moves);
  };
  return { log, lines, pass, owners, add };
}

test('a single move is logged with its reason and age', (t) => {
  const { log, lines, pass } = setUp(t);
  log.add([move(1)]);
  pass(999);
  assert.deepEqual(lines, []);
  pass(1);
  assert.deepEqual(lines, [
    {
      text: '10.77.0.1 moved from h2 to h3: h2 was unreachable',
      fields: {
        from: 'h2',
        to: 'h3',
        why: 'silent',
        epoch: 2,
        count: 1,
        addresses: ['10.77.0.1'],
        agoMs: 1_000,
      },
      about: { addresses: ['10.77.0.1'], services: ['default/web-10.77.0.1'], members: ['h2', 'h3'] },
    },
  ]);
});

test('moves between the same hosts for different reasons are different lines', (t) => {
  const { log, lines, pass } = setUp(t);
  log.add([move(1, 'h2', 'h3', 'no-endpoint'), move(2, 'h2', 'h3', 'rebalance')]);
  pass(2_000);
  assert.deepEqual(
    lines.map(({ text }) => text),
    [
      '10.77.0.1 moved from h2 to h3: h2 had no ready endpoint (externalTrafficPolicy: Local)',
      '10.77.0.2 moved from h2 to h3: h2 ranked lower in a rebalance',
    ],
  );
});

test('moves between the same hosts within a second are one line, searchable by each VIP and Service', (t) => {
  const { log, lines, pass } = setUp(t);
  for (let index = 0; index < 40; index++) {
    log.add([move(index), move(100 + index, 'h2', 'h4', 'drained')]);
    pass(10);
  }
  pass(1_000);
  assert.deepEqual(
    lines.map(({ text }) => text.replace(/^.* and/, '… and')),
    [
      '… and 30 more moved from h2 to h3: h2 was unreachable',
      '… and 30 more moved from h2 to h4: h2 was drained',
    ],
  );
  assert.deepEqual(
    lines.map(({ fields, about }) => [fields['count'], about.addresses?.length, about.services?.length]),
    [
      [40, 40, 40],
      [40, 40, 40],
    ],
  );
});

test('thousands of moves are split into events that fit the journal, and none delays the failover', (t) => {
  const { log, lines, pass } = setUp(t);
  const counts = () => lines.map(({ fields }) => fields['count']);
  log.add(Array.from({ length: 2 * MOVES_PER_EVENT + 1 }, (_, index) => move(index)));
  pass(999);
  assert.deepEqual(counts(), []);
  pass(1);
  assert.deepEqual(counts(), [MOVES_PER_EVENT]);
  pass(10);
  assert.deepEqual(counts(), [MOVES_PER_EVENT, MOVES_PER_EVENT]);
  pass(10);
  assert.deepEqual(counts(), [MOVES_PER_EVENT, MOVES_PER_EVENT, 1]);
});

test('when too many events wait, the oldest is logged at once', (t) => {
  const { log, lines } = setUp(t);
  for (let index = 0; index <= MAX_BATCHES; index++) log.add([move(index, `a${index}`)]);
  assert.deepEqual(
    lines.map(({ fields }) => fields['from']),
    ['a0'],
  );
  log.close();
  assert.equal(lines.length, MAX_BATCHES + 1);
});

test('formerVipFields() reports once which hosts now have a returning host’s VIPs', (t) => {
  const { log, add } = setUp(t);
  const text = (name: string): string => {
    const { fields } = log.formerVipFields(name as MemberName);
    return sentenceOf('gossip.returned', { member: name, ...fields });
  };
  add([move(1), move(2, 'h5'), move(3, 'h5', 'h4'), move(4, 'h6'), move(4, 'h3', 'h6')]);
  assert.equal(text('h2'), 'h2 is back; 10.77.0.1 stays on h3');
  assert.equal(text('h2'), 'h2 is back');
  assert.equal(text('h5'), 'h5 is back; 2 VIPs stay on h3, h4');
  assert.equal(text('h6'), 'h6 is back');
});

test('formerVipFields() counts all VIPs that moved and are still on their new owner', (t) => {
  const { log, add, owners } = setUp(t);
  const moves = Array.from({ length: MOVES_PER_EVENT + 100 }, (_, index) => move(index));
  add(moves);
  // The Service of the first is gone, and another host has the second.
  for (const { ip } of moves.slice(0, 1)) owners.delete(ip);
  for (const { ip } of moves.slice(1, 2)) owners.set(ip, 'h4' as MemberName);
  const { fields, about } = log.formerVipFields('h2' as MemberName);
  assert.deepEqual(fields, { addresses: MOVES_PER_EVENT + 98, owners: ['h3'] });
  assert.equal(about?.addresses?.length, MOVES_PER_EVENT, 'an entry of the journal has room for these');
  assert.deepEqual(log.formerVipFields('h2' as MemberName), { fields: {} });
});

test('moves from a host that could not forward are logged with their cause, each cause in its own line', (t) => {
  const { log, lines, pass } = setUp(t);
  log.add([
    { ...move(1, 'h2', 'h3', 'not-forwarding'), forwardingFault: 'no-pods' },
    { ...move(2, 'h2', 'h3', 'not-forwarding'), forwardingFault: 'no-ip-forwarding' },
    move(3, 'h2', 'h3', 'not-forwarding'),
  ]);
  pass(2_000);
  assert.deepEqual(
    lines.map(({ text }) => text.split(': ').at(-1)),
    [
      'h2 could not reach pods on other nodes',
      'h2 could not forward, because a sysctl turned IP forwarding off',
      'h2 may have been unable to forward traffic',
    ],
  );
});

test("a move because of a Node is logged with the Node's fault and the general reason", (t) => {
  const { log, lines, pass } = setUp(t);
  log.add([{ ...move(1, 'h2', 'h3', 'yielding'), nodeFault: 'labelled' }]);
  pass(1_000);
  assert.match(
    lines[0]?.text ?? '',
    /: h2 was excluded by the Node label \S+exclude-from-external-load-balancers$/,
  );
  assert.deepEqual([lines[0]?.fields['why'], lines[0]?.fields['nodeFault']], ['yielding', 'labelled']);
});
