import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CILIUM } from '../../../../src/cli/import/cilium.ts';
import { KUBE_VIP } from '../../../../src/cli/import/kube-vip.ts';
import { METALLB } from '../../../../src/cli/import/metallb.ts';
import { OPENELB } from '../../../../src/cli/import/openelb.ts';
import type { Project } from '../../../../src/cli/import/project.ts';
import { PURELB } from '../../../../src/cli/import/purelb.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { poolInterfaces } from '../../../../src/config/pool-interfaces.ts';
import type { Labels } from '../../../../src/lib/label-selector.ts';
import { HOST_NAME, importedOf, isOn, object } from './support/exposure.ts';
import { convertDocuments } from './support/imports.ts';

const [NEAR, FAR, FAR_V6] = ['10.0.0.128/28', '203.0.113.0/29', '2001:db8:5::/120'];

const metallb = (kind: string, name: string, spec: object) => object('metallb.io/v1beta1', kind, name, spec);
const pool = (...addresses: readonly string[]) => metallb('IPAddressPool', 'p', { addresses });
const advert = (name: string, interfaces: readonly string[], matchLabels: Labels = {}) =>
  metallb('L2Advertisement', name, { interfaces, nodeSelectors: [{ matchLabels }] });
const onHost = (name: string, ...interfaces: readonly string[]) =>
  advert(name, interfaces, { [HOST_NAME]: name });
const node = (name: string, labels: Labels = {}, ips = ['10.0.0.5']) => ({
  kind: 'Node',
  metadata: { name, labels: { [HOST_NAME]: name, ...labels } },
  status: { addresses: ips.map((address) => ({ address })) },
});

function run(project: Project, ...documents: readonly unknown[]) {
  const { toml, leftovers: notes } = convertDocuments(project, documents);
  const parsed = parseConfig(toml, 'lbd.toml', { hostName: 'h1' });
  const [table, config] = [importedOf(toml).pool?.[0], parsed.ok ? parsed.value.config : undefined];
  assert.ok(table && config?.pools[0], `${toml}\n${notes}`);
  const [parsedPool] = config.pools;
  /** The NICs that lbd may use on a Node; undefined if the Node does not serve the pool. */
  const nicsOn = (name: string, labels: Labels = {}) =>
    isOn(table, { [HOST_NAME]: name, ...labels }) ? poolInterfaces(parsedPool, name).join() : undefined;
  return { table, notes, nicsOn, config };
}

test("a block outside the Nodes' subnets keeps all its addresses, with a warning about its ends", () => {
  const { config, notes } = run(METALLB, pool(NEAR, FAR), advert('a', []), node('h1'));
  assert.deepEqual([config.pools[0]?.addresses, config.pools[0]?.rules?.exclude], [[NEAR, FAR], undefined]);
  assert.deepEqual(notes.match(/exclude = \[.*\]/g), ['exclude = ["203.0.113.0", "203.0.113.7"]']);
});

test('a layer 2 pool gets layer2, and a note only if the Nodes show that it is outside their subnets', () => {
  const cases: readonly (readonly [readonly unknown[], RegExp])[] = [
    [[pool(NEAR), advert('a', []), node('h1')], /^$/],
    [[pool(FAR), advert('a', [])], /^$/],
    [[pool(NEAR, FAR_V6), advert('a', []), node('h1')], /^$/],
    [[pool(FAR), advert('a', ['eth1', 'eth2']), node('h1')], /only one of its "interfaces"/],
    [
      [pool(NEAR, FAR), advert('a', []), node('h1')],
      /203\.0\.113\.0\/29 seems .* set "interfaces"; .* "subnets"/,
    ],
    [
      [pool(FAR_V6), advert('a', ['vlan5']), node('h1', {}, ['fd00::5'])],
      /uses the NIC in "interfaces"; .* add "subnets" and "gateways"/,
    ],
  ];
  for (const [documents, note] of cases) {
    const { table, notes } = run(METALLB, ...documents);
    assert.equal(table.layer2, true);
    assert.match(notes, note);
  }
});

