import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problem } from '../../../../src/daemon/messages/problems/problem.ts';
import {
  type MigrationSources,
  migrationStatus,
  migrationText,
  type PredecessorVip,
  predecessorProblems,
} from '../../../../src/daemon/status/migration-status.ts';
import { PREDECESSOR_WARNING_MS } from '../../../../src/lib/compat.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

function vip(state: PredecessorVip['state'], waitedMs = 0): PredecessorVip {
  return { ip: '192.0.2.9' as Ip, name: 'MetalLB', state, host: 'node1', waitedMs };
}

function textOf(sources: Partial<MigrationSources>): string | undefined {
  const status = migrationStatus({
    predecessor: 'MetalLB',
    vips: [vip('adopted')],
    isUnplaced: () => false,
    bgpHosts: [],
    nodesWithoutLbd: [],
    outsidePools: [],
    problems: [],
    ...sources,
  });
  return status && migrationText(status);
}

test('there is no migration without a sign of the old load balancer', () => {
  assert.equal(textOf({ vips: [], nodesWithoutLbd: ['node3'] }), undefined);
});

test('the switch is ready if lbd has each VIP and session, or can get it', () => {
  const cases: readonly Partial<MigrationSources>[] = [
    { nodesWithoutLbd: ['node3'] },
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
    [{ vips: [vip('lbd-stopped')] }, 'a machine without lbd serves 192.0.2.9'],
    [{ vips: [vip('ineligible')], isUnplaced: () => true }, 'no host is eligible for 192.0.2.9'],
    [
      { bgpHosts: ['node1'], nodesWithoutLbd: [...'abcdefg'] },
      'lbd is not running on a, b, c, d, e and 2 more',
    ],
    [{ outsidePools: ['shop/web'] }, 'no pool has the VIP of shop/web'],
    [{ problems: [problem('not-advertised', { reason: '' })] }, 'status reports not-advertised'],
  ];
  for (const [sources, missing] of cases)
    assert.equal(textOf(sources), `running beside MetalLB on node1: do not switch yet: ${missing}`);
});

test('a wait that lasts becomes a warning', () => {
  const codesOf = (each: PredecessorVip) => predecessorProblems([each]).map(({ code }) => code);
  assert.deepEqual(codesOf(vip('ineligible', PREDECESSOR_WARNING_MS - 1)), []);
  assert.deepEqual(codesOf(vip('ineligible', PREDECESSOR_WARNING_MS)), ['address-not-adopted']);
  assert.deepEqual(codesOf(vip('adopted', PREDECESSOR_WARNING_MS)), []);
});
