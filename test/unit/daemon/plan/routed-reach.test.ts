import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RuleInput } from '../../../../src/bgp/rules.ts';
import type { SelectorPool } from '../../../../src/daemon/plan/node-choices.ts';
import { DELETED } from '../../../../src/daemon/state/unhealthy-nodes.ts';
import type { PeerReach } from '../../../../src/placement/types.ts';
import { service } from '../../ipam/fixtures.ts';
import { Cluster, FAST, labelled } from './routed-cluster.ts';

/** Hosts leave routed VIPs only to hosts that advertise them. */

type Reach = ((subject: RuleInput) => PeerReach) | undefined;

const ALL: Reach = () => ({ peers: 'all', isUp: true });
const SOME: Reach = () => ({ peers: 'some', isUp: true });
const NONE: Reach = () => ({ peers: 'none', isUp: true });
const DOWN: Reach = () => ({ peers: 'all', isUp: false });
const RELEASED: Reach = undefined;
const PLAIN: SelectorPool = { name: 'plain' };

/** With `FAST`, a is the preferred node. */
function clusterOf(reaches: readonly Reach[], pool = PLAIN): Cluster {
  const cluster = new Cluster(pool, labelled('fast', 'a'));
  for (const [index, host] of cluster.hosts.entries()) host.reach = reaches[index];
  cluster.settle();
  return cluster;
}

const plannedOn = ({ plan }: Cluster['a']) => plan?.addresses[0] ?? assert.fail();

const RELUCTANCES: Record<string, (cluster: Cluster) => unknown> = {
  drained: ({ a }) => Object.assign(a, { isDrained: true }),
  booting: ({ a }) => Object.assign(a, { isBooting: true }),
  yielding: (cluster) => Object.assign(cluster, { yielding: new Map([['a', DELETED]]) }),
};

for (const [name, makeReluctant] of Object.entries(RELUCTANCES)) {
  test(`a ${name} host leaves a VIP only to a host that reaches as many peers`, () => {
    for (const [reaches, serving] of [
      [[ALL, NONE, NONE], 'abc'],
      [[ALL, DOWN, NONE], 'abc'],
      [[ALL, SOME, SOME], 'abc'],
      [[ALL, ALL, NONE], 'bc'],
      // Racks with peers of their own, routing daemons, and a rolling upgrade.
      [[SOME, SOME, SOME], 'bc'],
      [[NONE, NONE, NONE], 'bc'],
      [[ALL, RELEASED, NONE], 'bc'],
      // Its own sessions are about to come up.
      [[DOWN, NONE, NONE], 'abc'],
    ] as const) {
      const cluster = clusterOf(reaches);
      makeReluctant(cluster);
      assert.deepEqual(cluster.run(20_000), [serving], reaches.map((each) => each?.name).join());
    }
  });
}

test('a drain is finished if no other host could advertise, and not while sessions or lbd are down there', () => {
  const isLeaving = (other: Reach, isAbsent = false) => {
    const cluster = clusterOf([ALL, other, NONE]);
    cluster.b.isAbsent = isAbsent;
    cluster.a.isDrained = true;
    assert.deepEqual(cluster.run(20_000), ['abc']);
    return plannedOn(cluster.a).isLeaving === true;
  };
  assert.deepEqual([isLeaving(NONE), isLeaving(DOWN), isLeaving(ALL, true)], [false, true, true]);
});

test('a drained host keeps only the VIPs that the rules of the others withhold', () => {
  const exposed: Reach = ({ labels }) => ({ peers: labels?.[0]?.['edge'] ? 'none' : 'all', isUp: true });
  const cluster = clusterOf([ALL, exposed, exposed]);
  cluster.rules = [{ serviceSelector: ['edge'] }];
  cluster.others = Array.from({ length: 100 }, (_, at) => ({
    ...service(`s${at}`),
    labels: { edge: 'yes' },
  }));
  cluster.settle();
  cluster.a.isDrained = true;
  assert.equal(cluster.settle(), 'bc');
  assert.equal(cluster.a.plan?.addresses.filter(({ placement }) => placement === 'here').length, 100);
});

test('a drained host keeps a VIP that the only other host with a peer will not add', () => {
  const cluster = clusterOf([ALL, ALL, NONE]);
  cluster.others = [service('other')];
  Object.assign(cluster.b, { isNeeded: true, isHeld: false });
  cluster.settle();
  cluster.a.isDrained = true;
  assert.equal(cluster.settle(), 'ac');
  assert.equal(cluster.a.plan?.addresses[1]?.placement, 'elsewhere');
});

test('standbys advertise unless the preferred node does', () => {
  for (const [preferred, serving] of [
    [ALL, 'a'],
    [RELEASED, 'a'],
    [SOME, 'abc'],
    [NONE, 'abc'],
    [DOWN, 'abc'],
  ] as const)
    assert.equal(clusterOf([preferred, ALL, ALL], FAST).settle(), serving);
});

test('a VIP counts as unreachable when only hosts without a peer serve it, unless no host has one', () => {
  const cluster = clusterOf([ALL, NONE, NONE]);
  assert.equal(plannedOn(cluster.c).outage, undefined);
  cluster.a.isUp = false;
  cluster.settle();
  assert.match(plannedOn(cluster.c).outage ?? '', /b: it advertises the route to no BGP peer; c: /);
  assert.equal(plannedOn(clusterOf([NONE, NONE, NONE]).c).outage, undefined);
});

test('no standby and no drained host steps in for an absent host, or for one that has just started', () => {
  const drained = clusterOf([ALL, ALL, ALL]);
  drained.b.isDrained = drained.c.isDrained = true;
  for (const cluster of [clusterOf([ALL, ALL, ALL], FAST), drained]) {
    assert.equal(cluster.settle(), 'a');
    cluster.a.isAbsent = true;
    assert.deepEqual(cluster.run(5_000), ['a']);
    Object.assign(cluster.a, { isAbsent: false, isUnsure: true });
    assert.deepEqual(cluster.run(5_000), ['a']);
  }
});

test('a preferred node confirms its VIP as soon as its session is up, before the next poll for faults', () => {
  const cluster = clusterOf([ALL, ALL, ALL], FAST);
  cluster.a.fault = 'down';
  assert.deepEqual(cluster.run(1_000), ['a']);
});

test('hosts that cannot read the labels neither start to advertise nor make others start', () => {
  for (const unlabelled of ['a', 'b'] as const) {
    const cluster = clusterOf([ALL, ALL, ALL], FAST);
    cluster[unlabelled].labels = undefined;
    assert.deepEqual(cluster.run(60_000), ['a']);
    cluster.a.isUp = false;
    assert.equal(cluster.settle(), 'bc');
  }
});

test('deleting the last Node does not make an unhealthy host advertise until it is needed', () => {
  const cluster = clusterOf([ALL, ALL, ALL]);
  cluster.yielding = new Map(['b', 'c'].map((node) => [node, DELETED]));
  assert.equal(cluster.settle(), 'a');
  cluster.yielding = new Map(['a', 'b', 'c'].map((node) => [node, DELETED]));
  assert.deepEqual(cluster.run(60_000), ['a']);
  cluster.a.isUp = false;
  assert.match(cluster.settle() ?? '', /^(b|c|bc)$/);
});
