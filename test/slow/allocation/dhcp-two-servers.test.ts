import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dhcpCluster, explains, RANGE, startWithDhcp } from '../../support/dhcp-cluster.ts';
import { DHCP_SERVERS, lacksServer, startDhcpServer } from '../../support/dhcp-servers.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';

const leaseS = 3_600;

test('a new allocator ignores a second DHCP server, and renews a lease that has outlived its range', {
  skip: SKIP || lacksServer('dnsmasq'),
}, async () => {
  const cluster = await dhcpCluster(2);
  await using lab = cluster.lab;
  const [first, next] = cluster.hosts as [LabHost, LabHost];
  const server = await startDhcpServer(lab.host('router'), 'dnsmasq', { range: RANGE, leaseS });
  await cluster.startLbd(first, { toml: `${cluster.toml(first)}ipam = "dhcp"\n` });
  await lab.api.createService({ name: 'web' });
  const [ip = ''] = (await lab.api.waitForAddresses('web')).addresses;
  await server.stop();
  const range = '10.77.0.170-10.77.0.189';
  await startDhcpServer(lab.host('rival'), 'dnsmasq', { range, leaseS });

  const lbd = await startWithDhcp(cluster, next);
  await cluster.joined();
  await cluster.lbd(first).stop('SIGTERM');
  await lbd.reload(`${cluster.toml(next).replace('10.77.0.0/24', range)}ipam = "dhcp"\n`);
  await explains(lbd, 'web', new RegExp(`ignores\\s+the\\s+server\\s+${lab.host('rival').ip}`));
  assert.ok(!lbd.logs.some(({ code, text }) => code === 'dhcp' && /refuses/.test(String(text))));

  const back = await startDhcpServer(lab.host('router'), 'dnsmasq', { range: RANGE, leaseS });
  await back.waitForLine(DHCP_SERVERS.dnsmasq.confirms(ip));
  assert.deepEqual(addressesOf(await lab.api.getService('web')), [ip]);
});
