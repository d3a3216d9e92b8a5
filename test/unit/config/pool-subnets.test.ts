import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderConfig } from '../../../src/cli/render/render-config.ts';
import { MAX_VIP_NETWORKS } from '../../../src/config/defaults.ts';
import { parseConfig, parseConfigFiles } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import { describeDrift, sharedConfig } from '../../../src/daemon/controllers/gossip/config-digest.ts';
import { plainPaint } from '../../../src/lib/text/table.ts';
import { configOf, DMZ_POOL, OUTSIDE_POOL } from '../../support/network-host.ts';

const POOL = '[[pool]]\naddresses = ["203.0.113.2-203.0.113.4"]\n';
const V4 = `${POOL}subnets = ["203.0.113.0/29"]\n`;
const V6 = '[[pool]]\naddresses = ["2001:db8:5::10/124"]\nsubnets = ["2001:db8:5::/64"]\n';
const SECOND = '[[pool]]\nname = "two"\naddresses = ["203.0.113.6"]\n';
const SAME = `${SECOND}subnets = ["203.0.113.0/29"]\n`;
const BGP = '[bgp]\nasn = 64512\n[[bgp.peer]]\n[[bgp.advertise]]\npools = ["default"]\nmed = 5\n';

function problemsOf(text: string): readonly string[] {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  return (parsed.ok ? parsed.value.warnings : parsed.error).map(formatProblem);
}

function assertOneProblem(cases: readonly (readonly [text: string, start: string, part?: string])[]): void {
  for (const [text, start, part = ''] of cases) {
    const problems = problemsOf(text);
    const isExpected =
      problems.length === 1 && problems[0]?.startsWith(`f:${start}`) && problems[0].includes(part);
    assert.ok(isExpected, `${text}\n${problems.join('\n')}`);
  }
}

test('parseConfig() accepts layer 2 pools without a warning', () => {
  for (const text of [
    `${POOL}layer2 = true`,
    `${POOL}layer2 = false\nsubnets = []\ngateways = []`,
    DMZ_POOL,
    // The second subnet may still contain the VIPs of Services.
    `${POOL}subnets = ["203.0.113.0/29", "192.0.2.0/29"]\ngateways = ["203.0.113.1", "192.0.2.1"]`,
    `${V6}gateways = ["FE80::1"]`,
    `${V4}${SAME}`,
    '[[pool]]\naddresses = ["203.0.113.1"]\nsubnets = ["203.0.113.0/31"]\ngateways = ["203.0.113.0"]',
    '[[pool]]\naddresses = ["fd00:1::9", "fd00:2::9"]\nsubnets = ["fd00:1::/64", "fd00:2::/64"]\ngateways = ["fe80::1", "fd00:1::1"]',
    '[[pool]]\naddresses = ["host"]\nlayer2 = false\nsubnets = []\ngateways = []',
    `${V4}${BGP}local = true`,
  ])
    assert.deepEqual(problemsOf(text), [], text);
});

test('parseConfig() rejects a gateway that cannot be the router of a subnet', () => {
  const first = '4: pool[0].gateways[0]: expected';
  const second = '4: pool[0].gateways[1]: expected one gateway for';
  assertOneProblem([
    [`${V4}gateways = ["203.0.113.9"]`, `${first} a gateway in 203.0.113.0/29, got "203.0.113.9"`],
    [`${V6}gateways = ["2001:db8:6::1"]`, `${first} a gateway in 2001:db8:5::/64`],
    [`${V4}gateways = ["fe80::1"]`, `${first} a gateway in 203.0.113.0/29`],
    [`${V4}gateways = ["203.0.113.0"]`, first, 'the network address of 203.0.113.0/29'],
    [`${V4}gateways = ["203.0.113.7"]`, first, 'the broadcast address of 203.0.113.0/29'],
    [`${V6}gateways = ["2001:db8:5::"]`, first, 'the subnet-router anycast address'],
    [`${V4}gateways = ["203.0.113.1", "203.0.113.6"]`, second],
    [`${V4}gateways = ["203.0.113.1", "203.0.113.1"]`, second],
    [`${V6}gateways = ["fe80::1", "fe80::2"]`, second],
    [`${V6}gateways = ["2001:db8:5::1", "fe80::1"]`, second],
    [
      `${POOL}layer2 = true\ngateways = ["203.0.113.1"]`,
      '4: pool[0].gateways: expected subnets in the same pool',
    ],
  ]);
});

