import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { PROOF_LASTS_MS, RETRY_PROOF_AFTER_MS } from '../../../../src/features/service-probe/io/proofs.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { ip } from '../../ipam/fixtures.ts';
import { macOf, ProbingHosts, VIP } from './probing-hosts.ts';

const UDP_VIP = ip('10.0.0.201');

/** h1 owns a TCP and a UDP VIP, and h2 has answered its probes at rest. */
async function atRest(t: TestContext) {
  const cluster = new ProbingHosts(t, { h1: {}, h2: {} });
  cluster.serve('web');
  cluster.serve('dns', { ports: [{ protocol: 'UDP', port: 53 }], status: [UDP_VIP] });
  cluster.publish();
  await cluster.run(11_000);
  return cluster;
}

async function proofOnH2(cluster: ProbingHosts, vip: Ip = VIP) {
  assert.equal(cluster.host('h2').proofs.of(vip), 'pending');
  await cluster.run(500);
  return cluster.host('h2').proofs.of(vip);
}

test('one answered probe is a proof, for one move', async (t) => {
  const cluster = await atRest(t);
  cluster.series.length = 0;
  assert.deepEqual([await proofOnH2(cluster), cluster.series], ['answered', ['h1>h2']]);
  await cluster.run(PROOF_LASTS_MS);
  cluster.broken.add('h2');
  assert.equal(await proofOnH2(cluster), 'failed');
});

test('a failed proof is gossiped for a while, and then obtained anew', async (t) => {
  const cluster = await atRest(t);
  const isGossiped = () => cluster.host('h1').election.peers.get('h2')?.facts.unprovenVips?.has(VIP) === true;
  cluster.broken.add('h2');
  await proofOnH2(cluster);
  assert.equal(isGossiped(), true);
  cluster.broken.clear();
  await cluster.run(RETRY_PROOF_AFTER_MS);
  assert.deepEqual([isGossiped(), await proofOnH2(cluster)], [false, 'answered']);
});

test("the owner's answer to a probe that the target has routed on is no proof", async (t) => {
  const cluster = await atRest(t);
  cluster.foreignMacs.set('h2', macOf('h1'));
  assert.equal(await proofOnH2(cluster), 'failed');
});

test('each Service of a shared VIP must answer', async (t) => {
  const cluster = await atRest(t);
  cluster.serve('api', { ports: [{ protocol: 'TCP', port: 81 }] });
  cluster.publish();
  cluster.series.length = 0;
  assert.deepEqual([await proofOnH2(cluster), cluster.series.length], ['answered', 2]);
});

test('probes cannot tell if the Service answers through no host', async (t) => {
  const cluster = await atRest(t);
  cluster.broken.add('h1').add('h2');
  assert.equal(await proofOnH2(cluster), 'unknown');
});

test('another Service can keep a UDP VIP from a host, but proves nothing for it', async (t) => {
  const cluster = await atRest(t);
  assert.equal(await proofOnH2(cluster, UDP_VIP), 'unknown');
  await cluster.run(PROOF_LASTS_MS);
  cluster.broken.add('h2');
  assert.equal(await proofOnH2(cluster, UDP_VIP), 'failed');
});

test("one tenant's Services that refuse a host keep no UDP VIP from it", async (t) => {
  const cluster = await atRest(t);
  for (const vip of ['10.0.0.20', '10.0.0.21', '10.0.0.22']) {
    cluster.serve(`at-${vip}`, { namespace: 'picky', status: [vip] });
    cluster.broken.add(`h2 ${vip}`);
  }
  cluster.publish();
  for (let move = 0; move < 4; move++) {
    assert.equal(await proofOnH2(cluster, UDP_VIP), 'unknown');
    await cluster.run(PROOF_LASTS_MS);
  }
});

test('nothing waits where the probe is not used', async (t) => {
  const cluster = await atRest(t);
  cluster.settings.ebpfProxy = 'calico';
  assert.equal(cluster.host('h2').proofs.of(VIP), 'unknown');
});
