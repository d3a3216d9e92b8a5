import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_VM_FREEZE_MS } from '../../../../src/iface/probing/path-check.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { MAX_FRAMES_PER_S } from '../../../../src/iface/wire/frame-rate-limit.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { ipOf, macOf, NIC, ProbedSegment, WITNESS } from './probed-segment.ts';

const [HOST, MAC] = [ipOf(3), macOf(3)];
const TARGET = { ip: HOST, mac: MAC, everyMs: 1_000 };

/** A segment on which HOST is watched, and off unless the test turns it on. */
function watching(prepare: (segment: ProbedSegment) => unknown = () => {}) {
  const segment = new ProbedSegment();
  prepare(segment);
  segment.watch([TARGET]);
  const state = () => segment.reachability.of(HOST);
  /** Every answer during that time, in the order in which they first appear. */
  const answers = (ms: number) => {
    const seen = new Set<string>();
    segment.run(ms, () => seen.add(state().answer));
    return [...seen];
  };
  return { segment, state, answers };
}

test('a host that replies costs one unicast frame per interval', () => {
  const { segment, answers } = watching(({ macs }) => macs.set(HOST, MAC));
  assert.deepEqual(answers(4_500), ['yes']);
  assert.deepEqual(
    segment.frames.map(({ ip, to }) => [ip, to]),
    Array(5).fill([HOST, MAC]),
  );
  assert.deepEqual(segment.reachability.takeChanged(), []);
});

test('a dead host is "no" after 90 ms, and a freeze is ruled out with the fifth probe', () => {
  const { segment, state } = watching();
  segment.run(89);
  assert.equal(state().answer, 'unknown');
  segment.run(1);
  assert.deepEqual([state().answer, segment.reachability.takeChanged()], ['no', ['test']]);
  segment.run(MAX_VM_FREEZE_MS - 61);
  assert.ok(state().silentMs < MAX_VM_FREEZE_MS);
  segment.run(1);
  assert.deepEqual(segment.reachability.silent(), [
    { ip: HOST, ifIndex: NIC, silentMs: MAX_VM_FREEZE_MS, users: ['test'] },
  ]);
  assert.equal(segment.frames.length, 7);
});

for (const [name, prepare] of Object.entries<(segment: ProbedSegment) => unknown>({
  'the switch drops all probes': (segment) => Object.assign(segment, { isLost: () => true }),
  'there is no other machine': (segment) => Object.assign(segment, { witnesses: [] }),
  'only the switch replies, for the gateway': (segment) => {
    segment.witnesses = [{ ip: ipOf(9) }];
    segment.suppressed.set(ipOf(9), macOf(9));
  },
}))
  test(`the answer stays unknown when ${name}`, () => {
    const { state, answers } = watching(prepare);
    assert.deepEqual(answers(60_000), ['unknown']);
    assert.ok(state().unansweredMs > 55_000);
  });

test('a reply on another NIC does not count as a witness, and an address outside all subnets is unknown', () => {
  const { segment, state } = watching(({ macs }) => macs.clear());
  const far = '192.0.2.1' as Ip;
  segment.watch([{ ip: far, everyMs: 1_000 }], 'far');
  segment.run(10_000, () =>
    segment.reachability.onArpNdpSender(
      { ...WITNESS, kind: 'has', isReply: true },
      3 as IfIndex,
      segment.now,
    ),
  );
  assert.deepEqual([state().answer, segment.reachability.of(far).answer], ['unknown', 'unknown']);
  assert.ok(!segment.frames.some(({ ip }) => ip === far));
});

test('a witness whose MAC is not known yet counts after its first reply', () => {
  const { segment, state } = watching((each) => Object.assign(each, { witnesses: [] }));
  segment.watch([{ ...TARGET, witnesses: [{ ip: WITNESS.ip }] }]);
  segment.run(1_500);
  assert.equal(state().answer, 'no');
});

test('announcements do not count as replies', () => {
  const { segment, state } = watching();
  for (const claim of [{}, { isReply: true, isUnsolicited: true }] as const) {
    segment.run(2_000);
    segment.reachability.onArpNdpSender({ ip: HOST, mac: MAC, kind: 'has', ...claim }, NIC, segment.now);
    segment.reachability.onArpNdpSender({ ip: HOST, mac: MAC, kind: 'has', ...claim }, NIC, segment.now);
    assert.equal(state().answer, 'no');
  }
});

test('a witness that is dead too is replaced by the next one', () => {
  const { segment, state } = watching((each) =>
    Object.assign(each, { witnesses: [{ ip: ipOf(9), mac: macOf(9) }, WITNESS] }),
  );
  segment.run(750);
  assert.equal(state().answer, 'no');
});

