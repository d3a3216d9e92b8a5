import assert from 'node:assert/strict';
import { test } from 'node:test';
import { planVips } from '../../../src/daemon/plan/vip-plan.ts';
import { membersOfRoutedVip } from '../../../src/daemon/status/routed-members.ts';
import { viewAddress } from '../../../src/election/explain.ts';
import { Eligibility } from '../../../src/election/ownership/eligibility.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { NODE_FAULTS } from '../../../src/lib/text/node-faults.ts';
import { factsOf } from '../../../src/placement/facts/facts.ts';
import { cordonObstacle, drainObstacle } from '../../../src/placement/obstacles.ts';
import { RoutedCluster } from '../daemon/plan/small-routed-clusters.ts';
import { Cluster, nameOf } from '../election/ownership-cluster.ts';
import { service } from '../ipam/fixtures.ts';
import { HostTraits, LAYER2_TRAITS, type TraitName, wantedOf } from '../released/comparisons/host-traits.ts';
import { metaWith } from '../released/comparisons/layer2.ts';
import { NETWORK, VIPS } from '../released/comparisons/vip-kinds.ts';

const FOLLOWING = VIPS.map((vip) => ({ ...vip, followsCordon: true }));
const PLAIN = FOLLOWING.slice(0, 1);
const IP = PLAIN[0]?.ip ?? assert.fail();

const hostsWith = (...all: readonly (readonly TraitName[])[]) =>
  all.map((names, index) => new HostTraits(`node-${index}`, 1, names));

/** A cluster in which host 0 has the VIP, and then gets its trait after the other hosts got theirs. */
function ownerAfter(own: TraitName, ...others: readonly TraitName[]) {
  const hosts = hostsWith([own], ...others.map((trait) => [trait]));
  const cluster = new Cluster({ hosts: hosts.length, gossipMs: 1, networks: [NETWORK] });
  for (const host of cluster.hosts.slice(1)) cluster.setMeta(host, { drained: true });
  cluster.want(wantedOf(hostsWith(...hosts.map(() => [])), PLAIN));
  cluster.run(5_000);
  cluster.want(wantedOf(hosts, PLAIN));
  for (const [index, traits] of [...hosts.entries()].toReversed()) {
    cluster.setMeta(cluster.host(index), metaWith(index, traits));
    cluster.run(100);
  }
  const { ownership } = cluster.host(0);
  assert.deepEqual(cluster.serving(IP), [nameOf(0)]);
  return {
    explained: ownership.rolesOf(IP)[0]?.reason,
    status: viewAddress(ownership.inspect(), IP)?.reason,
  };
}

test('explain names what keeps a VIP on a cordoned host', () => {
  const causes = {
    labelled: `its node node-1 ${NODE_FAULTS.labelled}`,
    excluded: 'its node node-1 is excluded from load balancing',
    cordoned: 'its node node-1 is cordoned',
    'not-ready': 'its Node is not ready',
    drained: 'it is drained',
    stopping: 'its lbd is stopping',
    full: 'its gossip metadata is too full to say whether it is cordoned',
  };
  for (const [trait, cause] of Object.entries(causes))
    assert.equal(
      ownerAfter('cordoned', trait as TraitName).explained,
      `it has the newest claim; its Node is cordoned, but no other host can take the VIP (host-1: ${cause})`,
    );
});

test('explain and status name what keeps a VIP on a drained host, for the first three hosts', () => {
  const reason =
    'it is drained, but no better host is available (host-1: its node node-1 is excluded from load balancing; host-2: it is drained; host-3: it has booted and cannot forward traffic yet; and 1 more)';
  assert.deepEqual(ownerAfter('drained', 'excluded', 'drained', 'booting', 'drained'), {
    explained: reason,
    status: `host-0: ${reason}`,
  });
});

test('for each trait and kind of VIP, there is an obstacle exactly if the VIP stays, and it holds for that host', () => {
  const [owner, other] = [nameOf(0), nameOf(1)];
  for (const own of ['cordoned', 'drained'] as const)
    for (const trait of LAYER2_TRAITS) {
      const hosts = hostsWith([own], [trait]);
      const [eligibility, wanted] = [new Eligibility(), wantedOf(hosts, FOLLOWING)];
      eligibility.networksChanged([NETWORK]);
      eligibility.nodesChanged(wanted.nodeRules);
      for (const [index, traits] of hosts.entries())
        eligibility.memberChanged(nameOf(index), metaWith(index, traits), !traits.has('down'));
      for (const each of wanted.addresses.values()) {
        const vip = eligibility.addVip(each);
        if (own === 'cordoned' && !eligibility.has('cordoned', owner, vip)) continue;
        const title = `${own} beside ${trait}, ${vip.ip}`;
        const moves =
          own === 'cordoned'
            ? eligibility.cordonStandby(owner, vip) === other
            : eligibility.hasBetterHost(owner, vip);
        const obstacle = eligibility.obstacle(
          own === 'cordoned' ? cordonObstacle : drainObstacle,
          owner,
          other,
          vip,
        );
        assert.equal(obstacle === undefined, moves, title);
        // An overdue check does not fail yet, and the last row is about the owner.
        if (obstacle !== undefined && trait !== 'check-overdue' && obstacle !== 'pods-are-isolated')
          assert.ok(eligibility.has(obstacle, other, vip) || trait === 'down', `${title}: ${obstacle}`);
      }
    }
});

test('explain names what keeps a routed VIP on a drained host', () => {
  const cluster = new RoutedCluster([1]);
  const ip = '203.0.113.9' as Ip;
  cluster.vips.push({ ip, pods: undefined, service: service('web') });
  const host = (name: string) => ({
    name,
    node: name,
    isUsable: true,
    isDrained: false,
    isBooting: false,
    facts: factsOf({}),
  });
  const others = [
    { ...host('x'), isUsable: false },
    { ...host('y'), facts: factsOf({ outage: 'no-router' }) },
  ];
  const inputs = cluster.inputsOf(cluster.hosts[0] ?? assert.fail());
  const wanted = { ...inputs.wanted, addresses: new Map() };
  const whyModeUnknown = { v4: undefined, v6: undefined };
  const plan = runAllSteps(
    planVips({ ...inputs, wanted, whyModeUnknown, others, isDrained: true, isBooting: false }),
  );
  assert.equal(
    membersOfRoutedVip(ip, plan).find(({ role }) => role === 'owner')?.reason,
    'it serves the VIP: it is drained, but no better host is available (x: it is dead; y: none of its BGP sessions is up)',
  );
});
