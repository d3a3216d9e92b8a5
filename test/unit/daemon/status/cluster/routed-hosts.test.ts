import assert from 'node:assert/strict';
import { test } from 'node:test';
import { explanationContent } from '../../../../../src/cli/workstation/explain.ts';
import { planVips } from '../../../../../src/daemon/plan/vip-plan.ts';
import { entriesOf, MAX_DATA_BYTES } from '../../../../../src/daemon/status/cluster/entries.ts';
import { parseClusterStatus } from '../../../../../src/daemon/status/cluster/parse.ts';
import { withRoutedHosts } from '../../../../../src/daemon/status/cluster/routed-hosts.ts';
import type { ClusterState, ClusterVip } from '../../../../../src/daemon/status/cluster/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { factsOf } from '../../../../../src/placement/facts/facts.ts';
import type { HostState } from '../../../../../src/placement/types.ts';
import { wantedOf } from '../../../election/ownership-cluster.ts';
import { service } from '../../../ipam/fixtures.ts';
import { RoutedCluster } from '../../plan/small-routed-clusters.ts';

const TIMES = { updatedAt: '2027-01-05T09:30:00Z', staleAt: '2027-01-05T09:33:00Z' };
const VIP = {
  ip: '203.0.113.9' as Ip,
  services: ['default/web'],
  mode: 'routed',
  state: 'announced',
} as const;

function stateWith(vips: readonly ClusterVip[]): ClusterState {
  const lists = {
    problems: [],
    hosts: [],
    nodesWithoutLbd: [],
    rejectedConfigs: [],
    pools: [],
    bgpSessions: [],
    pending: [],
  };
  return { allocator: 'a', kubernetes: { compat: [] }, ...lists, vips };
}

function published(state: ClusterState) {
  const entries = runAllSteps(entriesOf(state, TIMES));
  assert.ok(Buffer.byteLength(Object.values(entries).join('')) <= MAX_DATA_BYTES);
  const parsed = parseClusterStatus(entries['status.json']);
  return parsed.ok ? parsed.value : assert.fail('the document is invalid');
}

function hostsRow(state: ClusterState): string | undefined {
  const status = published(state);
  const vips = status.vips.map((vip) => ({ ...vip, pool: undefined }));
  const { blocks = [] } = explanationContent({ services: [], vips }, status, (_, text) => text);
  return /^ +hosts +(.*): it is a routed VIP$/m.exec(blocks.flat().join('\n'))?.[1];
}

function host(name: string, more: Partial<HostState> = {}): HostState {
  return {
    name,
    node: name,
    isUsable: true,
    isDrained: false,
    isBooting: false,
    facts: factsOf({}),
    ...more,
  };
}

/** The state that the allocator `a` builds. */
function stateBeside(others: readonly HostState[] | undefined, isDrained = false): ClusterState {
  const cluster = new RoutedCluster([1]);
  cluster.vips.push({ ip: VIP.ip, pods: undefined, service: service('web') });
  const plan = planVips({
    ...cluster.inputsOf(cluster.hosts[0] ?? assert.fail()),
    wanted: wantedOf([VIP.ip]),
    whyModeUnknown: { v4: undefined, v6: undefined },
    host: 'a',
    isBooting: false,
    isDrained,
    others,
  });
  return runAllSteps(withRoutedHosts(stateWith([VIP]), runAllSteps(plan)));
}

test('kubectl lbd explain names the hosts that serve a routed VIP, and no others', () => {
  const others = [
    host('e'),
    host('b', { isDrained: true }),
    host('c', { isUsable: false }),
    host('d', { facts: factsOf({ outage: 'no-router' }) }),
  ];
  assert.equal(hostsRow(stateBeside(others)), 'a, e');
  assert.equal(hostsRow(stateBeside(others, true)), 'e');
});

test('it names five hosts of a large cluster, and counts the rest', () => {
  const others = Array.from({ length: 999 }, (_, index) => host(`n${1_000 + index}`));
  assert.equal(hostsRow(stateBeside(others)), 'a, n1000, n1001, n1002, n1003 and 995 more');
});

test('it names no host if the document is of 0.8.0, or the allocator does not know the hosts', () => {
  for (const state of [stateWith([VIP]), stateBeside(undefined)])
    assert.equal(hostsRow(state), 'not named in the status');
});

test('a document with an invalid name of a host is refused', () => {
  assert.throws(() => hostsRow(stateWith([{ ...VIP, hosts: ['$(reboot)'] }])));
});

test('the names get only the room that the VIPs leave', () => {
  const hosts = Array.from({ length: 5 }, (_, index) => `ip-10-0-0-${index}.eu-central-1.compute.internal`);
  const { vips, omitted } = published(stateWith(Array(6_000).fill({ ...VIP, hosts })));
  assert.deepEqual([vips.length, omitted], [6_000, undefined]);
  assert.deepEqual([vips[0], vips.at(-1)], [{ ...VIP, hosts }, VIP]);
});
