/** What one host says about a host that runs but cannot serve, and about itself when it has lost its network. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { otherProblems } from '../../../../src/cli/doctor/doctor.ts';
import { hasErrors, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { diagnoseMembers } from '../../../../src/cli/doctor/members.ts';
import { diagnoseNodes } from '../../../../src/cli/doctor/nodes.ts';
import { renderMembers } from '../../../../src/cli/render/render-members.ts';
import { renderStatus } from '../../../../src/cli/render/render-status.ts';
import { headlineOf } from '../../../../src/daemon/messages/problems/headline.ts';
import { MAX_LISTED, problem, problemList } from '../../../../src/daemon/messages/problems/problem.ts';
import { clusterStateOf } from '../../../../src/daemon/status/cluster/cluster-state.ts';
import { hostReportOf } from '../../../../src/daemon/status/cluster/host-report.ts';
import { renderClusterStatus } from '../../../../src/daemon/status/cluster/render-text.ts';
import { DISCOVERY_MS, nodesWithoutLbdField } from '../../../../src/daemon/status/nodes-without-lbd.ts';
import { PageContent } from '../../../../src/daemon/status/page-document.ts';
import { findProblems, type ProblemSources } from '../../../../src/daemon/status/status.ts';
import type { ElectionStatus, MemberStatus, StatusDocument } from '../../../../src/daemon/types.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { electionStatus, member } from '../../cli/support/election-status.ts';
import { ip, statusDocument } from '../../cli/support/status-document.ts';

const SELF = member('edge-1', { isSelf: true });
const FAILING = { forwardingFault: 'it reaches no pod' };

function statusOf(fields: Partial<ElectionStatus>, sources: Partial<ProblemSources> = {}): StatusDocument {
  const base = statusDocument({ election: electionStatus(fields), services: sources.services ?? [] });
  const empty = { unwritten: [], overwrittenServices: [], unservedVips: [], pools: [] };
  return {
    ...base,
    problems: findProblems({ ...base, ...empty, election: base.election, hostName: SELF.name, ...sources }),
  };
}

function statusBeside(...others: readonly MemberStatus[]): StatusDocument {
  return statusOf({ members: [SELF, ...others] });
}

function pageOf(status: StatusDocument) {
  return new PageContent(status, { latest: () => [] }).document([]);
}

function firstLine(status: StatusDocument): string | undefined {
  return renderStatus(status, plainPaint).split('\n')[0];
}

test('every output names a failing member and one without kube-proxy, and none has an error', () => {
  const status = statusBeside(
    member('edge-2'),
    member('edge-3', FAILING),
    member('edge-4', { isKubeProxyDown: true }),
  );
  const headline = 'edge-3 cannot forward traffic; kube-proxy is down on edge-4';
  assert.equal(firstLine(status), `edge-1: 2 warnings; ${headline}`);
  const page = pageOf(status);
  assert.equal(page.headline, headline);
  assert.deepEqual(
    page.hosts.rows.slice(0, 2).map(({ name, notes }) => [name, ...notes]),
    [
      ['edge-3', 'cannot forward traffic: it reaches no pod'],
      ['edge-4', 'its kube-proxy is down'],
    ],
  );
  assert.match(
    renderMembers(status.election ?? assert.fail(), plainPaint),
    /^edge-3 .* cannot forward traffic: /m,
  );
  const diagnoses = [diagnoseMembers(status.election, status.problems, [])];
  assert.match(
    renderDiagnoses(diagnoses, plainPaint),
    /^WARNING +Members +edge-3 cannot forward .*: it reaches no pod .*\n +ssh edge-3 .*\nWARNING +Members +kube-proxy on edge-4 /,
  );
  assert.ok(!hasErrors(diagnoses));
});

test("a host's own fault is listed once, and is in its summary", () => {
  const own = problem('host-not-forwarding', { reason: 'it reaches no pod' });
  const status = statusOf(
    { members: [{ ...SELF, ...FAILING }, member('edge-2', FAILING)] },
    { otherProblems: [own] },
  );
  assert.equal(firstLine(status), 'edge-1: 1 error, 1 warning; this host and edge-2 cannot forward traffic');
});

test('hundreds of failing members give a short list and a short summary', () => {
  const status = statusBeside(...Array.from({ length: 500 }, (_, index) => member(`n${index}`, FAILING)));
  assert.equal(status.problems.filter(({ code }) => code === 'member-not-forwarding').length, MAX_LISTED + 1);
  assert.equal(headlineOf(status.problems), 'n0, n1, n2 and 497 more cannot forward traffic');
});

test("the status ConfigMap lists a member's fault once, with or without that member's report", () => {
  const status = statusBeside(member('edge-2'), member('edge-3', FAILING));
  const own = statusDocument({ problems: [problem('host-not-forwarding', { reason: 'it reaches no pod' })] });
  const hostLines = (reporting: Readonly<Record<string, StatusDocument>>) => {
    const reports = new Map(Object.entries(reporting).map(([name, each]) => [name, hostReportOf(each)]));
    const state = runAllSteps(
      clusterStateOf({ status, configDigest: 'abcd', kubernetes: { compat: [] }, nodes: undefined, reports }),
    );
    assert.deepEqual(state.problems, []);
    return state.hosts.map(({ health, problems }) => [health, ...problems.map(({ code }) => code)].join(' '));
  };
  const healthy = { 'edge-1': status, 'edge-2': status };
  assert.deepEqual(hostLines({ ...healthy, 'edge-3': own }), ['ok', 'ok', 'error host-not-forwarding']);
  assert.deepEqual(hostLines(healthy), ['ok', 'ok', 'unknown member-not-forwarding']);
});

test('a host that fails probes is never ok, although it reports no problem of its own', () => {
  const failure = problem('probe-failed', { service: 'default/web', address: '192.0.2.10', host: 'edge-3' });
  const members = [SELF, member('edge-2', { failsProbes: true }), member('edge-3')];
  const status = statusOf({ members }, { otherProblems: [failure] });
  const reports = new Map(members.map(({ name }) => [name, hostReportOf(status)]));
  const state = runAllSteps(
    clusterStateOf({ status, configDigest: 'abcd', kubernetes: { compat: [] }, nodes: undefined, reports }),
  );
  assert.deepEqual(
    state.hosts.map(({ health }) => health),
    ['ok', 'warning', 'warning'],
  );
  const text = renderClusterStatus({ ...state, version: 1, updatedAt: '', staleAt: '' });
  assert.equal(text.match(/^edge-[23] +alive +warning /gm)?.length, 2);
  const note = 'Services do not answer probes through it';
  assert.partialDeepStrictEqual(pageOf(status).hosts.rows[0], { name: 'edge-2', notes: [note] });
  assert.match(
    renderMembers(status.election ?? assert.fail(), plainPaint),
    new RegExp(`^edge-2 .* ${note}`, 'm'),
  );
});

test('every host names the one that cannot reach the pods of a namespace', () => {
  assert.equal(
    firstLine(statusBeside(member('edge-2', { missesPods: true }))),
    'edge-1: 1 warning; edge-2 cannot reach some pods',
  );
  const own = problem('pods-unreachable', { namespace: 'shop', family: 'IPv4' });
  const status = statusOf({ members: [{ ...SELF, missesPods: true }] }, { otherProblems: [own] });
  assert.equal(firstLine(status), 'edge-1: 1 warning; this host cannot reach some pods');
});

test('a host that fails probes is in the summary, and in doctor even behind errors', () => {
  const blaming = problemList([...Array(50).keys()], (index) =>
    problem('probe-failed', { service: `shop/s${index}`, address: `192.0.2.${index}`, host: 'edge-2' }),
  );
  assert.equal(headlineOf(blaming), 'Service probes fail through edge-2');
  const errors = ['a', 'b', 'c', 'd'].map((reason) => problem('lease-failed', { reason }));
  const text = renderDiagnoses(otherProblems([...errors, ...blaming.slice(0, 1)], true), plainPaint);
  assert.match(text, /^WARNING +Status +shop\/s0 /m);
});

test('doctor names the Nodes without lbd, which is no warning, and only if gossip would have found one', () => {
  const members = [SELF, member('edge-2', { state: 'left' }), member('edge-3', { state: 'dead' })];
  const said = (nodes: readonly string[], election: ElectionStatus | undefined, uptimeMs = DISCOVERY_MS) =>
    renderDiagnoses(
      diagnoseNodes(statusDocument(nodesWithoutLbdField(nodes, election, uptimeMs))),
      plainPaint,
    ).trim();
  const nodes = ['windows', 'edge-1', 'edge-2', 'edge-3'];
  assert.match(said(nodes, electionStatus({ members })), /^ok +Nodes +no lbd found on edge-2, windows$/);
  assert.match(said(nodes, electionStatus({ members }), DISCOVERY_MS - 1), / on edge-2$/);
  assert.equal(said(nodes, undefined), '');
  const many = Array.from({ length: 500 }, (_, index) => `n${index}`);
  assert.match(said(many, electionStatus({ members })), / and 495 more$/);
});

const VIP = ip('192.0.2.10');
const UNOWNED = 'no host is eligible now: edge-2: it is dead';
const NO_CARRIER = problem('nic-without-carrier', { nic: 'eth0', where: 'in 192.0.2.0/24' });
const API_DOWN = { ...statusDocument().kubernetes, reachable: false, error: 'no route to host' };

/** The status of a host with these subnets that reaches nobody. */
function statusWithout(segments: ElectionStatus['segments'], nicProblems = [NO_CARRIER]): StatusDocument {
  const members = [SELF, member('edge-2', { state: 'dead' }), member('edge-3')];
  return statusOf(
    { members, segments, healthScore: 8 },
    {
      nicProblems,
      kubernetes: API_DOWN,
      services: [{ name: 'default/web', addresses: [VIP], state: 'allocated', reason: UNOWNED }],
      unservedVips: [{ ip: VIP, problem: 'address-unowned', reason: UNOWNED }],
    },
  );
}

