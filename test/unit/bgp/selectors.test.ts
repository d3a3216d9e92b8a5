import assert from 'node:assert/strict';
import { test } from 'node:test';
import { unnumberedNics } from '../../../src/bgp/peers.ts';
import { type OwnLabels, ownLabels, poolsInAggregate, selectsNode } from '../../../src/bgp/selectors.ts';
import { prefixRange } from '../../../src/lib/ip.ts';
import { configOf, toPrefix } from '../../support/bgp/speaker-input.ts';

test('selectsNode() needs one entry to match, and distinguishes unknown labels from a host that is not a node', () => {
  const all = new Map([['h1', { rack: '7' }]]);
  assert.equal(selectsNode(['rack=8', 'rack=7'], ownLabels(all, 'h1')), true);
  assert.equal(selectsNode(['!edge'], ownLabels(all, 'h2')), false);
  assert.equal(selectsNode(['!edge'], ownLabels(undefined, 'h1')), undefined);
  assert.equal(selectsNode(undefined, ownLabels(undefined, 'h1')), true);
});

test('poolsInAggregate() finds every pool with addresses in an aggregate', () => {
  const pools = ['203.0.113.0/25', '203.0.113.128/28', '203.0.114.0/24', 'fd55::/64'].map((name) => ({
    name,
    ranges: [prefixRange(toPrefix(name))],
  }));
  assert.deepEqual(poolsInAggregate(toPrefix('203.0.113.0/24'), pools), [
    '203.0.113.0/25',
    '203.0.113.128/28',
  ]);
});

test('lbd sends router advertisements only for peers that select this node', () => {
  const config = configOf('asn = 64512\n[[peer]]\ninterface = "eth1"\nnode_selector = "edge"');
  const nics = (labels: OwnLabels) => [
    ...unnumberedNics(config, {
      name: 'h1',
      nics: ['eth1'],
      gateways: [],
      addresses: [],
      subnets: [],
      primaryIp: undefined,
      routers: new Map(),
      labels,
    }),
  ];
  assert.deepEqual([nics({ edge: '' }), nics({}), nics(undefined)], [['eth1'], [], []]);
});
