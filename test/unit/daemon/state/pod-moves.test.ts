import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type LocalPolicyVip,
  MAX_NOT_READY_MS,
  MAX_PENDING_NODES,
  MAX_PENDING_PER_NAMESPACE,
  MAX_PROBED_NODES,
  MAX_UNANSWERED_MS,
  OLD_NODE_OVERLAP_MS,
  OTHER_FAMILY_MS,
  PodMoves,
  PROBE_EVERY_MS,
  type ProbeResult,
} from '../../../../src/daemon/state/pod-moves.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';

const VIP: LocalPolicyVip = {
  ip: '10.0.0.200' as Ip,
  service: 'default/web' as ServiceKey,
  port: 30_000,
  isRouted: false,
  isRefusedBy: () => false,
};

/** One host. It plans only when the endpoints change or `PodMoves` asks for it. Each letter is a node. */
class Host {
  readonly moves: PodMoves;
  readonly probed = new Set<string>();
  nodes = '';
  isLastResort = false;
  readonly #vip: LocalPolicyVip;
  #endpoints = { ready: new Set<string>(), terminating: new Set<string>() };
  #now = instant(0);

  constructor(self: string, vip: Partial<LocalPolicyVip> = {}) {
    this.moves = new PodMoves(self);
    this.#vip = { ...VIP, ...vip };
  }

  endpoints(ready: Iterable<string>, terminating = ''): this {
    this.#endpoints = { ready: new Set(ready), terminating: new Set(terminating) };
    return this.plan();
  }

