import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Witness } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import { eventually, hasEvent, reloaded } from '../../support/cluster-waits.ts';
import { waitForNoProblem, waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';

/** Status, doctor, conditions and Events agree with what routers and gossip know. */

async function announced({ lab }: Cluster): Promise<string | undefined> {
  const { status } = await lab.api.getService('web');
  return status?.conditions?.find(({ type }) => type === 'lbd.io/Announced')?.status;
}

test('a pool outside the subnet is a warning until one host has external_routing', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 2, pool: ['10.78.0.200-10.78.0.220'] });
  t.after(() => cluster.close());
  const { hosts, lab } = cluster;
  const [h1, h2] = [lab.host('h1'), lab.host('h2')];
  await cluster.createNodes();
  await cluster.startAll();
  await lab.api.createService({ name: 'web', spec: { ports: [{ port: 53, protocol: 'UDP' }] } });
  await cluster.setEndpoints('web', hosts);
  await hasEvent(lab.api, 'web', 'NotAdvertised: 10.78.0.200 ');
  for (const host of hosts)
    await waitForProblem(cluster.lbd(host), 'not-advertised', { detail: /10\.78\.0\.200/ });
  // lbctl() rejects unless the exit code is 0.
  for (const command of [['status'], ['doctor', 'web']])
    assert.match((await cluster.lbd(h1).lbctl(command)).stdout, /WARNING.*no BGP peer/);
  const general = await cluster.lbd(h1).lbctl(['doctor'], { mayFail: true });
  assert.equal(general.stdout.match(/WARNING.*not advertised: 10\.78\.0\.200/g)?.length, 1, general.stdout);
  await eventually('not Announced', async () => assert.equal(await announced(cluster), 'False'));

  await reloaded(cluster.lbd(h2), `${cluster.toml(h2)}[virtual]\nexternal_routing = true\n`);
  for (const host of hosts) await waitForNoProblem(cluster.lbd(host), 'not-advertised');
  await eventually('Announced', async () => assert.equal(await announced(cluster), 'True'));

  const diagnosis = async () => (await cluster.lbd(h1).lbctl(['doctor', 'web'], { mayFail: true })).stdout;
  assert.match(await diagnosis(), /Endpoints +all 2 ready/);
  await h2.linkDown();
  await eventually('doctor names h2', async () =>
    assert.match(await diagnosis(), /WARNING +Endpoints +Kubernetes lists 2 ready .* h2/),
  );
});

test('a VIP is not announced while no host has a next hop of its family', { skip: SKIP }, async (t) => {
  const cluster = await Cluster.start({ hosts: 2, pool: ['fd55::/120'], others: ['router'] });
  t.after(() => cluster.close());
  const { hosts, lab } = cluster;
  const h2 = lab.host('h2');
  const router = await Witness.start('bird', lab.host('router'));
  await cluster.createNodes();
  // The address on the loopback only spares the wait for a first IPv6 address.
  for (const host of hosts)
    await host.ipBatch([`addr del ${host.ip6}/64 dev eth0`, `addr add ${host.ip6}/128 dev lo`]);
  const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${router.host.ip}"\n`;
  await Promise.all(hosts.map((host) => cluster.startLbd(host, { toml: `${cluster.toml(host)}${bgp}` })));
  await lab.api.createService({ name: 'web', spec: { ipFamilies: ['IPv6'] } });
  await lab.api.expect('POST', '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices', {
    apiVersion: 'discovery.k8s.io/v1',
    kind: 'EndpointSlice',
    metadata: { name: 'web', labels: { 'kubernetes.io/service-name': 'web' } },
    addressType: 'IPv6',
    endpoints: [{ addresses: ['fd10::5'], nodeName: 'h1', conditions: { ready: true } }],
  });
  await hasEvent(lab.api, 'web', 'NoEligibleHost');
  await waitForProblem(cluster.lbd(h2), 'bgp-routes', { detail: /IPv6 .*next hop/ });
  await eventually('not Announced', async () => assert.notEqual(await announced(cluster), 'True'));

  await h2.ipBatch([`addr del ${h2.ip6}/128 dev lo`, `addr add ${h2.ip6}/64 dev eth0 nodad`]);
  await eventually('Announced', async () => assert.equal(await announced(cluster), 'True'));
});
