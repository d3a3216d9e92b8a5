import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  findShuttingDownNodes,
  findSuspectNodes,
  MAX_SHUTDOWN_MS,
} from '../../../../src/features/dead-nodes/suspect-nodes.ts';
import { EMPTY_HOST } from '../../../../src/iface/host/nic-selection.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';

const OWN = ['10.0.0.1', '10.1.0.1', '172.17.0.1'] as Ip[];
const HOST = {
  ...EMPTY_HOST,
  nics: OWN.map((ip, index) => ({ ifIndex: index + 2, up: true, subnets: [prefixOf(ip, 24)] })),
  ownAddresses: new Map(OWN.map((ip) => [ip, 'eth'])),
};

type Host = {
  state?: string;
  ips: string[];
  others?: string[];
  internalIps?: string[];
  isBooting?: boolean;
  isDeleted?: boolean;
};

/** The addresses that are probed for a node with these members. `wasDead`: it counts as dead already. */
function probed(hosts: readonly Host[], wasDead = false): readonly string[] {
  const stations = (ips: readonly string[] = []) => ips.map((ip) => ({ ip }));
  const members = hosts.map(({ state = 'dead', ips, others, isBooting }) => ({
    liveness: state === 'alive' ? 'runs' : 'silent',
    addresses: stations(ips),
    meta: { node: 'n', isBooting, others: stations(others) },
  }));
  const { internalIps = [], isDeleted = false } = hosts[0] ?? {};
  const nodes = new Map(isDeleted ? [] : [['n', { internalIps }]]);
  const args = [members, HOST, nodes, new Set(wasDead ? ['n'] : [])];
  const [node] = findSuspectNodes(...(args as unknown as Parameters<typeof findSuspectNodes>)).values();
  return node?.stations.map(({ ip }) => ip) ?? [];
}

test('a node is probed once on each NIC that shares a subnet with it, also on those without VIPs', () => {
  assert.deepEqual(probed([{ ips: ['10.9.0.2', '10.0.0.2', '10.0.0.3'] }]), ['10.0.0.2']);
  assert.deepEqual(probed([{ ips: ['10.0.0.2'], internalIps: ['10.1.0.2'] }]), ['10.0.0.2', '10.1.0.2']);
  assert.deepEqual(probed([{ ips: ['10.0.0.2'], others: ['172.17.0.1', '10.1.0.2'] }]), [
    '10.0.0.2',
    '10.1.0.2',
  ]);
});

test('a node is left out if this host cannot probe its InternalIP, or any address', () => {
  assert.deepEqual(probed([{ ips: ['10.0.0.2'], internalIps: ['100.64.0.2'] }]), []);
  assert.deepEqual(probed([{ ips: ['10.9.0.2'] }]), []);
});

test('a node that boots or was deleted is probed only if it was dead before', () => {
  for (const host of [{ state: 'alive', isBooting: true }, { isDeleted: true }]) {
    assert.deepEqual(probed([{ ...host, ips: ['10.0.0.2'] }]), []);
    assert.deepEqual(probed([{ ...host, ips: ['10.0.0.2'] }], true), ['10.0.0.2']);
  }
});

test('a node that runs under a new host name is not suspect', () => {
  assert.deepEqual(probed(['left', 'alive'].map((state) => ({ state, ips: ['10.0.0.5'] }))), []);
});

test("a host's word that it shuts down expires, and ends when its node runs lbd under another name", () => {
  const leaving = { node: 'n', liveness: 'ended', since: 0, facts: { isShuttingDown: true } };
  const nodesAt = (nowMs: number, ...peers: readonly object[]) => [
    ...findShuttingDownNodes(peers as Parameters<typeof findShuttingDownNodes>[0], instant(nowMs)),
  ];
  assert.deepEqual([nodesAt(MAX_SHUTDOWN_MS - 1, leaving), nodesAt(MAX_SHUTDOWN_MS, leaving)], [['n'], []]);
  assert.deepEqual(nodesAt(0, leaving, { node: 'n', liveness: 'runs', facts: {} }), []);
  assert.deepEqual(nodesAt(0, { ...leaving, facts: { isExiting: true } }), []);
});
