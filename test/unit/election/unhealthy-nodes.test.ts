import assert from 'node:assert/strict';
import { test } from 'node:test';
import { explainAddress, viewAddress } from '../../../src/election/explain.ts';
import { nodeRulesOf } from '../../../src/placement/node-rules.ts';
import { address, Cluster, type Host, SETTINGS, SUBNET, wantedOf } from './ownership-cluster.ts';

/** Hosts whose Node was deleted or is not ready: they own only addresses that no other host may have. */

const IPS = Array.from({ length: 30 }, (_, index) => address(index));
/** Longer than any hand-over or failover here. */
const LONG_MS = 10_000;

function started(hosts = 3): Cluster {
  const cluster = new Cluster({ hosts });
  cluster.want(wantedOf(IPS));
  cluster.run(SETTINGS.settleMs + 1_000);
  cluster.checkAgreement(IPS);
  return cluster;
}

function yieldingOf(...hosts: readonly Host[]) {
  return { nodeRules: nodeRulesOf({ faults: new Map(hosts.map(({ meta }) => [meta.node, 'was deleted'])) }) };
}

function ownersAre(cluster: Cluster, hosts: readonly Host[]): void {
  cluster.checkAgreement(IPS);
  const owners = new Set(cluster.owners(IPS).values());
  assert.deepEqual([...owners].sort(), hosts.map(({ name }) => name).sort());
}

test('a host with an unhealthy Node hands over all VIPs without a gap and acquires no new ones', () => {
  const cluster = started();
  const [first, second, third] = cluster.hosts as [Host, Host, Host];
  cluster.want(wantedOf(IPS, yieldingOf(first)));
  cluster.run(LONG_MS);
  ownersAre(cluster, [second, third]);
  assert.equal(cluster.longestGapMs, 0);
  const reason = explainAddress(first.ownership.inspect(), address(0)).find(
    ({ name }) => name === first.name,
  );
  assert.deepEqual(
    [reason?.role, reason?.reason],
    ['ineligible', `its node ${first.meta.node} was deleted, and another host is eligible`],
  );
  const more = Array.from({ length: 60 }, (_, index) => address(index));
  cluster.want(wantedOf(more, yieldingOf(first)));
  cluster.run(LONG_MS);
  assert.ok(!new Set(cluster.owners(more).values()).has(first.name));
});

test('a host that would take over as a last resort is explained as the standby, not as ineligible', () => {
  const cluster = started();
  const [healthy, ...unhealthy] = cluster.hosts as [Host, Host, Host];
  cluster.want(wantedOf(IPS, yieldingOf(...unhealthy)));
  cluster.run(LONG_MS);
  const state = healthy.ownership.inspect();
  for (const ip of IPS) {
    const members = explainAddress(state, ip);
    assert.deepEqual(
      members.map(({ role }) => role),
      ['owner', 'heir', 'ineligible'],
    );
    assert.equal(members[1]?.name, viewAddress(state, ip)?.standby);
    assert.match(members[1]?.reason ?? '', /was deleted/);
  }
});

test('no VIP moves when all Nodes are unhealthy, and new VIPs get an owner', () => {
  const cluster = started();
  const before = cluster.owners(IPS);
  cluster.want(wantedOf(IPS, yieldingOf(...cluster.hosts)));
  cluster.run(LONG_MS);
  assert.deepEqual(cluster.owners(IPS), before);
  const one = address(100);
  cluster.want(wantedOf([...IPS, one], yieldingOf(...cluster.hosts)));
  cluster.run(LONG_MS);
  assert.equal(cluster.serving(one).length, 1);
});

test('a host with an unhealthy Node acquires VIPs when no other host is left, and hands them back when one returns', () => {
  const cluster = started(2);
  const [first, second] = cluster.hosts as [Host, Host];
  cluster.want(wantedOf(IPS, yieldingOf(first)));
  cluster.run(LONG_MS);
  ownersAre(cluster, [second]);
  const { segments } = second.meta;
  cluster.setMeta(second, { segments: [] });
  cluster.run(LONG_MS);
  ownersAre(cluster, [first]);
  cluster.setMeta(second, { segments });
  cluster.run(LONG_MS);
  ownersAre(cluster, [second]);
  assert.ok(segments.some(({ subnet }) => subnet === SUBNET));
});

test('a drained host that was alone hands over as soon as another host joins', () => {
  const cluster = started(2);
  const [first, second] = cluster.hosts as [Host, Host];
  const { segments } = second.meta;
  cluster.setMeta(second, { segments: [] });
  cluster.run(LONG_MS);
  cluster.setMeta(first, { drained: true });
  cluster.run(LONG_MS);
  ownersAre(cluster, [first]);
  cluster.setMeta(second, { segments });
  cluster.run(LONG_MS);
  ownersAre(cluster, [second]);
});

test('the standby requests the VIPs of an owner that does not know that its Node is unhealthy', () => {
  const cluster = started();
  const [first, ...others] = cluster.hosts as [Host, Host, Host];
  cluster.want(wantedOf(IPS, { isFresh: false }), [first]);
  cluster.want(wantedOf(IPS, yieldingOf(first)), others);
  cluster.run(LONG_MS);
  ownersAre(cluster, others);
  assert.equal(cluster.longestGapMs, 0);
});

test('a drained host does not offer a VIP to itself when a host with an unhealthy Node declines before it learns of the drain', () => {
  const cluster = new Cluster({ hosts: 2 });
  const [labelled, worker] = cluster.hosts as [Host, Host];
  cluster.want(wantedOf(IPS, yieldingOf(labelled)));
  cluster.run(LONG_MS);
  ownersAre(cluster, [worker]);
  // The real member list has the host itself.
  cluster.tell(worker, worker, { state: 'alive' });
  cluster.do(worker, () => worker.ownership.command('drain', cluster.now));
  cluster.run(100);
  const offers = worker.effects.flatMap((effect) =>
    effect.kind === 'send' && effect.message.kind === 'offer' ? effect.to.ip : [],
  );
  assert.deepEqual([...new Set(offers)], [labelled.meta.endpoint.ip]);
  ownersAre(cluster, [worker]);
  cluster.setMeta(worker, { drained: true });
  cluster.run(LONG_MS);
  ownersAre(cluster, [labelled]);
});
