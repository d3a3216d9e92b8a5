import assert from 'node:assert/strict';
import { test } from 'node:test';
import { diagnosesDocument, hasErrors, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { diagnoseMembers } from '../../../../src/cli/doctor/members.ts';
import { diagnoseNodes } from '../../../../src/cli/doctor/nodes.ts';
import { renderStatus } from '../../../../src/cli/render/render-status.ts';
import { problem, problemList } from '../../../../src/daemon/messages/problems/problem.ts';
import { clusterStateOf } from '../../../../src/daemon/status/cluster/cluster-state.ts';
import {
  decodeHostReport,
  encodeHostReport,
  hostReportOf,
} from '../../../../src/daemon/status/cluster/host-report.ts';
import { renderClusterStatus } from '../../../../src/daemon/status/cluster/render-text.ts';
import { problemsOfMember } from '../../../../src/daemon/status/election-problems.ts';
import { nodeStates } from '../../../../src/daemon/status/node-states.ts';
import { PageContent } from '../../../../src/daemon/status/page-document.ts';
import { serviceStatuses } from '../../../../src/daemon/status/status.ts';
import type { MemberStatus, Problem, StatusDocument } from '../../../../src/daemon/types.ts';
import { nodeItem } from '../../../../src/kube/objects.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { electionStatus, member, owner } from '../../cli/support/election-status.ts';
import { ip, statusDocument } from '../../cli/support/status-document.ts';
import { pool, run, service } from '../../ipam/fixtures.ts';

/** What people read: `lbctl status`, doctor, the status page and the text of the status ConfigMap. */

function unreachable(host: string, address: string): Problem {
  return problem('host-unreachable', { variant: 'vip', host, address });
}

/** The status of edge-1, which sees edge-3 in this state. */
function statusWith(third: Partial<MemberStatus>, probeProblems: readonly Problem[]): StatusDocument {
  const members = [member('edge-1', { isSelf: true }), member('edge-2'), member('edge-3', third)];
  const problems = [...members.flatMap(problemsOfMember), ...probeProblems];
  return statusDocument({ election: electionStatus({ members }), problems });
}

/** The status ConfigMap if edge-2 reports the same problems as edge-1. */
function published(status: StatusDocument) {
  const report = decodeHostReport(encodeHostReport(hostReportOf(status)));
  assert.ok(report);
  const reports = new Map(['edge-1', 'edge-2'].map((name) => [name, report]));
  const state = runAllSteps(
    clusterStateOf({ status, configDigest: 'abcd', kubernetes: { compat: [] }, nodes: undefined, reports }),
  );
  return { ...state, text: renderClusterStatus({ ...state, version: 1, updatedAt: '', staleAt: '' }) };
}

function pageOf(status: StatusDocument) {
  return new PageContent(status, { latest: () => [] }).document([]);
}

function warningCounts(status: StatusDocument) {
  const count = (text: string) => text.match(/^warning/gim)?.length;
  return {
    status: count(renderStatus(status, plainPaint)),
    doctor: count(renderDiagnoses([diagnoseMembers(status.election, status.problems, [])], plainPaint)),
    page: pageOf(status).problems.rows.length,
    configMap: count(published(status).text),
  };
}

const PROBES = [unreachable('edge-3', '192.0.2.3'), unreachable('edge-3', '2001:db8::3')];
const ONE_EACH = { status: 1, doctor: 1, page: 1, configMap: 1 };

test('a host that is down gives one warning, however many of its addresses do not answer', () => {
  for (const third of [{ state: 'dead' }, { state: 'suspect' }, { silence: 'silent' }] as const)
    assert.deepEqual(warningCounts(statusWith(third, PROBES)), ONE_EACH);
  const many = problemList([...Array(12).keys()], (index) => unreachable('edge-3', `192.0.${index}.3`));
  assert.deepEqual(warningCounts(statusWith({ state: 'dead' }, many)), ONE_EACH);
});

test('the summaries count only the dead host, while JSON and --verbose keep every problem', () => {
  const status = statusWith({ state: 'dead' }, PROBES);
  assert.match(renderStatus(status, plainPaint), /^edge-1: 1 warning$/m);
  assert.match(renderStatus(status, plainPaint, { verbose: true }), /^edge-1: 2 warnings$/m);
  const { text, hosts } = published(status);
  assert.match(text, /^edge-2 +alive +ok /m);
  assert.deepEqual([hosts[1]?.health, hosts[1]?.problems.length], ['warning', 2]);
});

test('failed probes of a live host are shown, also while another host is dead', () => {
  assert.deepEqual(warningCounts(statusWith({}, PROBES)), { status: 2, doctor: 2, page: 2, configMap: 4 });
  const status = statusWith({ state: 'dead' }, [unreachable('edge-2', '192.0.2.2'), ...PROBES]);
  assert.deepEqual(warningCounts(status), { status: 2, doctor: 2, page: 2, configMap: 3 });
});

test('a VIP outside every pool is marked, and the status ConfigMap lists it first', () => {
  const vips = [ip('192.0.2.1'), ip('192.0.2.50')];
  const list = vips.map((vip, index) => service(`web${index}`, { status: [vip], isIngressOwn: true }));
  const { allocations } = run([pool('default', ['192.0.2.1-192.0.2.9'])], list);
  const owners = vips.map((vip) => owner(vip, { state: 'theirs', owner: 'edge-2' }));
  const services = serviceStatuses(new Map(list.map((each) => [each.key, each])), allocations, {
    host: 'edge-1',
    planned: new Map(),
    addresses: new Map(),
    owners: new Map(owners.map((each) => [each.ip, each])),
    unserved: [],
  });
  const status = statusDocument({ services, election: electionStatus({ owners }) });
  const marked = /192\.0\.2\.50 .*announced .* the VIP is outside every pool$/m;
  assert.match(renderStatus(status, plainPaint), marked);
  const { text, vips: rows } = published(status);
  assert.match(text, marked);
  assert.deepEqual(
    rows.map((row) => [row.ip, row.reason]),
    [
      [vips[1], 'the VIP is outside every pool'],
      [vips[0], undefined],
    ],
  );
});

/** The status of edge-1, if the Node of edge-2 has this `spec.unschedulable` and that of edge-3 this condition Ready. */
function statusWithNodes(unschedulable: boolean, ready: string | undefined): StatusDocument {
  const nodes = [
    { name: 'edge-2', spec: { unschedulable }, conditions: [{ type: 'Ready', status: 'True' }] },
    { name: 'edge-3', spec: {}, conditions: ready === undefined ? [] : [{ type: 'Ready', status: ready }] },
  ].map(({ name, spec, conditions }) => {
    const metadata = { name, uid: name, resourceVersion: '1' };
    return nodeItem({ metadata, spec, status: { conditions } })?.value ?? assert.fail();
  });
  return { ...statusWith({}, []), ...nodeStates(nodes) };
}

test('every output shows a cordoned and a NotReady Node', () => {
  const status = statusWithNodes(true, 'Unknown');
  assert.deepEqual(status.nodes, { cordoned: ['edge-2'], notReady: ['edge-3'] });
  assert.match(renderStatus(status, plainPaint), /^ {2}Nodes +edge-3 is NotReady; edge-2 is cordoned$/m);
  const doctorText = renderDiagnoses(diagnoseNodes(status), plainPaint);
  assert.match(doctorText, /^WARNING +Nodes +edge-3 is NotReady; edge-2 is cordoned$/m);
  assert.ok(!hasErrors(diagnoseNodes(status)));
  assert.deepEqual(
    pageOf(status)
      .hosts.rows.slice(1)
      .map(({ notes }) => notes),
    [['cordoned'], ['NotReady']],
  );
  assert.match(published(status).text, /^edge-2 +alive, cordoned +ok /m);
  assert.match(published(status).text, /^edge-3 +alive, NotReady /m);
});

test('a cordon leaves status and doctor ok', () => {
  const status = statusWithNodes(true, 'True');
  assert.match(renderStatus(status, plainPaint), /^edge-1: ok/);
  assert.deepEqual(diagnosesDocument(diagnoseNodes(status)).sections, [
    { title: 'Nodes', state: 'ok', summary: 'edge-2 is cordoned', findings: [] },
  ]);
});

test('ready Nodes, and new ones without conditions, are not mentioned', () => {
  for (const ready of ['True', undefined]) {
    const status = statusWithNodes(false, ready);
    assert.doesNotMatch(renderStatus(status, plainPaint), /Nodes/);
    assert.deepEqual(diagnoseNodes(status), []);
  }
});

test('without the API server, status says that the state of a Node is the last known one', () => {
  const status = statusWithNodes(false, 'False');
  const text = renderStatus(
    { ...status, kubernetes: { ...status.kubernetes, reachable: false } },
    plainPaint,
  );
  assert.match(text, /edge-3 is NotReady \(last known state\)/);
});
