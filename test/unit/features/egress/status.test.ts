import assert from 'node:assert/strict';
import { test } from 'node:test';
import { egressFacts } from '../../../../src/features/egress/facts.ts';
import type { EgressRefusal } from '../../../../src/features/egress/messages.ts';
import { egressCondition, egressOf, egressProblems } from '../../../../src/features/egress/status.ts';
import type { EndpointSlice, NodeName, Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { service } from '../../ipam/fixtures.ts';

const WEB = web('web');

function web(name: string) {
  const annotations = { 'lbd.io/egress': 'true' };
  return { ...service(name, { status: ['10.0.0.200' as Ip], annotations }), hasSelector: true as const };
}

const ADDRESS = '10.0.0.200' as Ip;
const HERE = { node: 'node-h1', isEnabled: true, ackedTexts: [ADDRESS] };

/** A host that has its own reason, or says that it has one. */
function member(
  name: string,
  refused: readonly string[] | undefined,
  ackedTexts: readonly string[] = [ADDRESS],
) {
  const told = egressFacts(refused && { ackedTexts, refused, hasEgressPods: true });
  return { name, meta: { node: `node-${name}`, facts: gossiped(told) } };
}

function told(refusedHere: EgressRefusal | undefined, ...hosts: readonly ReturnType<typeof member>[]) {
  return toldOf(WEB, refusedHere, hosts);
}

function toldOf(
  asked: Service,
  refusedHere: EgressRefusal | undefined,
  hosts: readonly ReturnType<typeof member>[],
) {
  const nodes = ['node-h1', 'node-h2'] as NodeName[];
  const endpoints = nodes.map((node) => ({ node, ready: true, serving: true, terminating: false, count: 2 }));
  const slice: EndpointSlice = {
    namespace: 'default',
    name: 'web-1',
    service: asked.key,
    addressType: 'IPv4',
    endpoints,
  };
  const refused = new Map<ServiceKey, EgressRefusal>(refusedHere && [[asked.key, refusedHere]]);
  const of = egressOf({
    compat: [],
    slices: [slice],
    members: hosts,
    thisHost: { ...HERE, refused },
    addresses: [ADDRESS],
    ownAddresses: new Map([['10.0.0.1' as Ip, 'eth0']]),
  });
  const egress = of(asked);
  return { egress, condition: egressCondition(asked, egress) };
}

test('the condition is True when all pods use the egress IP', () => {
  const { egress, condition } = told(undefined, member('h1', []), member('h2', []));
  assert.deepEqual(egress?.nodes, [
    { node: 'node-h1', pods: 2 },
    { node: 'node-h2', pods: 2 },
  ]);
  assert.deepEqual(condition, {
    status: 'True',
    reason: 'ServiceAddress',
    message: 'All pods use the egress IP 10.0.0.200',
  });
});

test("the condition names the first VIP of each family, and a Service with the host's own IP has none", () => {
  const conditionOf = (...status: readonly string[]) => {
    const asked = { ...WEB, ingress: service('web', { status: status as readonly Ip[] }).ingress };
    return toldOf(asked, undefined, [member('h1', []), member('h2', [])]).condition;
  };
  const message = 'All pods use the egress IP 10.0.0.200, fd00::200';
  assert.equal(conditionOf(ADDRESS, 'fd00::200', '10.0.0.201', 'fd00::201')?.message, message);
  assert.equal(conditionOf('10.0.0.1'), null);
});

test('a False condition names the nodes whose pods do not use the egress IP, with the reason if known', () => {
  for (const [hosts, refused, text] of [
    [[member('h1', [])], undefined, 'node-h2 (lbd is not running there)'],
    [[member('h1', []), member('h2', undefined)], undefined, 'node-h2 ([egress] is not enabled there)'],
    [
      [member('h1', []), member('h2', [WEB.key])],
      undefined,
      'node-h2 (run "lbctl explain default/web" there for the reason)',
    ],
    [[member('h1', []), member('h2', [], [])], undefined, 'node-h2 (its lbd has not set up egress yet)'],
    [
      [member('h1', []), member('h2', [])],
      { why: 'untried', hosts: ['h2'] },
      'node-h1 (this host has not yet verified that it receives replies through h2)',
    ],
  ] as const) {
    const { condition } = told(refused, ...hosts);
    assert.equal(condition?.status, 'False');
    assert.equal(condition?.message, `Pods do not use the egress IP on ${text}`);
  }
});

test('if a host refuses 9 of 20 Services, only those are False; if it refuses more than 16, the condition is Unknown', () => {
  const all = Array.from({ length: 20 }, (_, index) => web(`s${index}`));
  const statuses = (refused: number) => {
    const keys = all.slice(0, refused).map(({ key }) => key);
    return all.map((each) => toldOf(each, undefined, [member('h1', []), member('h2', keys)]).condition);
  };
  const nine = statuses(9).map((condition) => condition?.status);
  assert.deepEqual(nine, [...Array(9).fill('False'), ...Array(11).fill('True')]);
  for (const [index, condition] of statuses(17).entries())
    assert.deepEqual(condition, {
      status: 'Unknown',
      reason: 'ManyServices',
      message: `Pods may not be using the egress IP on node-h2 (run "lbctl explain default/s${index}" there to check)`,
    });
});

test('many refused Services of one namespace leave the conditions of others alone', () => {
  const many = Array.from({ length: 40 }, (_, index) => `tenant/s${index}`);
  const status = (...refused: readonly string[]) =>
    told(undefined, member('h1', []), member('h2', [...many, ...refused])).condition?.status;
  assert.deepEqual([status(), status(WEB.key)], ['True', 'False']);
});

test('every host knows why the pods of a Service without a selector do not use the egress IP', () => {
  const { hasSelector, ...without } = WEB;
  assert.ok(hasSelector);
  const { egress } = toldOf(without, { why: 'no-selector' }, [member('h1', []), member('h2', [])]);
  const reason = 'the Service has no selector, so Kubernetes does not know its pods';
  assert.deepEqual(
    egress?.nodes.map((node) => node.reason),
    [reason, reason],
  );
});

test('a host without [egress] reports that for its own node', () => {
  const endpoints = [{ node: 'node-h1' as NodeName, ready: true, serving: true, terminating: false }];
  const slices = [{ namespace: 'default', name: 'web-1', service: WEB.key, addressType: 'IPv4', endpoints }];
  const thisHost = { ...HERE, isEnabled: false, refused: new Map() };
  const reason = egressOf({
    compat: [],
    slices,
    members: [],
    thisHost,
    addresses: [],
    ownAddresses: new Map(),
  })(WEB)?.nodes[0]?.reason;
  assert.equal(reason, '[egress] is not enabled there');
});

test('a Service outside of [egress] namespaces says so for each node', () => {
  const endpoints = [{ node: 'node-h2' as NodeName, ready: true, serving: true, terminating: false }];
  const slices = [{ namespace: 'default', name: 'web-1', service: WEB.key, addressType: 'IPv4', endpoints }];
  const facts = { compat: [], slices, members: [member('h2', [])], addresses: [], ownAddresses: new Map() };
  const egress = egressOf({ ...facts, thisHost: { ...HERE, refused: new Map() }, isAllowed: () => false })(
    WEB,
  );
  assert.equal(
    egressCondition(WEB, egress)?.message,
    'Pods do not use the egress IP on node-h2 (its namespace is not in [egress] namespaces)',
  );
});

test('a Service that does not request egress has no Egress condition', () => {
  const other = service('other', { status: ['10.0.0.201' as Ip] });
  const thisHost = { ...HERE, refused: new Map() };
  assert.equal(
    egressOf({ compat: [], slices: [], members: [], thisHost, addresses: [], ownAddresses: new Map() })(
      other,
    ),
    undefined,
  );
  assert.equal(egressCondition(other, undefined), null);
});

test('lbctl status names Services whose pods do not use the egress IP, and ports that are almost used up', () => {
  const refused = new Map([[WEB.key, { why: 'host-network' } as const]]);
  const portShortages = [{ service: WEB.key, peak: 800, server: '198.51.100.2', portLimit: 1_024 }];
  const problems = egressProblems({ refused, portShortages, cannotVerifyPods: false, blockedOwners: [] });
  assert.match(
    problems[0]?.text ?? '',
    /^pods of default\/web on this host do not use the egress IP: a pod uses/,
  );
  assert.match(
    problems[1]?.text ?? '',
    /have 800 connections to one port of 198.51.100.2, and the limit is 1024/,
  );
  assert.deepEqual(
    problems.map(({ remedy }) => remedy),
    ['lbctl explain default/web', 'lbctl explain default/web'],
  );
});

test('an owner through which no reply arrives is a problem', () => {
  const problems = egressProblems({
    refused: new Map(),
    portShortages: [],
    cannotVerifyPods: false,
    blockedOwners: ['h2'],
  });
  assert.deepEqual(
    problems.map(({ code, subjects }) => [code, subjects]),
    [['egress-blocked', { host: 'h2' }]],
  );
});
