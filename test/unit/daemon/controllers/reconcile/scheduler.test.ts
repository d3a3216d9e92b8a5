import assert from 'node:assert/strict';
import { beforeEach, type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import {
  AWAIT_KERNEL,
  ReconcileScheduler,
} from '../../../../../src/daemon/controllers/reconcile/scheduler.ts';
import { after, instant } from '../../../../../src/lib/time.ts';
import { ownLoopTurn } from '../../../../../src/sys/time-slices.ts';
import { stopClocks } from '../../../stop-clocks.ts';

function* steps(...all: readonly (() => unknown)[]): Iterable<void> {
  for (const step of all) {
    step();
    yield;
  }
}

// These tests count turns of the event loop, and work that takes long gets more of them.
beforeEach((t) => void stopClocks(t as TestContext, 'cpu'));

test('a reconciliation’s kernel requests are sent before the next one runs, even if that is already scheduled', async () => {
  const done: string[] = [];
  const schedule = new ReconcileScheduler(
    () => {
      done.push('plan');
      if (done.length > 1) return;
      schedule.soon();
      // `Rtnetlink.apply()` also sends only after the requests under way.
      void Promise.resolve()
        .then(() => undefined)
        .then(() => done.push('sent'));
    },
    () => instant(0),
  );
  schedule.soon();
  assert.deepEqual(done, []);
  await turn();
  await turn();
  assert.deepEqual(done, ['plan', 'sent', 'plan']);
});

test('all changes in one event loop turn cause one reconciliation', async () => {
  let plans = 0;
  const schedule = new ReconcileScheduler(
    () => (plans += 1),
    () => instant(0),
  );
  for (let change = 0; change < 10; change++) schedule.soon();
  await turn();
  await turn();
  assert.equal(plans, 1);
});

test('a reconciliation is for endpoints only if nothing else has changed since the last one began', async () => {
  const kinds: boolean[] = [];
  const schedule = new ReconcileScheduler(
    (isForEndpoints) => kinds.push(isForEndpoints),
    () => instant(0),
  );
  const planAfter = async (...calls: readonly ('soon' | 'later' | 'soonForEndpoints')[]) => {
    for (const call of calls) schedule[call]();
    await ownLoopTurn();
    return kinds.splice(0);
  };
  assert.deepEqual(await planAfter('soonForEndpoints'), [false], 'the first plan');
  assert.deepEqual(await planAfter('soonForEndpoints'), [true]);
  assert.deepEqual(await planAfter('soonForEndpoints', 'soon'), [false]);
  assert.deepEqual(await planAfter('soon', 'soonForEndpoints'), [false]);
  assert.deepEqual(await planAfter('later', 'soonForEndpoints'), [false]);
  assert.deepEqual(await planAfter('soonForEndpoints'), [true]);
  schedule.runNow();
  assert.deepEqual(kinds, [false]);
});

test('more than 100 changes of Services at once, or 4 a second, are a flood', () => {
  let now = instant(1_000);
  const schedule = new ReconcileScheduler(
    () => {},
    () => now,
  );
  const floods = (changes: number) => {
    for (let change = 0; change < changes; change++) schedule.serviceChanged();
    return schedule.isServiceFlood;
  };
  assert.equal(floods(100), false);
  for (let second = 0; second < 10; second++) {
    now = after(now, 1_000);
    assert.equal(floods(4), false);
  }
  assert.equal(floods(1), true);
  now = after(now, 1_000);
  assert.equal(floods(1), false, 'the flood is over');
});

test('in a flood, later() waits half a second after the last reconciliation, and soon() does not wait', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let plans = 0;
  const schedule = new ReconcileScheduler(
    () => (plans += 1),
    () => instant(1_000),
  );
  const plansAfter = async (ms: number) => {
    t.mock.timers.tick(ms);
    await ownLoopTurn();
    return plans;
  };
  for (let change = 0; change <= 100; change++) schedule.serviceChanged();
  schedule.runNow();
  schedule.later();
  assert.deepEqual([await plansAfter(499), await plansAfter(1)], [1, 2]);
  schedule.later();
  schedule.soon();
  assert.deepEqual([await plansAfter(0), await plansAfter(500)], [3, 3]);
});