function shownCodes(status: StatusDocument, verbose = false): readonly string[] {
  return renderStatus(status, plainPaint, { verbose }).match(/(?<=\[)[a-z-]+(?=\]$)/gm) ?? [];
}

test('an unplugged host shows the cause and counts its effects, which JSON and --verbose keep', () => {
  const status = statusWithout([]);
  assert.equal(firstLine(status), 'edge-1: 1 error');
  assert.deepEqual(shownCodes(status), ['nic-without-carrier']);
  const text = renderStatus(status, plainPaint);
  assert.match(text, /^The first error probably causes 3 more problems/m);
  assert.match(text, /^default\/web .* see error above$/m);
  assert.equal(pageOf(status).problems.rows.length, 1);
  assert.deepEqual(shownCodes(status, true), [
    'nic-without-carrier',
    'api-unreachable',
    'address-unowned',
    'member-dead',
  ]);
});

test('a host that has another working subnet shows all its problems, but is not called slow', () => {
  const status = statusWithout(electionStatus().segments);
  assert.deepEqual(shownCodes(status), [
    'nic-without-carrier',
    'api-unreachable',
    'address-unowned',
    'member-dead',
  ]);
});

test('an isolated host leads with that, and still names the hosts that may be dead', () => {
  const segments = electionStatus().segments.map((segment) => ({ ...segment, isolated: true }));
  assert.deepEqual(shownCodes(statusWithout(segments, [])), ['isolated', 'api-unreachable', 'member-dead']);
});

test('a host whose only neighbour is dead is not called slow', () => {
  const status = statusOf({ members: [SELF, member('edge-2', { state: 'dead' })], healthScore: 8 });
  assert.deepEqual(shownCodes(status), ['member-dead']);
});

test('the summary counts the hosts without cilium-agent that a long list omits', () => {
  const members = Array.from({ length: 50 }, (_, index) => member(`n${index}`, { isCiliumAgentDown: true }));
  assert.equal(
    firstLine(statusBeside(...members)),
    'edge-1: 50 warnings; cilium-agent is down on n0, n1, n2 and 47 more',
  );
});