  plan(): this {
    const { nodes, isLastResort } = this.moves.usableNodes(this.#vip, this.#endpoints, this.#now);
    this.moves.forgetUnusedVips();
    this.nodes = [...nodes].sort().join('');
    this.isLastResort = isLastResort;
    return this;
  }

  pass(ms: number, result: ProbeResult): this {
    const until = instant(this.#now + ms);
    while (this.moves.deadline() <= until) {
      this.#now = this.moves.deadline();
      const { probes, hasChanged } = this.moves.advance(this.#now);
      for (const probe of probes) {
        this.probed.add(probe.node);
        this.moves.recordResult(probe, result, this.#now);
      }
      if (hasChanged) this.plan();
    }
    this.#now = until;
    return this;
  }
}

/** The pod moves from a to b. */
const moving = (self: string, vip?: Partial<LocalPolicyVip>) =>
  new Host(self, vip).endpoints('a').endpoints('ab').endpoints('b', 'a');

test('the old node keeps the VIP until kube-proxy on the new one is ready, and a moment longer', () => {
  const host = moving('a').pass(3_000, 'not-ready');
  assert.deepEqual([host.nodes, host.isLastResort], ['a', true]);
  assert.equal(host.pass(PROBE_EVERY_MS, 'ready').nodes, 'ab');
  assert.equal(host.pass(OLD_NODE_OVERLAP_MS, 'ready').nodes, 'b');
  assert.equal(host.moves.deadline(), NEVER);
});

const BECAME_LOCAL = { isOwned: true, hadMasqueradedUdp: () => true };

test('when a UDP Service becomes Local, its owner stays until kube-proxy beside the pod opens the port', () => {
  for (const reply of ['ready', 'not-ready'] as const) {
    const host = new Host('a', BECAME_LOCAL).endpoints('b').pass(1_000, 'closed').plan();
    assert.deepEqual([host.nodes, host.isLastResort], ['ab', false]);
    assert.equal(host.pass(PROBE_EVERY_MS, reply).nodes, 'b');
    assert.equal(host.moves.deadline(), NEVER);
  }
});

test('the owner of a Service that became Local does not wait long for a port that stays closed or blocked', () => {
  for (const result of ['closed', 'unanswered'] as const) {
    const host = new Host('a', BECAME_LOCAL).endpoints('b');
    assert.equal(host.pass(MAX_UNANSWERED_MS - 1, result).nodes, 'ab');
    assert.equal(host.pass(1, result).nodes, 'b');
  }
});

test('the VIP of a Service that became Local goes to the first node that has the new rules', () => {
  const host = new Host('a', BECAME_LOCAL).endpoints('bc');
  for (const probe of host.moves.advance(instant(0)).probes)
    host.moves.recordResult(probe, probe.node === 'c' ? 'ready' : 'closed', instant(0));
  assert.equal(host.pass(0, 'closed').nodes, 'c');
});

test('only an owner without a pod waits for the rules of the policy Local, so no failover does', () => {
  for (const host of [
    new Host('c', { ...BECAME_LOCAL, isOwned: false }),
    new Host('b', BECAME_LOCAL),
    new Host('a', { ...BECAME_LOCAL, hadMasqueradedUdp: () => false }),
  ]) {
    assert.equal(host.endpoints('b').nodes, 'b');
    assert.equal(host.moves.deadline(), NEVER);
  }
});

test('a host that forwards the ports of a shared VIP waits for the new kube-proxy, also for its own', () => {
  const third = moving('c', { isByPort: true }).pass(3_000, 'not-ready');
  assert.equal(third.nodes, 'a');
  assert.equal(third.pass(1_000, 'ready').nodes, 'b');
  const { moves } = moving('b', { isByPort: true });
  const endpoints = { ready: new Set('b'), terminating: new Set('a') };
  assert.deepEqual(
    moves.usableNodes({ ...VIP, isByPort: true }, endpoints, instant(0)).servingNodes,
    new Set('a'),
  );
});

test('the ports of a dual-stack Service also wait for the other IP family, while the old pod serves', () => {
  const waiting = () => moving('c', { isByPort: true, isDualStack: true }).pass(OTHER_FAMILY_MS - 1, 'ready');
  assert.equal(waiting().nodes, 'a');
  assert.equal(waiting().pass(1 + OLD_NODE_OVERLAP_MS, 'ready').nodes, 'b');
  assert.equal(waiting().endpoints('b').nodes, 'b');
});

test('the new node does not advertise a routed VIP before it forwards, but accepts a layer 2 VIP', () => {
  const routed = moving('b', { isRouted: true }).pass(1_000, 'not-ready');
  assert.equal(routed.nodes, 'a');
  assert.equal(routed.pass(PROBE_EVERY_MS, 'ready').nodes, 'ab');
  const layer2 = moving('b').pass(1_000, 'not-ready');
  assert.deepEqual([layer2.nodes, layer2.isLastResort], ['ab', false]);
  assert.equal(layer2.pass(PROBE_EVERY_MS + OLD_NODE_OVERLAP_MS, 'ready').nodes, 'b');
});

test('the wait has a limit, and a closed port needs none', () => {
  for (const [result, ms] of [
    ['not-ready', MAX_NOT_READY_MS],
    ['unanswered', MAX_UNANSWERED_MS],
  ] as const) {
    const host = moving('a');
    assert.equal(host.pass(ms - 1, result).nodes, 'a');
    assert.equal(host.pass(1 + OLD_NODE_OVERLAP_MS, result).nodes, 'b');
  }
  assert.equal(moving('a').pass(OLD_NODE_OVERLAP_MS, 'closed').nodes, 'b');
});

test('nothing waits when no other node could serve, or after a start of lbd', () => {
  assert.equal(moving('a').pass(500, 'not-ready').endpoints('b').nodes, 'b');
  const first = new Host('b', { isRouted: true }).endpoints('').endpoints('bc');
  assert.deepEqual([first.nodes, first.moves.deadline()], ['bc', NEVER]);
  assert.equal(new Host('a').endpoints('b', 'a').nodes, 'b');
});

test('a node with terminating endpoints leaves at once if another one has forwarded for a while', () => {
  assert.equal(new Host('a').endpoints('ab').endpoints('bc', 'a').nodes, 'b');
});

test('the old node serves for as long as the new one refuses the VIP for its health check', () => {
  let isRefused = true;
  const host = moving('a', { isRefusedBy: (node) => node === 'b' && isRefused });
  assert.equal(host.pass(2 * MAX_NOT_READY_MS, 'not-ready').nodes, 'ab');
  assert.equal(host.moves.isMoving, true);
  isRefused = false;
  assert.equal(host.plan().pass(OLD_NODE_OVERLAP_MS, 'ready').nodes, 'b');
  assert.equal(host.endpoints('b').moves.isMoving, false);
});

test('hosts without an endpoint send no probes, and among many nodes each probes only itself', () => {
  assert.deepEqual(moving('c').pass(1_000, 'ready').probed, new Set());
  const many = Array.from({ length: MAX_PROBED_NODES }, (_, index) => `n${index}`);
  const host = new Host('a').endpoints(many).endpoints([...many, 'a', 'b']);
  assert.deepEqual(host.pass(1_000, 'ready').probed, new Set('a'));
});

test('probes of new nodes are limited in total and per namespace, and end with their Service', () => {
  const moves = new PodMoves('a');
  const now = instant(0);
  const probesAfter = (namespace: string): number => {
    for (let index = 0; index < MAX_PENDING_NODES; index++)
      for (const ready of ['a', 'ab']) {
        const vip = { ...VIP, service: `${namespace}/web${index}` as ServiceKey };
        moves.usableNodes(vip, { ready: new Set(ready), terminating: new Set() }, now);
      }
    return moves.advance(now).probes.length;
  };
  const rest = MAX_PENDING_NODES - MAX_PENDING_PER_NAMESPACE;
  assert.deepEqual(['one', 'two', 'three'].map(probesAfter), [MAX_PENDING_PER_NAMESPACE, rest, 0]);
  moves.forgetUnusedVips();
  moves.forgetUnusedVips();
  assert.equal(moves.deadline(), NEVER);
});