test('parseConfig() rejects subnets that do not fit their pool', () => {
  const subnet = '3: pool[0].subnets[0]: expected';
  const addresses = '2: pool[0].addresses[0]: expected addresses in';
  assertOneProblem([
    [`${POOL}subnets = ["198.51.100.0/24"]`, addresses, 'add its subnet'],
    [`${POOL}subnets = ["203.0.113.0/30", "203.0.113.4/30"]`, addresses, 'within one subnet'],
    [V4.replace('"]', '", "fd00::1"]'), '2: pool[0].addresses[1]: expected addresses in 203.0.113.0/29'],
    [`${V4}layer2 = false`, '4: pool[0].layer2: expected true in a pool with subnets'],
    [`${POOL}subnets = ["0.0.0.0/0"]`, subnet, 'prefix length of 1 to 31'],
    [`${POOL}subnets = ["203.0.113.2/32"]\ngateways = ["203.0.113.1"]`, subnet, 'prefix length of 1 to 31'],
    [`${POOL}subnets = ["fd00::1/128"]`, subnet, 'prefix length of 1 to 127'],
    [`${POOL}subnets = ["fe80::/64"]`, subnet, 'routable'],
    ['[[pool]]\naddresses = ["host"]\nlayer2 = true', '3: pool[0].layer2: expected no layer2'],
    ['[[pool]]\naddresses = ["host"]\ngateways = ["192.0.2.1"]', '3: pool[0].gateways: expected no gateways'],
    [
      '[[pool]]\naddresses = ["::1:0/112"]\nsubnets = ["fd00::/64"]',
      '3: pool[0].subnets: expected no subnets',
    ],
    [
      `${DMZ_POOL}[pool.reserve]\n"a/b" = ["203.0.113.1"]`,
      '8: pool[0].reserve',
      'the gateway of 203.0.113.0/29',
    ],
    [`${V4}[[address]]\nname = "api"\nv4 = "203.0.113.7"`, '6: address[0].v4', 'the broadcast address'],
  ]);
});

test('parseConfig() rejects pools that disagree about a subnet', () => {
  assertOneProblem([
    [
      `${V4}${SECOND}subnets = ["203.0.113.0/24"]`,
      '7: pool[1].subnets[0]',
      'overlaps 203.0.113.0/29 on line 3',
    ],
    [`${POOL}subnets = ["203.0.113.0/29", "203.0.113.0/28"]`, '3: pool[0].subnets[1]', 'overlaps'],
    [`${V4}${SAME}gateways = ["203.0.113.1"]`, '8: pool[1].gateways: expected the same gateways', 'line 3'],
    [
      `${V4}interfaces = ["eth1"]\n${SAME}`,
      '5: pool[1].interfaces: expected the same interfaces',
      'got none',
    ],
    [`${V4}${SAME}node_interfaces = { h2 = ["eth1"] }`, '8: pool[1].node_interfaces: expected the same'],
    [`${V4}${SECOND}`, '6: pool[1].addresses[0]: expected addresses outside the layer 2 subnet', 'line 3'],
  ]);
});

test('parseConfig() limits the subnets of all pools', () => {
  const pools = (count: number) =>
    Array.from(
      { length: count },
      (_, index) =>
        `[[pool]]\nname = "p${index}"\naddresses = ["10.${index}.0.9"]\nsubnets = ["10.${index}.0.0/24"]\n`,
    ).join('');
  assert.deepEqual(problemsOf(pools(MAX_VIP_NETWORKS)), []);
  assertOneProblem([[pools(MAX_VIP_NETWORKS + 1), '100: pool[24].subnets[0]: expected at most 24 subnets']]);
});

test('parseConfig() reports settings without effect in a layer 2 pool', () => {
  assertOneProblem([
    [`${V4}[pool.aggregate]\nv4 = 29`, '4: warning: pool[0].aggregate: has no effect in a layer 2 pool'],
    [`${V4}${BGP}`, '8: bgp.advertise[0].pools: the rule matches no route', 'local = true'],
    [
      `${V4}[pool.node_interfaces]\n"edge.example.com" = ["eth1"]`,
      '5: warning: pool[0].node_interfaces',
      'did you mean "edge"?',
    ],
    [`${V4}[pool.node_interfaces]\nh2 = ["eth1.50@eth1"]`, '5: pool[0].node_interfaces', 'write "eth1.50"'],
  ]);
});

