import assert from 'node:assert/strict';
import { test } from 'node:test';
import { confirmations, dhcpCluster, explains, RANGE, startWithDhcp } from '../../support/dhcp-cluster.ts';
import {
  DHCP_SERVERS,
  type DhcpServerName,
  lacksServer,
  startDhcpServer,
} from '../../support/dhcp-servers.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { needsRealRoot } from '../../support/real-root.ts';
import { BINARY, held, onNic, SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** Addresses by DHCP, from dnsmasq; in `make test-all`, from each server of Debian. Short leases are in test/slow/allocation/dhcp.test.ts. */

const HOUR_S = 3_600;
const NO_SERVERS = SKIP || needsRealRoot('to run a DHCP server, which changes its group');
const SERVERS: readonly DhcpServerName[] = IS_TEST_ALL ? ['dnsmasq', 'udhcpd', 'dhcpd', 'kea'] : ['dnsmasq'];

for (const name of SERVERS) {
  test(`${name} leases each Service a VIP, which survives a failover and a server that lost its leases`, {
    skip: NO_SERVERS || lacksServer(name),
  }, async () => {
    const cluster = await dhcpCluster(2);
    await using _lab = cluster.lab;
    await Promise.all(cluster.hosts.map((host) => startWithDhcp(cluster, host)));
    await cluster.joined();
    const router = cluster.lab.host('router');
    const server = await startDhcpServer(router, name, { range: RANGE, leaseS: HOUR_S });
    const ofHosts = IS_TEST_ALL ? await Promise.all(cluster.hosts.map(leaseOfHost)) : [];
    const web = await cluster.serve({ name: 'web' });
    const free = ['10.77.0.167', '10.77.0.168', '10.77.0.169', '10.77.0.166'];
    const wish = free.find((ip) => ip !== web.ip && !ofHosts.includes(ip)) ?? '';
    const api = await cluster.serve({ name: 'api', annotations: { 'lbd.io/addresses': wish } });
    assert.equal(api.ip, wish);
    assert.match(web.ip, /^10\.77\.0\.1[56]\d$/);
    assert.equal(
      new Set([...ofHosts, web.ip, wish]).size,
      ofHosts.length + 2,
      'no Service has the lease of a host',
    );
    const lbd = cluster.lbd(web.owner);
    await explains(
      lbd,
      'web',
      /DHCP +MAC 02(:[0-9a-f]{2}){5}, host name lbd-default-web; \S+ leased 10\.77\.0\.\d+/,
    );
    await explains(lbd, router.ip, new RegExp(`${router.ip} .*DHCP server`));

    const [standby] = cluster.others(web.owner);
    assert.ok(standby !== undefined);
    // One of the two is the allocator, which keeps the lease anyway.
    for (const host of [web.owner, standby]) {
      const before = confirmations(server, name, web.ip);
      await cluster.drain(host);
      await cluster.ownerOf(web.ip, { but: [host] });
      await waitFor(() => confirmations(server, name, web.ip) > before, {
        describe: `a request of the host after ${host.name}`,
      });
      await cluster.undrain(host);
    }
    await web.owner.powerOff();
    await onNic(standby, web.ip, true);
    await explains(cluster.lbd(standby), 'web', new RegExp(`leased ${web.ip}`));

    await server.stop('SIGKILL');
    const forgetful = await startDhcpServer(router, name, { range: RANGE, leaseS: HOUR_S });
    await cluster.lbd(standby).stop('SIGKILL');
    await startWithDhcp(cluster, standby);
    await forgetful.waitForLine(DHCP_SERVERS[name].confirms(web.ip));
    await held(cluster.lbd(standby), web.ip);
    assert.deepEqual(addressesOf(await cluster.lab.api.getService('web')), [web.ip]);
  });
}

const WITH_DNSMASQ = { skip: NO_SERVERS || lacksServer('dnsmasq') };

test(
  'a pool gives no more than max_leases, and a deleted Service gives its lease back',
  WITH_DNSMASQ,
  async () => {
    const cluster = await dhcpCluster(1);
    await using lab = cluster.lab;
    const [host] = cluster.hosts;
    assert.ok(host !== undefined);
    // The pool has one address, which no other Service gets until the lease is released.
    const range = '10.77.0.150-10.77.0.150';
    const server = await startDhcpServer(lab.host('router'), 'dnsmasq', { range, leaseS: HOUR_S });
    const lbd = await startWithDhcp(cluster, host, 'max_leases = 1\n');
    const { ip } = await cluster.serve({ name: 'web' });

    // The Service keeps its address when the pool is no longer one with DHCP. So lbd must not give the lease back.
    await lbd.reload(cluster.toml(host));
    const isForgotten = async () => !(await lbd.lbctl(['explain', 'web'])).stdout.includes('DHCP');
    await waitFor(isForgotten, { describe: 'a pool without DHCP' });
    const before = confirmations(server, 'dnsmasq', ip);
    await lbd.reload(`${cluster.toml(host)}ipam = "dhcp"\nmax_leases = 1\n`);
    await waitFor(() => confirmations(server, 'dnsmasq', ip) > before, {
      describe: 'the lease again',
    });
    assert.ok(!lbd.logs.some(({ event }) => event === 'dhcp.released'));

    await lab.api.createService({ name: 'api' });
    const refused = /^AllocationFailed: .*max_leases\D+1\b/;
    await waitFor(async () => (await lab.api.eventsOf('api')).find((text) => refused.test(text)), {
      describe: 'the Event of the second Service',
    });
    await lab.api.deleteService('web');
    await lbd.waitForLog('dhcp.released', { service: 'default/web', address: ip });
    assert.deepEqual((await lab.api.waitForAddresses('api')).addresses, [ip]);
  },
);

test('lbd check reports what a DHCP server offers, without taking a lease', WITH_DNSMASQ, async () => {
  const cluster = await dhcpCluster(1);
  await using lab = cluster.lab;
  const [host] = cluster.hosts;
  assert.ok(host !== undefined);
  await startWithDhcp(cluster, host);
  const check = async () =>
    (await host.run([...lbdCommand('lbd', BINARY), 'check'], { mayFail: true })).stdout;
  assert.match(await check(), /"default": no DHCP server .*eth0/);
  const server = await startDhcpServer(lab.host('router'), 'dnsmasq', { range: RANGE, leaseS: HOUR_S });
  assert.match(await check(), /"default": .*eth0 offers 10\.77\.0\.1[56]\d/);
  assert.ok(!server.lines.some(({ text }) => text.includes('DHCPACK')));
});

/** Gets a lease for the host itself. It asks without a client identifier, as many hosts do. */
async function leaseOfHost(host: LabHost): Promise<string | undefined> {
  const { stdout, stderr } = await host.run([
    'busybox',
    'udhcpc',
    '-i',
    'eth0',
    '-C',
    '-n',
    '-q',
    '-s',
    '/bin/true',
  ]);
  return /lease of (\S+)/.exec(stdout + stderr)?.[1];
}
