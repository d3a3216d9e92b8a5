import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { type ClusterView, describeServices } from '../../../../src/cli/check/describe-services.ts';
import { lbd } from '../../../../src/cli/lbd.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { EMPTY_HOST, type HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { nodeItem } from '../../../../src/kube/objects.ts';
import type { Service } from '../../../../src/kube/types.ts';
import { type Ip, parsePrefix } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { service } from '../../ipam/fixtures.ts';
import { Harness, serviceObject } from '../../kube/harness.ts';
import { testIo } from '../support/test-io.ts';

const POOLS = `
[[pool]]
name = "default"
addresses = ["192.0.2.0/29"]
[[pool]]
name = "shop"
addresses = ["198.51.100.0/29"]
auto_assign = false
`;

const subnet = parsePrefix('10.0.0.0/24');
assert.ok(subnet.ok);
const NIC = {
  ifIndex: 2 as IfIndex,
  name: 'eth0',
  mac: '02:00:00:00:00:01' as Mac,
  up: true,
  subnets: [subnet.value],
};
const HOST: HostView = {
  ...EMPTY_HOST,
  nics: [NIC],
  selected: { v4: new Set([NIC.ifIndex]), v6: new Set([NIC.ifIndex]) },
};

/** The remarks, without those on the placement of each VIP, which describe-vips.test.ts covers. */
function lines(
  services: readonly Service[],
  view: Partial<ClusterView> = {},
  text = POOLS,
): readonly string[] {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const listed = services.map((each) => ({ key: each.key, service: each, foreignFinalizers: [] }));
  const cluster = { services: listed, namespaces: undefined, nodes: [], host: HOST, ...view };
  return describeServices(parsed.value.config, cluster)
    .remarks.map(({ severity, text: said }) => `${severity}: ${said}`)
    .filter((line) => !line.includes(' will be '));
}

test('describeServices() counts the Services that keep their VIP, and lists those that get one', () => {
  const settled = ['a', 'b'].map((name, index) => service(name, { status: [`192.0.2.${index}`] }));
  assert.deepEqual(lines(settled), ['note: 2 keep their VIPs']);
  const asks = service('new', { annotations: { 'lbd.io/pool': 'shop' } });
  assert.deepEqual(lines([...settled.slice(1), asks]), [
    'note: 1 keeps its VIP',
    'note: default/new would get a VIP from pool "shop"',
  ]);
  assert.deepEqual(lines([]), ['note: none of type LoadBalancer']);
});

test('describeServices() lists the Services that would get a DHCP lease', () => {
  const text = '[[pool]]\nname = "home"\naddresses = ["192.0.2.0/24"]\nipam = "dhcp"\n';
  assert.deepEqual(lines([service('new')], {}, text), ['note: default/new would get a VIP from pool "home"']);
});

test('describeServices() lists VIPs outside all pools, and warns if no NIC is in their subnet', () => {
  const has = (ip: string) => [service('a', { status: [ip], isIngressOwn: true })];
  assert.deepEqual(lines(has('10.0.0.7')), ['note: default/a keeps 10.0.0.7, which is no longer in a pool']);
  const stranded = 'default/a keeps 192.0.2.77, which is no longer in a pool';
  assert.deepEqual(lines(has('192.0.2.77')), [`warning: ${stranded}: no NIC of this host is in its subnet`]);
  assert.deepEqual(lines(has('192.0.2.77'), { host: undefined }), [`note: ${stranded}`]);
});

test('describeServices() names Services that another controller left behind, as the daemon decides', () => {
  const [line] = lines([service('a', { status: ['10.0.0.7'] })]);
  assert.match(
    line ?? '',
    /^warning: default\/a would be ignored: .* an IP outside all pools .*: 10\.0\.0\.7\. .*kubectl patch/,
  );
  const ingress = [{ ip: undefined, hostname: 'lb.example', ipMode: undefined }];
  const [named] = lines([service('a', { ingress, ingressManager: 'cloud' })]);
  assert.match(named ?? '', /^warning: default\/a would be ignored: .* a hostname .*: lb\.example\. /);
});

test('describeServices() warns about each Service that would lose its VIP or get none', () => {
  const older = service('a', { status: ['192.0.2.1'], annotations: { 'purelb.io/allow-shared-ip': 'k' } });
  const younger = {
    ...service('b', { ...older, createdAt: 1, ports: [{ protocol: 'TCP', port: 443 }] }),
    uid: 'b',
    key: 'default/b' as never,
  };
  assert.deepEqual(lines([older, younger]), [
    'warning: default/a keeps 192.0.2.1, but: lbd ignores purelb.io/allow-shared-ip: use lbd.io/sharing-key, or set compat = ["purelb"] in [kubernetes]',
    'warning: default/b would lose 192.0.2.1 (192.0.2.0: lowest unused address of pool "default"; 192.0.2.1 is removed from the status: 192.0.2.1 is in use by default/a)',
  ]);
  const compat = `kubernetes.compat = ["purelb"]\n${POOLS}`;
  assert.deepEqual(lines([older, younger], {}, compat), ['note: 2 keep their VIPs']);
  const [lost] = lines([service('c', { annotations: { 'lbd.io/pool': 'x' } })]);
  assert.match(
    lost ?? '',
    /^warning: default\/c would get no VIP: lbd\.io\/pool names "x", which is not a pool/,
  );
});

