import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { ANNOUNCED } from '../../../src/kube/types.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';

describe('what an allocator reports of another host, both without IPv6', { skip: SKIP }, () => {
  let cluster: Cluster;
  let allocator: LabHost;
  let other: LabHost;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2, pool: ['10.77.0.200/30', '2001:db8::/126'] });
    [allocator = assert.fail(), other = assert.fail()] = cluster.hosts;
    for (const host of cluster.hosts)
      await host.run(['sh', '-c', 'echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6']);
    await (await cluster.startLbd(allocator)).waitForLog('kube.allocator.acquired');
    await cluster.startLbd(other);
    await cluster.joined();
  });
  after(() => cluster?.close());

  test('a restart of the owner of a Local VIP causes no warning', async () => {
    const lbd = cluster.lbd(allocator);
    await cluster.setEndpoints('local', [other]);
    await cluster.serve({ name: 'local', spec: { externalTrafficPolicy: 'Local' } });
    const warnings = async () =>
      (await cluster.lab.api.eventsOf('local')).filter((text) => text.startsWith('NoEligibleHost'));
    const [eventsBefore, linesBefore] = [await warnings(), lbd.logs.length];

    await cluster.lbd(other).stop();
    await lbd.waitForLog('gossip.verdict', { level: 'info' });
    await lbd.waitForStatus(({ problems }) => problems.some(({ code }) => code === 'member-suspected'), {
      describe: 'the suspicion',
    });
    await cluster.startLbd(other);
    await cluster.joined();

    assert.deepEqual(await warnings(), eventsBefore);
    const lines = lbd.logs.slice(linesBefore);
    assert.deepEqual(
      lines.filter(({ level, event = '' }) => level === 'warn' && /^gossip\.(verdict|suspected)/.test(event)),
      [],
    );
    const restarted = cluster.lbd(other);
    const pauses = restarted.logs.filter(({ event }) => event === 'gossip.paused');
    const { uptimeMs } = (await restarted.status()).host;
    assert.ok(
      pauses.every(({ forMs }) => Number(forMs) <= uptimeMs),
      'the restart is no pause',
    );
  });

  test('a Service with an IPv6 VIP is not announced, also when the allocator leaves the VIP to the other host', async () => {
    const { api } = cluster.lab;
    const lbd = cluster.lbd(allocator);
    await lbd.lbctl(['drain']);
    await api.createService({ name: 'six', spec: { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' } });
    await lbd.waitForStatus(
      ({ problems }) => problems.some(({ text }) => text.endsWith(`${other.name}: IPv6 is disabled there`)),
      { describe: 'the reason' },
    );
    const { status } = await api.getService('six');
    assert.notEqual(status?.conditions?.find(({ type }) => type === ANNOUNCED)?.status, 'True');
  });
});
