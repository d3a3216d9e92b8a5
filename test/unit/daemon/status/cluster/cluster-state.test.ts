import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problem } from '../../../../../src/daemon/messages/problems/problem.ts';
import { clusterStateOf, fingerprintOf } from '../../../../../src/daemon/status/cluster/cluster-state.ts';
import { type HostReport, hostReportOf } from '../../../../../src/daemon/status/cluster/host-report.ts';
import { DISCOVERY_MS } from '../../../../../src/daemon/status/nodes-without-lbd.ts';
import type { StatusDocument } from '../../../../../src/daemon/types.ts';
import type { AddressStatus } from '../../../../../src/iface/types.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { electionStatus, member, owner } from '../../../cli/support/election-status.ts';
import { ip, statusDocument } from '../../../cli/support/status-document.ts';

const NODES = new Set(['edge-1', 'edge-2', 'bare']);
const SELF = member('edge-1', { isSelf: true });

function stateOf(fields: Partial<StatusDocument>, others: Readonly<Record<string, HostReport>> = {}) {
  const status = statusDocument(fields);
  const reports = new Map(Object.entries({ 'edge-1': hostReportOf(status), ...others }));
  return runAllSteps(
    clusterStateOf({ status, configDigest: 'abcd', kubernetes: { compat: [] }, nodes: NODES, reports }),
  );
}

function hostLines(fields: Partial<StatusDocument>, others?: Readonly<Record<string, HostReport>>) {
  const { hosts, nodesWithoutLbd } = stateOf(fields, others);
  const lines = hosts.map(({ name, node, state, health, problems }) =>
    [name, node ?? '-', state, health, ...problems.map(({ code }) => code)].join(' '),
  );
  return [...lines, ...nodesWithoutLbd.map((node) => `no lbd on ${node}`)];
}

test('a host without a report has an unknown health, and what gossip knows of it', () => {
  const election = electionStatus({
    members: [SELF, member('edge-2', { drift: 'a pool' }), member('edge-3', { state: 'dead' })],
  });
  assert.deepEqual(hostLines({ election }, { 'edge-3': hostReportOf(statusDocument()) }), [
    'edge-1 edge-1 alive ok',
    'edge-2 edge-2 alive unknown config-differs',
    'edge-3 - dead unknown member-dead',
    'no lbd on bare',
  ]);
});

test('a Node is unknown, and not without lbd, if gossip might have missed its lbd', () => {
  const segments = electionStatus().segments.map((segment) => ({ ...segment, isolated: true }));
  const cases: readonly Partial<StatusDocument>[] = [
    {},
    { election: electionStatus(), host: { ...statusDocument().host, uptimeMs: DISCOVERY_MS - 1 } },
    { election: electionStatus({ segments }) },
    { election: electionStatus({ refusedLately: [{ why: 'key', from: '192.0.2.9' }] }) },
  ];
  for (const fields of cases)
    assert.deepEqual(
      hostLines(fields).filter((line) => line.includes('bare')),
      ['bare bare unknown unknown'],
    );
});

test('a member that only seems dead is unknown', () => {
  const segments = electionStatus().segments.map((segment) => ({ ...segment, isolated: true }));
  for (const election of [
    electionStatus({ segments, members: [SELF, member('edge-2', { state: 'dead' })] }),
    electionStatus({ members: [SELF, member('edge-2', { state: 'dead', silence: 'refuses-key' })] }),
  ])
    assert.equal(hostLines({ election })[1], 'edge-2 edge-2 unknown unknown');
});

test('hosts that reject a configuration for the same reasons share an entry', () => {
  const config = { ...statusDocument().config, reloadProblems: ['/etc/lbd.toml:1: expected a key'] };
  const { rejectedConfigs } = stateOf(
    { config, election: electionStatus() },
    { 'edge-3': hostReportOf(statusDocument({ config })) },
  );
  assert.deepEqual(rejectedConfigs, [
    { hosts: ['edge-1', 'edge-3'], source: 'files', errors: config.reloadProblems },
  ]);
});

