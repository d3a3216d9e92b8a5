import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Prober } from '../../support/clients/prober.ts';
import { Cluster } from '../../support/cluster.ts';
import { hasEvent } from '../../support/cluster-waits.ts';
import { addressesOf, type ServiceObject } from '../../support/lab/lab-api.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceLb } from '../../support/stand-ins/service-lb.ts';
import { storedService } from '../../support/stored-service.ts';
import { sleep } from '../../support/wait.ts';

const ADDRESSES = Array.from({ length: 8 }, (_, index) => `10.77.0.${240 + index}`);

/** A Service keeps its address whatever other controllers write, and gets it back when it is created again. */
describe('with every address of the pool in use', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, pool: ['10.77.0.240-10.77.0.247'] });
    await cluster.createNodes();
    await cluster.lab.api.expect(
      'PATCH',
      '/api/v1/nodes/h3/status',
      {
        status: {
          addresses: [
            { type: 'InternalIP', address: cluster.lab.host('h3').ip },
            { type: 'ExternalIP', address: '198.51.100.13' },
          ],
        },
      },
      'application/merge-patch+json',
    );
    // The Services exist before lbd starts, so the allocator has not probed for their addresses lately, as after a
    // minute.
    await cluster.lab.apiServer.load(
      ADDRESSES.map((ip, index) => storedService(`web-${index}`, [ip])),
      { checked: false },
    );
    await cluster.startAll();
    await Promise.all(ADDRESSES.map((ip) => cluster.ownerOf(ip)));
  });
  after(() => cluster?.close());

  /** How often lbd has written the status of the Service since the last `resetStats()`. */
  async function statusWrites(service: string): Promise<number> {
    const { recent } = await cluster.lab.apiServer.stats();
    const writes = recent.filter(({ user, resource }) => user === 'lbd' && resource === 'services/status');
    return writes.filter(({ name, code }) => name === service && code === 200).length;
  }

  test('a Service that is replaced has its address back, whichever host holds it', async () => {
    const { api } = cluster.lab;
    await using prober = await Prober.start(cluster.lab.host('judge'), {
      addresses: ADDRESSES,
      intervalMs: 50,
    });
    for (const [index, ip] of ADDRESSES.slice(1).entries()) {
      const name = `web-${index + 1}`;
      await api.deleteService(name);
      const { body } = await api.createService({ name });
      const { uid } = body['metadata'] as { uid: string };
      const isBack = (service: ServiceObject) =>
        service.metadata.uid === uid && addressesOf(service).includes(ip);
      const { atMs } = await api.waitForService(name, isBack);
      await prober.firstAnswer(ip, { sinceMs: atMs });
      const refusals = (await api.eventsOf(name)).filter((text) => text.startsWith('AllocationFailed'));
      assert.deepEqual(refusals, []);
    }
  });

  test('a Service keeps its address, and lbd writes few statuses, when ServiceLB of k3s writes its status too', async () => {
    const { api, apiServer } = cluster.lab;
    const [ip = ''] = ADDRESSES;
    const owner = await cluster.ownerOf(ip);
    const clients = await cluster.watch(ip, { probeMs: 20 });
    await apiServer.resetStats();
    const fromMs = labTimeMs();
    const serviceLb = new ServiceLb(api);
    for (let round = 0; round < 7; round++) {
      // ServiceLB writes an empty list, then InternalIPs, then the ExternalIP of the third host.
      for (const count of [0, 2, 3]) {
        await serviceLb.podsChanged('web-0', cluster.hosts.slice(0, count));
        await sleep(50);
      }
    }
    const writes = await statusWrites('web-0');
    const tookS = (labTimeMs() - fromMs) / 1_000;
    // It restores the status at once and then after pauses that double, from 1 s on. Two writes are of conditions.
    assert.ok(writes <= 3 + Math.log2(1 + tookS), `${writes} writes of lbd in ${tookS} s`);
    const event = await hasEvent(api, 'web-0', 'StatusOverwritten');
    assert.match(event, /--disable=servicelb/);
    await serviceLb.podsChanged('web-0', []);
    // The owner restarts, finds an empty status, and still knows the address.
    await cluster.lbd(owner).stop('SIGTERM');
    await cluster.startLbd(owner);
    await cluster.joined();
    await cluster.settled();
    assert.deepEqual((await clients.stop(fromMs)).losses, []);
    assert.deepEqual(await cluster.holders(ip), [owner]);
    const { resourceVersion } = (await api.getService('web-0')).metadata;
    const isRestored = (service: ServiceObject) =>
      Number(service.metadata.resourceVersion) >= Number(resourceVersion) && addressesOf(service)[0] === ip;
    await api.waitForService('web-0', isRestored);
  });

  test('a Service with an empty status keeps its address when a new host joins: hosts that know the address restore it', async () => {
    const { api } = cluster.lab;
    const [known, other, fresh] = cluster.hosts;
    assert.ok(known && other && fresh);
    for (const host of [other, fresh]) await cluster.lbd(host).stop('SIGTERM');
    await fresh.run(['sh', '-c', 'rm -rf /var/lib/lbd/*']);
    // This address is free, and comes before the other one in the pool.
    await api.deleteService('web-2');
    // From now on, the new host leaves the Lease to others for ten seconds.
    await cluster.lbd(known).stop('SIGTERM');
    const { body } = await api.expect(
      'PATCH',
      '/api/v1/namespaces/default/services/web-6/status',
      { status: { loadBalancer: { ingress: null } } },
      'application/merge-patch+json',
    );
    const { resourceVersion } = body['metadata'] as { resourceVersion: string };
    await cluster.startLbd(fresh);
    await Promise.all([
      cluster
        .lbd(fresh)
        .waitForStatus(({ kubernetes }) => kubernetes.reflectors.every(({ synced }) => synced), {
          describe: 'a host that knows all that the API server tells',
        }),
      cluster.startLbd(known),
    ]);
    const isGiven = (service: ServiceObject) =>
      Number(service.metadata.resourceVersion) > Number(resourceVersion) && addressesOf(service).length > 0;
    const { object } = await api.waitForService('web-6', isGiven);
    assert.deepEqual(addressesOf(object), [ADDRESSES[6]]);
  });
});
