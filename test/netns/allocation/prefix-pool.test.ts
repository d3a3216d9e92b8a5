import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { ALLOCATED } from '../../../src/kube/types.ts';
import { Cluster } from '../../support/cluster.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';

const OLD = '2001:db8:1:';
const NEW = '2001:db8:2:';
const V6 = { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' };

describe('a pool of IPv6 host parts', { skip: SKIP }, () => {
  let cluster: Cluster;
  let web: Awaited<ReturnType<Cluster['serve']>>;

  const onAll = (command: (own: string) => string) =>
    Promise.all(cluster.hosts.map((host, index) => host.ipBatch([command(`:${index + 11}/64 dev eth0`)])));

  before(async () => {
    cluster = await Cluster.start({ hosts: 2, pool: ['::1:0/112'] });
    await onAll((own) => `addr add ${OLD}${own} nodad`);
    await cluster.startAll();
    web = await cluster.serve({ name: 'web', spec: V6 });
  });
  after(() => cluster?.close());

  test('a host with its own IPv6 network changes no VIP and causes no problem report', async () => {
    const { hosts, lab } = cluster;
    const { kubernetes } = await cluster
      .lbd(web.owner)
      .waitForStatus((status) => status.kubernetes.allocator.holder, { describe: 'an allocator' });
    const allocator = hosts.find(({ name }) => name === kubernetes.allocator.holder) ?? assert.fail();
    const [other] = cluster.others(allocator);
    assert.ok(other);

    await allocator.ipBatch(['addr add 2001:db8:9::5/64 dev eth0 nodad']);
    const { problems } = await cluster
      .lbd(other)
      .waitForStatus(
        ({ election }) => election?.members.some(({ segments }) => segments.includes('2001:db8:9::/64')),
        {
          describe: `the network of ${allocator.name}`,
        },
      );
    assert.ok(!problems.some(({ code }) => code === 'networks-differ'));
    // The allocator gives out no address of its own network.
    assert.equal((await cluster.serve({ name: 'next', spec: V6 })).ip, `${OLD}:1:1`);
    assert.deepEqual(addressesOf(await lab.api.getService('web')), [web.ip]);

    await allocator.ipBatch(['addr del 2001:db8:9::5/64 dev eth0']);
  });

  test('Services follow each new prefix at once, without the API server, and keep the old VIP until its prefix is gone', {
    skip: NO_FAULTS,
  }, async () => {
    const { lab } = cluster;
    const { api } = lab;
    const written = (name: string, addresses: readonly string[]) =>
      api.waitForService(name, (service) => addressesOf(service).join() === addresses.join(), {
        describe: `the addresses ${addresses.join()}`,
      });
    const named = await cluster.serve({
      name: 'named',
      spec: V6,
      annotations: { 'lbd.io/addresses': '::1:7' },
    });
    assert.deepEqual([web.ip, named.ip], [`${OLD}:1:0`, `${OLD}:1:7`]);
    const { status } = await api.getService('web');
    assert.equal(status?.conditions?.find(({ type }) => type === ALLOCATED)?.reason, 'HostPart');

    for (const host of cluster.hosts)
      await cluster
        .lbd(host)
        .waitForStatus(
          ({ services }) =>
            services.some(({ name, state }) => name === 'default/named' && state === 'announced'),
          { describe: `the Services on ${host.name}` },
        );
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
    const again = await cluster.serve({ name: 'api', spec: V6 });
    assert.equal(again.ip, `${NEW}:1:2`);
    const { stdout } = await again.owner.run([...lbdCommand('lbd', BINARY), 'check'], { mayFail: true });
    assert.match(stdout, /default: ::1:0\/112 \(65536 .*layer 2.* 2001:db8:2::\/64 .*eth0/);
  });

  test('an allocator that lacks the deprecated prefix, as after a reboot, writes the new addresses', async () => {
    const { kubernetes } = await cluster
      .lbd(web.owner)
      .waitForStatus((status) => status.kubernetes.allocator.holder, { describe: 'an allocator' });
    const index = cluster.hosts.findIndex(({ name }) => name === kubernetes.allocator.holder);
    await onAll((own) => `addr change ${NEW}${own} preferred_lft 0`);
    await cluster.hosts[index]?.ipBatch([`addr del ${NEW}:${index + 11}/64 dev eth0`]);
    await onAll((own) => `addr add 2001:db8:3:${own} nodad`);
    const expected = ['2001:db8:3::1:0', `${NEW}:1:0`];
    await cluster.lab.api.waitForService(
      'web',
      (service) => addressesOf(service).join() === expected.join(),
      {
        describe: `the addresses ${expected.join()}`,
      },
    );
    await Promise.all(expected.map((ip) => cluster.ownerOf(ip)));
  });
});
