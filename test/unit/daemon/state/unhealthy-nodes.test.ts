import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  MAX_REMEMBERED_NODES,
  type NodeView,
  type SavedNode,
  UNHEALTHY_AFTER_MS,
  UnhealthyNodes,
} from '../../../../src/daemon/state/unhealthy-nodes.ts';
import type { Node, NodeName } from '../../../../src/kube/types.ts';
import { after, type Instant, instant, NEVER } from '../../../../src/lib/time.ts';
import { nodeFaultSubjects, reportedNodeFault } from '../../../../src/placement/facts/node-faults.ts';
import { gossiped } from '../../../support/gossip-meta.ts';

const HOSTS = ['h1', 'h2', 'h3', 'h4'];

/** The Nodes h1 to h4 as the API server lists them, with a clock that the test moves. */
class Bench {
  now: Instant = instant(0);
  readonly nodes = new Map(HOSTS.map((name) => node(name)));
  readonly yielding: UnhealthyNodes;
  view: Partial<NodeView> = {};

  constructor(restored: readonly SavedNode[] = []) {
    this.yielding = new UnhealthyNodes(restored, this.now);
  }

  /** Moves the clock and looks at the Nodes. Returns the Nodes that yield, and why. */
  look(ms = 0): Readonly<Record<string, string>> {
    this.now = after(this.now, ms);
    const usual = {
      nodes: this.nodes,
      hostNodeNames: new Set(HOSTS),
      syncedSince: instant(0),
      excludeNotReady: true,
    };
    this.yielding.update({ ...usual, ...this.view }, this.now);
    return Object.fromEntries(this.yielding.confirmed());
  }

  delete(...names: readonly string[]): void {
    for (const name of names) this.nodes.delete(name as NodeName);
  }

  set(name: string, more: Partial<Node>): void {
    this.nodes.set(...node(name, more));
  }
}

function node(name: string, more: Partial<Node> = {}): [NodeName, Node] {
  const usual = {
    isExcluded: false,
    internalIps: [],
    externalIps: [],
    ready: true,
    networkUnavailable: false,
  };
  return [name as NodeName, { name: name as NodeName, ...usual, isOutOfService: false, ...more }];
}

const WAS_DELETED = { h1: 'was deleted' };

test('a Node is unhealthy once it has been missing from the API server for 30 s, until it is back', () => {
  const bench = new Bench();
  bench.look();
  assert.equal(bench.yielding.deadline(), NEVER);
  bench.delete('h1');
  bench.look();
  assert.equal(bench.yielding.deadline(), UNHEALTHY_AFTER_MS);
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS - 1), {});
  assert.deepEqual(bench.look(1), WAS_DELETED);
  assert.equal(bench.yielding.deadline(), NEVER);
  bench.set('h1', {});
  assert.deepEqual(bench.look(), {});
});

test('a recreated Node without its labels stays unhealthy, but does not become so', () => {
  for (const [deletedMs, expected] of [
    [UNHEALTHY_AFTER_MS, WAS_DELETED],
    [UNHEALTHY_AFTER_MS - 1, {}],
  ] as const) {
    const bench = new Bench();
    bench.look();
    bench.delete('h1');
    bench.look();
    bench.look(deletedMs);
    bench.set('h1', {});
    bench.view = { nodesAwaitingLabels: new Set(['h1']) };
    assert.deepEqual(bench.look(1_000), expected);
    bench.view = {};
    assert.deepEqual(bench.look(), {});
  }
});

test('a Node that comes back and is deleted again is unhealthy only after another 30 s', () => {
  const bench = new Bench();
  bench.look();
  bench.delete('h1');
  bench.look();
  bench.set('h1', {});
  bench.look(UNHEALTHY_AFTER_MS - 1);
  bench.delete('h1');
  assert.deepEqual(bench.look(1), {});
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS), WAS_DELETED);
});

test('nothing changes while the API server is unreachable, and the 30 s start again afterwards', () => {
  const bench = new Bench();
  bench.look();
  bench.delete('h1');
  bench.look();
  bench.view = { syncedSince: undefined };
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS), {});
  assert.equal(bench.yielding.deadline(), 2 * UNHEALTHY_AFTER_MS);
  // The API server has been back for a while when lbd looks at the Nodes again.
  bench.view = { syncedSince: instant(UNHEALTHY_AFTER_MS + 10_000) };
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS), {});
  assert.deepEqual(bench.look(9_999), {});
  assert.deepEqual(bench.look(1), WAS_DELETED);
  bench.view = { syncedSince: undefined, nodes: new Map() };
  assert.deepEqual(bench.look(10 * UNHEALTHY_AFTER_MS), WAS_DELETED);
});

test('a Node that never existed is not unhealthy', () => {
  const bench = new Bench();
  bench.view = { hostNodeNames: new Set([...HOSTS, 'edge']) };
  bench.look();
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS), {});
  assert.deepEqual([bench.yielding.hasSeen('edge'), bench.yielding.hasSeen('h1')], [false, true]);
});