test('a pool for layer 2 and BGP keeps its routes outside the subnets of the hosts, unless it has no peer', () => {
  const both = [advert('a', []), metallb('BGPAdvertisement', 'b', { aggregationLength: 30 })];
  const peer = metallb('BGPPeer', 'r', { myASN: 64_512, peerASN: 64_513, peerAddress: '10.0.0.1' });
  const cases: readonly (readonly [readonly unknown[], true | undefined, RegExp])[] = [
    [[pool(FAR), peer, node('h1')], undefined, /so it is routed, .* set layer2 = true/],
    [[pool(NEAR), peer, node('h1')], undefined, /subnet of Node h1, so it is layer 2 and loses its routes/],
    [[pool(NEAR, FAR), peer, node('h1')], undefined, /lose their routes, and the others are routed/],
    [[pool(FAR), peer], undefined, /lose their routes, and the others are routed/],
    [[pool(FAR)], true, /no BGP peer is imported: to route it, delete "layer2"/],
  ];
  for (const [documents, layer2, note] of cases) {
    const { table, notes } = run(METALLB, ...both, ...documents);
    assert.equal(table.layer2, layer2);
    assert.match(notes, note);
  }
});

test('an advertisement for each host name keeps every node, with its own NIC', () => {
  const adverts = [onHost('h2', 'ens5'), onHost('h1', 'ens8'), onHost('h3', 'ens8')];
  const known = run(METALLB, pool(NEAR), ...adverts, ...['h1', 'h2', 'h3', 'h4'].map((name) => node(name)));
  const assumed = run(METALLB, pool(NEAR), ...adverts);
  for (const { table, nicsOn } of [known, assumed]) {
    assert.deepEqual(
      ['h1', 'h2', 'h3', 'h4'].map((name) => nicsOn(name)),
      ['ens8', 'ens5', 'ens8', undefined],
    );
    assert.deepEqual(Object.keys(table.node_interfaces ?? {}), ['h2']);
  }
  assert.equal(known.notes, '');
  assert.match(
    assumed.notes,
    /^WARNING: L2Advertisement h2: the input has no Node with kubernetes\.io\/hostname=h2: .*$/,
  );
});

test('node_interfaces has the names of the Nodes, whatever they are, and never a pattern', () => {
  for (const name of ['h2.example.com', 'origin', 'constructor', '10']) {
    const labels = { [HOST_NAME]: 'H_2' };
    const { nicsOn, notes } = run(
      METALLB,
      pool(NEAR),
      advert('all', ['eth0']),
      advert('b', ['ens5'], labels),
      node(name, labels),
    );
    assert.deepEqual([nicsOn(name, labels), nicsOn('later'), notes], ['ens5,eth0', 'eth0', '']);
  }
  for (const [name, hostName] of [
    ['*', 'b'],
    ['a"\n[log]', 'b'],
    ['__proto__', 'b'],
    ['b', 'b,c'],
  ] as const) {
    const labels = { rack: 'b', [HOST_NAME]: hostName };
    const racks = [advert('a', ['eth0'], { rack: 'a' }), advert('b', ['ens5'], { rack: 'b' })];
    const { table, nicsOn } = run(METALLB, pool(NEAR), ...racks, node(name, labels));
    assert.deepEqual([table.node_interfaces, nicsOn(name, labels)], [undefined, undefined]);
  }
});

