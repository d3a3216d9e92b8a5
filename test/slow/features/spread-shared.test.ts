import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SKIP } from '../../support/scenario.ts';
import { explain, listed, SpreadLab } from '../../support/spread-lab.ts';
import { waitFor } from '../../support/wait.ts';

test('the condition of a Service on a shared VIP follows its port, which survives a restart without the API server', {
  skip: SKIP,
}, async (context) => {
  const lab = await SpreadLab.start({ toml: '', gossip: 'drain_on_stop = true' });
  context.after(() => lab.close());
  const { cluster } = lab;
  const { api, apiServer } = cluster.lab;
  const [owner, other] = cluster.hosts;
  assert.ok(owner && other);
  await cluster.createNodes();
  await cluster.startAll();
  for (const [name, host, port] of [
    ['first', owner, 81],
    ['second', other, 80],
  ] as const) {
    await cluster.setEndpoints(name, [host]);
    const spec = { externalTrafficPolicy: 'Local', ports: [{ port }] };
    await cluster.serve({ name, spec, annotations: { 'lbd.io/sharing-key': 'one' } });
  }
  const [ip = ''] = (await api.waitForAddresses('second')).addresses;
  await lab.nodes.serve({ [ip]: 'Local' });
  const isAnnounced = async (name: string) =>
    (await api.getService(name)).status?.conditions?.some(
      ({ type, status }) => type === 'lbd.io/Announced' && status === 'True',
    );
  const untilAnnounced = (name: string) =>
    waitFor(() => isAnnounced(name), { describe: `${name} to be announced` });
  const assertUnserved = async (reason: RegExp) => {
    const status = () => cluster.lbd(owner).lbctl(['status', '--json'], { mayFail: true });
    await waitFor(async () => reason.test((await status()).stdout), { describe: `the problem ${reason}` });
    assert.ok(!(await isAnnounced('second')));
  };
  const assertForwarded = async () => {
    const services = await waitFor(
      async () => (await explain(owner, ip).catch(() => undefined))?.sharing?.services,
      { describe: 'hosts for each port' },
    );
    assert.deepEqual(
      services.map(({ ports }) => `${ports}`),
      ['TCP 81', 'TCP 80'],
    );
    await waitFor(async () => (await listed(owner, 'table netdev lbd')).includes(`goto to-${other.ip}`), {
      describe: 'rules on the owner',
    });
    await lab.nodes.resetConnections();
    const connections = await lab.connect(ip, 8);
    assert.equal((await lab.nodes.connectionsOn(other)).served, 8);
    await connections.closeAndAssert();
  };
  await assertUnserved(/set lbd.io\/spread/);

  const filter = `table netdev guard { chain out { type filter hook egress device eth0 priority 0; ip saddr ${ip} tcp flags & syn == 0 drop; }; }`;
  await other.run(['nft', '-f', '-'], { stdin: filter });
  for (const name of ['first', 'second'])
    await api.patchService(name, { metadata: { annotations: { 'lbd.io/spread': 'true' } } });
  await assertUnserved(/spread is on, but the network drops replies/);
  await untilAnnounced('first');
  assert.equal(await cluster.ownerOf(ip), owner);

  await other.run(['nft', 'delete', 'table', 'netdev', 'guard']);
  await untilAnnounced('second');
  await assertForwarded();

  await apiServer.fault('refuseConnections');
  await cluster.lbd(owner).lbctl(['drain'], { mayFail: true });
  await cluster.lbd(owner).stop('SIGTERM');
  assert.deepEqual(
    (await cluster.holders(ip)).map(({ name }) => name),
    [other.name],
    'a stop hands the VIP to the next Service',
  );
  await cluster.startLbd(owner);
  await assertForwarded();
  await apiServer.fault('clear');
  await cluster.ownerOf(ip, { but: cluster.others(owner) });
  await assertForwarded();

  await apiServer.fault('refuseConnections');
  await cluster.lbd(owner).stop('SIGKILL');
  await cluster.startLbd(owner);
  await assertForwarded();
});
