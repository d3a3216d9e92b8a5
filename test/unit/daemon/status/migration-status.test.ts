import assert from 'node:assert/strict';
import { test } from 'node:test';
import { migrationText } from '../../../../src/daemon/messages/migration-text.ts';
import { problem } from '../../../../src/daemon/messages/problems/problem.ts';
import {
  type MigrationSources,
  migrationStatus,
  type PredecessorVip,
  predecessorProblems,
} from '../../../../src/daemon/status/migration-status.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { NodeName } from '../../../../src/kube/types.ts';
import { PREDECESSOR_WARNING_MS } from '../../../../src/lib/compat.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';

function vip(state: PredecessorVip['state'], waitedMs = 0): PredecessorVip {
  return { ip: '192.0.2.9' as Ip, name: 'MetalLB', state, host: 'node1', waitedMs };
}

function nodes(letters: string, isExcluded = false): MigrationSources['otherNodes'] {
  return Array.from(letters, (name) => ({ name: name as NodeName, isExcluded }));
}

function hostWithSpareNic(interfaces: readonly string[]): MigrationSources['host'] {
  const { ip } = vip('adopted');
  const nic = { ifIndex: 3 as IfIndex, name: 'eth1', mac: '02:00:00:00:00:01' as Mac, up: true, subnets: [] };
  const network = { name: 'dmz', pools: ['dmz'], ranges: [{ first: ip, last: ip }], interfaces, nic };
  return { nics: [nic], vipNetworks: [{ ...network, family: 'v4', isAddressless: false, otherNics: [] }] };
}

function node2(isReadyForSwitch: boolean, state: 'alive' | 'suspect' = 'alive') {
  return {
    members: [{ name: 'node2' as MemberName, state, meta: { facts: { isReadyForSwitch } } }],
  };
}

function statusOf(sources: Partial<MigrationSources>) {
  return migrationStatus({
    predecessor: 'MetalLB',
    vips: [vip('adopted')],
    isUnplaced: () => false,
    bgpHosts: [],
    hasBgp: false,
    isStarting: false,
    ...node2(true),
    otherNodes: [],
    gossipPort: 7_948,
    host: { nics: [] },
    outsidePools: [],
    problems: [],
    ...sources,
  });
}

function textOf(sources: Partial<MigrationSources>): string | undefined {
  const { migration } = statusOf(sources);
  return migration && migrationText(migration);
}

test('there is no migration without a sign of the old load balancer', () => {
  assert.equal(textOf({ vips: [], otherNodes: nodes('a') }), undefined);
});

test('the switch is ready if lbd has each VIP and session, or can get it', () => {
  const cases: readonly Partial<MigrationSources>[] = [
    { otherNodes: nodes('a') },
    { bgpHosts: ['node1'], otherNodes: nodes('a', true) },
    { host: hostWithSpareNic(['eth1']) },
    { vips: [vip('ineligible'), vip('on-interface')] },
    { vips: [], bgpHosts: ['node1'] },
    { problems: [problem('drained', {})] },
  ];
  for (const sources of cases)
    assert.equal(textOf(sources), 'running beside MetalLB on node1: ready for the switch');
});

test('status says what is missing before the switch', () => {
  const cases: readonly (readonly [Partial<MigrationSources>, string])[] = [
    [{ vips: [vip('adopting')] }, 'lbd has not adopted 192.0.2.9'],
    [{ vips: [vip('lbd-stopped')] }, 'no lbd is known on the machine that serves 192.0.2.9'],
    [{ vips: [vip('ineligible')], isUnplaced: () => true }, 'no host is eligible for 192.0.2.9'],
    [
      { bgpHosts: ['node1'], otherNodes: nodes('abcdefg') },
      'no gossip from a, b, c, d, e and 2 more: if MetalLB runs there, start lbd or open port 7948',
    ],
    [{ host: hostWithSpareNic([]) }, 'set "interfaces" to the NIC on which clients reach the pool dmz'],
    [{ isStarting: true }, 'lbd is starting'],
    [node2(false), 'lbd is not ready on node2: see "lbctl status" there'],
    [node2(true, 'suspect'), 'lbd is not ready on node2: see "lbctl status" there'],
    [
      { hasBgp: true, otherNodes: nodes('a') },
      'no gossip from a: if MetalLB runs there, start lbd or open port 7948',
    ],
    [
      { hasBgp: true, otherNodes: nodes('a'), gossipPort: undefined },
      'no gossip from a: without [gossip], check each host yourself',
    ],
    [{ outsidePools: ['shop/web'] }, 'no pool has the VIP of shop/web'],
    [{ problems: [problem('not-advertised', { reason: '' })] }, 'status reports not-advertised'],
  ];
  for (const [sources, missing] of cases)
    assert.equal(textOf(sources), `running beside MetalLB on node1: do not switch yet: ${missing}`);
});

test("a host's own answer does not wait for the others, and needs no sign of the old load balancer", () => {
  const { switchBlockers } = statusOf({ vips: [], ...node2(false) });
  assert.deepEqual([switchBlockers?.here.length, switchBlockers?.elsewhere.length], [0, 1]);
});

test('a wait that lasts becomes a warning', () => {
  const codesOf = (each: PredecessorVip) => predecessorProblems([each]).map(({ code }) => code);
  assert.deepEqual(codesOf(vip('ineligible', PREDECESSOR_WARNING_MS - 1)), []);
  assert.deepEqual(codesOf(vip('ineligible', PREDECESSOR_WARNING_MS)), ['address-not-adopted']);
  assert.deepEqual(codesOf(vip('adopted', PREDECESSOR_WARNING_MS)), []);
});
