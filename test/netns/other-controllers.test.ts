import assert from 'node:assert/strict';
import { after, before, beforeEach, describe, test } from 'node:test';
import { Cluster, SLOW_TIMERS } from '../support/cluster.ts';
import type { LabApi } from '../support/lab/lab-api.ts';
import { NO_RELEASED, releasedBinary } from '../support/released.ts';
import { held, inState, onNic, Scenario, SKIP, shown } from '../support/scenario.ts';
import { waitFor } from '../support/wait.ts';

/** In no pool of lbd. */
const ELSEWHERE = '10.77.0.240';

/** Writes the status as another controller does. */
async function writeStatus(api: LabApi, name: string, ip: string): Promise<void> {
  const path = `/api/v1/namespaces/default/services/${name}/status?fieldManager=cloud-controller`;
  const patch = { status: { loadBalancer: { ingress: [{ ip }] } } };
  await api.expect('PATCH', path, patch, 'application/merge-patch+json');
}

/** Another controller serves Services without a class, too. */
describe('Services of other controllers', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  after(() => scenario?.close());
  beforeEach(() => scenario.reset());

  /** lbd sees the changes of Services in their order, so it has decided about all older ones when this one has its address. */
  async function isDecided(name: string): Promise<string> {
    return scenario.serve({ name });
  }

  test('stay alone while their machine is silent', async () => {
    await scenario.api.createService({ name: 'theirs' });
    await writeStatus(scenario.api, 'theirs', ELSEWHERE);
    const lbd = await scenario.startLbd();
    const own = await isDecided('ours');
    await held(lbd, own);
    const { addresses, services } = await lbd.status();
    assert.deepEqual(
      addresses.map(({ ip }) => ip),
      [own],
    );
    assert.deepEqual(
      services.map(({ name }) => name),
      ['default/ours'],
    );
    assert.equal(await shown(scenario.host, ELSEWHERE), undefined);
    const theirs = await scenario.api.getService('theirs');
    assert.deepEqual(
      theirs.status?.loadBalancer?.ingress?.map(({ ip }) => ip),
      [ELSEWHERE],
    );
  });

  test('keep their addresses when pools are removed: those that lbd gave, and those that it took over', async () => {
    await scenario.api.createService({ name: 'migrated' });
    await writeStatus(scenario.api, 'migrated', '10.77.0.205');
    const lbd = await scenario.startLbd();
    const given = await isDecided('given');
    await held(lbd, given);
    await held(lbd, '10.77.0.205');
    await waitFor(
      async () => JSON.stringify(await scenario.api.getService('migrated')).includes('TakenOver'),
      { describe: 'the condition of the Service that lbd took over' },
    );
    await lbd.reload(scenario.toml({ pool: ['10.77.0.100-10.77.0.110'] }));
    await scenario.serve({ name: 'later' });
    for (const ip of [given, '10.77.0.205']) assert.equal((await held(lbd, ip)).ip, ip);
    // Another start has only the Services to go by.
    await lbd.stop('SIGINT');
    await onNic(scenario.host, given, false);
    await scenario.host.run(['sh', '-c', 'rm -rf /var/lib/lbd/*']);
    const next = await scenario.startLbd({ pool: ['10.77.0.100-10.77.0.110'] });
    for (const ip of [given, '10.77.0.205']) await inState(next, ip, 'held', 10_000);
  });
});

test('after an upgrade, all hosts leave an address alone that the released version recorded while another machine has it', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3, gossip: SLOW_TIMERS });
  context.after(() => cluster.close());
  const { hosts, lab } = cluster;
  await lab.host('judge').ipBatch([`addr add ${ELSEWHERE}/32 dev eth0`]);
  await lab.api.createService({ name: 'theirs' });
  await writeStatus(lab.api, 'theirs', ELSEWHERE);
  const old = await Promise.all(hosts.map((host) => cluster.startLbd(host, { binary: releasedBinary() })));
  await cluster.joined();
  const isFound = async () =>
    (await Promise.all(old.map((lbd) => lbd.status()))).some(
      ({ addresses }) => addresses[0]?.state === 'conflict',
    );
  await waitFor(isFound, { describe: 'the conflict on the owner', timeoutMs: 30_000 });
  await Promise.all(old.map((lbd) => lbd.stop()));
  for (const host of hosts)
    assert.match((await host.run(['cat', '/var/lib/lbd/former-addresses.json'])).stdout, /theirs/);
  await cluster.startAll();
  await cluster.serve({ name: 'ours' });
  for (const host of hosts) {
    await cluster
      .lbd(host)
      .waitForStatus(({ services }) => services.map(({ name }) => name).join() === 'default/ours', {
        describe: `only lbd's Service on ${host.name}`,
        timeoutMs: 60_000,
      });
  }
});
