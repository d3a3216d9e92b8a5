import assert from 'node:assert/strict';
import { test } from 'node:test';
import { missingNodeProblem, ownNodeProblem } from '../../../../../src/daemon/state/hosts/own-node.ts';
import type { Node, NodeName } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';

test('missingNodeProblem() names the Node that is most likely meant', () => {
  const own = new Set(['192.0.2.1' as Ip]);
  const node = (name: string, ...ips: readonly string[]) => {
    return { name: name as NodeName, internalIps: ips as readonly Ip[] };
  };
  const cases: readonly (readonly [string, readonly ReturnType<typeof node>[], string | undefined])[] = [
    ['h1.example.com', [node('h2', '192.0.2.2'), node('h1', '192.0.2.1')], 'h1'],
    ['h1', [node('h1.example.com')], 'h1.example.com'],
    ['web', [node('web1'), node('ip-192-0-2-1', '192.0.2.1')], 'ip-192-0-2-1'],
    ['edge-one', [node('edge-onw')], 'edge-onw'],
    ['edge-1', [node('edge-2', '192.0.2.2')], undefined],
    ['edge-1', [], undefined],
  ];
  for (const [name, nodes, near] of cases) {
    const { text } = missingNodeProblem(name, nodes, own);
    assert.match(text, new RegExp(`^the cluster has no Node "${name}", so this host serves no Service`));
    assert.match(text, /set host\.node to the name of its Node$/i);
    assert.equal(/did you mean "(.*)"/.exec(text)?.[1], near, name);
  }
});

test('ownNodeProblem() reports a missing or failed Node once the Nodes are known', () => {
  const node = {
    isExcluded: false,
    internalIps: [],
    externalIps: [],
    ready: true,
    networkUnavailable: false,
  };
  const others = new Map<NodeName, Node>(
    ['h1', 'h2'].map((name) => [
      name as NodeName,
      { ...node, name: name as NodeName, isOutOfService: false },
    ]),
  );
  const problem = (facts: Partial<Parameters<typeof ownNodeProblem>[0]>) =>
    ownNodeProblem({
      name: 'h3',
      nodes: others,
      hadNode: false,
      unhealthyReason: undefined,
      ownIps: new Set(),
      ...facts,
    })?.text;
  const leaves = 'meanwhile this host leaves its VIPs to hosts with a healthy Node';
  assert.match(problem({}) ?? '', /^the cluster has no Node "h3", .*host\.node to the name of its Node$/);
  assert.match(
    problem({ hadNode: true, unhealthyReason: 'was deleted' }) ?? '',
    new RegExp(`^the Node h3 was deleted: restart kubelet .*; ${leaves}$`),
  );
  assert.equal(
    problem({ name: 'h1', unhealthyReason: 'is not ready' }),
    `the Node h1 is not ready; ${leaves}`,
  );
  assert.equal(problem({ name: 'h1' }), undefined);
  assert.equal(problem({ nodes: undefined }), undefined);
  assert.equal(problem({ nodes: new Map() }), undefined);
  assert.match(problem({ nodes: new Map(), hadNode: true }) ?? '', /h3 was deleted/);
});
