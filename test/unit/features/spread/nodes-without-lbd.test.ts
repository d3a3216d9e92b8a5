import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName, MemberState } from '../../../../src/election/types.ts';
import { type NodeInputs, nodesWithoutLbd } from '../../../../src/features/spread/nodes-without-lbd.ts';
import type { Node, NodeName } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { NO_NODE_RULES, nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import { buildElection } from '../../builders/election.ts';
import { metaOf } from '../../election/ownership-cluster.ts';

const NAMES = ['n1', 'n2', 'n3', 'n4', 'n5'] as const;
const ADDRESSES = NAMES.map((name, index) => ({ name, ip: `10.0.0.${index + 1}` as Ip }));

function found(facts: Partial<NodeInputs>): string {
  const rules = NO_NODE_RULES;
  const nodes = nodesWithoutLbd({ addresses: ADDRESSES, nodes: undefined, members: [], rules, ...facts });
  return nodes
    .map(({ name, isExcluded, isLastResort }) =>
      isExcluded ? `${name}:excluded` : isLastResort ? `${name}:last` : name,
    )
    .join(' ');
}

function nodesWith(states: Readonly<Record<string, Partial<Node>>>): ReadonlyMap<NodeName, Node> {
  const well = { ready: true, isOutOfService: false };
  return new Map(
    Object.entries(states).map(([name, state]) => [name as NodeName, { ...well, ...state } as Node]),
  );
}

test('lbd runs on a node when a member names it, has its name or has its address', () => {
  const named = { name: 'a' as MemberName, meta: metaOf(100, { node: 'n1' }) };
  const ofSameName = { name: 'n2' as MemberName, meta: metaOf(101) };
  const atAddress = { name: 'c' as MemberName, meta: metaOf(2) };
  const all = [named, ofSameName, atAddress];
  const inState = (state: MemberState) =>
    found({ members: buildElection({ members: all.map((member) => ({ ...member, state })) }).peers.others });
  assert.equal(inState('alive'), 'n4 n5');
  assert.equal(inState('suspect'), 'n4 n5');
  for (const state of ['left', 'dead'] as const)
    assert.equal(inState(state), 'n1:last n2:last n3:last n4 n5');
});

test('a node without lbd gets nothing while it is excluded, out of service or deleted, and is a last resort while it has a low priority', () => {
  const rules = nodeRulesOf({ isExcluded: ['n1'], faults: new Map([['n2', 'has a label']]) });
  const nodes = nodesWith({ n1: {}, n2: {}, n3: { isOutOfService: true }, n4: {} });
  assert.equal(found({ rules, nodes }), 'n1:excluded n2:last n3:excluded n4');
  assert.equal(found({}), 'n1 n2 n3 n4 n5', 'without the API server');
});

test('a node without lbd that is not ready keeps its share', () => {
  assert.equal(found({ nodes: nodesWith({ n1: { ready: false }, n2: {}, n3: {} }) }), 'n1 n2 n3');
});
