import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { untilOthersPrepared } from '../../support/former-owners.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { listPods, Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { waitFor } from '../../support/wait.ts';

const COUNT = 10;
const RECONNECTING_CLIENT = `const connect = (name) => {
    const socket = require('node:net').connect(80, process.argv[1], () => socket.write('x'));
    return socket.on('data', () => console.log(name + ': echo')).on('error', ({ code }) => console.log(name + ': ' + code));
  };
  connect('first').on('error', () => connect('second'))`;

test('a host that shuts down serves its connections for a while, then resets them, and no others', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 2, gossip: 'drain_on_stop = true' });
  context.after(() => cluster.close());
  const nodes = await Nodes.start(cluster.hosts);
  const managers = await ServiceManager.startAll(cluster);
  const { ip, owner } = await cluster.serve({ name: 'broker' });
  await nodes.serve({ [ip]: 'Local' });
  await untilOthersPrepared(cluster, ip, owner);
  const manager = managers.find(({ host }) => host === owner) ?? assert.fail();
  const idle = await LongConnections.open(cluster.client, ip, COUNT, 'idle');

  const shutdown = manager.shutDown();
  await waitFor(() => manager.output.includes('connections.finishing'), { describe: 'the wait' });
  assert.equal((await idle.roundTrip()).alive, COUNT);
  const throughNewOwner = await LongConnections.open(cluster.client, ip, COUNT, 'idle');
  await shutdown;
  assert.deepEqual((await idle.untilEnded(COUNT)).ended, COUNT);
  await throughNewOwner.closeAndAssert();
});

test('a client that reconnects after the reset is not reset again by a host that has kept the VIP', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 2, gossip: 'drain_on_stop = false' });
  context.after(() => cluster.close());
  const nodes = await Nodes.start(cluster.hosts);
  const managers = await ServiceManager.startAll(cluster);
  const { ip, owner } = await cluster.serve({ name: 'broker' });
  await nodes.serve({ [ip]: 'Local' });
  const client = await cluster.client.spawn([process.execPath, '-e', RECONNECTING_CLIENT, ip]);
  await client.waitForLine(/^first: echo/);

  await managers.find(({ host }) => host === owner)?.shutDown();
  assert.equal(await client.waitForLine(/^second/), 'second: echo');
});

test('the pods of a host are avoided from the beginning of its shutdown, but not after a restart or a stop', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 3, gossip: 'drain_on_stop = true' });
  context.after(() => cluster.close());
  await cluster.createNodes();
  const nodes = await Nodes.start(cluster.hosts);
  const managers = await ServiceManager.startAll(cluster);
  const { ip, owner } = await cluster.serve({ name: 'web' });
  await listPods(cluster.lab, 'web', ip, cluster.hosts);
  await nodes.serve({ [ip]: 'Cluster' });
  const [stopped = assert.fail(), leaving = assert.fail()] = managers.filter(({ host }) => host !== owner);
  const output = () => managers.find(({ host }) => host === owner)?.output ?? '';
  await leaving.upgrade(cluster.toml(leaving.host));
  await stopped.stop();
  assert.doesNotMatch(output(), /dead-nodes\.avoided/);

  await leaving.shutDown();
  await waitFor(() => output().includes('dead-nodes.avoided'), { describe: 'the avoidance' });
  const targets = (await listed(owner, 'map ip lbd-dead-nodes pods')).match(/(?<=10\.244\.)\d/g) ?? [];
  assert.deepEqual(targets.map((node) => `h${node}`).sort(), [owner.name, stopped.host.name].sort());
});
