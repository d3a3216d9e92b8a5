import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ALLOCATED } from '../../src/kube/types.ts';
import { Cluster, SLOW_TIMERS } from '../support/cluster.ts';
import { addressesOf } from '../support/lab/lab-api.ts';
import { NO_FAULTS } from '../support/lab/lab-api-server.ts';
import { lbdCommand } from '../support/lab/lab-lbd.ts';
import { BINARY, SKIP } from '../support/scenario.ts';

const OLD = '2001:db8:1:';
const NEW = '2001:db8:2:';

test('Services have their host part with each new prefix at once, without the API server, and the old address until that prefix has gone', {
  skip: SKIP || NO_FAULTS,
}, async () => {
  const cluster = await Cluster.start({ hosts: 2, pool: ['::1:0/112'], gossip: SLOW_TIMERS });
  await using lab = cluster.lab;
  const { api } = lab;
  const onAll = (command: (own: string) => string) =>
    Promise.all(cluster.hosts.map((host, index) => host.ipBatch([command(`:${index + 11}/64 dev eth0`)])));
  const written = (name: string, addresses: readonly string[]) =>
    api.waitForService(name, (service) => addressesOf(service).join() === addresses.join(), {
      describe: `the addresses ${addresses.join()}`,
      timeoutMs: 15_000,
    });
  await onAll((own) => `addr add ${OLD}${own} nodad`);
  await cluster.startAll();

  const v6 = { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' };
  const web = await cluster.serve({ name: 'web', spec: v6 });
  const named = await cluster.serve({
    name: 'named',
    spec: v6,
    annotations: { 'lbd.io/addresses': '::1:7' },
  });
  assert.deepEqual([web.ip, named.ip], [`${OLD}:1:0`, `${OLD}:1:7`]);
  const { status } = await api.getService('web');
  assert.equal(status?.conditions?.find(({ type }) => type === ALLOCATED)?.reason, 'HostPart');

  await lab.apiServer.fault('refuseConnections');
  await onAll((own) => `addr add ${NEW}${own} nodad`);
  await onAll((own) => `addr change ${OLD}${own} preferred_lft 0`);
  await Promise.all([`${NEW}:1:0`, `${NEW}:1:7`, web.ip, named.ip].map((ip) => cluster.ownerOf(ip)));

  await lab.apiServer.fault('acceptConnections');
  await Promise.all([
    written('web', [`${NEW}:1:0`, `${OLD}:1:0`]),
    written('named', [`${NEW}:1:7`, `${OLD}:1:7`]),
  ]);
  await onAll((own) => `addr del ${OLD}${own}`);
  await Promise.all([written('web', [`${NEW}:1:0`]), written('named', [`${NEW}:1:7`])]);
  await cluster.ownerOf(`${NEW}:1:0`);
  const again = await cluster.serve({ name: 'api', spec: v6 });
  assert.equal(again.ip, `${NEW}:1:1`);
  const { stdout } = await again.owner.run([...lbdCommand('lbd', BINARY), 'check'], { mayFail: true });
  assert.match(stdout, /default: ::1:0\/112 \(65536 addresses\) is local, in 2001:db8:2::\/64 of eth0/);
});

test('a host with an IPv6 network of its own: addresses of Services stay as they are, and the others name it in their status', {
  skip: SKIP,
}, async () => {
  const cluster = await Cluster.start({ hosts: 2, pool: ['::1:0/112'], gossip: SLOW_TIMERS });
  await using lab = cluster.lab;
  const { hosts } = cluster;
  for (const [index, host] of hosts.entries())
    await host.ipBatch([`addr add ${OLD}:${index + 11}/64 dev eth0 nodad`]);
  await cluster.startAll();
  const spec = { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' };
  const web = await cluster.serve({ name: 'web', spec });
  const { kubernetes } = await cluster.lbd(web.owner).status();
  const allocator = hosts.find(({ name }) => name === kubernetes.allocator.holder) ?? assert.fail();
  const [other] = cluster.others(allocator);
  assert.ok(other);

  await allocator.ipBatch(['addr add 2001:db8:9::5/64 dev eth0 nodad']);
  await cluster
    .lbd(other)
    .waitForStatus(
      ({ problems }) =>
        problems.some(({ text }) =>
          text.startsWith(`${allocator.name} is in the IPv6 network 2001:db8:9::/64, and this host is not`),
        ),
      { describe: `the network of ${allocator.name}` },
    );
  // The allocator gives out no address of its own network.
  assert.equal((await cluster.serve({ name: 'next', spec })).ip, `${OLD}:1:1`);
  assert.deepEqual(addressesOf(await lab.api.getService('web')), [web.ip]);

  await allocator.ipBatch(['addr del 2001:db8:9::5/64 dev eth0']);
  await cluster
    .lbd(other)
    .waitForStatus(({ problems }) => !problems.some(({ code }) => code === 'networks-differ'), {
      describe: 'no such problem',
    });
});
