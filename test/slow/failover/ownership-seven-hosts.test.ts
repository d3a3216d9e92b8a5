import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Prober } from '../../support/clients/prober.ts';
import { Cluster, macOf } from '../../support/cluster.ts';
import { agreedClaims } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { onNic, SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

describe('of seven hosts', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 7 });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  test('at most two hosts probe for an address that a future Service would get', async () => {
    const { ip } = await cluster.serve({ name: 'first' });
    const next = Array.from({ length: 12 }, (_, index) => `10.77.0.${Number(ip.split('.')[3]) + 1 + index}`);
    const prober = await Prober.start(cluster.client, { addresses: next, intervalMs: 1_000 });
    await cluster.serve({ name: 'second' });
    const probes = () => next.flatMap((address) => prober.seen(address, 'arp-probe'));
    await waitFor(() => probes().length >= 3, { describe: 'a new candidate asked for' });
    await sleep(500);
    await prober.stop();
    const askers = new Map(next.map((address) => [address, new Set<string>()]));
    for (const { ip: address, mac } of probes()) askers.get(address)?.add(mac);
    const counts = [...askers.values()].map(({ size }) => size);
    assert.ok(Math.max(...counts) <= 2, `asked for by ${counts.join(', ')} hosts`);
  });

  test('a third host takes over when the owner and its standby are isolated at the same time', async () => {
    const { ip, owner } = await cluster.serve({ name: 'web' });
    await cluster.settled();
    const { election } = await cluster.lbd(owner).status();
    const standby = cluster.hosts.find(
      ({ name }) => name === election?.owners.find((one) => one.ip === ip)?.heir,
    ) as LabHost;
    const clients = await cluster.watch(ip, { probeMs: 20 });
    const fromMs = labTimeMs();
    const segment = cluster.lab.segment();
    await Promise.all([segment.disconnect(owner), segment.disconnect(standby)]);
    const taken = await clients.firstOther(macOf(owner), fromMs);
    await onNic(owner, ip, false);
    await segment.connect(standby);
    await segment.connect(owner);
    await cluster.joined();
    await cluster.settled();
    await sleep(500);
    assert.equal((await clients.stop(fromMs)).doubleMs, 0);
    assert.notEqual(taken.mac, macOf(standby));
    assert.deepEqual(await cluster.holders(ip), [cluster.hostOf(taken.mac)]);
  });

  test('each host takes its own addresses back when the switch restarts', async () => {
    const services = await Promise.all(
      Array.from({ length: 7 }, (_, index) => cluster.serve({ name: `switch-${index}` })),
    );
    const claims = await agreedClaims(cluster);
    const [watched] = services;
    if (watched === undefined) throw new Error('no services');
    const clients = await cluster.watch(watched.ip, { probeMs: 20 });
    const fromMs = labTimeMs();
    const segment = cluster.lab.segment();
    const switchOff = await segment.drop({});
    for (const { ip, owner } of services) await onNic(owner, ip, false);
    await sleep(1_000);
    const ports = await Promise.all(
      cluster.hosts.map((host) => Promise.all([segment.drop({ from: host }), segment.drop({ to: host })])),
    );
    await switchOff.remove();
    for (const port of ports.toReversed()) {
      await Promise.all(port.map((fault) => fault.remove()));
      await sleep(150);
    }
    await cluster.joined();
    for (const { ip, owner } of services) await onNic(owner, ip);
    await sleep(500);
    assert.equal((await clients.stop(fromMs)).doubleMs, 0);
    for (const { ip, owner } of services) assert.deepEqual(await cluster.holders(ip), [owner]);
    assert.deepEqual(await agreedClaims(cluster), claims);
  });
});
