import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../../../src/election/types.ts';
import { OWNER_EXPIRY_MS } from '../../../../src/features/keep-connections/owner-history.ts';
import { FormerSpreadHosts } from '../../../../src/features/spread/former-spread-hosts.ts';
import type { SubnetMember } from '../../../../src/features/spread/subnet-hosts.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';

const NAMES = Array.from({ length: 12 }, (_, index) => `h${index}` as MemberName);

/** This host is h0. */
function hosts(drained?: MemberName): readonly SubnetMember[] {
  return NAMES.map((name) => {
    const ip = name === 'h0' ? undefined : `10.0.0.${name.slice(1)}`;
    return { name, ip, isDrained: name === drained } as SubnetMember;
  });
}

test('among many hosts, the search covers those that had a share within a day, and all drained hosts', () => {
  const former = new FormerSpreadHosts();
  const [, first, second, third] = NAMES as [MemberName, MemberName, MemberName, MemberName];
  const searched = (spreadHosts: readonly MemberName[], atMs: number, drained?: MemberName) =>
    former
      .hostsToSearch('subnet', hosts(drained), new Set(spreadHosts), instant(atMs))
      .map(({ name }) => name);
  assert.deepEqual(searched([first, second, third], 0), ['h0', first, second, third]);
  assert.deepEqual(searched([first], OWNER_EXPIRY_MS - 1, second), ['h0', first, second, third]);
  assert.deepEqual(searched([first], OWNER_EXPIRY_MS, second), ['h0', first, second]);
  assert.deepEqual(searched([first], OWNER_EXPIRY_MS), ['h0', first]);
});

test('the host that served a VIP alone is remembered while the VIP is active-active and moves', () => {
  const former = new FormerSpreadHosts();
  const [, first, second, third] = NAMES as [MemberName, MemberName, MemberName, MemberName];
  const lone = (owner: MemberName, spreadHosts: readonly MemberName[]) =>
    former.lastSoleHost('10.0.0.200' as Ip, owner, new Set(spreadHosts));
  assert.deepEqual(
    [lone(first, NAMES), lone(second, []), lone(third, NAMES), lone(third, [first]), lone(third, NAMES)],
    [first, second, second, first, first],
  );
});

test('a VIP that gets hosts of its own is still searched on those of its subnet, but a new VIP is not', () => {
  const former = new FormerSpreadHosts();
  const [, first, second] = NAMES as [MemberName, MemberName, MemberName];
  const [known, added] = ['10.0.0.200', '10.0.0.201'] as [Ip, Ip];
  const searched = (scope: string, spreadHosts: readonly MemberName[]) =>
    former.hostsToSearch(scope, hosts(), new Set(spreadHosts), instant(0)).map(({ name }) => name);
  searched('subnet', [first, second]);
  former.lastSoleHost(known, first, new Set([first, second]));
  assert.deepEqual(searched(former.separateHistoryOf(known, 'subnet'), [first]), ['h0', first, second]);
  assert.deepEqual(searched(former.separateHistoryOf(added, 'subnet'), [first]), ['h0', first]);
});

test('an owner keeps its best preference rank until the VIP moves', () => {
  const former = new FormerSpreadHosts();
  const [, first, second] = NAMES as [MemberName, MemberName, MemberName];
  const rank = (owner: MemberName, current: number) => former.bestRank('10.0.0.200' as Ip, owner, current);
  assert.deepEqual([rank(first, 1), rank(first, 0), rank(first, 2), rank(second, 2)], [1, 0, 0, 2]);
});