test('other labels are resolved by the Nodes, and a node that cannot be named never gets the NIC of another rack', () => {
  const racks = [pool(NEAR), advert('a', ['eth1'], { rack: 'a' }), advert('b', ['ens5'], { rack: 'b' })];
  const { nicsOn, notes } = run(METALLB, ...racks, node('a1', { rack: 'a' }), node('b1', { rack: 'b' }));
  assert.deepEqual(
    ['a1', 'a2', 'b1', 'b2'].map((name) => nicsOn(name, { rack: name.charAt(0) })),
    ['eth1', 'eth1', 'ens5', undefined],
  );
  assert.match(
    notes,
    /^WARNING: L2Advertisement b: .* add later ones to \[pool\.node_interfaces\] and "node_selector"$/,
  );
  const without = run(METALLB, ...racks);
  assert.equal(without.nicsOn('b1', { rack: 'b' }), undefined);
  assert.match(
    without.notes,
    /^WARNING: L2Advertisement b: only partly imported .* add the Nodes to the input$/,
  );
});

test('an advertisement for labels sets interfaces, even after many for single hosts', () => {
  const hosts = Array.from({ length: 20 }, (_, index) => onHost(`h${index}`, 'ens5'));
  const { nicsOn } = run(METALLB, pool(NEAR), ...hosts, onHost('any'), advert('a', ['eth1'], { rack: 'a' }));
  assert.deepEqual([nicsOn('later', { rack: 'a' }), nicsOn('h19'), nicsOn('any')], ['eth1', 'ens5', '*']);
});

test('1,000 nodes get their own interfaces, and an advertisement for more is left out', () => {
  for (const count of [1_000, 1_001]) {
    const nodes = Array.from({ length: count }, (_, index) => node(`n${index}`, { rack: 'b' }));
    const racks = [advert('a', ['eth1'], { rack: 'a' }), advert('b', ['ens5'], { rack: 'b' })];
    const { nicsOn, notes } = run(METALLB, pool(NEAR), ...racks, ...nodes);
    assert.equal(nicsOn('n999', { rack: 'b' }), count === 1_000 ? 'ens5' : undefined);
    assert.equal(notes.includes('at most 1000 nodes'), count > 1_000);
  }
});

test("Cilium's policies for single nodes become node_interfaces", () => {
  const cilium = (kind: string, name: string, spec: object) => object('cilium.io/v2', kind, name, spec);
  const policies = Object.entries({ h1: '^eth1$', h2: '^ens.$' }).map(([name, nic]) =>
    cilium('CiliumL2AnnouncementPolicy', name, {
      loadBalancerIPs: true,
      interfaces: [nic],
      nodeSelector: { matchLabels: { [HOST_NAME]: name } },
    }),
  );
  const { table, nicsOn } = run(
    CILIUM,
    cilium('CiliumLoadBalancerIPPool', 'p', { blocks: [{ cidr: FAR }] }),
    ...policies,
  );
  assert.deepEqual([table.layer2, nicsOn('h1'), nicsOn('h2')], [true, 'eth1', 'ens?']);
});

test("PureLB's agents become node_interfaces, and its local groups stay within the subnets of the hosts", () => {
  const agent = (name: string, localInterface: string, matchLabels: Labels = {}) =>
    object('purelb.io/v2', 'LBNodeAgent', name, { nodeSelector: { matchLabels }, local: { localInterface } });
  const { table, nicsOn, config } = run(
    PURELB,
    object('purelb.io/v2', 'ServiceGroup', 'default', { local: { v4pool: { pool: FAR } } }),
    ...[agent('all', 'eth1'), agent('b', 'ens5', { rack: 'b' }), agent('c', 'default', { old: 'yes' })],
    ...[node('h1'), node('h2', { rack: 'b', old: 'yes' }), node('h3', { old: 'yes' })],
  );
  assert.deepEqual(
    [nicsOn('h1'), nicsOn('h2', { rack: 'b', old: 'yes' }), nicsOn('h3', { old: 'yes' })],
    ['', 'ens5', '*'],
  );
  assert.deepEqual([table.layer2, config.local.interfaces], [undefined, ['eth1']]);
});