test("describeServices() allocates no Node IP, and warns when a Service's status has one", () => {
  const node = nodeItem({
    metadata: { name: 'edge' },
    status: { addresses: [{ type: 'InternalIP', address: '192.0.2.0' }] },
  })?.value;
  assert.ok(node !== undefined);
  const [line] = lines([service('a', { status: ['192.0.2.0'] })], { nodes: [node] });
  assert.match(
    line ?? '',
    /^warning: default\/a would lose 192\.0\.2\.0 \(192\.0\.2\.1: .*192\.0\.2\.0 is an address of the Node edge/,
  );
  const { key, uid } = service('a');
  const former = { of: () => ({ service: key, uid, addresses: ['192.0.2.0' as Ip] }) };
  const view = { nodes: [node], formerVipLookups: { former } };
  assert.deepEqual(lines([service('a', { status: ['192.0.2.0'] })], view), ['note: 1 keeps its VIP']);
});

test('describeServices() counts Services of classes that lbd does not serve', () => {
  const services = ['a', 'b'].map((name) => service(name, { loadBalancerClass: 'purelb.io/purelb' }));
  assert.deepEqual(lines(services), ['note: 2 with class purelb.io/purelb, which lbd does not serve']);
});

test('describeServices() shows the first of many similar remarks and counts the rest', () => {
  const services = Array.from({ length: 60 }, (_, index) => service(`s${index}`));
  const told = lines(services, {}, '[[pool]]\naddresses = ["192.0.2.0/24"]\n');
  assert.deepEqual([told.length, told[50]], [52, 'note: and 10 more like these']);
});

test('lbd check --services lists the Services of the cluster and changes nothing', async (context) => {
  const harness = await Harness.start();
  context.after(() => harness.close());
  const old = serviceObject('old', { type: 'ClusterIP' });
  const finalizers = ['service.kubernetes.io/load-balancer-cleanup', 'example.com/other'];
  harness.api.load([
    serviceObject('kept'),
    serviceObject('new'),
    { ...old, metadata: { ...old.metadata, finalizers } },
  ]);
  const status = { loadBalancer: { ingress: [{ ip: '203.0.113.1' }] } };
  await harness.admin('PATCH', '/api/v1/namespaces/default/services/kept/status', { status });
  const state = join(harness.directory, 'state');
  mkdirSync(state);
  const file = join(harness.directory, 'lbd.toml');
  const text = `kubernetes.kubeconfig = "${harness.kubeconfig()}"\nstate.directory = "${state}"\nvirtual.external_routing = true\n`;
  writeFileSync(file, `${text}[[pool]]\nname = "public"\naddresses = ["203.0.113.0/28"]\n`);
  const before = await harness.admin('GET', '/api/v1/services');
  const [io, plain, offline] = [testIo(), testIo(), testIo()];
  await lbd(['check', '--services', file], io);
  const section = io.stdout().match(/\nServices\n((?: {2}.*\n)+)/)?.[1];
  assert.equal(
    section,
    `  1 keeps its VIP
  default/new would get a VIP from pool "public"
  default/kept: 203.0.113.1 will be routed
  default/new: its new IPv4 VIP will be routed
  WARNING: default/old: another load balancer's finalizer will block its deletion: service.kubernetes.io/load-balancer-cleanup. If that load balancer is gone, run: kubectl patch service -n default old -p '{"metadata":{"$deleteFromPrimitiveList/finalizers":["service.kubernetes.io/load-balancer-cleanup"]}}'
`,
  );
  assert.deepEqual(await harness.admin('GET', '/api/v1/services'), before);
  assert.deepEqual(readdirSync(state), []);
  await lbd(['check', file], plain);
  assert.doesNotMatch(plain.stdout(), /\nServices\n/);
  await lbd(['check', '--services', '--offline', file], offline);
  assert.match(
    offline.stdout(),
    /\nServices\n {2}not checked: the Services, because the API server was not queried\.\n/,
  );
});

test('describeServices() lists layer 2 VIPs that are configured as active-active but cannot be', () => {
  const asks = { annotations: { 'lbd.io/spread': 'true' }, isIngressOwn: true } as const;
  const told = (text: string, ...services: readonly Service[]) =>
    lines(services, {}, text).filter((line) => line.includes('serves all connections'));
  const reason = 'serves all connections: this host has no [gossip], so it knows no other hosts';
  const both = [service('a', { ...asks, status: ['10.0.0.7'] }), service('b', { status: ['10.0.0.7'] })];
  assert.deepEqual(told(POOLS, ...both.slice(0, 1)), [`warning: the owner of 10.0.0.7 ${reason}`]);
  assert.deepEqual(told(POOLS, ...both), [], 'Services that share an address have to agree');
  assert.deepEqual(told(POOLS, service('a', { ...asks, status: ['192.0.2.1'] })), [], 'routers share it');
  assert.deepEqual(told(`${POOLS}[gossip]\ninsecure = true\n`, ...both.slice(0, 1)), []);
});

test('describeServices() warns if a VIP loses its subnet, until the pool lists that subnet again', () => {
  const message = 'The Service has 203.0.113.2; source: pool dmz 203.0.113.2-203.0.113.6.';
  const conditions = { 'lbd.io/Allocated': { status: 'True', reason: 'Allocated', message } } as const;
  const web = [service('web', { status: ['203.0.113.2'], isIngressOwn: true, conditions })];
  const moved = '[[pool]]\nname = "dmz"\naddresses = ["192.0.2.2"]\nsubnets = ["192.0.2.0/29"]\n';
  assert.match(
    lines(web, {}, moved).join('\n'),
    /^warning: default\/web keeps 203\.0\.113\.2, but would lose its return path.*: keep the old subnet and gateway/,
  );
  assert.match(
    lines(web, {}, moved.replace('/29"', '/29", "203.0.113.0/29"')).join('\n'),
    /^note: [^\n]* is served with that pool's settings$/,
  );
});
