import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ANNOUNCED } from '../../../src/kube/types.ts';
import { Cluster } from '../../support/cluster.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { waitFor } from '../../support/wait.ts';

test('a routed VIP is not announced while no traffic reaches the only host with a pod', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 3, pool: ['203.0.113.0/28'] });
  t.after(() => cluster.close());
  const [well, unrouted, linkless] = cluster.hosts;
  assert.ok(well && unrouted && linkless);
  const { api } = cluster.lab;
  await cluster.createNodes();
  const allocator = await cluster.startLbd(well);
  await allocator.waitForStatus(({ kubernetes }) => kubernetes.allocator.self, { describe: 'the allocator' });
  await linkless.ipBatch(['link add kube-lb0 type veth peer name other0']);
  // No router listens there.
  const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${cluster.client.ip}"\n`;
  ServiceManager.build();
  const [manager] = await Promise.all([
    ServiceManager.start(cluster.lab, unrouted, cluster.toml(unrouted) + bgp),
    cluster.startLbd(linkless),
  ]);
  await allocator.waitForStatus((status) => status.election?.members.length === 3, {
    describe: 'all hosts',
  });
  const condition = (name: string, status: string) =>
    waitFor(
      async () =>
        (await api.getService(name)).status?.conditions?.some(
          (each) => each.type === ANNOUNCED && each.status === status,
        ),
      { describe: `${ANNOUNCED} of ${name} to be ${status}` },
    );
  const causes = [
    [unrouted, 'none of its BGP sessions is up'],
    [linkless, 'it cannot create its interface for routed VIPs'],
  ] as const;
  for (const [host] of causes) {
    await cluster.setEndpoints(host.name, cluster.hosts);
    await api.createService({ name: host.name, spec: { externalTrafficPolicy: 'Local' } });
    await condition(host.name, 'True');
    await cluster.setEndpoints(host.name, [host]);
  }

  for (const [{ name }, cause] of causes) {
    await condition(name, 'False');
    const expected = `no eligible host can serve it: ${name}: ${cause}`;
    await allocator.waitForStatus(
      ({ services }) =>
        services.some(
          (each) => each.name === `default/${name}` && each.state === 'allocated' && each.reason === expected,
        ),
      { describe: expected },
    );
  }

  await manager.restart();
  await waitFor(
    () =>
      manager.logs.filter(({ event, member }) => event === 'gossip.joined' && member === well.name).length >=
      2,
    { describe: 'the next lbd to join the allocator' },
  );
  // A new Service makes the allocator plan with what that lbd says.
  await cluster.setEndpoints('later', [unrouted]);
  await api.createService({ name: 'later', spec: { externalTrafficPolicy: 'Local' } });
  // Had the restart ended the outage, the Service would be announced until lbd detects it again.
  const later = await waitFor(
    async () =>
      (await allocator.status()).services.find(
        ({ name, state, reason }) =>
          name === 'default/later' && (state === 'announced' || reason?.endsWith(causes[0][1])),
      ),
    { describe: 'the state of the new Service' },
  );
  assert.equal(later.state, 'allocated');

  // Without BGP, something else must route the VIPs.
  await manager.upgrade(`${cluster.toml(unrouted)}[virtual]\nexternal_routing = true\n`);
  await linkless.ipBatch(['link del kube-lb0']);
  for (const [{ name }] of causes) await condition(name, 'True');
});