test('single reconciliations cause no backoff, and a burst uses an eighth of the time', () => {
  let now = instant(0);
  const schedule = new ReconcileScheduler(
    () => (now = after(now, 8)),
    () => now,
  );
  for (let change = 0; change < 2; change++) {
    schedule.runNow();
    assert.equal(schedule.backoffMs, 0);
  }
  let [plans, from] = [0, now];
  for (; now < after(from, 10_000); plans += 1) {
    now = after(now, schedule.backoffMs);
    schedule.runNow();
  }
  assert.ok(Math.abs(plans * 8 - 1_250) < 30, `${plans * 8} of 10,000 ms`);
  now = after(now, 90);
  assert.equal(schedule.backoffMs, 0);
});

test('CPU time of other processes causes no backoff', () => {
  let now = instant(0);
  const schedule = new ReconcileScheduler(
    () => (now = after(now, 500)),
    () => now,
    () => 0,
  );
  schedule.runNow();
  assert.equal(schedule.backoffMs, 0);
});

test('a reconciliation that sent API requests leaves its remaining stages to the one that the responses trigger', () => {
  const done: string[] = [];
  let hasSent = true;
  const schedule = new ReconcileScheduler(
    () => {
      const plan = done.push('plan');
      schedule.runLaterStages(
        steps(() => done.push(`rest of ${plan}`)),
        hasSent,
      );
    },
    () => instant(0),
  );
  schedule.runNow();
  hasSent = false;
  schedule.runNow();
  assert.deepEqual(done, ['plan', 'plan', 'rest of 2']);
});

test('without responses, or while each reconciliation sends more requests, the remaining stages run after 20 ms', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const rests: number[] = [];
  let plans = 0;
  const schedule = new ReconcileScheduler(
    () => {
      const plan = ++plans;
      schedule.runLaterStages(
        steps(() => rests.push(plan)),
        true,
      );
    },
    () => instant(0),
  );
  schedule.runNow();
  t.mock.timers.tick(15);
  schedule.runNow();
  assert.deepEqual(rests, []);
  t.mock.timers.tick(5);
  assert.deepEqual(rests, [2]);
  t.mock.timers.tick(100);
  assert.deepEqual(rests, [2]);
});

test('later() reconciles a change together with the next urgent one, or alone after 50 ms', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let plans = 0;
  const schedule = new ReconcileScheduler(
    () => (plans += 1),
    () => instant(0),
  );
  schedule.later();
  await turn();
  assert.equal(plans, 0);
  schedule.soon();
  await turn();
  assert.equal(plans, 1);
  t.mock.timers.tick(50);
  await turn();
  assert.equal(plans, 1);
  schedule.later();
  t.mock.timers.tick(50);
  await turn();
  assert.equal(plans, 2);
});

test('within() reconciles after its timeout although nothing changes, and replaces an earlier timeout', async (context) => {
  context.mock.timers.enable({ apis: ['setTimeout'] });
  let plans = 0;
  const schedule = new ReconcileScheduler(
    () => (plans += 1),
    () => instant(0),
  );
  schedule.reconcileWithin(50);
  schedule.reconcileWithin(100);
  context.mock.timers.tick(99);
  await turn();
  assert.equal(plans, 0);
  context.mock.timers.tick(1);
  await turn();
  assert.equal(plans, 1);
  schedule.reconcileWithin(100);
  schedule.reconcileWithin(Number.POSITIVE_INFINITY);
  context.mock.timers.tick(1_000);
  await turn();
  assert.equal(plans, 1);
});

