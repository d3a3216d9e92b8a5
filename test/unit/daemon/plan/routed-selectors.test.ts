import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FAILBACK_WAIT_MS, LABEL_CHANGE_DELAY_MS } from '../../../../src/election/ownership/failback.ts';
import { formatPrefix } from '../../../../src/lib/ip.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';
import { SETS } from '../../../../src/placement/facts/facts.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { service } from '../../ipam/fixtures.ts';
import { Cluster, DMZ, FAST, labelled, settled } from './routed-cluster.ts';

test('only selected nodes ever serve a routed VIP', () => {
  assert.deepEqual(new Cluster(DMZ, labelled('dmz', 'a', 'c')).run(20_000), ['ac']);
});

test('a label change adds the new path before it withdraws the old one', () => {
  const cluster = settled(DMZ, labelled('dmz', 'a'), 'a');
  cluster.relabel(labelled('dmz', 'b'));
  assert.deepEqual(cluster.run(LABEL_CHANGE_DELAY_MS), ['ab']);
  assert.ok(cluster.a.deadline >= cluster.now && cluster.a.deadline < cluster.now + 1_000);
  assert.deepEqual(cluster.run(2_000), ['ab', 'b']);
  assert.equal(cluster.a.deadline, NEVER);
});

test('the old node serves for as long as the new one lacks its label, its configuration or a BGP session', () => {
  const lagging = settled(DMZ, labelled('dmz', 'a'), 'a');
  lagging.relabel(labelled('dmz', 'b'), [lagging.a, lagging.c]);
  assert.deepEqual(lagging.run(60_000), ['a']);
  lagging.relabel(labelled('dmz', 'b'));
  assert.deepEqual(lagging.run(20_000), ['ab', 'b']);

  const reloading = settled(DMZ, labelled('dmz', 'a'), 'a');
  const other = { name: 'dmz', rules: { nodeSelector: ['!dmz'] } };
  reloading.a.pool = other;
  assert.deepEqual(reloading.run(60_000), ['a']);
  reloading.b.pool = other;
  assert.deepEqual(reloading.run(20_000), ['ab', 'b']);

  const faulty = settled(DMZ, labelled('dmz', 'a'), 'a');
  faulty.b.fault = 'down';
  faulty.relabel(labelled('dmz', 'b'));
  assert.deepEqual(faulty.run(60_000), ['ab']);
});

test('a VIP is withdrawn when no node matches, but not between two label commands', () => {
  const cluster = settled(DMZ, labelled('dmz', 'a'), 'a');
  cluster.relabel(labelled('dmz'));
  assert.deepEqual(cluster.run(LABEL_CHANGE_DELAY_MS - 1_000), ['a']);
  cluster.relabel(labelled('dmz', 'b'));
  assert.deepEqual(cluster.run(20_000), ['ab', 'b']);
  cluster.relabel(labelled('dmz'));
  assert.deepEqual(cluster.run(20_000), ['b', '']);
  const { placement, reason = '' } = cluster.b.plan?.addresses[0] ?? {};
  assert.equal(placement, 'nowhere');
  assert.match(reason, /^no host is eligible now: no node matches "dmz" \(node_selector of pool dmz\)/);
});

test('a drained host leaves without a delay, but only when another host confirms that it serves the VIP', () => {
  for (const labels of [labelled('dmz', 'b'), labelled('dmz', 'a', 'b')]) {
    const cluster = settled(DMZ, labelled('dmz', 'a'), 'a');
    cluster.relabel(labels, [cluster.a, cluster.c]);
    cluster.a.isDrained = true;
    assert.deepEqual(cluster.run(60_000), ['a']);
    const { isLeaving, reason = '' } = cluster.a.plan?.addresses[0] ?? {};
    assert.ok(isLeaving && reason.endsWith('it stays until an eligible host confirms that it serves it'));
    cluster.relabel(labels);
    assert.deepEqual(cluster.run(1_000), ['ab', 'b']);
  }
});

test('a selected host without a BGP peer takes the VIP, as another program may advertise it there', () => {
  const cluster = settled(DMZ, labelled('dmz', 'a'), 'a');
  cluster.b.fault = 'no-peer';
  cluster.relabel(labelled('dmz', 'b'));
  assert.deepEqual(cluster.run(20_000), ['ab', 'b']);
});

test('annotations of other Services do not displace the confirmation for a pool', () => {
  const cluster = new Cluster(DMZ, labelled('dmz', 'a'));
  cluster.others = Array.from({ length: SETS.servedServiceSelectors.max + 1 }, (_, index) =>
    service(`s${index}`, { annotations: { 'lbd.io/prefer-nodes': `l${index}` } }),
  );
  cluster.settle();
  const facts = gossiped(cluster.a.plan?.routeFacts ?? {});
  assert.deepEqual(
    [facts.servedPoolSelectors?.hashes.size, facts.servedServiceSelectors?.isPartial],
    [1, true],
  );
  cluster.b.pool = { name: 'dmz', rules: { nodeSelector: ['!other'] } };
  cluster.relabel(labelled('dmz', 'b'));
  assert.deepEqual(cluster.run(60_000), ['ab']);
});

test('other nodes serve a VIP that the preferred one will not add, although it serves others of the pool', () => {
  const cluster = new Cluster(FAST, labelled('fast', 'a'));
  cluster.others = [service('other')];
  cluster.a.isNeeded = true;
  assert.deepEqual(cluster.run(60_000), ['bc']);
});

test('a host that does not know the labels keeps what it has, and adds nothing', () => {
  for (const isRouted of [true, false]) {
    const cluster = Object.assign(new Cluster(DMZ, undefined), { isRouted, gossips: isRouted });
    cluster.b.isHeld = true;
    assert.deepEqual(cluster.run(60_000), ['b']);
  }
});

