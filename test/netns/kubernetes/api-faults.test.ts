import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { after, afterEach, before, describe, test } from 'node:test';
import { AddressRemovals } from '../../support/address-removals.ts';
import {
  doubting,
  LBD,
  MANY,
  problemsOf,
  reported,
  resetWithApiServer,
  serviceOf,
  startWithMany,
} from '../../support/api-faults.ts';
import { LBD_RULES } from '../../support/apiserver/types.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { findProblem, waitForProblem } from '../../support/outcomes.ts';
import { held, onNic, Scenario, SKIP, shown, VIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * An API server that is down, faulty or hostile. In each case lbd keeps announcing what it announced, and allocates or
 * releases nothing on a guess (safety rule 7). Most faults apply only to requests from lbd, so the tests can still use
 * the API.
 */

const SECOND = '10.77.0.201';

const BAD_KUBECONFIGS = [
  {
    title: 'is missing',
    prepare: 'true',
    expected: /\/etc\/lbd\/kubeconfig .*ENOENT/,
  },
  {
    title: 'every user can read',
    prepare: 'cp given kubeconfig; chmod 644 kubeconfig',
    expected: /0644.*chmod 640 \/etc\/lbd\/kubeconfig/,
  },
  {
    title: 'is garbage',
    prepare: 'umask 077; head -c 4096 /dev/urandom >kubeconfig',
    expected: /kubeconfig \/etc\/lbd\/kubeconfig .*UTF-8/,
  },
  {
    title: 'is empty',
    prepare: 'umask 077; : >kubeconfig',
    expected: /\/etc\/lbd\/kubeconfig .*YAML.* empty/,
  },
  {
    title: 'is a directory',
    prepare: 'mkdir -m 700 kubeconfig',
    expected: /\/etc\/lbd\/kubeconfig .*regular file/,
  },
  {
    title: 'lacks its current context',
    prepare: 'umask 077; sed "s/^current-context: .*/current-context: elsewhere/" given >kubeconfig',
    expected: /no context \\?"elsewhere\\?"/,
  },
] as const;

describe('the API server', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => resetWithApiServer(scenario));
  after(() => scenario?.close());

  describe('faults:', { skip: NO_FAULTS }, () => {
    test('lbd becomes ready when the API server is down at start, reports it, and works once the server is up', async () => {
      await scenario.lab.apiServer.fault('refuseConnections');
      const lbd = await scenario.startLbd();
      const { kubernetes, problems } = await lbd.waitForStatus(
        (status) => status.kubernetes.error !== undefined,
        { describe: 'the failure' },
      );
      assert.equal(kubernetes.reachable, false);
      assert.equal(kubernetes.server, scenario.lab.apiServer.url);
      assert.match(kubernetes.error ?? '', /ECONNREFUSED/);
      assert.ok(problems.some(({ severity, text }) => severity === 'error' && /ECONNREFUSED/.test(text)));
      const shown = await lbd.lbctl(['status']);
      assert.match(
        shown.stdout,
        /API server +https:\/\/10\.77\.0\.11:6443, unreachable\n.*^ERROR [^\n]*ECONNREFUSED/ms,
      );
      await scenario.lab.apiServer.fault('acceptConnections');
      assert.equal(await scenario.serve({ name: 'web' }), VIP);
      await held(lbd, VIP);
      await noProblems(lbd);
    });

    test('a host that reboots while the API server is unreachable serves what it served before, and nothing else', async () => {
      const { api, client, host } = scenario;
      const { lbd: before } = await scenario.startWithService();
      assert.equal(await scenario.serve({ name: 'doomed' }), SECOND);
      await held(before, SECOND);
      await waitFor(async () => (await host.readFile('/var/lib/lbd/services.json')).includes(SECOND), {
        describe: 'both addresses in the state directory',
      });
      await scenario.lab.apiServer.fault('drop', LBD);
      await host.powerOff();
      await host.powerOn();
      assert.equal(await shown(host, VIP), undefined);

      const lbd = await scenario.startLbd();
      await held(lbd, VIP);
      await held(lbd, SECOND);
      await scenario.ping(VIP, client);
      await api.deleteService('doomed');
      await api.createService({ name: 'new', annotations: { 'lbd.io/addresses': '10.77.0.210' } });
      const status = await lbd.waitForStatus(({ kubernetes }) => kubernetes.error !== undefined, {
        describe: 'the failure',
      });
      assert.equal(status.kubernetes.fromCache, true);
      assert.ok(findProblem(status, 'services-cached'), problemsOf(status));
      assert.deepEqual(addressesOf(await api.getService('new')), []);
      assert.ok(await shown(host, SECOND));

      await scenario.lab.apiServer.fault('clear');
      await onNic(host, SECOND, false);
      await api.waitForAddresses('new');
      await held(lbd, VIP);
      assert.equal((await lbd.status()).kubernetes.fromCache, false);
      await noProblems(lbd);
      assert.ok(!lbd.logs.some(({ event, ip }) => event === 'address.dropped' && ip === VIP));
    });

    test('lbd keeps its newest address when it is killed before caching the Service and restarts without the API server', async () => {
      const { host } = scenario;
      const { lbd: before } = await scenario.startWithService();
      await waitFor(async () => (await host.readFile('/var/lib/lbd/services.json')).includes(VIP), {
        describe: 'the first address in the state directory',
      });
      const cache = await host.readFile('/var/lib/lbd/services.json');
      assert.equal(await scenario.serve({ name: 'newest' }), SECOND);
      await held(before, SECOND);
      await before.stop('SIGKILL');
      // lbd writes its cache with a delay. This is the state of a kill within that time.
      await host.writeFile('/var/lib/lbd/services.json', cache);
      await scenario.lab.apiServer.fault('drop', LBD);

      const lbd = await scenario.startLbd();
      await held(lbd, VIP);
      await lbd.waitForStatus(({ kubernetes }) => kubernetes.error !== undefined, {
        describe: 'the failure',
      });
      assert.ok(await shown(host, SECOND));
      await scenario.lab.apiServer.fault('clear');
      await noProblems(lbd);
      await held(lbd, SECOND);
      await lbd.waitForLog('address.held', { ip: SECOND });
      const changes = lbd.logs.filter(({ event, ip }) => ip === SECOND && /^address\./.test(String(event)));
      assert.deepEqual(
        changes.map(({ event }) => event),
        ['address.held'],
        'adopted, and never let go of',
      );
    });

    test('lbd notices what changed, and keeps the rest, when the API server restarts without its history', async () => {
      const { api } = scenario;
      const { lbd } = await scenario.startWithService();
      assert.equal(await scenario.serve({ name: 'doomed' }), SECOND);
      await held(lbd, SECOND);
      await using watch = await AddressRemovals.watch(scenario.host);
      await scenario.lab.apiServer.fault('drop', LBD);
      await scenario.lab.apiServer.fault('closeWatches');
      await api.deleteService('doomed');
      await api.createService({ name: 'new' });
      await scenario.lab.apiServer.fault('restart', { downMs: 300, history: 'lost' });
      await scenario.lab.apiServer.fault('clear');
      assert.deepEqual((await api.waitForAddresses('new')).addresses, ['10.77.0.202']);
      await held(lbd, '10.77.0.202');
      await onNic(scenario.host, SECOND, false);
      await lbd.waitForStatus(({ kubernetes }) => kubernetes.reflectors.every(({ relists }) => relists > 0), {
        describe: 'a new list of everything',
      });
      await watch.assertKept(VIP);
    });
  });

  describe('refused requests:', { skip: NO_FAULTS }, () => {
    test('lbd reads the new token from its file when the token is rotated, and reports no problem', async () => {
      const { lab } = scenario;
      const kubeconfig = await lab.apiServer.kubeconfig('lbd', 'tokenFile');
      assert.match(kubeconfig, /tokenFile:/);
      const { lbd } = await scenario.startWithService({ kubeconfig });
      await lab.apiServer.rotateToken('lbd');
      await scenario.lab.apiServer.fault('dropConnections');
      assert.equal(await scenario.serve({ name: 'next' }), SECOND);
      await held(lbd, SECOND);
      await noProblems(lbd);
      assert.ok(!lbd.logs.some((line) => String(line['error']).includes('401')));
    });

    test('lbd names verb and resource when its token is revoked, and uses a new kubeconfig without a restart', async () => {
      const { api, host, lab } = scenario;
      const { lbd } = await scenario.startWithService();
      await using watch = await AddressRemovals.watch(scenario.host);
      await lab.apiServer.revokeTokens('lbd');
      await scenario.lab.apiServer.fault('closeWatches');
      await api.createService({ name: 'late' });
      await waitForProblem(lbd, 'api-refuses', { detail: /watch \w+: 401 .*kubeconfig/ });
      assert.match((await lbd.lbctl(['status'])).stdout, /ERROR .*cannot \w+ \w+: 401/);
      assert.deepEqual(addressesOf(await api.getService('late')), []);
      await lab.apiServer.rotateToken('lbd');
      await host.writeFile('/etc/lbd/kubeconfig', await lab.apiServer.kubeconfig('lbd'));
      await api.waitForAddresses('late');
      await held(lbd, SECOND);
      await watch.assertKept(VIP);
      await noProblems(lbd);
    });

    test('lbd names the missing permission for leases, writes no status, and serves the addresses in existing ones', async () => {
      const { api } = scenario;
      const { lbd: before } = await scenario.startWithService();
      await before.stop('SIGINT');
      await allowEverythingBut('leases');
      const lbd = await scenario.startLbd();
      await held(lbd, VIP);
      await api.createService({ name: 'late' });
      const status = await lbd.waitForStatus(
        (document) => /leases: 403/.test(problemsOf(document)) && serviceOf(document, 'late') !== undefined,
        { describe: 'the refusal' },
      );
      assert.match(findProblem(status, 'lease-failed')?.text ?? '', /get leases: 403 .*verbs? get.* leases/);
      assert.equal(status.kubernetes.allocator.self, false);
      assert.match((await lbd.lbctl(['status'])).stdout, /^ERROR +allocator: cannot get leases: 403/m);
      assert.deepEqual(addressesOf(await api.getService('late')), []);
      assert.doesNotMatch(serviceOf(status, 'late')?.reason ?? '', /being written/);
    });

    test('lbd names the missing permission for status writes, and continues once it is granted', async () => {
      const { api, host, lab } = scenario;
      await allowEverythingBut('services/status');
      const lbd = await scenario.startLbd();
      await api.createService({ name: 'web' });
      await waitForProblem(lbd, 'status-unwritten', {
        service: 'default/web',
        detail: /403 .*verb patch .*services\/status/,
      });
      assert.equal(await shown(host, VIP), undefined, 'only what status says is held');
      await lab.apiServer.createUser('lbd', { rules: LBD_RULES });
      await held(lbd, VIP);
      await noProblems(lbd);
    });

    test('lbd names the missing permission for Events, and still allocates addresses', async () => {
      await allowEverythingBut('events');
      const { lbd } = await scenario.startWithService();
      await waitForProblem(lbd, 'unwritten-elsewhere', { detail: /403 .*verb create .*events/ });
    });

    for (const resource of ['services', 'nodes', 'endpointslices'] as const) {
      test(`lbd names the missing permission for ${resource}`, async () => {
        await allowEverythingBut(resource);
        const lbd = await scenario.startLbd();
        await waitForProblem(lbd, 'api-refuses', {
          detail: new RegExp(`list ${resource}: 403 .*verb list .*${resource}`),
        });
        if (resource !== 'services') assert.equal(await scenario.serve({ name: 'web' }), VIP);
      });
    }

    async function allowEverythingBut(resource: string): Promise<void> {
      const rules = LBD_RULES.map((rule) => ({
        ...rule,
        resources: rule.resources.filter((name) => name !== resource),
      }));
      await scenario.lab.apiServer.createUser('lbd', { rules });
    }
  });

  describe('files on the host:', () => {
    test('lbd reports a state directory that it cannot write, and keeps working', async () => {
      const { host } = scenario;
      await host.run(['mount', '-t', 'tmpfs', '-o', 'size=64k', 'full', '/var/lib/lbd']);
      try {
        await host.run(['sh', '-c', 'head -c 1M /dev/zero >/var/lib/lbd/filler; true'], { mayFail: true });
        const { lbd } = await scenario.startWithService();
        await reported(lbd, /cannot write \/var\/lib\/lbd\/services\.json: .*ENOSPC/);
        await host.run(['rm', '/var/lib/lbd/filler']);
        await lbd.stop('SIGTERM');
        const cached = JSON.parse(await host.readFile('/var/lib/lbd/services.json'));
        assert.match(JSON.stringify(cached), /"web"/);
        const { stdout } = await host.run(['ls', '/var/lib/lbd']);
        assert.doesNotMatch(stdout, /\.new/);

        await host.run(['mount', '-o', 'remount,ro', '/var/lib/lbd']);
        const second = await scenario.startLbd();
        await held(second, VIP);
        assert.equal(await scenario.serve({ name: 'next' }), SECOND);
        await reported(second, /cannot write \/var\/lib\/lbd\/services\.json: .*EROFS/);
        await second.stop('SIGTERM');
      } finally {
        await host.run(['umount', '-l', '/var/lib/lbd']);
      }
    });

    test('lbd reports a damaged cache of Services and replaces it', { skip: NO_FAULTS }, async () => {
      const { host } = scenario;
      await scenario.lab.apiServer.fault('refuseConnections');
      await host.writeFile('/var/lib/lbd/services.json', '{"version":1,"serv');
      const lbd = await scenario.startLbd();
      await lbd.waitForLog('state.ignored', { file: '/var/lib/lbd/services.json' });
      assert.deepEqual((await lbd.status()).services, []);
      await scenario.lab.apiServer.fault('acceptConnections');
      await lbd.stop('SIGKILL');
      await scenario.startWithService();
      await waitFor(async () => (await host.readFile('/var/lib/lbd/services.json')).includes('"web"'), {
        describe: 'a good cache',
      });
    });

    for (const { title, prepare, expected } of BAD_KUBECONFIGS) {
      test(`lbd refuses to start with a kubeconfig that ${title}`, async () => {
        const { host } = scenario;
        const good = await scenario.lab.apiServer.kubeconfig('lbd');
        await rm(host.outside('/etc/lbd/kubeconfig'), { recursive: true, force: true });
        await host.writeFile('/etc/lbd/given', good);
        await host.run(['sh', '-c', `cd /etc/lbd; ${prepare}`]);
        const lbd = await scenario.startLbd({ kubeconfig: null, awaitReady: false });
        const { code } = await lbd.process.exit;
        assert.equal(code, 1, lbd.output);
        assert.match(lbd.output, expected);
        assert.doesNotMatch(lbd.output, /\n\s+at |"stack"/, 'no stack for an operator');
        await rm(host.outside('/etc/lbd/kubeconfig'), { recursive: true, force: true });
      });
    }
  });

  test('lbd keeps its addresses when all Services vanish and return', { skip: NO_FAULTS }, async () => {
    const { api, lab } = scenario;
    const lbd = await startWithMany(scenario);
    const { body } = await api.expect('GET', '/api/v1/namespaces/default/services');
    const ips = MANY.map((_, index) => `10.77.0.${200 + index}`);
    await using watch = await AddressRemovals.watch(scenario.host);
    await lab.apiServer.fault('restart', { objects: 'lost', history: 'lost' });
    await lab.apiServer.createUser('lbd', { rules: LBD_RULES });
    await doubting(lbd);
    const items = body['items'] as readonly Readonly<Record<string, unknown>>[];
    const backup = items.map((item) => ({ ...item, apiVersion: 'v1', kind: 'Service' }));
    await lab.apiServer.load(backup, { checked: false });
    const status = await lbd.waitForStatus(
      ({ kubernetes }) => kubernetes.reflectors.every(({ doubt }) => doubt === undefined),
      { describe: 'the end of the doubt' },
    );
    assert.equal(status.addresses.filter(({ state }) => state === 'held').length, 12);
    assert.equal(await scenario.serve({ name: 'new' }), '10.77.0.212');
    await held(lbd, '10.77.0.212');
    await watch.assertKept(...ips);
  });
});

/** Allows time for the last reflector, which may still be backing off when the others work again. */
async function noProblems(lbd: Lbd): Promise<void> {
  await lbd.waitForStatus(({ problems }) => problems.length === 0, {
    describe: 'no problem',
  });
}
