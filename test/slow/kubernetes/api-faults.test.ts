import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import {
  doubting,
  LBD,
  problemsOf,
  reported,
  resetWithApiServer,
  serviceOf,
  startWithMany,
} from '../../support/api-faults.ts';
import { LBD_RULES } from '../../support/apiserver/types.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { loggedProblem } from '../../support/outcomes.ts';
import { held, Scenario, SKIP, VIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const SECOND = '10.77.0.201';

/** Faults of the API server after which lbd waits for a long timer. The others are in test/netns/kubernetes/api-faults.test.ts. */
describe('the API server', { skip: SKIP || NO_FAULTS }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => resetWithApiServer(scenario));
  after(() => scenario?.close());

  test('a host that reboots while the API server is unreachable, under another name in the kubeconfig, serves what it served before', async () => {
    const { host, lab } = scenario;
    await scenario.startWithService();
    await waitFor(async () => (await host.readFile('/var/lib/lbd/services.json')).includes(VIP), {
      describe: 'the address in the state directory',
    });
    await host.powerOff();
    await host.powerOn();
    const good = await lab.apiServer.kubeconfig('lbd');
    const renamed = good.replaceAll(lab.apiServer.url, `https://${VIP}:6443`);
    assert.notEqual(renamed, good);
    const lbd = await scenario.startLbd({ kubeconfig: renamed });
    await held(lbd, VIP);
    await host.writeFile('/etc/lbd/kubeconfig', good);
    await lbd.waitForStatus(({ kubernetes }) => kubernetes.reachable && !kubernetes.fromCache, {
      describe: 'the Services from the API server',
    });
    assert.ok(!lbd.logs.some(({ event }) => event === 'address.dropped'));
  });

  test('lbd sends no request before Retry-After is over when the API server throttles it', async () => {
    const { api, lab } = scenario;
    await lab.apiServer.resetStats();
    await scenario.lab.apiServer.fault('throttle', 1, {
      ...LBD,
      resources: ['services'],
      verbs: ['list'],
      times: 1,
    });
    await scenario.lab.apiServer.fault('throttle', 2, { ...LBD, resources: ['services/status'], times: 1 });
    const lbd = await scenario.startLbd();
    await api.createService({ name: 'web' });
    const failure = await loggedProblem(lbd, 'status-unwritten');
    assert.match(JSON.stringify(failure), /429 Too many requests/);
    await api.waitForAddresses('web');
    for (const [what, leastMs] of [
      ['list services', 1_000],
      ['patch services/status', 2_000],
    ] as const) {
      const times = (await lab.apiServer.stats()).recent
        .filter(({ user, verb, resource }) => user === 'lbd' && `${verb} ${resource}` === what)
        .map(({ receivedAtMs }) => receivedAtMs);
      const gapMs = Number(times[1]) - Number(times[0]);
      assert.ok(gapMs >= leastMs, `${what} again after ${gapMs} ms, asked for ${leastMs}`);
    }
    await held(lbd, VIP);
  });

  test('lbd writes no status while only requests for leases fail, and continues once they work', async () => {
    const { api, lab } = scenario;
    const { lbd } = await scenario.startWithService();
    await lab.apiServer.fault('fail', 500, { ...LBD, resources: ['leases'] });
    await lbd.waitForStatus(({ kubernetes }) => !kubernetes.allocator.self, {
      describe: 'the end of the Lease',
    });
    await reported(lbd, /allocator: cannot (get|patch) leases: 500 injected fault/);
    await lab.apiServer.resetStats();
    await api.createService({ name: 'late' });
    await lbd.waitForStatus((document) => serviceOf(document, 'late') !== undefined, {
      describe: 'the new Service',
    });
    const stats = await lab.apiServer.stats();
    await lab.apiServer.fault('clear');
    assert.equal(stats.requests['patch services/status']?.count ?? 0, 0);
    await api.waitForAddresses('late');
    await held(lbd, SECOND);
  });

  test('lbd keeps its addresses when all Services vanish, until the API server confirms the loss 30 s later', async () => {
    const { lab } = scenario;
    const lbd = await startWithMany(scenario);
    const lostMs = labTimeMs();
    await lab.apiServer.fault('restart', { objects: 'lost', history: 'lost' });
    await lab.apiServer.createUser('lbd', { rules: LBD_RULES });
    const status = await doubting(lbd);
    assert.match(problemsOf(status), /12 of 12 services disappeared at once: lbd keeps them/);
    assert.match(
      (await lbd.lbctl(['status', '--verbose'])).stdout,
      /services +12 of 12 are missing from the last list/,
    );
    assert.equal(status.addresses.filter(({ state }) => state === 'held').length, 12);
    // A new Service gets none of the addresses that lbd still keeps.
    assert.equal(await scenario.serve({ name: 'new' }), '10.77.0.212');
    await lbd.waitForStatus(({ addresses }) => addresses.length === 1, {
      describe: 'the end of the doubt',
      timeoutMs: 120_000,
    });
    const keptMs = labTimeMs() - lostMs;
    assert.ok(keptMs >= 30_000, `kept for ${keptMs} ms`);
    await held(lbd, '10.77.0.212');
  });
});