test("OpenELB's can_reach becomes a prefix near the pool, and otherwise the default NIC", () => {
  const nicsFor = (target: string, address = FAR) => {
    const spec = { address, protocol: 'layer2', interface: `can_reach:${target}` };
    const { nicsOn, notes } = run(OPENELB, object('network.kubesphere.io/v1alpha2', 'Eip', 'p', spec));
    assert.match(notes, /spec\.interface: /);
    return nicsOn('h1');
  };
  assert.deepEqual(
    [nicsFor('203.0.113.9'), nicsFor('2001:db8:5::1', FAR_V6), nicsFor('198.51.100.1'), nicsFor('router')],
    ['203.0.0.0/16', '2001:db8:5::/48', '', undefined],
  );
});

const configMap = (data: object = {}) => ({
  kind: 'ConfigMap',
  metadata: { name: 'kubevip' },
  data: { 'cidr-global': FAR, ...data },
});
const podSpec = (variables: object) => ({
  containers: [
    { env: Object.entries({ svc_enable: 'true', ...variables }).map(([name, value]) => ({ name, value })) },
  ],
});
const daemonSet = (variables: object) =>
  object('apps/v1', 'DaemonSet', 'kube-vip-ds', { template: { spec: podSpec(variables) } });

test("kube-vip's DaemonSet decides whether its pools are layer 2, and on which NIC", () => {
  const arp = { vip_arp: 'true', vip_interface: 'eth0' };
  const cases: readonly (readonly [readonly unknown[], true | undefined, string, RegExp])[] = [
    [[configMap(), daemonSet(arp)], true, 'eth0', /^$/],
    [[configMap(), daemonSet({ ...arp, vip_arp: 1, vip_servicesinterface: 'vlan5' })], true, 'vlan5', /^$/],
    [[configMap({ 'interface-global': 'eth2' }), daemonSet(arp)], true, 'eth2', /^$/],
    [[configMap({ 'interface-global': 'auto' }), daemonSet(arp)], true, 'eth0', /does not search all NICs/],
    [
      [configMap(), daemonSet({ vip_arp: 'false', bgp_enable: 'true', vip_interface: 'lo' })],
      undefined,
      '',
      /add \[bgp\]/,
    ],
    [[configMap(), daemonSet({ ...arp, bgp_enable: 'true' })], true, 'eth0', /only ARP is imported/],
    [
      [configMap(), daemonSet({ ...arp, bgp_enable: 'true', vip_interface: 'lo' })],
      undefined,
      '',
      /no effect on lo.* add \[bgp\]/,
    ],
    [[configMap(), daemonSet({ vip_interface: 'lo' })], undefined, '', /add \[bgp\]/],
    [[configMap(), daemonSet({ ...arp, vip_interface: 'lo' })], true, '', /cannot announce VIPs on lo/],
    [[configMap({ 'interface-global': 'lo' }), daemonSet(arp)], true, 'eth0', /cannot announce VIPs on lo/],
    // This one holds only the control plane VIP.
    [[configMap(), daemonSet({ ...arp, svc_enable: 'false' })], true, '', /ARP is assumed/],
    [[configMap({ 'cidr-global': NEAR }), node('h1')], true, '', /^$/],
  ];
  for (const [documents, layer2, nics, note] of cases) {
    const { table, nicsOn, notes } = run(KUBE_VIP, ...documents);
    assert.deepEqual([table.layer2, nicsOn('h1')], [layer2, nics]);
    assert.match(notes, note);
  }
});

test("kube-vip's static pods become node_interfaces", () => {
  const pods = Object.entries({ h1: 'ens5', h2: 'ens8', h3: 'ens8' }).map(([nodeName, nic]) =>
    object('v1', 'Pod', nodeName, { nodeName, ...podSpec({ vip_arp: 'true', vip_interface: nic }) }),
  );
  const { nicsOn } = run(KUBE_VIP, configMap(), ...pods, node('h1', { [HOST_NAME]: 'first' }));
  assert.deepEqual(
    ['h1', 'h2', 'worker'].map((name) => nicsOn(name)),
    ['ens5', 'ens8', 'ens8'],
  );
});
