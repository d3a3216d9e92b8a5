import assert from 'node:assert/strict';
import { cpSync, globSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { MemberName } from '../../src/election/types.ts';
import type { KernelAddress } from '../../src/iface/types.ts';
import type { NodeName, Service } from '../../src/kube/types.ts';
import type { Ip } from '../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../src/lib/log/logger.ts';
import { instant } from '../../src/lib/time.ts';
import type { MadeUpRouter } from './bgp/bgp-router.ts';
import { Cluster } from './cluster.ts';
import { startDhcpServer } from './dhcp-servers.ts';
import { releasedBinary, releasedTree } from './released.ts';
import { sleep } from './wait.ts';

/**
 * Runs a release in a lab and stores the files that it leaves on one host: `node test/support/write-released-state.ts COMMIT`, as root.
 * `state-COMMIT` gets the state directory, and `state-COMMIT/run` the runtime directory. test/unit/released/state.test.ts reads them.
 */

const [, , commit = ''] = process.argv;
const target = join(import.meta.dirname, `../fixtures/state-${commit.slice(0, 8)}`);
const ROUTER = fileURLToPath(new URL('./bgp/bgp-router.ts', import.meta.url));
const ROUTERS: readonly MadeUpRouter[] = [{ port: 179, asn: 65_000, routerId: '10.0.0.1', holdTimeS: 90 }];
/** lbd writes a file up to a second after a change, and has no event for it. */
const WRITTEN_MS = 5_000;

const cluster = await Cluster.start({
  hosts: 2,
  pool: ['10.77.0.200-10.77.0.220', 'fd77::200-fd77::220', '203.0.113.0/28'],
  binary: releasedBinary(commit),
});
await using lab = cluster.lab;
const { api } = lab;
const [host, router] = [lab.host('h1'), lab.host('judge')];
const bgpRouter = await router.spawn([process.execPath, ROUTER, JSON.stringify(ROUTERS)]);
await bgpRouter.waitForLine(/listening/);
await startDhcpServer(router, 'dnsmasq', { range: '10.77.0.150-10.77.0.169', leaseS: 3_600 });
await cluster.createNodes([...cluster.hosts, { name: 'worker', ip: '10.77.0.99' }]);
await cluster.setReady(cluster.hosts, true);
await cluster.labelNode(host, { 'topology.kubernetes.io/zone': 'a', edge: '' });
await api.expect('POST', '/api/v1/namespaces/kube-system/configmaps', {
  apiVersion: 'v1',
  kind: 'ConfigMap',
  metadata: { name: 'lbd' },
  data: {
    'lbd.toml':
      '[[pool]]\nname = "dhcp"\naddresses = ["10.77.0.150-10.77.0.169"]\nipam = "dhcp"\nauto_assign = false\n',
  },
});
const more = `[kubernetes]
config_map = "kube-system/lbd"
[local]
spread = true
[bgp]
asn = 64512
[[bgp.peer]]
name = "router"
address = "${router.ip}"
bfd = "1s"
[[bgp.advertise]]
pools = ["default"]
peers = ["router"]
hosts = ["h*"]
family = "v6"
node_selector = "edge"
service_selector = "app=internal"
withhold = true
[[bgp.advertise]]
communities = ["65000:1", "65000:2:3"]
med = 7
`;
for (const each of cluster.hosts)
  await cluster.startLbd(each, {
    toml: `${more}${cluster.toml(each)}`,
    env: { RUNTIME_DIRECTORY: '/run/lbd' },
  });
await cluster.joined();

const dualStack = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' };
await cluster.serve({
  name: 'local',
  annotations: { 'lbd.io/addresses': '10.77.0.200,fd77::200' },
  spec: dualStack,
});
await cluster.serve({
  name: 'deleted',
  annotations: { 'lbd.io/pool': 'default', 'lbd.io/addresses': '10.77.0.201' },
});
await api.expect('DELETE', '/api/v1/namespaces/default/services/deleted');
await api.createService({ name: 'routed', annotations: { 'lbd.io/addresses': '203.0.113.1' } });
await cluster.setEndpoints('routed', cluster.hosts);
await cluster.serve({ name: 'leased', annotations: { 'lbd.io/pool': 'dhcp' } });
const annotations = { 'lbd.io/addresses': '10.77.0.210' };
await api.createService({ name: 'spread', annotations, spec: { externalTrafficPolicy: 'Local' } });
await cluster.setEndpoints('spread', cluster.hosts);
await bgpRouter.waitForLine(/"up"/);
await sleep(2 * WRITTEN_MS);
rmSync(target, { recursive: true, force: true });
mkdirSync(join(target, 'run'), { recursive: true });
for (const name of readdirSync(host.outside('/run/lbd')).filter((each) => each.endsWith('.json')))
  cpSync(host.outside(`/run/lbd/${name}`), join(target, 'run', name));
// The routed Service's VIP is then in a former range of its pool.
await cluster.lbd(host).reload(`${more}${cluster.toml(host)}`.replace('203.0.113.0/28', '203.0.113.8/29'));
await cluster.deleteNodes(cluster.others(host));
await cluster.lbd(host).lbctl(['drain'], { mayFail: true });
await sleep(WRITTEN_MS);
for (const name of readdirSync(host.outside('/var/lib/lbd')).filter((each) => each !== 'host-lock'))
  cpSync(host.outside(`/var/lib/lbd/${name}`), join(target, name));

// lbd writes these only on a kernel before 5.18, after a failed start, with kube-proxy, with Cilium, with `compat`,
// while a changed BGP peer is on trial, while a node is dead, and while a pool is suspended.
const { ManagedAddresses } =
  await load<typeof import('../../src/iface/io/managed-addresses.ts')>('managed-addresses.ts');
const address = { ifIndex: 2, ip: '10.77.0.200', prefixLength: 24 } as KernelAddress;
new ManagedAddresses({
  file: join(target, 'addresses.json'),
  logger: SILENT_LOGGER,
  hasProtocolTags: false,
}).record([address]);
const { backOffAfterFailure } =
  await load<typeof import('../../src/daemon/run/lifecycle/failed-start.ts')>('failed-start.ts');
await backOffAfterFailure('no pool', [], { RUNTIME_DIRECTORY: join(target, 'run') });
const { TestRecord } = await load<typeof import('../../src/features/spread/io/connectivity-test-record.ts')>(
  'connectivity-test-record.ts',
);
const trials = new TestRecord(target, SILENT_LOGGER);
trials.save(['h2' as MemberName]);
await trials.close();
const { CiliumRecord } =
  await load<typeof import('../../src/daemon/controllers/network/cilium-record.ts')>('cilium-record.ts');
const links = () => [{ name: 'cilium_host' }];
new CiliumRecord({ directory: target, links, now: () => instant(0), logger: SILENT_LOGGER }).start();
const { KnownRouters } = await load<typeof import('../../src/bgp/io/known-routers.ts')>('known-routers.ts');
const routers = new KnownRouters(target, SILENT_LOGGER);
routers.add({ address: router.ip as Ip, nic: undefined });
routers.add({ address: 'fe80::1' as Ip, nic: 'eth0' });
await routers.close();
const { parseConfig } = await load<typeof import('../../src/config/parse.ts')>('config/parse.ts');
const { rolloutDocument } =
  await load<typeof import('../../src/bgp/rollout/saved-rollout.ts')>('saved-rollout.ts');
const { recordText } = await load<typeof import('../../src/sys/files/state-record.ts')>('state-record.ts');
const parsed = parseConfig(`${more}${cluster.toml(host)}`, 'lbd.toml', { hostName: host.name });
const [peer = assert.fail('no BGP peer')] = (parsed.ok && parsed.value.config.bgp?.peers) || [];
const since = instant(0);
const document = rolloutDocument({
  revision: '1a2b3c4d',
  peers: [peer],
  waits: [{ from: [peer], to: [{ ...peer, asn: 65_001 }], since }],
  trials: [{ peer, sessionCount: 1, keepsConnection: false, since }],
  isOnlyRoute: true,
});
writeFileSync(join(target, 'bgp-rollout.json'), recordText(document));
const { SavedUnreadyVips } =
  await load<typeof import('../../src/daemon/state/saved-unready-vips.ts')>('saved-unready-vips.ts');
new SavedUnreadyVips(join(target, 'run/unready-vips.json')).save(['10.77.0.210' as Ip]);
const { ViewFile } =
  await load<typeof import('../../src/features/dead-nodes/io/view-file.ts')>('view-file.ts');
const [own, dead] = ['h1', 'h2'] as [NodeName, NodeName];
const nodeAt = (ip: string) => {
  return { internalIps: [ip as Ip], externalIps: [], ready: true, isOutOfService: false, bootId: ip };
};
const ready = [own, dead].map((node, index) => ({ ip: `10.244.${index + 1}.2` as Ip, node }));
const ports = [{ name: 'http', protocol: 'TCP', port: 8080 }];
const slice = { namespace: 'default', name: 'local-1', addressType: 'IPv4', ports, ready };
const service = { key: 'default/local', namespace: 'default' } as Service;
const file = new ViewFile(join(target, 'run/dead-nodes.json'));
file.update({
  currentAtMs: Date.now(),
  nodes: new Map([own, dead].map((name, index) => [name, nodeAt(`10.77.0.1${index + 1}`)])),
  ownNode: own,
  services: [{ service, slices: [{ ...slice, service: service.key, endpoints: [] }] }],
});
file.flush();
const { SuspendedRoutes } =
  await load<typeof import('../../src/daemon/state/suspended-routes.ts')>('suspended-routes.ts');
const ingress = [{ ip: '203.0.113.1' as Ip, hostname: undefined, ipMode: undefined }];
const suspended = new SuspendedRoutes({
  config: { suspendedPools: ['default'], state: { directory: target } },
  services: () => new Map([['default/routed', { uid: 'ce28ca46-15d9-4599-91d6-87aa9bfedfc4', ingress }]]),
  hasOldRoutes: true,
  logger: SILENT_LOGGER,
});
suspended.start();
await suspended.close();

/** The release's module with this file name, in whichever directory. */
function load<Module>(name: string): Promise<Module> {
  const [path = name] = globSync(join(releasedTree(commit), 'src/**', name));
  return import(path);
}
