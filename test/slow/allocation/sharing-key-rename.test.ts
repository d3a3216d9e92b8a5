import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

test('a Service with a new sharing key waits for the other on its VIP, and leaves if that does not follow', {
  skip: SKIP,
}, async () => {
  const cluster = await Cluster.start({ hosts: 2 });
  await using lab = cluster.lab;
  await cluster.createNodes();
  await cluster.startAll();
  const keyed = (key: string) => ({ annotations: { 'lbd.io/sharing-key': key } });
  const serve = (name: string) =>
    cluster.serve({ name, ...keyed('dns'), spec: { ports: [{ port: 53, protocol: name.toUpperCase() }] } });
  const rename = (name: string, key: string) => lab.api.patchService(name, { metadata: keyed(key) });
  const vipOf = async (name: string) => addressesOf(await lab.api.getService(name))[0];
  const hasCondition = (name: string, pattern: RegExp) =>
    waitFor(
      async () =>
        (await lab.api.getService(name)).status?.conditions?.some(({ reason, message }) =>
          pattern.test(`${reason} ${message}`),
        ),
      { describe: `${pattern} on ${name}` },
    );
  const { ip, owner } = await serve('tcp');
  await serve('udp');

  await rename('tcp', 'resolver');
  await hasCondition('tcp', /^SharingKeyChanged /);
  for (const host of cluster.hosts) {
    const lbd = cluster.lbd(host);
    const { addresses } = await lbd.waitForStatus(
      (status) => /sharing key has changed/.test(JSON.stringify(status)),
      { describe: 'the wait' },
    );
    if (host === owner)
      assert.deepEqual(addresses.find((each) => each.ip === ip)?.services.toSorted(), [
        'default/tcp',
        'default/udp',
      ]);
    assert.match((await lbd.lbctl(['explain', 'tcp'])).stdout, /waits\s+up\s+to/);
  }
  await rename('udp', 'resolver');
  for (const name of ['tcp', 'udp']) {
    await hasCondition(name, /^Allocated .*key resolver\]/);
    assert.equal(await vipOf(name), ip);
  }

  await rename('tcp', 'alone');
  await hasCondition('tcp', /^Allocated .*key alone\]/);
  assert.notEqual(await vipOf('tcp'), ip);
  assert.equal(await vipOf('udp'), ip);
});
