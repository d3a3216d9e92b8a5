import assert from 'node:assert/strict';
import { test } from 'node:test';
import { networkIdOf } from '../../../../src/election/attachments.ts';
import { Eligibility } from '../../../../src/election/ownership/eligibility.ts';
import type { MemberMeta, NetworkState } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import type { NetworkScope } from '../../../../src/placement/types.ts';
import { metaOf, nameOf } from '../ownership-cluster.ts';

const VIP = '203.0.113.2' as Ip;
const MAC = '02:00:00:00:00:01' as Mac;
const ID = networkIdOf('dmz');
const SCOPE: NetworkScope = { id: ID, name: 'dmz', ranges: [{ first: VIP, last: VIP }] };
const linked = (state: NetworkState): Partial<MemberMeta> => ({ networks: [{ id: ID, mac: MAC, state }] });
const IN_SUBNET = {
  segments: [{ subnet: { network: '203.0.113.0' as Ip, length: 24 }, ip: '203.0.113.9' as Ip, mac: MAC }],
};

function clusterOf(hosts: readonly Partial<MemberMeta>[]) {
  const eligibility = new Eligibility();
  eligibility.networksChanged([SCOPE]);
  const set = (index: number, changes: Partial<MemberMeta>) =>
    eligibility.memberChanged(nameOf(index), metaOf(index, changes), true);
  for (const [index, changes] of hosts.entries()) set(index, changes);
  const vip = eligibility.addVip({ ip: VIP, nodes: undefined });
  const candidates = () =>
    hosts.flatMap((_, index) => (eligibility.isCandidate(nameOf(index), vip) ? index : []));
  return { eligibility, candidates };
}

test('only members that reach a VIP network, or may, are eligible there', () => {
  const states = ['gateway', 'members', 'silent', 'unreachable', 'down'] as const;
  assert.deepEqual(clusterOf([...states.map(linked), {}]).candidates(), [0, 1, 2]);
});

test("one member's address in the subnet does not take the VIP from the others", () => {
  const { candidates } = clusterOf([linked('gateway'), { ...linked('gateway'), ...IN_SUBNET }]);
  assert.deepEqual(candidates(), [0, 1]);
});

test('a VIP leaves a network that is removed from the configuration', () => {
  const { eligibility, candidates } = clusterOf([linked('gateway')]);
  eligibility.networksChanged([]);
  assert.deepEqual([candidates(), eligibility.takeRegrouped()], [[], [VIP]]);
});
