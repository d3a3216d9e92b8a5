/** Which notes of `lbctl import` are warnings, and whether their advice works when it is followed to the letter. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { load } from 'js-yaml';
import { renderWarnings } from '../../../../src/cli/import/import.ts';
import { ImportWarnings } from '../../../../src/cli/import/warnings.ts';
import { EXCLUDE_LABEL } from '../../../../src/kube/objects.ts';
import { importFile } from './support/command.ts';
import { HOST_NAME, importedOf, isOn, routeOf } from './support/exposure.ts';
import { assertParses } from './support/imports.ts';
import {
  env,
  INSTALLATIONS,
  METALLB_OBJECTS,
  metallb,
  node,
  object,
  speaker,
  workload,
} from './support/objects.ts';

const labelledNode = (name: string, labels: object) => object('v1', 'Node', name, {}, { labels });
const cilium = (kind: string, name: string, spec: object) =>
  object('cilium.io/v2', `Cilium${kind}`, name, { spec });
const VIPS = { advertisementType: 'Service', service: { addresses: ['LoadBalancerIP'] }, selector: {} };
const PODS = { advertisementType: 'PodCIDR' };
const SECOND_SESSION = /^WARNING: .*a second address .*"source"/m;

function ciliumBgp(...advertisements: readonly object[]): readonly object[] {
  const peers = [{ name: 'tor', peerAddress: '10.0.0.1', peerConfigRef: { name: 'tor' } }];
  return [
    cilium('LoadBalancerIPPool', 'routed', { blocks: [{ cidr: '192.0.2.0/24' }] }),
    cilium('BGPAdvertisement', 'all', { advertisements }),
    cilium('BGPPeerConfig', 'tor', { families: [{ afi: 'ipv4', safi: 'unicast', advertisements: {} }] }),
    cilium('BGPClusterConfig', 'all', { bgpInstances: [{ name: 'main', localASN: 65_000, peers }] }),
  ];
}

test('an unknown field or kind is a warning in every project', async (context) => {
  for (const [project, objects] of Object.entries(INSTALLATIONS)) {
    const last = objects.at(-1);
    const key = project === 'kube-vip' ? 'data' : 'spec';
    const changed = { ...last, [key]: { ...(last?.[key] as object), novel: 1 } };
    const others = [object('example.com/v1', 'Novel', 'a'), object('v1', 'ServiceAccount', 'a')];
    const { stderr } = await importFile(context, [...objects.slice(0, -1), changed, ...others], project);
    assert.match(stderr, /^WARNING: .*\.novel: /m);
    assert.match(stderr, /^WARNING: example\.com\/Novel: /m);
    assert.match(stderr, /^ServiceAccount: /m);
  }
});

test('the limit on warnings hides no alert', () => {
  const warnings = new ImportWarnings();
  for (let index = 0; index <= 1_000; index++) warnings.add('a', '', `${index}`);
  warnings.alert('b', '', 'outage');
  assert.match(renderWarnings(warnings.all()), /999\nWARNING: 1 more are not shown\nWARNING: b: outage\n$/);
});

test("each node keeps the AS number and source address of Cilium's override", async (context) => {
  const override = (name: string, instance: object) =>
    cilium('BGPNodeConfigOverride', name, { bgpInstances: [{ name: 'main', ...instance }] });
  for (const suffix of ['', '.example.com']) {
    const hosts = ['a', 'b', 'c', 'd'];
    const objects = [
      ...ciliumBgp(VIPS),
      ...hosts.map((host) => labelledNode(host + suffix, { [HOST_NAME]: host })),
      override(`a${suffix}`, { localASN: 65_001 }),
      override(`b${suffix}`, { peers: [{ name: 'tor', localAddress: '10.0.1.2' }] }),
      override(`c${suffix}`, { name: 'other', localASN: 65_003 }),
    ];
    const { stdout, stderr } = await importFile(context, objects, 'cilium');
    assert.equal(stderr, '');
    assertParses(stdout);
    const { bgp } = importedOf(stdout);
    const sessionsOf = (host: string) =>
      bgp?.peer
        .filter((peer) => isOn(peer, { [HOST_NAME]: host }))
        .map(({ local_asn = bgp.asn, source = 'any' }) => `${local_asn} ${source}`);
    assert.deepEqual(hosts.map(sessionsOf), [
      ['65001 any'],
      ['65000 10.0.1.2'],
      ['65000 any'],
      ['65000 any'],
    ]);
  }
});

test('overrides in two lists of hosts with the same router lose no peer', async (context) => {
  const objects = ['a', 'b'].flatMap((rack) => [
    cilium('BGPClusterConfig', rack, {
      nodeSelector: {
        matchExpressions: [{ key: HOST_NAME, operator: 'In', values: [`${rack}1`, `${rack}2`] }],
      },
      bgpInstances: [{ name: 'main', localASN: 65_000, peers: [{ name: 'tor', peerAddress: '10.0.0.1' }] }],
    }),
    cilium('BGPNodeConfigOverride', `${rack}2`, { bgpInstances: [{ name: 'main', localASN: 65_002 }] }),
  ]);
  const { bgp } = importedOf((await importFile(context, objects, 'cilium')).stdout);
  const asnsOf = (host: string) =>
    bgp?.peer.filter((peer) => isOn(peer, { [HOST_NAME]: host })).map(({ local_asn = bgp.asn }) => local_asn);
  assert.deepEqual(['a1', 'a2', 'b1', 'b2'].map(asnsOf), [[65_000], [65_002], [65_000], [65_002]]);
});

test('a program that keeps its BGP sessions gets a warning that lbd needs its own', async (context) => {
  const kubeVip = workload('DaemonSet', 'vip', { env: env({ cp_enable: 'true', bgp_enable: 'true' }) });
  const router = {
    localASN: 65_000,
    exportPodCIDR: true,
    serviceSelector: { matchLabels: { a: 'b' } },
    neighbors: [{ peerAddress: '10.0.0.1/32' }],
  };
  for (const [project, objects] of [
    ['cilium', ciliumBgp(VIPS, PODS)],
    ['cilium', ciliumBgp({ ...VIPS, service: { addresses: ['ClusterIP', 'LoadBalancerIP'] } })],
    ['cilium', [cilium('BGPPeeringPolicy', 'all', { virtualRouters: [router] })]],
    ['kube-vip', [...INSTALLATIONS['kube-vip'], kubeVip]],
    ['metallb', [...METALLB_OBJECTS, object('frrk8s.metallb.io/v1beta1', 'FRRConfiguration', 'own')]],
  ] as const)
    assert.match((await importFile(context, objects, project)).stderr, SECOND_SESSION);
});

test('a peer that gets only pod routes stays with Cilium', async (context) => {
  const { stdout, stderr } = await importFile(context, ciliumBgp(PODS), 'cilium');
  assert.equal(importedOf(stdout).bgp, undefined);
  assert.match(stderr, /^WARNING: .*only PodCIDR .*Keep this peer in Cilium/m);
});

test('--ignore-exclude-lb disables the drain by label only where a Node may need it, and with a warning', async (context) => {
  for (const [nodes, isIgnored] of [
    [[], true],
    [[labelledNode('a', {}), labelledNode('b', { [EXCLUDE_LABEL]: '' })], true],
    [[labelledNode('a', {}), labelledNode('b', { [EXCLUDE_LABEL]: 'false' })], false],
  ] as const) {
    const objects = [...METALLB_OBJECTS, speaker({ args: ['--ignore-exclude-lb'] }), ...nodes];
    const { stdout, stderr } = await importFile(context, objects, 'metallb', '--helm-values');
    assert.equal(/^ +exclude_labelled_nodes: false/m.test(stdout), isIgnored);
    assert.equal(/^WARNING: .*does not drain.*"lbctl drain"/m.test(stderr), isIgnored);
  }
});

test('the advice for a pool without an advertisement gives it a route', async (context) => {
  const objects = [...METALLB_OBJECTS, metallb('IPAddressPool', 'spare', { addresses: ['198.51.100.0/24'] })];
  const { stdout, stderr } = await importFile(context, objects, 'metallb');
  const [, header, line] = /delete "node_selector".*add a first (\S+) rule with (.*)/.exec(stderr) ?? [];
  const enabled = stdout.replace(/^node_selector = .*/m, '');
  const advised = enabled.replace(/^(?=\[\[bgp\.advertise)/m, `${header}\n${line}\n`);
  assertParses(advised);
  const hasRoute = (toml: string) => routeOf(importedOf(toml), 'spare', 'tor', {}, {}) !== undefined;
  assert.deepEqual([enabled, advised].map(hasRoute), [false, true]);
  const helm = await importFile(context, objects, 'metallb', '--helm-values');
  assert.deepEqual(load(/config\.bgp\.advertise rule with (.*)/.exec(helm.stderr)?.[1] ?? ''), {
    pools: ['spare'],
  });
});

test('the advice for a pool with layer 2 and BGP keeps its communities, and advertises no other pool', async (context) => {
  const objects = [...METALLB_OBJECTS, metallb('L2Advertisement', 'all', {}), node('a', '192.0.2.1')];
  const { stdout, stderr } = await importFile(context, objects, 'metallb');
  const [, header, line] =
    /append a (\S+) rule, and set (.*) in it and in all other rules/.exec(stderr) ?? [];
  const advised = `${stdout}${header}\n`.replaceAll(`\n${header}\n`, `$&${line}\n`);
  assertParses(advised);
  const communitiesOf = (pool: string) => routeOf(importedOf(advised), pool, 'tor', {}, {})?.communities;
  assert.deepEqual(['routed', 'lan'].map(communitiesOf), [['12:30'], undefined]);
});
