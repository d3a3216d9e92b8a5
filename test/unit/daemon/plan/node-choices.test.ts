import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeChoice } from '../../../../src/daemon/plan/node-choices.ts';
import { ignoredAnnotationsWarning } from '../../../../src/ipam/requests.ts';
import { MAX_REQUIREMENTS } from '../../../../src/lib/annotation-parsers.ts';
import type { Labels } from '../../../../src/lib/label-selector.ts';
import { excludingSelector, preferenceRank } from '../../../../src/placement/node-choice.ts';
import type { NodeChoice } from '../../../../src/placement/types.ts';
import { service } from '../../ipam/fixtures.ts';

const DMZ = { name: 'dmz', rules: { nodeSelector: ['zone=dmz'], preferNodes: ['nic=fast', 'nic'] } };
const NODES: Readonly<Record<string, Labels | undefined>> = {
  fast: { zone: 'dmz', nic: 'fast', rack: '1' },
  slow: { zone: 'dmz', nic: 'slow', rack: '2' },
  plain: { zone: 'dmz', rack: '2' },
  inside: { zone: 'lan', nic: 'fast', rack: '2' },
  'not a node': undefined,
};

/** The allowed nodes, each with its preference rank. */
function ranks(choice: NodeChoice | undefined): Readonly<Record<string, number>> {
  const allowed = Object.entries(NODES).filter(
    ([, labels]) => excludingSelector(choice, labels) === undefined,
  );
  return Object.fromEntries(allowed.map(([name, labels]) => [name, preferenceRank(choice, labels)]));
}

const selecting = (selector: string, namespace = 'default') =>
  service('web', { namespace, annotations: { 'lbd.io/node-selector': selector } });
const preferring = (selectors: string, namespace = 'default') =>
  service('web', { namespace, annotations: { 'lbd.io/prefer-nodes': selectors } });

test('without selectors there is no choice, and every host is allowed', () => {
  assert.equal(nodeChoice({ name: 'lan' }, [service('web'), selecting(' ')]), undefined);
  assert.deepEqual(Object.keys(ranks(undefined)), Object.keys(NODES));
});

test('a pool allows the nodes that match one entry of node_selector, and ranks them by prefer_nodes', () => {
  assert.deepEqual(ranks(nodeChoice(DMZ)), { fast: 0, slow: 1, plain: 2 });
  const either = { name: 'p', rules: { nodeSelector: ['rack=1', 'zone=lan'] } };
  assert.deepEqual(ranks(nodeChoice(either)), { fast: 0, inside: 0 });
});

test('a host that is not a node matches no selector, not even a negative one', () => {
  const required = nodeChoice({ name: 'p', rules: { nodeSelector: ['!nic'] } });
  assert.deepEqual(ranks(required), { plain: 0 });
  const preferred = ranks(nodeChoice({ name: 'p', rules: { preferNodes: ['!nic'] } }));
  assert.deepEqual([preferred['plain'], preferred['not a node']], [0, 1]);
});

test('a Service narrows the nodes of its pool, and never widens them', () => {
  assert.deepEqual(ranks(nodeChoice(DMZ, [selecting('rack=2')])), { slow: 1, plain: 2 });
  assert.deepEqual(ranks(nodeChoice(DMZ, [selecting('zone=lan')])), {});
  assert.deepEqual(Object.keys(ranks(nodeChoice(DMZ, [preferring('zone=lan')]))), ['fast', 'slow', 'plain']);
  assert.deepEqual(ranks(nodeChoice(undefined, [selecting('zone=lan')])), { inside: 0 });
});

test("a Service's preferences come before those of its pool", () => {
  assert.deepEqual(ranks(nodeChoice(DMZ, [preferring('!nic ; nic=slow;')])), { plain: 0, slow: 1, fast: 2 });
});

test('of Services that share a VIP, only those in the namespace that had it first choose nodes', () => {
  const oldest = service('oldest', { createdAt: -1 });
  assert.deepEqual(ranks(nodeChoice(DMZ, [oldest, selecting('rack=2'), selecting('nic')])), { slow: 1 });
  const foreign = [selecting('rack=9', 'other'), preferring('!nic', 'other')];
  assert.equal(nodeChoice(DMZ, [oldest, ...foreign])?.key, nodeChoice(DMZ)?.key);
  assert.equal(
    ranks(nodeChoice(DMZ, [{ ...preferring('!nic'), createdAt: -1 }, preferring('nic=slow')]))['plain'],
    0,
  );
});

test('an invalid annotation is ignored with a warning, and the selectors of the pool stay', () => {
  const labels = (count: number) => Array.from({ length: count }, (_, index) => `!l${index}`);
  assert.equal(ignoredAnnotationsWarning(selecting(labels(MAX_REQUIREMENTS).join())), undefined);
  for (const [invalid, expected] of [
    [
      selecting('rack: 2'),
      /^lbd.io\/node-selector: expected a label selector such as "rack=2", got "rack: 2"; lbd/,
    ],
    [selecting('rack=2;nic=fast'), /such as "rack=2,nic=fast"/],
    [selecting('{"rack": 2}'), /expected labels as for "kubectl get -l"/],
    [selecting(labels(MAX_REQUIREMENTS + 1).join()), /expected at most 16 labels/],
    [selecting(`rack in (${'2,'.repeat(500)}2)`), /expected at most 1000 characters/],
    [preferring(labels(MAX_REQUIREMENTS + 1).join(';')), /^lbd.io\/prefer-nodes: expected at most 16 labels/],
  ] as const) {
    assert.match(ignoredAnnotationsWarning(invalid)?.reason ?? '', expected);
    assert.equal(nodeChoice(DMZ, [invalid])?.key, nodeChoice(DMZ)?.key);
  }
});
