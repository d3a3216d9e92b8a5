import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { OUTAGE_AFTER_MS, OutageWatch } from '../../../../../src/daemon/state/hosts/outage-watch.ts';
import { instant } from '../../../../../src/lib/time.ts';

function setUp(t: TestContext) {
  const host = {
    lacksLink: false,
    lacksRouter: false,
    lacksIpv6: false,
    lacksPeer: false,
    nowMs: 0,
    changes: 0,
    faults: 0,
  };
  const watch = new OutageWatch({
    lacksLink: () => host.lacksLink,
    lacksBgpSession: () => host.lacksRouter,
    lacksIpv6: () => host.lacksIpv6,
    lacksPeer: () => host.lacksPeer,
    now: () => instant(host.nowMs),
    onChange: () => {
      host.changes += 1;
    },
    onFault: () => {
      host.faults += 1;
    },
  });
  t.after(() => watch.close());
  const outageAfter = (ms: number) => {
    watch.poll();
    host.nowMs += ms;
    watch.poll();
    return watch.outage;
  };
  return { host, watch, outageAfter };
}

test('a fault becomes an outage after a delay, and stays one until it ends', (t) => {
  const { host, outageAfter } = setUp(t);
  host.lacksRouter = true;
  assert.equal(outageAfter(OUTAGE_AFTER_MS - 1), undefined);
  assert.equal(outageAfter(1), 'no-router');
  host.lacksLink = true;
  assert.equal(outageAfter(0), 'no-link');
  Object.assign(host, { lacksLink: false, lacksRouter: false });
  assert.equal(outageAfter(0), undefined);
  assert.equal(host.changes, 3);
});

test('short faults do not add up', (t) => {
  const { host, outageAfter } = setUp(t);
  for (const lacksRouter of [true, false, true]) {
    host.lacksRouter = lacksRouter;
    assert.equal(outageAfter(OUTAGE_AFTER_MS - 1), undefined);
  }
  assert.equal(host.changes, 0);
});

test('an outage survives a restart, and a later fault has to outlast the delay again', (t) => {
  const { host, watch, outageAfter } = setUp(t);
  host.lacksRouter = true;
  assert.equal(watch.outage, undefined, 'before the start');
  watch.start(true);
  assert.equal(watch.outage, 'no-router', 'before the first poll');
  assert.equal(outageAfter(0), 'no-router');
  for (const lacksRouter of [false, true]) {
    host.lacksRouter = lacksRouter;
    assert.equal(outageAfter(0), undefined);
  }
});

test('a start inherits an outage only if the previous lbd had no router and this one has none', (t) => {
  for (const lackedRouter of [true, false]) {
    const { host, watch, outageAfter } = setUp(t);
    host.lacksRouter = !lackedRouter;
    watch.start(lackedRouter);
    host.lacksRouter = true;
    assert.equal(watch.outage, undefined, 'reading the outage changes nothing');
    assert.equal(outageAfter(OUTAGE_AFTER_MS - 1), undefined);
  }
});

test('disabled IPv6 is an outage from the start, and an outage of all families takes precedence', (t) => {
  const { host, watch, outageAfter } = setUp(t);
  host.lacksIpv6 = true;
  watch.start(false);
  assert.equal(watch.outage, 'no-ipv6');
  host.lacksRouter = true;
  assert.equal(outageAfter(OUTAGE_AFTER_MS), 'no-router');
  Object.assign(host, { lacksIpv6: false, lacksRouter: false });
  assert.equal(outageAfter(0), undefined);
  assert.equal(host.changes, 2);
});

test('a fault is reported at once, before it counts as an outage', (t) => {
  const { host, watch, outageAfter } = setUp(t);
  host.lacksRouter = true;
  assert.deepEqual([outageAfter(1), watch.fault, host.faults], [undefined, 'down', 1]);
  host.lacksRouter = false;
  assert.deepEqual([outageAfter(1), watch.fault, host.faults, host.changes], [undefined, undefined, 2, 0]);
});

test('a host without a BGP peer has a fault, and no outage', (t) => {
  const { host, watch, outageAfter } = setUp(t);
  host.lacksPeer = true;
  assert.deepEqual([outageAfter(OUTAGE_AFTER_MS), watch.fault], [undefined, 'no-peer']);
});
