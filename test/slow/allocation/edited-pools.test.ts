import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PATIENT_HOLD, Witness } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import { reloaded } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { expectOnLink } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const [LOCAL, ROUTED, AGGREGATE] = ['10.77.1.200', '203.0.113.1', '203.0.113.0/24'];
const BEFORE = ['10.77.1.200-10.77.1.209', AGGREGATE] as const;
const AFTER = ['10.77.1.220-10.77.1.229', '198.51.100.0/24'] as const;

test('VIPs that outlive their ranges keep the settings of their pools on every host', {
  skip: SKIP,
}, async () => {
  const cluster = await Cluster.start({
    hosts: 2,
    others: ['router'],
    segments: { lan: {}, outer: { v6: null } },
    nics: { eth0: {}, eth1: { segment: 'outer' } },
  });
  await using lab = cluster.lab;
  const [first, late] = cluster.hosts as [LabHost, LabHost];
  const router = await Witness.start('bird', lab.host('router'));
  const toml = (host: LabHost, [dmz, routed]: readonly string[]) => `
[gossip]
${host === late ? cluster.seeds(host) : 'seeds = []'}
insecure = true
drain_on_stop = false
${PATIENT_TIMERS}
[[pool]]
name = "dmz"
addresses = ["${dmz}"]
interfaces = ["eth1"]
node_selector = "edge"
[[pool]]
name = "public"
addresses = ["${routed}"]
aggregate = { v4 = 24 }
[bgp]
asn = 64512
[[bgp.peer]]
address = "${router.host.ip}"
asn = 64513
${PATIENT_HOLD}
[[bgp.advertise]]
pools = ["public"]
communities = ["64512:7"]
[[bgp.advertise]]
withhold = true
`;
  const isOnEth1 = async (host: LabHost) =>
    (await host.run(['ip', '-o', 'address', 'show', 'dev', 'eth1', 'to', LOCAL])).stdout !== '';
  const serves = (host: LabHost) =>
    waitFor(() => isOnEth1(host), { describe: `${LOCAL} on eth1 of ${host.name}` });
  await cluster.createNodes();
  await cluster.labelNode(first, { edge: 'yes' });
  await cluster.startLbd(first, { toml: toml(first, BEFORE) });
  for (const name of ['dmz', 'public']) {
    await lab.api.createService({ name, annotations: { 'lbd.io/pool': name, 'lbd.io/sharing-key': name } });
    await cluster.setEndpoints(name, cluster.hosts);
  }
  await serves(first);
  await router.routes.until(AGGREGATE, [first]);

  // A reload and a restart interrupt nothing.
  const changes = await first.monitor(['ip', '-o', 'monitor', 'address']);
  const lbd = cluster.lbd(first);
  await reloaded(lbd, toml(first, AFTER));
  await lab.api.createService({ name: 'new', annotations: { 'lbd.io/pool': 'dmz' } });
  assert.deepEqual((await lab.api.waitForAddresses('new')).addresses, ['10.77.1.220']);
  assert.deepEqual(router.routes.lossesSince(AGGREGATE, 0), []);
  await lab.api.deleteService('new');
  const annotations = { 'lbd.io/sharing-key': 'dmz' };
  await lab.api.createService({ name: 'udp', annotations, spec: { ports: [{ port: 53, protocol: 'UDP' }] } });
  assert.deepEqual((await lab.api.waitForAddresses('udp')).addresses, [LOCAL]);
  await lbd.stop('SIGKILL');
  await cluster.startLbd(first, { toml: toml(first, AFTER) });

  // This host has never seen the old ranges.
  await cluster.startLbd(late, { toml: toml(late, AFTER) });
  await cluster.joined();
  await router.routes.until(AGGREGATE, [first, late]);
  assert.equal((await router.route(AGGREGATE)).match(/\(64512,7\)/g)?.length, 2);
  assert.ok(!changes.lines.some(({ text }) => text.startsWith('Deleted') && text.includes(LOCAL)));
  await cluster.labelNode(late, { edge: 'yes' });
  await cluster.labelNode(first, { edge: null });
  await serves(late);

  // The allocator removes a forged record, and no host routes the address.
  await lab.api.createService({ name: 'forged', annotations: { 'lbd.io/pool': 'none' } });
  const message = 'The Service has 192.0.2.53; source: pool public 192.0.2.53.';
  const condition = {
    type: 'lbd.io/Allocated',
    status: 'True',
    reason: 'TakenOver',
    message,
    lastTransitionTime: '2026-01-01T00:00:00Z',
  };
  const status = { loadBalancer: { ingress: [{ ip: '192.0.2.53' }] }, conditions: [condition] };
  await lab.api.expect(
    'PATCH',
    '/api/v1/namespaces/default/services/forged/status',
    { status },
    'application/merge-patch+json',
  );
  await waitFor(async () => !JSON.stringify(await lab.api.getService('forged')).includes('source:'), {
    describe: 'the allocator to correct the condition',
  });
  for (const host of cluster.hosts) await expectOnLink(host, [`${ROUTED}/24`]);

  // The last host reboots while the API server is unreachable.
  await waitFor(
    async () =>
      (await late.readFile('/var/lib/lbd/services.json')).includes('forged') &&
      (await late.readFile('/var/lib/lbd/node-labels.json')).match(/"edge"/g)?.length === 1,
    { describe: 'the caches' },
  );
  await cluster.lbd(first).stop('SIGTERM');
  await Promise.all([first, late].map((host) => host.powerOff()));
  await lab.host('api').ipBatch([`route add blackhole ${late.ip}/32`]);
  await late.powerOn();
  await cluster.startLbd(late, { toml: toml(late, AFTER), kubeconfig: null });
  await serves(late);
  await expectOnLink(late, [`${ROUTED}/24`]);
});
