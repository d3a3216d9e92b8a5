import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setEndpoints } from '../../support/endpoints.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { DMZ, VipNetworkLab } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';

const VIPS = [DMZ.v4.vip, DMZ.v6.vip];
const HOST_NAME = 'kubernetes.io/hostname';

function metallb(kind: string, name: string, spec: object): object {
  return { apiVersion: 'metallb.io/v1beta1', kind, metadata: { name }, spec };
}

/**
 * Follows docs/migrating.md for a dual-stack Service that has its VIPs from MetalLB. `addedKeys` are the pool's keys that an import cannot
 * know. Resolves with the preview on h1.
 */
async function migrate(lab: VipNetworkLab, adverts: readonly object[], addedKeys = ''): Promise<string> {
  const { cluster, hosts } = lab;
  const [h1, api] = [cluster.lab.host('h1'), cluster.lab.api];
  const lbctl = (...args: readonly string[]) =>
    h1.run([...lbdCommand('lbctl', BINARY), ...args], { mayFail: true });
  // Unlike the Node's name, so that the import has to look it up.
  for (const host of hosts) await cluster.labelNode(host, { [HOST_NAME]: `${host.name}.lab` });
  const spec = {
    externalTrafficPolicy: 'Local',
    ipFamilyPolicy: 'RequireDualStack',
    ipFamilies: ['IPv4', 'IPv6'],
  };
  await api.createService({ name: 'web', spec });
  const status = { loadBalancer: { ingress: VIPS.map((ip) => ({ ip })) } };
  const path = '/api/v1/namespaces/default/services/web/status?fieldManager=controller';
  await api.expect('PATCH', path, { status }, 'application/merge-patch+json');

  const nodes = (await api.expect('GET', '/api/v1/nodes')).body;
  const pool = metallb('IPAddressPool', 'dmz', { addresses: VIPS.map((ip) => `${ip}-${ip}`) });
  await h1.writeFile('/etc/old.yaml', JSON.stringify({ kind: 'List', items: [nodes, pool, ...adverts] }));
  const imported = await lbctl('import', 'metallb', '/etc/old.yaml');
  assert.match(imported.stderr, /^WARNING: IPAddressPool dmz: .* "subnets" and "gateways".*\n$/);
  const pools = imported.stdout.replace('[[pool]]\n', `[[pool]]\n${addedKeys}\n`);
  const tomlOf = (host: LabHost) =>
    `[gossip]\n${cluster.seeds(host)}\ninsecure = true\n${PATIENT_TIMERS}\n${pools}`;

  await h1.writeFile('/etc/lbd.toml', tomlOf(h1));
  await h1.writeFile('/etc/lbd/kubeconfig', await cluster.lab.kubeconfig());
  const preview = await lbctl('check', '--services');
  await Promise.all(hosts.map((host) => cluster.startLbd(host, { toml: tomlOf(host) })));
  await Promise.all([cluster.joined(), cluster.startWebServers()]);
  return preview.stdout;
}

async function assertEachHostServes(lab: VipNetworkLab): Promise<void> {
  for (const host of lab.hosts) {
    for (const family of ['IPv4', 'IPv6'] as const)
      await setEndpoints(lab.cluster.lab.api, 'web', [host], family);
    for (const vip of VIPS)
      await waitFor(async () => (await lab.get(vip)) === host.name, {
        describe: `${host.name} to answer at ${vip}`,
      });
  }
}

test("a MetalLB pool in a second subnet on the hosts' wire answers after the import", {
  skip: SKIP,
}, async () => {
  await using lab = await VipNetworkLab.start({ hosts: 2, wire: 'shared' });
  await lab.cluster.createNodes();
  const preview = await migrate(lab, [metallb('L2Advertisement', 'all', {})]);
  for (const vip of VIPS) assert.ok(preview.includes(`default/web: ${vip} will be layer 2 on eth0`), preview);
  await assertEachHostServes(lab);
});

test('each node serves an imported pool on the NIC of its own L2Advertisement', { skip: SKIP }, async () => {
  const nicNames = { h1: 'ens5', h2: 'ens8', h3: 'ens8' };
  await using lab = await VipNetworkLab.start({ hosts: 3, wire: 'separate', nicNames });
  const adverts = Object.entries(nicNames).map(([name, nic]) =>
    metallb('L2Advertisement', name, {
      interfaces: [nic],
      nodeSelectors: [{ matchLabels: { [HOST_NAME]: `${name}.lab` } }],
    }),
  );
  const network = `subnets = ["${DMZ.v4.subnet}", "${DMZ.v6.subnet}"]\ngateways = ["${DMZ.v4.gateway}", "${DMZ.v6.gateway}"]`;
  const preview = await migrate(lab, adverts, network);
  for (const vip of VIPS) assert.ok(preview.includes(`default/web: ${vip} will be layer 2 on ens5`), preview);
  await assertEachHostServes(lab);
});