test('no single lost frame makes a live host "no", even if its MAC has changed', () => {
  for (const mac of [MAC, macOf(33)])
    for (let lost = 0; lost < 6; lost++) {
      const { state, answers } = watching((segment) => {
        segment.macs.set(HOST, mac);
        segment.isLost = (_, index) => index === lost;
      });
      assert.ok(!answers(5_000).includes('no'), `frame ${lost}`);
      assert.deepEqual([state().answer, state().mac], ['yes', mac]);
    }
});

test('no single lost frame ends a "no"', () => {
  for (let lost = 4; lost < 20; lost++) {
    const { segment, answers } = watching((each) =>
      Object.assign(each, { isLost: (_: unknown, index: number) => index === lost }),
    );
    segment.run(90);
    assert.deepEqual(answers(20_000), ['no'], `frame ${lost}`);
  }
});

test('a host that returns, with its old MAC or a new one, is found by the next probes', () => {
  for (const mac of [MAC, macOf(33)]) {
    const { segment, state } = watching();
    segment.run(20_000);
    segment.reachability.takeChanged();
    segment.macs.set(HOST, mac);
    segment.run(1_100);
    assert.deepEqual([state().answer, segment.reachability.takeChanged()], ['yes', ['test']]);
  }
});

test('a long-dead host is probed rarely, until it sends a frame', () => {
  const { segment, state } = watching();
  segment.run(310_000);
  const before = segment.frames.length;
  segment.run(100_500);
  assert.ok(segment.frames.length - before <= 16);
  segment.macs.set(HOST, MAC);
  assert.equal(
    segment.reachability.onArpNdpSender({ ip: HOST, mac: MAC, kind: 'has' }, NIC, segment.now),
    true,
  );
  assert.equal(state().answer, 'no', 'expected only a reply to count');
  segment.run(300);
  assert.equal(state().answer, 'yes');
});

test('a switch that replies to broadcasts for a dead host does not hide its death', () => {
  const { segment, state } = watching(({ suppressed }) => suppressed.set(HOST, MAC));
  segment.run(1_000);
  assert.ok(state().silentMs >= MAX_VM_FREEZE_MS);
  segment.run(30_000, () => assert.equal(state().answer, 'no'));
});

test('a "no" stops growing and expires when the witnesses stop replying', () => {
  const { segment, state } = watching();
  segment.run(100);
  segment.macs.clear();
  segment.run(5_000, () => assert.ok(state().silentMs < MAX_VM_FREEZE_MS));
  assert.equal(state().answer, 'unknown');
});

test('an outage of this host does not count as silence of a host that returns a little later', () => {
  for (let outageMs = 1_000; outageMs < 12_000; outageMs += 370) {
    const { segment, state } = watching((each) => Object.assign(each, { isLost: () => true }));
    segment.run(outageMs);
    segment.isLost = () => false;
    const look = () => assert.ok(state().silentMs < MAX_VM_FREEZE_MS, `after ${outageMs} ms`);
    segment.run(500, look);
    segment.macs.set(HOST, MAC);
    segment.run(2_000, look);
    assert.equal(state().answer, 'yes');
  }
});

test('watchers share the probes of a target, which stop when its last watcher leaves', () => {
  const { segment, state } = watching(({ macs }) => macs.set(HOST, MAC));
  segment.watch([{ ...TARGET, everyMs: 500 }], 'other');
  segment.run(1_900);
  assert.equal(segment.frames.length, 4);
  segment.watch([], 'other');
  assert.equal(state().answer, 'yes');
  segment.watch([]);
  segment.run(5_000);
  assert.deepEqual([state().answer, segment.frames.length], ['unknown', 4]);
});

test('many dead hosts stay within the ARP rate of a switch port, and each gets its answer', () => {
  const segment = new ProbedSegment();
  const ips = Array.from({ length: 40 }, (_, index) => ipOf(10 + index));
  segment.watch(ips.map((ip) => ({ ip, everyMs: 1_000 })));
  segment.run(120_000);
  assert.equal(segment.reachability.silent().length, ips.length);
  for (const [index, { at }] of segment.frames.entries())
    assert.ok((segment.frames[index + MAX_FRAMES_PER_S]?.at ?? Number.POSITIVE_INFINITY) - at >= 1_000);
});

test("only an urgent target is probed while a failover exhausts the port's ARP rate", () => {
  for (const isUrgent of [true, false]) {
    const segment = new ProbedSegment();
    for (let frame = 0; frame < MAX_FRAMES_PER_S - 1; frame++)
      segment.pace.recordUrgent(NIC, HOST, segment.now);
    segment.watch([{ ...TARGET, isUrgent }]);
    segment.run(100);
    assert.equal(segment.reachability.of(HOST).answer, isUrgent ? 'no' : 'unknown');
  }
});