test('ages, counters and durations in messages are not a change, but a new owner is', () => {
  const fingerprint = (ms: number, name = 'edge-2') =>
    runAllSteps(
      fingerprintOf(
        stateOf({
          host: { ...statusDocument().host, uptimeMs: DISCOVERY_MS + ms },
          election: electionStatus({
            members: [SELF, member('edge-2', { sinceMs: ms, rttMs: ms, incarnation: ms })],
            owners: [owner('192.0.2.9', { owner: name, sinceMs: ms, epoch: ms })],
          }),
          services: [
            {
              name: 'a/b',
              addresses: [ip('192.0.2.9')],
              state: 'allocated',
              reason: `lbd probes again in ${ms / 10} s`,
            },
          ],
          problems: [problem('host-paused', { variant: 'paused', time: `${ms} ms`, host: 'edge-1' })],
        }),
      ),
    );
  assert.equal(fingerprint(1), fingerprint(2_000));
  assert.notEqual(fingerprint(1), fingerprint(1, 'edge-3'));
});

test('long reasons, which tenants can cause, make the steps shorter', () => {
  const stepsWith = (reason: string) => {
    const services = Array.from({ length: 1_000 }, (_, index) => ({
      name: `a/${index}`,
      addresses: [ip(`10.0.${index >> 8}.${index & 255}`)],
      state: 'announced' as const,
      reason,
    }));
    return [
      ...clusterStateOf({
        status: statusDocument({ services }),
        configDigest: '',
        kubernetes: { compat: [] },
        nodes: NODES,
        reports: new Map(),
      }),
    ].length;
  };
  assert.ok(stepsWith('word '.repeat(200)) >= stepsWith('word') + 10);
});

test('each of many dead or differing members has its problem', () => {
  const members = Array.from({ length: 30 }, (_, index) =>
    member(`n${index}`, index % 2 ? { state: 'dead' } : { drift: 'a pool' }),
  );
  assert.ok(
    stateOf({ election: electionStatus({ members }) }).hosts.every(({ problems }) => problems.length === 1),
  );
});

test('a stray packet hides no Node without lbd, and the Node of a member that left is one', () => {
  const members = [SELF, member('edge-2', { state: 'left' })];
  const election = electionStatus({ members, refusedLately: [{ why: 'short', from: '192.0.2.77' }] });
  assert.deepEqual(hostLines({ election }).slice(1), [
    'edge-2 edge-2 left unknown',
    'no lbd on bare',
    'no lbd on edge-2',
  ]);
});

test("a conflict or failed check is the host's own problem only if it occurs on that host", () => {
  const { hosts, problems } = stateOf({
    addresses: [{ ip: ip('192.0.2.8'), state: 'conflict' } as AddressStatus],
    problems: [
      problem('address-conflict', { reason: 'own', address: '192.0.2.8' }),
      problem('address-conflict', { reason: 'gossiped', address: '192.0.2.9' }),
      problem('check-fails', { scope: 'cluster', reason: 'elsewhere', name: 'dns' }),
      problem('check-fails', { scope: 'host', reason: 'here', name: 'dns' }),
    ],
  });
  assert.deepEqual(
    [hosts[0]?.problems, problems].map((list) => list?.map(({ text }) => text)),
    [
      ['192.0.2.8: conflict: own', 'dns: here'],
      ['192.0.2.9: conflict: gossiped', 'dns: elsewhere'],
    ],
  );
});

test('a healthy routed VIP has no remark on why the allocator does not serve it', () => {
  const vip = ip('198.51.100.1');
  const reason = 'this host: its node edge-1 has the label';
  const addresses = [
    { ip: vip, kind: 'virtual', state: 'elsewhere', services: ['a/web'], reason } as unknown as AddressStatus,
  ];
  const vipsOf = (state: 'announced' | 'allocated', why?: string) =>
    stateOf({ addresses, services: [{ name: 'a/web', addresses: [vip], state, reason: why }] }).vips;
  assert.deepEqual(vipsOf('announced'), [
    { ip: vip, services: ['a/web'], mode: 'routed', state: 'announced' },
  ]);
  assert.equal(vipsOf('allocated', reason)[0]?.reason, 'edge-1: its node edge-1 has the label');
});

test('each text names the host that wrote it, and keeps the names of Services and quotations', () => {
  const reportOf = (text: string) =>
    hostReportOf(statusDocument({ problems: [{ severity: 'warning', text }] }));
  const { hosts, pending } = stateOf(
    {
      election: electionStatus({ members: [SELF, member('edge-2')] }),
      services: [{ name: 'a/here', addresses: [], state: 'refused', reason: "a/here wants this host's IP" }],
    },
    { 'edge-2': reportOf('"not here now" is not announced here: this host is "drained"') },
  );
  assert.equal(hosts[1]?.problems[0]?.text, '"not here now" is not announced on edge-2: edge-2 is "drained"');
  assert.deepEqual(pending, [{ service: 'a/here', state: 'refused', reason: "a/here wants edge-1's IP" }]);
});
