import assert from 'node:assert/strict';
import { test } from 'node:test';
import { diagnoseMembers } from '../../src/cli/doctor/members.ts';
import { ownerStatuses } from '../../src/daemon/status/election-status.ts';
import type { ElectionStatus } from '../../src/daemon/types.ts';
import { type Cluster, clusterAtRest, forSeeds, seeds } from './support/scenario.ts';

function doctorSays({ world }: Cluster): string {
  const host = world.host(1);
  const owners = ownerStatuses(host.process?.election ?? assert.fail(), host.clock());
  const diagnosis = diagnoseMembers({ members: [], owners } as unknown as ElectionStatus, [], []);
  return 'findings' in diagnosis ? diagnosis.findings.map(({ text }) => text).join() : assert.fail();
}

function command({ world }: Cluster, name: 'drain' | 'undrain' | 'rebalance', ...hosts: number[]): void {
  for (const index of hosts) world.host(index).process?.command(name);
  world.run(3_000);
}

test('doctor reports an imbalance only while a rebalance would fix it', () => {
  const cluster = clusterAtRest({ seed: 1, hosts: 3, addresses: 8 });
  command(cluster, 'drain', 1, 2);
  assert.equal(doctorSays(cluster), '');
  command(cluster, 'undrain', 1, 2);
  assert.match(doctorSays(cluster), /^h0 has 8 of 8 layer 2 VIPs/);
  command(cluster, 'rebalance', 0, 1, 2);
  assert.equal(doctorSays(cluster), '');
});

for (const [role, stalled, commanded] of [
  ['owner', 0, 1],
  ['recipient', 1, 0],
] as const)
  test(`a rebalance includes the VIPs whose ${role} stalls for a moment`, () => {
    forSeeds(seeds(50, 3, 1), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 3, addresses: 20 });
      const { world, ips } = cluster;
      const share = () => ips.filter((ip) => world.client.judge.holder(ip) === 1);
      const before = share();
      command(cluster, 'drain', 1, 2);
      command(cluster, 'undrain', 1, 2);
      world.host(stalled).stopProcess();
      world.run(600);
      world.host(commanded).process?.command('rebalance');
      world.run(100);
      world.host(stalled).continueProcess();
      world.run(10_000);
      assert.deepEqual(share(), before);
    });
  });
