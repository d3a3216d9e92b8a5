import assert from 'node:assert/strict';
import { test } from 'node:test';
import { confirmations, dhcpCluster, explains, RANGE, startWithDhcp } from '../../support/dhcp-cluster.ts';
import { lacksServer, startDhcpServer } from '../../support/dhcp-servers.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import { held, inState, onNic, SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** DHCP leases that are renewed and that expire. udhcpd gives short ones. */

const OTHER_RANGE = '10.77.0.170-10.77.0.189';
/** lbd renews after 5 s. */
const SHORT_S = 10;
const WITH_UDHCPD = { skip: SKIP || lacksServer('udhcpd') };
/** The DHCP client of the host, which has its port. */
const CLIENT = "require('dgram').createSocket('udp4').bind(68, () => console.log('bound'))";

test('the owner renews at half the lease and a standby immediately, while the API server is unreachable and port 68 is in use', {
  skip: WITH_UDHCPD.skip || NO_FAULTS,
}, async () => {
  const cluster = await dhcpCluster(2);
  await using lab = cluster.lab;
  const [h1, h2] = cluster.hosts;
  assert.ok(h1 !== undefined && h2 !== undefined);
  const server = await startDhcpServer(lab.host('router'), 'udhcpd', { range: RANGE, leaseS: SHORT_S });
  for (const host of cluster.hosts)
    await (await host.spawn([process.execPath, '-e', CLIENT])).waitForLine(/bound/);
  // The first host is the allocator and the owner.
  await startWithDhcp(cluster, h1);
  const { ip } = await cluster.serve({ name: 'web' });
  await startWithDhcp(cluster, h2);
  await cluster.joined();
  await cluster
    .lbd(h2)
    .waitForStatus(({ services }) => services.some(({ addresses }) => addresses.length > 0), {
      describe: 'the Service on h2',
    });
  await lab.apiServer.fault('refuseConnections');
  const more = async (what: string, times: number) => {
    const before = confirmations(server, 'udhcpd', ip);
    await waitFor(async () => confirmations(server, 'udhcpd', ip) >= before + times, {
      describe: what,
    });
  };
  await more('a renewal by the owner', 1);
  await h1.powerOff();
  await onNic(h2, ip, true);
  await more('two renewals by the heir', 2);
});

test(
  'a Service keeps its VIP while the DHCP server is silent, adds the new address that the server leases, and releases the old one to another machine',
  WITH_UDHCPD,
  async () => {
    const cluster = await dhcpCluster(1);
    await using lab = cluster.lab;
    const [host] = cluster.hosts;
    assert.ok(host !== undefined);
    let lbd = await startWithDhcp(cluster, host);
    const router = lab.host('router');

    // No server answers: new Services wait, and say so.
    await lab.api.createService({ name: 'web' });
    const waits = /AllocationFailed.*is waiting for a VIP from DHCP: no DHCP server responds on eth0/;
    await waitFor(async () => (await lab.api.eventsOf('web')).find((text) => waits.test(text)), {
      describe: 'the Event of the Service',
    });
    const first = await startDhcpServer(router, 'udhcpd', { range: RANGE, leaseS: SHORT_S });
    const [old = ''] = (await lab.api.waitForAddresses('web')).addresses;
    await held(lbd, old);

    await first.stop('SIGKILL');
    await explains(lbd, 'web', /which expired \d+s ago/);
    const silent = `default/web keeps ${old}: no DHCP server responds on eth0`;
    const untilSilent = async () => {
      await lbd.waitForStatus(({ problems }) => problems.some(({ text }) => text === silent), {
        describe: silent,
      });
      await held(lbd, old);
    };
    await untilSilent();
    const rival = lab.host('rival');
    const takes = async () => {
      await rival.ipBatch([`addr add ${old}/32 dev eth0`]);
      await rival.spawn(['arping', '-q', '-c', '1', '-i', 'eth0', '-S', old, '-U', old]);
      await inState(lbd, old, 'conflict');
      await onNic(host, old, false);
    };
    await takes();
    await rival.ipBatch([`addr del ${old}/32 dev eth0`]);

    // The next lbd does not know when the lease ended.
    await lbd.stop('SIGKILL');
    lbd = await startWithDhcp(cluster, host);
    await untilSilent();
    await takes();
    await rival.ipBatch([`addr del ${old}/32 dev eth0`]);
    await held(lbd, old, 120_000);

    await startDhcpServer(router, 'udhcpd', { range: OTHER_RANGE, leaseS: SHORT_S });
    const { addresses: both } = await lab.api.waitForAddresses('web', { count: 2, timeoutMs: 120_000 });
    assert.match(both[0] ?? '', /^10\.77\.0\.1[78]\d$/);
    assert.equal(both[1], old);
    await held(lbd, both[0] ?? '');
    await held(lbd, old);

    await takes();
    await held(lbd, both[0] ?? '');
  },
);
