import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { ANNOUNCED } from '../../../src/kube/types.ts';
import { ArpCapture } from '../../support/arp-capture.ts';
import { Cluster } from '../../support/cluster.ts';
import { NO_TCPDUMP } from '../../support/real-root.ts';
import { addressOf, held, inState, Scenario, SKIP, shown, VIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const POOL = ['10.77.0.200-10.77.0.249'];

/** Other machines take addresses without a word, as most operating systems do. */
describe('addresses that other machines use', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => scenario.reset());
  after(() => scenario?.close());

  test('a new Service gets another VIP when a machine has appeared since the last probe', {
    skip: NO_TCPDUMP,
  }, async () => {
    const hosts = [scenario.host];
    await using capture = await ArpCapture.start(scenario.client);
    const lbd = await scenario.startLbd({ pool: POOL });
    // A probe of the last 100 ms is not repeated, so let lbd go on to the next addresses first.
    await capture.probed(hosts, '10.77.0.203');
    await scenario.rival.ipBatch([`addr add ${VIP}/32 dev eth0`]);
    await scenario.api.createService({ name: 'web' });
    const { addresses } = await waitFor(
      async () => (await lbd.status()).services.find(({ state }) => state === 'announced'),
      { describe: 'an announced Service' },
    );
    assert.deepEqual(addresses, ['10.77.0.201']);
    assert.equal(await shown(scenario.host, VIP), undefined);
    await waitFor(() => capture.from(hosts, /10\.77\.0\.201 is-at/).length > 0, {
      describe: 'the announcement',
    });
    assert.deepEqual(capture.from(hosts, new RegExp(`${VIP} is-at`)), [], 'the host never answered for it');
    const { pools } = await lbd.status();
    assert.deepEqual(
      pools[0]?.blocked.map(({ ip }) => ip),
      [VIP],
    );
  });

  test('a machine that takes a VIP is reported, and the host keeps the VIP', async () => {
    const { lbd } = await scenario.startWithService({ pool: POOL });
    await scenario.event('web', /^Announced/);
    await scenario.rival.ipBatch([`addr add ${VIP}/32 dev eth0`]);
    const { reason } = await inState(lbd, VIP, 'conflict');
    const { mac } = scenario.rival.nic('eth0');
    assert.match(reason ?? '', new RegExp(mac));
    await scenario.event('web', new RegExp(`AddressConflict.*${mac}`));
    assert.ok(await shown(scenario.host, VIP), 'kept');
    assert.equal(addressOf(await lbd.status(), VIP)?.repairs, 0);
    await waitFor(() => lbd.notifications.received.some(({ text }) => /^STATUS=0 of 1 VIP/.test(text)), {
      describe: 'the conflict in the line for systemd',
    });
  });

  test('status says how often each VIP is checked when there are too many for a round of 10 s', async () => {
    const { lbd } = await scenario.startWithService({ pool: POOL });
    assert.doesNotMatch((await lbd.lbctl(['status', '--verbose'])).stdout, /each VIP is checked/);
    await Promise.all(
      Array.from({ length: 45 }, (_, index) => scenario.api.createService({ name: `web-${index}` })),
    );
    await held(lbd, '10.77.0.245');
    await lbd.waitForStatus(({ conflictCheckMs = 0 }) => conflictCheckMs > 10_000, {
      describe: 'a longer round',
    });
    assert.match((await lbd.lbctl(['status', '--verbose'])).stdout, /^ {2}conflicts .* \d\ds$/m);
  });
});

describe('addresses that other machines use, with three hosts', { skip: SKIP || NO_TCPDUMP }, () => {
  let cluster: Cluster;
  let capture: ArpCapture;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, pool: POOL });
    capture = await ArpCapture.start(cluster.client);
  });
  after(() => cluster?.close());

  test('no host and no condition calls an address announced while its owner leaves it to another machine', async () => {
    const { api } = cluster.lab;
    const machine = cluster.lab.host('judge');
    // As after a migration. Two hosts own these, so at least one of them is not the allocator.
    const ips = ['10.77.0.200', '10.77.0.201', '10.77.0.202'];
    await machine.ipBatch(ips.map((ip) => `addr add ${ip}/32 dev eth0`));
    for (const [index, ip] of ips.entries()) {
      await api.createService({ name: `web-${index}` });
      const status = { loadBalancer: { ingress: [{ ip }] } };
      await api.expect(
        'PATCH',
        `/api/v1/namespaces/default/services/web-${index}/status`,
        { status },
        'application/merge-patch+json',
      );
    }
    const allSay = async (state: string, conflicts: number) => {
      for (const host of cluster.hosts) {
        await cluster
          .lbd(host)
          .waitForStatus(
            ({ services, problems }) =>
              services.filter((each) => each.state === state).length === ips.length &&
              problems.filter(({ code }) => code === 'address-conflict').length === conflicts,
            { describe: `${conflicts} conflicts in the status of ${host.name}` },
          );
      }
      const isSaid = async (index: number) => {
        const { status } = await api.getService(`web-${index}`);
        const isTrue = status?.conditions?.find(({ type }) => type === ANNOUNCED)?.status === 'True';
        return isTrue === (state === 'announced');
      };
      for (const index of ips.keys())
        await waitFor(() => isSaid(index), {
          describe: `the condition of a Service that is ${state}`,
        });
    };
    await cluster.startAll();
    await allSay('allocated', ips.length);
    await machine.ipBatch(ips.map((ip) => `addr del ${ip}/32 dev eth0`));
    await allSay('announced', 0);
  });

  test('a new Service skips addresses that a machine took since the last probe, whichever host would own them', async () => {
    const { hosts, lab } = cluster;
    // The Services of the test before have the first three addresses.
    const taken = ['10.77.0.203', '10.77.0.204'];
    await capture.probed(hosts, '10.77.0.210');
    await lab.host('judge').ipBatch(taken.map((ip) => `addr add ${ip}/32 dev eth0`));
    await lab.api.createService({ name: 'web' });
    await lab.api.waitForService(
      'web',
      ({ status }) => status?.loadBalancer?.ingress?.[0]?.ip === '10.77.0.205',
    );
    await waitFor(() => capture.from(hosts, /Reply 10\.77\.0\.205 is-at/).length > 0, {
      describe: 'the announcement',
    });
    for (const ip of taken) await waitForEqual(() => cluster.holders(ip), [], `no host with ${ip}`);
  });
});
