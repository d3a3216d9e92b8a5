import assert from 'node:assert/strict';
import { test } from 'node:test';
import { judgedByDaemon, warning } from '../../../../src/cli/check/check-report.ts';
import { ownNetworkProblems, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { diagnoseReturnPaths, type PathTest } from '../../../../src/cli/doctor/return-path.ts';
import { problem } from '../../../../src/daemon/messages/problems/problem.ts';
import { networkProblems } from '../../../../src/daemon/status/network-status.ts';
import type { NetworkStatus } from '../../../../src/daemon/types.ts';
import { sourceRouting } from '../../../../src/iface/source-routing.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { configOf, DMZ_POOL, hostViewOf } from '../../../support/network-host.ts';
import { electionStatus } from '../support/election-status.ts';
import { ip, statusDocument } from '../support/status-document.ts';

const gateway = ip('203.0.113.1');
const ROUTE = {
  subject: 'replies',
  gateway,
  command: 'ip route get',
  route: { nic: 'eth1', gateway, table: 1 },
};

/** The section of a host without a VIP on the network, unless `result` says otherwise. */
function said(fields: Partial<NetworkStatus>, result: Partial<PathTest> = {}): string {
  const network: NetworkStatus = {
    name: '203.0.113.0/29',
    family: 'v4',
    gateway,
    interface: 'eth1',
    state: 'gateway',
    silent: [],
    members: [],
    ...fields,
  };
  const election = electionStatus();
  const problems = ownNetworkProblems(
    statusDocument({ election, problems: networkProblems(network, election) }),
  );
  const tests = sourceRouting([], hostViewOf(configOf(DMZ_POOL)), []).map((path) => ({
    path,
    routes: [ROUTE],
    lacksMarkRules: false,
    isGatewayResolved: undefined,
    ...result,
  }));
  const diagnosis = diagnoseReturnPaths(tests, { title: 'Return path', remarks: [] }, problems, [network]);
  return renderDiagnoses([diagnosis], plainPaint).replaceAll(/ {2,}/g, ' ');
}

test('diagnoseReturnPaths() says "ok" only if the routes and the gateway were tested', () => {
  const ok = 'ok Return path 203.0.113.0/29 via 203.0.113.1 on eth1\n';
  assert.equal(said({ members: [{ name: 'h9', state: 'unreachable' }] }), ok);
  assert.equal(said({ state: 'members' }, { isGatewayResolved: true }), ok);
  assert.match(said({ state: 'members' }), /^unknown .* cannot test the gateway 203\.0\.113\.1 on eth1 /);
  assert.match(said({}, { routes: [] }), /^unknown .* cannot test the routes /);
});

test('diagnoseReturnPaths() shows what this host does not reach, without the advice to run doctor', () => {
  assert.match(
    said({ state: 'unreachable' }),
    /^WARNING .* this host ranks last for VIPs of .*\n lbctl members\n$/,
  );
  assert.match(
    said({ state: 'silent', silent: ['gateway'] }),
    /^WARNING .* answers no host's probes on eth1 \[network-silent]\n$/,
  );
});

test('diagnoseReturnPaths() reports a wrong route, missing rules and a silent gateway as errors', () => {
  const routes = [{ ...ROUTE, route: { nic: 'eth0', gateway: undefined, table: 254 } }];
  assert.match(said({}, { routes }), /^ERROR .* leave through eth0 \(table 254\) instead of/);
  assert.match(
    said({}, { lacksMarkRules: true }),
    /^ERROR .* routing rules for replies from pods are missing/,
  );
  assert.match(said({}, { isGatewayResolved: false }), /^ERROR .* does not answer ARP on eth1/);
});

test('diagnoseReturnPaths() shows a fault once, even if lbd words it differently', () => {
  const checked = { title: '', remarks: [judgedByDaemon(warning('no gateway')), warning('advice')] };
  const reported = problem('source-routing', { variant: 'gateway', reason: 'the router is unknown' });
  const texts = [[], [reported]].map((problems) => {
    const diagnosis = diagnoseReturnPaths([], checked, problems, []);
    return 'findings' in diagnosis && diagnosis.findings.map(({ text }) => text);
  });
  assert.deepEqual(texts, [
    ['no gateway', 'advice'],
    [reported.text, 'advice'],
  ]);
});