test('after a long allocate stage, the remaining stages get their own event loop turn', async () => {
  let now = 0;
  const done: string[] = [];
  const schedule = new ReconcileScheduler(
    () => {
      now += 30;
      schedule.runLaterStages(
        steps(() => done.push('rest')),
        false,
      );
      done.push('plan');
    },
    () => instant(now),
  );
  schedule.runNow();
  assert.deepEqual(done, ['plan']);
  await turn();
  assert.deepEqual(done, ['plan', 'rest']);
});

test('long steps get their own event loop turns, and the next reconciliation waits for the last one', async () => {
  let [now, turns] = [0, 0];
  const done: string[] = [];
  const inTurns = new Set<number>();
  const step = (name: string) => () => {
    now += 30;
    done.push(name);
    inTurns.add(turns);
  };
  const schedule = new ReconcileScheduler(
    () => {
      done.push('plan');
      schedule.runLaterStages(steps(step('decision'), step('BGP'), step('addresses')), false);
    },
    () => instant(now),
  );
  schedule.runNow();
  assert.deepEqual(done, ['plan', 'decision']);
  schedule.soon();
  for (turns = 1; done.length < 8; turns++) {
    now += 1_000;
    await turn();
  }
  const plan = ['plan', 'decision', 'BGP', 'addresses'];
  assert.deepEqual(done, [...plan, ...plan]);
  assert.equal(inTurns.size, 6);
});

test('a long allocate stage spans several event loop turns, and the next reconciliation waits for it', async () => {
  let [now, turns] = [0, 0];
  const done: string[] = [];
  const inTurns = new Set<number>();
  function* decide(): Generator<void, string> {
    for (let step = 0; step < 3; step++) {
      now += 30;
      inTurns.add(turns);
      yield;
    }
    return 'decided';
  }
  const schedule = new ReconcileScheduler(
    () => {
      done.push('plan');
      schedule.runAllocateStage(decide(), (result) => {
        const { wasInterrupted } = schedule;
        done.push(`${result} ${wasInterrupted ? 'late' : 'at once'}`);
        schedule.runLaterStages(
          steps(() => done.push('rest')),
          false,
        );
      });
    },
    () => instant(now),
  );
  schedule.runNow();
  assert.deepEqual(done, ['plan']);
  schedule.soon();
  for (turns = 1; done.length < 6; turns++) {
    now += 1_000;
    await turn();
  }
  const plan = ['plan', 'decided late', 'rest'];
  assert.deepEqual(done, [...plan, ...plan]);
  assert.equal(inTurns.size, 6);
});

test('now() restarts a reconciliation whose allocate stage is unfinished', async () => {
  let now = 0;
  const done: number[] = [];
  let plans = 0;
  const schedule = new ReconcileScheduler(
    () => {
      const plan = ++plans;
      schedule.runAllocateStage(steps(() => (now += 30))[Symbol.iterator](), () => done.push(plan));
    },
    () => instant(now),
  );
  schedule.runNow();
  schedule.runNow();
  while (done.length === 0) await turn();
  await turn();
  assert.deepEqual(done, [2]);
});

test("the kernel's replies are handled before a reconciliation continues", async () => {
  const done: string[] = [];
  const { port1: kernel, port2: socket } = new MessageChannel();
  // As in `Rtnetlink`: what was read is carried out at the end of the turn.
  socket.onmessage = () => void setImmediate(() => done.push('answer'));
  function* addresses() {
    done.push('addresses');
    kernel.postMessage('answer');
    yield AWAIT_KERNEL;
    done.push('rest');
  }
  const schedule = new ReconcileScheduler(
    () => schedule.runLaterStages(addresses(), false),
    () => instant(0),
  );
  // Work of earlier tests has its turn first.
  await ownLoopTurn();
  schedule.runNow();
  while (done.length < 3) await turn();
  socket.close();
  assert.deepEqual(done, ['addresses', 'answer', 'rest']);
});
