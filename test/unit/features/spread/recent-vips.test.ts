import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberState } from '../../../../src/election/types.ts';
import {
  formerVipSets,
  formerVipSubjects,
  gossipedVips,
  hashedPorts,
  type RecentVip,
  type RecentVips,
  withGossipedVips,
} from '../../../../src/features/spread/recent-vips.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';
import { SETS } from '../../../../src/placement/facts/facts.ts';
import { IPPROTO_TCP } from '../../../../src/sys/constants.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { buildElection } from '../../builders/election.ts';

const ipOf = (index: number) => `10.0.0.${index}` as Ip;
const IP = ipOf(1);
const PLANNED = Array.from(
  { length: 250 },
  (_, index) => ({ ip: ipOf(index), kind: 'local', services: [] }) as const,
);

const BY_CLIENT: RecentVip = { ports: [], tenant: 'default', endedAt: instant(0) };
const BY_CONNECTION: RecentVip = {
  ...BY_CLIENT,
  ports: [{ protocol: IPPROTO_TCP, port: 80, by: 'connection' }],
};

/** What another host learns from a member that saw these VIPs. */
function learnedFrom(
  own: RecentVips,
  { state = 'alive' as MemberState, isWanted = (_: Ip): boolean => true } = {},
): RecentVips {
  const meta = { facts: gossiped({ formerSpreadVips: formerVipSubjects(own, isWanted) }) };
  const { peers } = buildElection({ members: [{ name: 'h2', state, meta }] });
  return gossipedVips(PLANNED, formerVipSets(peers));
}

function only(vip: RecentVip): RecentVips {
  return new Map([[IP, vip]]);
}

function hashesOf(vips: RecentVips): readonly string[] {
  return Array.from(vips, ([ip, vip]) => `${ip} ${hashedPorts(vip)[0]?.by ?? 'client'}`);
}

test('other hosts learn a formerly active-active VIP with its hash', () => {
  assert.deepEqual(hashesOf(learnedFrom(only(BY_CONNECTION))), [`${IP} connection`]);
  assert.deepEqual(hashesOf(learnedFrom(only(BY_CLIENT))), [`${IP} client`]);
});

test('a host gossips neither an active VIP nor one without a Service', () => {
  assert.equal(learnedFrom(only({ ...BY_CONNECTION, endedAt: undefined })).size, 0);
  assert.equal(learnedFrom(only(BY_CONNECTION), { isWanted: () => false }).size, 0);
});

test("a member's former VIPs count through a restart of its lbd, but not once it is down", () => {
  const states = ['suspect', 'dead', 'left'] as const;
  assert.deepEqual(
    states.map((state) => learnedFrom(only(BY_CONNECTION), { state }).size),
    [1, 0, 0],
  );
});

test('hosts that last saw a VIP with different hashes agree on one, but an active VIP keeps its own', () => {
  const merged = (own: RecentVip, other: RecentVip) =>
    hashesOf(withGossipedVips(only(own), learnedFrom(only(other))));
  assert.deepEqual(merged(BY_CLIENT, BY_CONNECTION), [`${IP} connection`]);
  assert.deepEqual(merged(BY_CONNECTION, BY_CLIENT), [`${IP} connection`]);
  assert.deepEqual(merged({ ...BY_CLIENT, endedAt: undefined }, BY_CONNECTION), [`${IP} client`]);
});

test("one namespace's former VIPs do not push another's out of gossip", () => {
  const { max } = SETS.formerSpreadVips;
  const own = new Map(Array.from({ length: max }, (_, index) => [ipOf(index), BY_CONNECTION]));
  own.set(ipOf(max), { ...BY_CONNECTION, tenant: 'other' });
  const learned = learnedFrom(own);
  assert.deepEqual([learned.size, learned.has(ipOf(max))], [max, true]);
});
