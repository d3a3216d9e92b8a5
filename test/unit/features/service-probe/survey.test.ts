import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { MemberName } from '../../../../src/election/types.ts';
import { MAX_SERIES } from '../../../../src/features/service-probe/io/host-probes.ts';
import { MAX_HOSTS } from '../../../../src/features/service-probe/io/survey.ts';
import { WITNESS_MS } from '../../../../src/features/service-probe/io/witness.ts';
import { MAX_PORTS } from '../../../../src/features/service-probe/targets.ts';
import { ip } from '../../ipam/fixtures.ts';
import { type HostState, macOf, ProbingHosts, VIP } from './probing-hosts.ts';

const THREE = { h1: {}, h2: {}, h3: {} };

function serving(t: TestContext, states: Readonly<Record<string, HostState>> = THREE, change: object = {}) {
  const cluster = new ProbingHosts(t, states);
  cluster.serve('web', change);
  cluster.publish();
  return cluster;
}

async function resultsOn(cluster: ProbingHosts, name: string) {
  const surveyed = cluster.host(name).survey();
  await cluster.run(WITNESS_MS + 500);
  return (await surveyed).ports[0]?.hosts ?? assert.fail();
}

async function rowsOn(cluster: ProbingHosts, name: string) {
  const hosts = await resultsOn(cluster, name);
  const entries = hosts.map(({ host, skipped, answered, passedTo }) => [
    host,
    skipped ?? passedTo ?? answered,
  ]);
  return Object.fromEntries(entries);
}

test('each host gets the same rows, because another one sends the probes through it', async (t) => {
  const cluster = serving(t);
  cluster.broken.add('h1');
  for (const name of cluster.hosts.keys())
    assert.deepEqual(await rowsOn(cluster, name), { h1: 0, h2: MAX_SERIES, h3: MAX_SERIES });
  assert.ok(cluster.series.every((series) => series.slice(0, 2) !== series.slice(3)));
});

test('an owner that loses all probes says what its clients get', async (t) => {
  const cluster = serving(t);
  const clients = async (on: string) => (await resultsOn(cluster, on)).map((host) => host.clients);
  cluster.losesProbes.add('h1').add('h3');
  for (const name of ['h1', 'h2']) assert.equal((await clients(name)).join(), 'answered,,');
  cluster.broken.add('h1');
  assert.equal((await clients('h2'))[0], 'failing');
});

test('an owner does not blame itself between two clients that it answers', async (t) => {
  const cluster = serving(t);
  await cluster.run(10_000);
  cluster.losesProbes.add('h1');
  cluster.idle.add(VIP);
  assert.equal((await resultsOn(cluster, 'h2'))[0]?.clients, undefined);
  await cluster.run(90_000);
  assert.equal((await resultsOn(cluster, 'h2'))[0]?.clients, 'failing');
});

test('an owner that only assumes a policy does not claim that it answers clients', async (t) => {
  const cluster = serving(t);
  cluster.serve('other', { status: [ip('10.0.0.201')] });
  cluster.publish();
  cluster.settings.secondOpinion = 'ambiguous';
  cluster.broken.add(`h1 ${VIP}`);
  await cluster.run(20_000);
  cluster.idle.add(VIP);
  await cluster.run(20_000);
  assert.equal((await resultsOn(cluster, 'h2'))[0]?.clients, undefined);
});

test('an answer to an earlier probe does not pass for one to a client', async (t) => {
  const cluster = serving(t);
  cluster.idle.add(VIP);
  await cluster.run(2_000);
  assert.equal((await rowsOn(cluster, 'h2'))['h1'], MAX_SERIES);
  cluster.broken.add('h1');
  assert.notEqual((await resultsOn(cluster, 'h2'))[0]?.clients, 'answered');
});

test('answers from another MAC count only for the owner', async (t) => {
  const cluster = serving(t);
  cluster.foreignMacs.set('h1', macOf('h9')).set('h2', macOf('h1')).set('h3', macOf('h9'));
  const { h1, h2, h3 } = await rowsOn(cluster, 'h2');
  assert.deepEqual([h1, h2], [MAX_SERIES, 'h1']);
  assert.match(h3, /come from 02:00:00:00:00:09/);
});

test('a row says why probes cannot tell', async (t) => {
  const cluster = serving(t, {
    h1: { facts: { isNonNode: true } },
    h2: {},
    h4: { subnet: '10.9.9' },
  });
  assert.deepEqual(await rowsOn(cluster, 'h2'), { h1: 'it is not a node', h2: MAX_SERIES });
  assert.match((await rowsOn(cluster, 'h4'))['h2'], /another subnet/);
  cluster.cut.add('h2>h1');
  assert.match((await rowsOn(cluster, 'h2'))['h2'], /h1 was asked .* did not respond/);
  cluster.setHost('h1', { subnet: '10.9.8' });
  assert.match((await rowsOn(cluster, 'h2'))['h2'], /no other host/);
});

test('a port says why it is not probed, and an unknown VIP is refused', async (t) => {
  const h2 = serving(t, THREE, { isSticky: true }).host('h2');
  assert.match((await h2.survey()).ports[0]?.skipped ?? '', /sessionAffinity/);
  await assert.rejects(h2.survey(ip('10.0.0.1')), /is not a layer 2 or routed VIP/);
});

test('one request has a limited number of ports and hosts', async (t) => {
  const states = Object.fromEntries(Array.from({ length: MAX_HOSTS + 1 }, (_, at) => [`h${at + 1}`, {}]));
  const ports = Array.from({ length: MAX_PORTS + 1 }, (_, at) => ({ protocol: 'TCP', port: 80 + at }));
  const document = await serving(t, states, { ports }).host('h1').survey();
  assert.deepEqual(
    document.ports.map(({ hosts }) => hosts.length),
    Array(MAX_PORTS).fill(MAX_HOSTS),
  );
});

test("another host's request causes only a limited series, to a Service's port and through that host", async (t) => {
  const cluster = serving(t);
  const request = { id: 1, service: 'default/web', ip: VIP, port: 80, count: 1 };
  const receive = (from: string, text: string) =>
    cluster.host('h1').probes.receive({ from: from as MemberName, body: Buffer.from(text), topic: 'probe' });
  for (const change of [
    { port: 22 },
    { ip: '10.0.0.2' },
    { ip: 'x' },
    { count: MAX_SERIES + 1 },
    { service: 7 },
  ])
    await receive('h2', JSON.stringify({ ...request, ...change }));
  for (const text of ['', '{', 'null', '{"id":1,"outcome":{"ok":true}}']) await receive('h2', text);
  for (const from of ['h1', 'h9']) await receive(from, JSON.stringify(request));
  assert.deepEqual(cluster.series, []);
  await receive('h2', JSON.stringify(request));
  assert.deepEqual(cluster.series, ['h1>h2']);
});
