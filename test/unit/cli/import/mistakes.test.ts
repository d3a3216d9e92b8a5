import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';
import { assertParses } from './support/imports.ts';

const GROUPS = {
  metallb: 'metallb.io/v1beta1',
  cilium: 'cilium.io/v2',
  openelb: 'network.kubesphere.io/v1alpha2',
};
type ProjectName = keyof typeof GROUPS;

/** Turns `Kind name {spec}` into a document. Any other text already is one. */
function documentOf(project: ProjectName, text: string): string {
  const [, kind, name, spec] = /^(\w+) ([\w-]+) (\{.*)$/.exec(text) ?? [];
  return kind
    ? `{apiVersion: ${GROUPS[project]}, kind: ${kind}, metadata: {name: ${name}}, spec: ${spec}}`
    : text;
}

async function runImport(context: TestContext, project: ProjectName, texts: readonly string[]) {
  const file = join(temporaryDirectory(context), 'old.yaml');
  writeFileSync(file, texts.map((text) => `---\n${documentOf(project, text)}\n`).join(''));
  const io = testIo();
  return { code: await lbctl(['import', project, file], io), stdout: io.stdout(), stderr: io.stderr() };
}

const POOLS = {
  metallb: 'IPAddressPool web {addresses: [192.0.2.0/24]}',
  cilium: 'CiliumLoadBalancerIPPool web {allowFirstLastIPs: "No", blocks: [{cidr: 192.0.2.0/24}]}',
  openelb: 'Eip web {address: 192.0.2.0/24}',
};
const peer = (more = '', address = '10.0.0.1', name = 'tor') =>
  `BGPPeer ${name} {myASN: 64512, peerASN: 64513, peerAddress: "${address}", ${more}}`;
const selecting = (expression: string) =>
  `L2Advertisement a {nodeSelectors: [{matchExpressions: [${expression}]}]}`;
const legacy = (config: string) => `{kind: ConfigMap, metadata: {name: config}, data: {config: "${config}"}}`;

for (const [what, place, text, project = 'metallb'] of [
  [
    'a prefix with host bits around a gateway',
    'spec.addresses',
    'IPAddressPool b {addresses: [198.51.100.240/24]}',
  ],
  ['an invalid range', 'spec.addresses', 'IPAddressPool b {addresses: [198.51.100.10-20]}'],
  ['a pool without addresses', 'spec.addresses', 'IPAddressPool b {}'],
  ['an invalid boolean', 'spec.autoAssign', 'IPAddressPool b {addresses: [198.51.100.1], autoAssign: flase}'],
  ['a string for a list', 'spec.ipAddressPools', 'L2Advertisement a {ipAddressPools: web}'],
  [
    'a mapping in a list of names',
    'spec.ipAddressPools[0]',
    'L2Advertisement a {ipAddressPools: [{name: web}]}',
  ],
  ['a string for a mapping', 'spec.nodeSelectors[0]', 'L2Advertisement a {nodeSelectors: [edge]}'],
  ['a number with grouped digits', 'spec.localPref', 'BGPAdvertisement a {localPref: 1.000}'],
  ['a missing pool', 'spec.ipAddressPools', 'BGPAdvertisement a {ipAddressPools: [wbe]}'],
  ['a missing peer', 'spec.peers', 'BGPAdvertisement a {peers: [tor]}'],
  ['a missing community alias', 'spec.communities', 'BGPAdvertisement a {communities: [private]}'],
  ['a missing BFDProfile', 'spec.bfdProfile', peer('bfdProfile: fast')],
  ["an invalid peer's IP", 'spec.peerAddress', peer('', '10.0.0.256')],
  ['an invalid hold time', 'spec.holdTime', peer('holdTime: 90 sec')],
  ['two interfaces in one name', 'spec.interfaces', 'L2Advertisement a {interfaces: ["eth0,eth1"]}'],
  ["an invalid peer's interface", 'spec.interface', peer('interface: eth 0')],
  ['an invalid operator', 'operator', selecting('{key: a, operator: in, values: [b]}')],
  ['In without values', 'values', selecting('{key: a, operator: In}')],
  ['Exists with values', 'values', selecting('{key: a, operator: Exists, values: [b]}')],
  ['an invalid label', 'key', selecting('{key: a, operator: In, values: ["b,c"]}')],
  [
    'a preference without a weight',
    'weight',
    'L2Advertisement a {preferredNodeSelectors: [{preference: {}}]}',
  ],
  ['two versions of an object', 'IPAddressPool web', 'IPAddressPool web {addresses: [198.51.100.0/24]}'],
  [
    'two pools with one name',
    'AddressPool web',
    'AddressPool web {addresses: [198.51.100.0/24], protocol: layer2}',
  ],
  ['an object without a name', 'document 2', '{kind: BGPAdvertisement, spec: {communities: [no-export]}}'],
  ['invalid YAML in the old ConfigMap', 'data.config', legacy('a: b: c')],
  ['an invalid protocol', 'spec.protocol', 'Eip b {address: 198.51.100.0/24, protocol: arp}', 'openelb'],
  [
    'can_reach without an IP',
    'spec.interface',
    'Eip b {address: 198.51.100.0/24, protocol: layer2, interface: "can_reach:"}',
    'openelb',
  ],
  [
    'a missing CiliumBGPPeerConfig',
    'peerConfigRef.name',
    'CiliumBGPClusterConfig a {bgpInstances: [{localASN: 1, peers: [{peerAddress: 10.0.0.1, peerConfigRef: {name: b}}]}]}',
    'cilium',
  ],
] as const)
  test(`lbctl import prints no configuration for ${what}`, async (context) => {
    const { code, stdout, stderr } = await runImport(context, project, [POOLS[project], text]);
    assert.deepEqual({ code, stdout }, { code: 1, stdout: '' });
    assert.match(stderr, new RegExp(`^ERROR: .*${RegExp.escape(place)}: `, 'm'));
  });

const TO_NAMED_PEER = 'BGPAdvertisement a {peers: [tor]}';

for (const [what, texts, project = 'metallb'] of [
  ['an unknown field', ['L2Advertisement a {newField: true}']],
  ['a VRF', [peer('vrf: red')]],
  ['a link-local peer that an advertisement names', [peer('', 'fe80::1%eth0'), TO_NAMED_PEER]],
  ['a hold time below the limit', [peer('holdTime: 0s')]],
  ['the name of a deleted pool in a list', ['L2Advertisement a {ipAddressPools: [web, staging]}']],
  ['an advertisement of a deleted pool', ['L2Advertisement a {ipAddressPools: [staging]}']],
  ['Helm values beside the resources', ['{speaker: {frr: {enabled: false}}}']],
  ['a hook', ['{kind: Job, metadata: {generateName: wait-}, spec: {}}']],
  ["another program's ConfigMap", [legacy('a: b: c').replace('name: config', 'name: proxy')]],
  ['a Kustomization', ['{kind: Kustomization, resources: [old.yaml]}']],
  [
    'a well-known community that lbd lacks',
    [
      'CiliumBGPAdvertisement a {advertisements: [{advertisementType: Service, service: {addresses: [LoadBalancerIP]}, selector: {}, attributes: {communities: {wellKnown: [route-filter-v4]}}}]}',
    ],
    'cilium',
  ],
] as const)
  test(`lbctl import goes on after ${what}`, async (context) => {
    const { code, stderr } = await runImport(context, project, [POOLS[project], ...texts]);
    assert.equal(code, 0, stderr);
  });

test('lbctl import keeps the digits of a label value that has no quotes', async (context) => {
  const advertisement = 'L2Advertisement a {nodeSelectors: [{matchLabels: {version: 1.10, rack: 007}}]}';
  const { stdout } = await runImport(context, 'metallb', [POOLS.metallb, advertisement]);
  assert.match(stdout, /^node_selector = "version=1\.10,rack=007"$/m);
});

const toPools = (name: string, pools: string, more = '') =>
  `BGPAdvertisement ${name} {ipAddressPools: [${pools}], ${more}}`;
const NO_EXPORT = 'communities: [no-export]';
const SECOND_POOL = 'IPAddressPool b {addresses: [198.51.100.0/24]}';

for (const [what, texts, expected, project = 'metallb'] of [
  [
    'a rule for a pool that is left out',
    [
      peer(),
      'IPAddressPool copy {addresses: [192.0.2.0/25]}',
      SECOND_POOL,
      toPools('a', 'copy', NO_EXPORT),
      toPools('b', 'copy, web'),
    ],
    /^pools = \["web"\]$/m,
  ],
  [
    'a rule for a peer that is left out',
    [
      peer(),
      peer('', '10.0.0.1', 'again'),
      peer('', '10.0.0.2', 'other'),
      toPools('a', 'web', 'peers: [again, other]'),
    ],
    /^peers = \["other"\]$/m,
  ],
  [
    'a rule that an earlier one shadows',
    [
      peer(),
      SECOND_POOL,
      toPools('a', 'web', `${NO_EXPORT}, newField: 1`),
      toPools('b', 'web', 'communities: ["1:2"]'),
      toPools('c', 'b'),
    ],
    /^pools = \["b"\]$/m,
  ],
  [
    'rules that set nothing for an eBGP peer',
    [peer(), SECOND_POOL, toPools('a', 'web', 'localPref: 200'), toPools('b', 'web, b')],
    /asn = 64513\n$/,
  ],
  ['asPathPrepend', [peer(), toPools('a', 'web', 'asPathPrepend: 3')], /^prepend = 3$/m],
  [
    'asPathPrepend for one of two pools',
    [peer(), SECOND_POOL, toPools('a', 'web', 'asPathPrepend: 3'), toPools('b', 'b')],
    /^pools = \["web"\]\nprepend = 3$/m,
  ],
  [
    'asPathPrepend beside a community',
    [peer(), toPools('a', 'web', 'asPathPrepend: 3'), toPools('b', 'web', `asPathPrepend: 3, ${NO_EXPORT}`)],
    /^communities = \["no-export"\]\nprepend = 3$/m,
  ],
  [
    'asPathPrepend for an iBGP peer',
    [peer().replace('64513', '64512'), toPools('a', 'web', 'asPathPrepend: 3')],
    /asn = 64512\n$/,
  ],
  [
    'two values of asPathPrepend for one Service',
    [
      peer(),
      toPools('a', 'web', 'asPathPrepend: 3, serviceSelectors: [{matchLabels: {a: b}}]'),
      toPools('b', 'web'),
    ],
    /^service_selector = "a=b"\nwithhold = true$/m,
  ],
  [
    'Nodes that are named by their IPs',
    [peer('nodeSelectors: [{matchLabels: {kubernetes.io/hostname: 10.0.0.11}}]'), toPools('a', 'web')],
    /^node_selector = "kubernetes.io\/hostname=10.0.0.11"$/m,
  ],
  [
    'an exclusion that went to another pool',
    [
      'CiliumLoadBalancerIPPool b {allowFirstLastIPs: "No", blocks: [{cidr: 192.0.2.0/23}]}',
      'CiliumL2AnnouncementPolicy a {loadBalancerIPs: true}',
    ],
    /^exclude = \["192.0.3.255"\]$/m,
    'cilium',
  ],
] as const)
  test(`lbd finds no problem in the import of ${what}`, async (context) => {
    const { stdout } = await runImport(context, project, [POOLS[project], ...texts]);
    assert.match(stdout, expected);
    const parsed = parseConfig(stdout, 'lbd.toml', { hostName: 'edge-1' });
    assert.deepEqual(parsed.ok ? parsed.value.warnings : parsed.error, []);
  });

test('lbctl import keeps the routes of pools that share an aggregate but not their communities', async (context) => {
  const { stdout } = await runImport(context, 'metallb', [
    peer(),
    'IPAddressPool a {addresses: [192.0.2.0/28]}',
    'IPAddressPool b {addresses: [192.0.2.16/28]}',
    toPools('a', 'a', `aggregationLength: 24, ${NO_EXPORT}`),
    toPools('b', 'b', 'aggregationLength: 24'),
  ]);
  assertParses(stdout);
  assert.match(stdout, /^communities = \["no-export"\]$/m);
});

test('lbctl import refuses a misspelt pool in a list that has a correct one too', async (context) => {
  const texts = [
    'IPAddressPool private {addresses: [198.51.100.0/24]}',
    'L2Advertisement a {ipAddressPools: [web, privat]}',
  ];
  assert.equal((await runImport(context, 'metallb', [POOLS.metallb, ...texts])).code, 1);
});
