import assert from 'node:assert/strict';
import { after, before, beforeEach, describe, test } from 'node:test';
import { reloaded } from '../support/cluster-waits.ts';
import { held, onNic, Scenario, SKIP, shown } from '../support/scenario.ts';
import { writeStatus } from '../support/stand-ins/cloud-controller.ts';
import { waitFor } from '../support/wait.ts';

/** In no pool of lbd. */
const ELSEWHERE = '10.77.0.240';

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
    await reloaded(lbd, scenario.toml({ pool: ['10.77.0.100-10.77.0.110'] }));
    await scenario.serve({ name: 'later' });
    for (const ip of [given, '10.77.0.205']) assert.equal((await held(lbd, ip)).ip, ip);
    // Another start has only the Services to go by.
    await lbd.stop('SIGINT');
    await onNic(scenario.host, given, false);
    await scenario.host.run(['sh', '-c', 'rm -rf /var/lib/lbd/*']);
    const next = await scenario.startLbd({ pool: ['10.77.0.100-10.77.0.110'] });
    for (const ip of [given, '10.77.0.205']) await held(next, ip);
  });
});