test('parseConfig() corrects what users of other load balancers guess', () => {
  const nodes = `${V4}[pool.node_interfaces]\n`;
  assertOneProblem([
    [`${POOL}protocol = "layer2"`, '3', 'layer2 = true'],
    [`${POOL}mode = "l2"`, '3', 'layer2 = true'],
    [`${POOL}l2 = true`, '3', 'did you mean layer2 = true?'],
    [`${POOL}subnet = "203.0.113.0/29"\ngateways = ["203.0.113.1"]`, '3', '"subnets"'],
    [`${V4}gateway = "203.0.113.1"`, '4', 'did you mean "gateways"?'],
    [`${V4}interface = "eth1"`, '4', 'did you mean "interfaces"?'],
    [`${V4}vlan = 50`, '4', 'lbd does not create VLANs'],
    [
      `${POOL}subnets = "203.0.113.0/29"\ngateways = ["203.0.113.1"]`,
      '3',
      'did you mean ["203.0.113.0/29"]?',
    ],
    [`${POOL}subnets = ["203.0.113.1/29"]`, '3', 'as in 203.0.113.0/29'],
    [`${V4}gateways = ["203.0.113.1/29"]`, '4', 'did you mean "203.0.113.1"?'],
    [`${V6}gateways = ["fe80::1%eth1"]`, '4', 'did you mean "fe80::1"?'],
    ['[[pool]]\nsubnets = ["203.0.113.0/29"]', '1: pool[0].addresses', 'did you mean "addresses"?'],
    [`${nodes}h2 = "eth1"`, '5', 'did you mean ["eth1"]?'],
    [`${nodes}h2 = []`, '5', 'node_selector'],
    [`${nodes}h2.example.com = ["eth1"]`, '5', 'in quotes'],
    [`${nodes}gateways = ["203.0.113.1"]`, '5', 'above [pool.node_interfaces]'],
    [`${nodes}layer2 = true`, '5', 'above [pool.node_interfaces]'],
  ]);
});

test("parseConfig() does not take a pool's key with a list for the name of a Node", () => {
  const nodes = `${V4}[pool.node_interfaces]\n`;
  assertOneProblem(
    ['node_selector', 'service_selector', 'namespace_selector', 'prefer_nodes', 'exclude', 'addresses'].map(
      (key) => [`${nodes}${key} = ["edge"]`, '5', 'above [pool.node_interfaces]'],
    ),
  );
  assert.deepEqual(problemsOf(`${nodes}share = ["eth1"]`), []);
});

test('parseConfig() shows a bad reply_mark_mask in hexadecimal', () => {
  assertOneProblem([
    ['[local]\nreply_mark_mask = 0x01000000', '2', 'got 0x01000000'],
    ['[local]\nreply_mark_mask = -1', '2', 'got -1'],
  ]);
});

test('"lbctl config show" prints the implied layer2, and its output gives the same pools', () => {
  const parsed = parseConfig(
    `${DMZ_POOL}node_interfaces = { "h2.example" = ["ens5"] }\n${OUTSIDE_POOL}exclude = ["198.51.100.8", "198.51.100.11"]`,
    'f',
    { hostName: 'h1' },
  );
  assert.ok(parsed.ok);
  const shown = renderConfig(
    { version: 1, files: ['f'], digest: '', values: parsed.value.values(), waiting: [] },
    plainPaint,
  );
  assert.match(shown, /^layer2 = true +# default$/m);
  assert.deepEqual(problemsOf(shown), []);
  assert.deepEqual(configOf(shown).pools, parsed.value.config.pools);
});

function withConfigMap(text: string, ...files: readonly string[]) {
  const texts = files.map((each, index) => ({ file: `f${index}`, text: each }));
  return parseConfigFiles([{ file: 'map', text, isConfigMap: true }, ...texts], { hostName: 'edge' });
}

test('a ConfigMap can hold a pool with subnets, and a copy in a file counts once', () => {
  const text = `${DMZ_POOL}[pool.node_interfaces]\ndirectory = ["ens5"]\n"gpu-*" = ["ens6"]\n`;
  const parsed = withConfigMap(text, text);
  assert.ok(parsed.ok, JSON.stringify(parsed));
  assert.deepEqual(parsed.value.config.pools, configOf(text).pools);
  assert.deepEqual(
    parsed.value.values().find(({ path }) => path.at(-1) === 'gpu-*'),
    { path: ['pool', 0, 'node_interfaces', 'gpu-*'], value: ['ens6'], origin: { file: 'map', line: 9 } },
  );
});

test("an error about a drop-in's pool names the file and line of the subnet", () => {
  const parsed = withConfigMap(V4, '', SECOND);
  assert.ok(!parsed.ok);
  assert.match(parsed.error.map(formatProblem).join(), /^f1:3: pool\[0\]\.addresses\[0\]: .* on map:3,/);
});

test('hosts drift apart in layer2, subnets and gateways, but not in the names of their NICs', () => {
  const driftOf = (own: string, other: string) =>
    describeDrift(configOf(own), sharedConfig(configOf(other), undefined));
  const layer2 = `${POOL}layer2 = true`;
  for (const [own, other] of [
    [POOL, layer2],
    [layer2, V4],
    [V4, `${V4}gateways = ["203.0.113.1"]`],
  ] as const)
    assert.equal(driftOf(own, other), 'pool "default" differs');
  assert.equal(
    driftOf(V4, `${V4}layer2 = true\ninterfaces = ["a"]\nnode_interfaces = { h2 = ["b"] }`),
    undefined,
  );
  assert.equal(driftOf(POOL, `${POOL}layer2 = false`), undefined);
});
