import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeServices } from '../../../../src/cli/check/describe-services.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { nicRules } from '../../../../src/daemon/controllers/network/nic-rules.ts';
import { EMPTY_HOST } from '../../../../src/iface/host/nic-selection.ts';
import { placeVipNetworks } from '../../../../src/iface/host/vip-networks.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { nodeItem } from '../../../../src/kube/objects.ts';
import type { Service } from '../../../../src/kube/types.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { service } from '../../ipam/fixtures.ts';

const NICS = [['10.0.0.0'], ['10.0.1.0'], [], []].map((networks, index) => ({
  ifIndex: (index + 2) as IfIndex,
  name: `eth${index}`,
  mac: `02:00:00:00:00:0${index}` as Mac,
  up: index < 3,
  subnets: networks.map((network) => prefixOf(network as Ip, 24)),
}));
const NODES = Object.entries({ edge: '10.0.0.5', far: '10.9.0.5' }).flatMap(
  ([name, address]) =>
    nodeItem({
      metadata: { name, labels: { rack: 'a' } },
      status: { addresses: [{ type: 'InternalIP', address }] },
    })?.value ?? [],
);

function preview(toml: string, services: readonly Service[]): readonly string[] {
  const parsed = parseConfig(toml, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const { config } = parsed.value;
  const eth0 = new Set([2 as IfIndex]);
  const bare = { ...EMPTY_HOST, nics: NICS, selected: { v4: eth0, v6: eth0 }, unusable: [] };
  const host = { ...bare, vipNetworks: placeVipNetworks(nicRules(config).vipNetworks ?? [], bare) };
  const listed = services.map((each) => ({ key: each.key, service: each, foreignFinalizers: [] }));
  return describeServices(config, { services: listed, namespaces: undefined, nodes: NODES, host })
    .remarks.map(({ severity, text }) => `${severity}: ${text}`)
    .filter((line) => / will be |more like/.test(line));
}

test('the preview says whether a VIP will be layer 2 or routed, and why this host cannot serve it', () => {
  const dmz = 'subnets = ["203.0.113.0/29"]\ninterfaces';
  const cases: readonly (readonly [string, string, RegExp])[] = [
    ['10.0.0.9', 'layer2 = true', /^note: default\/web: 10\.0\.0\.9 will be layer 2 on eth0$/],
    ['203.0.113.2', 'layer2 = true', /^note: .* layer 2 on eth0, outside this host's subnets$/],
    ['2001:db8::2', 'layer2 = true\n[pool.node_interfaces]\nedge = ["eth2"]', /^note: .* layer 2 on eth2, /],
    ['203.0.113.2', `${dmz} = ["eth3"]`, /^warning: .* layer 2, but not on this host: eth3 is down$/],
    ['203.0.113.2', `${dmz} = ["vlan5"]`, /^note: .* layer 2, but not on this host: .*"vlan5"/],
    [
      '203.0.113.2',
      `${dmz} = ["vlan5"]\nnode_selector = "rack=b"`,
      /^note: .* not on this host: the node_selector/,
    ],
    [
      '10.0.1.9',
      'layer2 = true',
      /^warning: .* not on this host: eth1 has its subnet, but is not selected; set /,
    ],
    ['203.0.113.2', '', /^warning: .* routed, but no routing is configured: .* layer2 = true/],
    ['203.0.113.2', '[virtual]\nexternal_routing = true', /^note: .* will be routed$/],
    ['10.9.0.9', 'layer2 = true', /; if it is in the subnet of Node far, only the hosts there serve it/],
  ];
  for (const [ip, keys, expected] of cases) {
    const ipFamilies = ip.includes(':') ? (['IPv6'] as const) : (['IPv4'] as const);
    const web = service('web', { status: [ip], ipFamilies });
    assert.match(preview(`[[pool]]\naddresses = ["${ip}"]\n${keys}`, [web]).join('\n'), expected);
  }
});

const POOL = '[[pool]]\naddresses = ["10.0.0.128/25", "203.0.113.2"]\n';

test("the preview covers new VIPs and a Service's own node selector", () => {
  assert.deepEqual(preview(POOL, [service('web', { annotations: { 'lbd.io/node-selector': 'rack=b' } })]), [
    'note: default/web: its new IPv4 VIP will be layer 2, but not on this host: lbd.io/node-selector does not match this Node',
  ]);
});

test('many similar VIPs do not hide a different one in the preview', () => {
  const ips = [...Array.from({ length: 60 }, (_, index) => `10.0.0.${130 + index}`), '203.0.113.2'];
  const lines = preview(
    POOL,
    ips.map((ip, index) => service(`s${100 + index}`, { status: [ip] })),
  );
  assert.deepEqual([lines.length, lines[50]], [52, 'note: and 10 more like these']);
  assert.match(lines[51] ?? '', /203\.0\.113\.2 will be routed/);
});

test('the preview says so if the NICs are those of a machine that is not a Node', () => {
  const firstRemark = (hostName: string, ip: string) => {
    const parsed = parseConfig(POOL, 'f', { hostName });
    assert.ok(parsed.ok);
    const web = service('web', { status: ['10.0.0.200'] });
    const services = [{ key: web.key, service: web, foreignFinalizers: [] }];
    const host = { ...EMPTY_HOST, ownAddresses: new Map([[ip as Ip, 'eth0']]) };
    return describeServices(parsed.value.config, { services, namespaces: undefined, nodes: NODES, host })
      .remarks[0]?.text;
  };
  assert.match(firstRemark('laptop', '10.0.0.99') ?? '', /^This machine is not a Node/);
  assert.equal(firstRemark('edge', '10.0.0.99'), '1 keeps its VIP');
  assert.equal(firstRemark('renamed', '10.0.0.5'), '1 keeps its VIP');
});