test('the Nodes that existed, and those that were deleted, are remembered over a restart', () => {
  const bench = new Bench();
  bench.look();
  const { revision } = bench.yielding;
  bench.delete('h1');
  bench.look();
  assert.equal(bench.yielding.revision, revision, 'nothing new to write');
  const there = new Bench(bench.yielding.remembered());
  there.delete('h1');
  assert.deepEqual(there.look(), {});
  const before = there.yielding.revision;
  assert.deepEqual(there.look(UNHEALTHY_AFTER_MS), WAS_DELETED);
  assert.notEqual(there.yielding.revision, before);
  const deleted = new Bench(there.yielding.remembered());
  assert.deepEqual(
    Object.fromEntries(deleted.yielding.confirmed()),
    WAS_DELETED,
    'before the API server answers',
  );
  assert.deepEqual(deleted.look(), {}, 'it is there again');
});

test('a Node that is not ready or out of service is unhealthy when exclude_not_ready is on, up to half of the Nodes', () => {
  const bench = new Bench();
  bench.set('h1', { ready: false });
  bench.set('h2', { isOutOfService: true });
  bench.view = { excludeNotReady: false };
  bench.look();
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS), {});
  bench.view = {};
  bench.look();
  const both = { h1: 'is not ready', h2: 'is tainted node.kubernetes.io/out-of-service' };
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS), both);
  bench.set('h3', { ready: false });
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS), { ...both }, 'h3 is new');
});

test('no Node is unhealthy while more than half of them are not ready, nor for 30 s after that', () => {
  const bench = new Bench();
  bench.look();
  for (const name of HOSTS) {
    bench.set(name, { ready: false });
    assert.deepEqual(bench.look(5_000), {});
  }
  assert.deepEqual(bench.look(10 * UNHEALTHY_AFTER_MS), {});
  bench.set('h1', {});
  bench.set('h2', {});
  assert.deepEqual(bench.look(), {});
  assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS - 1), {});
  assert.deepEqual(Object.keys(bench.look(1)), ['h3', 'h4']);
});

test('a full record forgets deleted Nodes without a host first', () => {
  const old = Array.from({ length: MAX_REMEMBERED_NODES }, (_, index) => ({
    name: `old-${index}`,
    isDeleted: true,
  }));
  const bench = new Bench([{ name: 'h1', isDeleted: true }, ...old]);
  bench.look();
  assert.equal(bench.yielding.remembered().length, MAX_REMEMBERED_NODES);
  assert.ok(HOSTS.every((name) => bench.yielding.hasSeen(name)));
  assert.ok(!bench.yielding.hasSeen('old-0'));
});

test('Nodes that are deleted one after another are confirmed together, so that the last does not acquire all VIPs', () => {
  const bench = new Bench();
  bench.look();
  for (const name of HOSTS) {
    bench.delete(name);
    assert.deepEqual(bench.look(UNHEALTHY_AFTER_MS - 1_000), {}, name);
  }
  assert.deepEqual(Object.keys(bench.look(UNHEALTHY_AFTER_MS)), HOSTS);
});

test('a Node that is not ready stays unhealthy across a restart, until it is ready or `exclude_not_ready` is off', () => {
  const bench = new Bench();
  bench.set('h1', { ready: false });
  bench.look();
  const { revision } = bench.yielding;
  const before = bench.look(UNHEALTHY_AFTER_MS);
  assert.deepEqual(Object.keys(before), ['h1']);
  assert.notEqual(bench.yielding.revision, revision);
  const afterRestart = (view: Partial<NodeView>) =>
    Object.assign(new Bench(bench.yielding.remembered()), { view }).look();
  assert.deepEqual(afterRestart({ nodes: bench.nodes }), before);
  assert.deepEqual(afterRestart({ syncedSince: undefined }), before);
  assert.deepEqual(afterRestart({ syncedSince: undefined, excludeNotReady: false }), {});
  assert.deepEqual(afterRestart({}), {});
});

test('a host without the API server adopts the fault that the allocator gossips for its Node, until it sees the Nodes again', () => {
  const [allocator, stale] = [new Bench(), new Bench()];
  for (const bench of [allocator, stale]) bench.look();
  allocator.set('h2', { ready: false });
  allocator.look();
  const expected = allocator.look(UNHEALTHY_AFTER_MS);
  assert.deepEqual(Object.keys(expected), ['h2']);
  const facts = gossiped({
    nodeFaults: nodeFaultSubjects(allocator.yielding.confirmed(), [{ node: 'h2', isUsable: true }]),
  });
  const own = { node: 'h2', reportedFault: () => reportedNodeFault('h2', [{ facts }]) };
  stale.view = { syncedSince: undefined, own };
  assert.deepEqual(stale.look(), expected);
  stale.view = { syncedSince: undefined };
  assert.deepEqual(stale.look(), expected, 'while the allocator restarts');
  stale.view = { own };
  assert.deepEqual(stale.look(), {});
});