test('a host without gossip releases a layer 2 VIP when it loses the label', () => {
  const cluster = Object.assign(new Cluster(DMZ, labelled('dmz', 'a')), { isRouted: false, gossips: false });
  assert.equal(cluster.settle(), 'a');
  cluster.relabel(labelled('dmz'));
  assert.deepEqual(cluster.run(20_000), ['a', '']);
});

test('other nodes serve only while the preferred one is dead, drained, booting or without a BGP session', () => {
  for (const [fault, during] of [
    [{ isUp: false }, 'bc'],
    [{ isDrained: true }, 'bc'],
    [{ isBooting: true }, 'bc'],
    [{ fault: 'down' }, 'abc'],
    [{ fault: 'no-peer' }, 'abc'],
  ] as const) {
    const cluster = settled(FAST, labelled('fast', 'a'), 'a');
    Object.assign(cluster.a, fault);
    assert.equal(cluster.run(60_000).at(-1), during);
    Object.assign(cluster.a, { isUp: true, isDrained: false, isBooting: false, fault: undefined });
    assert.deepEqual(cluster.run('isDrained' in fault ? LABEL_CHANGE_DELAY_MS : FAILBACK_WAIT_MS), ['abc']);
    assert.deepEqual(cluster.run(2_000).at(-1), 'a');
  }
});

test('the other nodes keep advertising beside a preferred one that flaps', () => {
  const cluster = settled(FAST, labelled('fast', 'a'), 'a');
  const alone = Array.from({ length: 10 }, () => {
    cluster.a.isUp = false;
    cluster.run(2_000);
    cluster.a.isUp = true;
    return cluster.run(20_000).includes('a');
  });
  assert.deepEqual(alone, [true, ...Array.from({ length: 9 }, () => false)]);
});

test('lbctl rebalance skips the current failback delay, but not the next one', () => {
  const cluster = settled(FAST, labelled('fast', 'a'), 'a');
  for (let failure = 0; failure < 2; failure++) {
    cluster.a.isUp = false;
    cluster.run(2_000);
    cluster.a.isUp = true;
    assert.deepEqual(cluster.run(LABEL_CHANGE_DELAY_MS), ['abc']);
    for (const host of cluster.hosts) host.departures.skipFailbackDelays(instant(cluster.now));
    assert.equal(cluster.run(1_000).at(-1), 'a');
  }
});

test('a preferred host has not failed if no other host added the VIP in its place, as while all hosts start', () => {
  const cluster = settled(FAST, labelled('fast', 'a'), 'a');
  for (let round = 0; round < 3; round++) {
    for (const host of cluster.hosts) host.isUnsure = true;
    cluster.a.fault = 'down';
    assert.deepEqual(cluster.run(1_000), ['a']);
    cluster.a.fault = undefined;
    cluster.run(1_000);
    for (const host of cluster.hosts) host.isUnsure = false;
    assert.equal(cluster.settle(), 'a');
  }
  cluster.a.isUp = false;
  assert.equal(cluster.run(2_000).at(-1), 'bc');
  cluster.a.isUp = true;
  assert.deepEqual(cluster.run(FAILBACK_WAIT_MS + 1_000), ['abc', 'a']);
});

test('hosts that each prefer the other do not both withdraw', () => {
  const cluster = settled(FAST, labelled('fast', 'a'), 'a');
  cluster.relabel(labelled('fast', 'b'), [cluster.a]);
  assert.ok(cluster.run(120_000).every((serving) => serving.includes('a')));
});

test('without gossip, preference does not apply to routed VIPs, and selectors do', () => {
  const preferring = Object.assign(new Cluster(FAST, labelled('fast', 'a')), { gossips: false });
  assert.deepEqual(preferring.run(60_000), ['abc']);
  const selecting = Object.assign(new Cluster(DMZ, labelled('dmz', 'a')), { gossips: false });
  selecting.settle();
  selecting.relabel(labelled('dmz', 'b'));
  assert.deepEqual(selecting.run(20_000), ['ab', 'b']);
});

test('a host that lists no node selectors is assumed to serve', () => {
  const cluster = settled(DMZ, labelled('dmz', 'a'), 'a');
  cluster.b.pool = { name: 'dmz' };
  cluster.relabel(labelled('dmz', 'b'));
  assert.deepEqual(cluster.run(20_000), ['ab', 'b']);
  assert.equal(cluster.b.plan?.routeFacts?.servedPoolSelectors, undefined);
});

test('a Service that chooses nodes gets a host route under the aggregate of its pool', () => {
  const cluster = settled(DMZ, labelled('dmz', 'a'), 'a');
  const route = () => cluster.a.plan?.addresses.map((address) => formatPrefix(address.route));
  assert.deepEqual(route(), ['203.0.113.0/24']);
  cluster.service = service('web', { annotations: { 'lbd.io/node-selector': 'dmz' } });
  cluster.settle();
  assert.deepEqual(route(), ['203.0.113.9/32']);
});

test('a drain of a preferred host is no failure, also while another preferred host is down', () => {
  const cluster = new Cluster(FAST, labelled('fast', 'a', 'b'));
  cluster.b.isUp = false;
  assert.equal(cluster.settle(), 'a');
  for (let drain = 0; drain < 3; drain++) {
    cluster.a.isDrained = true;
    assert.equal(cluster.settle(), 'c');
    cluster.a.isDrained = false;
    assert.deepEqual(cluster.run(LABEL_CHANGE_DELAY_MS + 1_000), ['ac', 'a']);
  }
});
