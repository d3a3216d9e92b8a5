import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BOOT_GRACE_MS, NODE_GRACE_MS, NodeStates } from '../../../../src/features/dead-nodes/node-states.ts';
import type { SuspectNode } from '../../../../src/features/dead-nodes/suspect-nodes.ts';
import { MAX_VM_FREEZE_MS, type PathState, UNKNOWN } from '../../../../src/iface/probing/path-check.ts';
import type { NodeName } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';

const NAME = 'worker' as NodeName;
const NODE = { ready: true, isOutOfService: false, bootId: 'first', internalIps: [] };
const YES: PathState = { ...UNKNOWN, answer: 'yes' };
const no = (ms: number): PathState => ({ answer: 'no', silentMs: ms, unansweredMs: ms });
const unwitnessed = (ms: number): PathState => ({ ...UNKNOWN, unansweredMs: ms });

/** Returns a function that applies what is known about the node, and returns how far lbd may go. */
function observing(resetEarly = false) {
  const states = new NodeStates();
  return (paths: readonly PathState[], facts: Partial<SuspectNode> = {}, atMs = 0) => {
    const stations = paths.map((_, index) => ({ ip: String(index) as Ip }));
    const missed = new Map([[NAME, { stations, isBooting: false, node: NODE, ...facts }]]);
    states.update(missed, (ip) => paths[Number(ip)] ?? UNKNOWN, resetEarly, instant(atMs));
    return states.deletionLevelOf(NAME);
  };
}

test('silence alone never resets a connection, unless reset_early is set', () => {
  for (const [resetEarly, last] of [
    [false, 'udp'],
    [true, 'all'],
  ] as const) {
    const observe = observing(resetEarly);
    assert.deepEqual(
      [UNKNOWN, no(60), no(MAX_VM_FREEZE_MS - 1), no(MAX_VM_FREEZE_MS), no(600_000)].map((path) =>
        observe([path]),
      ),
      [undefined, 'unanswered', 'unanswered', last, last],
    );
  }
});

for (const [name, facts] of Object.entries<Partial<SuspectNode>>({
  'is not ready': { node: { ...NODE, ready: false } },
  'is out of service': { node: { ...NODE, isOutOfService: true } },
  'is deleted': { node: undefined },
}))
  test(`connections are reset when the Node of a silent node ${name}, but only after the grace period if it was so before`, () => {
    const observe = observing();
    observe([no(60)]);
    assert.equal(observe([no(300)], facts), 'unanswered');
    assert.equal(observe([no(MAX_VM_FREEZE_MS)], facts), 'all');
    const unready = observing();
    assert.equal(unready([no(NODE_GRACE_MS - 1)], facts), 'udp');
    assert.equal(unready([unwitnessed(NODE_GRACE_MS), no(5_000)], facts), 'udp');
    assert.equal(unready([no(NODE_GRACE_MS)], facts), 'all');
  });

test('connections are reset when the node has rebooted, but not if it was still booting when it fell silent', () => {
  for (const facts of [{ isBooting: true }, { node: { ...NODE, bootId: 'second' } }]) {
    const [rebooted, same] = [observing(), observing()];
    rebooted([no(5_000)]);
    assert.equal(rebooted([YES]), 'udp');
    assert.equal(rebooted([YES], facts), 'all');
    same([no(5_000)], facts);
    assert.equal(same([YES], facts), 'udp');
  }
});

test('a node is dead only if it replies on no path, and a third machine replies on one', () => {
  const table = [
    [[no(5_000), YES], undefined],
    [[no(5_000), UNKNOWN], undefined],
    [[unwitnessed(5_000), unwitnessed(5_000)], undefined],
    [[no(5_000), unwitnessed(5_000)], 'udp'],
    [[no(5_000), no(60)], 'unanswered'],
  ] as const;
  for (const [paths, sweep] of table) assert.equal(observing()(paths), sweep, JSON.stringify(paths));
});

test('a node whose kernel replies again stays dead for a minute, unless it was only briefly silent', () => {
  const [long, short] = [observing(), observing()];
  long([no(5_000)]);
  assert.deepEqual(
    [1_000, BOOT_GRACE_MS + 999, BOOT_GRACE_MS + 1_000].map((atMs) => long([YES], {}, atMs)),
    ['udp', 'udp', undefined],
  );
  short([no(60)]);
  assert.equal(short([YES]), undefined);
});

test('a node is no longer dead once its negative probe result has expired', () => {
  const observe = observing();
  observe([no(5_000)]);
  assert.equal(observe([unwitnessed(10_000)]), undefined);
});
