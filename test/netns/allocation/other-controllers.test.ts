import assert from 'node:assert/strict';
import { after, before, beforeEach, describe, test } from 'node:test';
import { reloaded } from '../../support/cluster-waits.ts';
import { addressesOf, type NewService, type ServiceObject } from '../../support/lab/lab-api.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { explanationOf, waitForProblem } from '../../support/outcomes.ts';
import { held, onNic, Scenario, SKIP, shown } from '../../support/scenario.ts';
import { writeStatus } from '../../support/stand-ins/cloud-controller.ts';
import { waitFor } from '../../support/wait.ts';

/** In no pool of lbd. */
const ELSEWHERE = '10.77.0.240';
const DELETED_NODE = '10.77.0.99';
const ADMIN_KUBECONFIG = '/root/admin.kubeconfig';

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

  test('are ignored even while their machine does not answer ARP', async () => {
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

  /** Creates a Service with the status that `manager` wrote. */
  async function leftBehind(service: NewService, manager: string, ingress: readonly object[]): Promise<void> {
    await scenario.api.createService(service);
    const path = `/api/v1/namespaces/default/services/${service.name}/status?fieldManager=${manager}`;
    const patch = { status: { loadBalancer: { ingress } } };
    await scenario.api.expect('PATCH', path, patch, 'application/merge-patch+json');
  }

  /** Waits until the Service has one address, which is of the pool, and lbd holds it. */
  async function hasVip(lbd: Lbd, name: string): Promise<ServiceObject> {
    const { object } = await scenario.api.waitForService(name, (service) =>
      /^10\.77\.0\.2[0-2]\d$/.test(addressesOf(service).join()),
    );
    await held(lbd, addressesOf(object).join());
    return object;
  }

  /** Runs the line in an administrator's shell. */
  async function typed(command: string): Promise<void> {
    await scenario.lab.apiServer.host.writeFile(
      ADMIN_KUBECONFIG,
      await scenario.lab.apiServer.kubeconfig('admin'),
    );
    await scenario.lab.apiServer.host.run(['env', `KUBECONFIG=${ADMIN_KUBECONFIG}`, 'sh', '-c', command]);
  }

  /** The command that status, `explain` and an Event give for a Service that lbd leaves alone. */
  async function commandFor(lbd: Lbd, name: string, cause: string): Promise<string> {
    const event = await scenario.event(name, /^LeftAlone: /);
    const listed = (await lbd.status()).leftAlone?.services.find((each) => each.name === `default/${name}`);
    assert.equal(listed?.cause, cause);
    const { reason, command = '' } = listed;
    const texts = await Promise.all(
      [
        ['status', '--verbose'],
        ['explain', name],
      ].map(async (args) => (await lbd.lbctl(args)).stdout),
    );
    for (const text of [event, ...texts]) assert.ok(text.includes(reason) && text.includes(command), text);
    return command;
  }

  test('get a VIP in place of the addresses of nodes that ServiceLB left, with a warning if it writes them back', async () => {
    const { api, host } = scenario;
    await leftBehind({ name: 'web' }, 'k3s', [{ ip: host.ip }, { ip: DELETED_NODE }]);
    await leftBehind({ name: 'api' }, 'rke2', [{ ip: host.ip }]);
    const lbd = await scenario.startLbd();
    const [vip] = addressesOf(await hasVip(lbd, 'web'));
    await hasVip(lbd, 'api');
    assert.equal(await shown(host, DELETED_NODE), undefined);
    await lbd.waitForStatus(({ problems }) => problems.length === 0, { describe: 'no problem' });
    await writeStatus(api, 'web', host.ip);
    await scenario.event('web', /^StatusOverwritten: .*--disable=servicelb/);
    await waitForProblem(lbd, 'status-overwritten', { service: 'default/web' });
    assert.deepEqual(addressesOf(await api.getService('web')), [vip]);
  });

  test('keep the address from ServiceLB if a "host" pool has it', async () => {
    await leftBehind({ name: 'web' }, 'k3s', [{ ip: scenario.host.ip }]);
    await scenario.startLbd({ pool: ['host'] });
    const { object } = await scenario.api.waitForService('web', (service) =>
      JSON.stringify(service).includes('HostAddress'),
    );
    assert.deepEqual(addressesOf(object), [scenario.host.ip]);
  });

  test('with a foreign status are reported, and get a VIP by the command in the report', async (context) => {
    const { stdout } = await scenario.lab.kubectl(['patch', '--help']);
    if (!stdout.includes('--subresource')) return context.skip('needs kubectl 1.24 or newer');
    await leftBehind({ name: 'named' }, 'cloud', [{ hostname: 'lb.example.com' }]);
    await leftBehind({ name: 'foreign' }, 'cloud', [{ ip: ELSEWHERE }]);
    await leftBehind({ name: 'ignored', annotations: { 'kube-vip.io/ignore': 'true' } }, 'cloud', [
      { ip: ELSEWHERE },
    ]);
    const lbd = await scenario.startLbd({ toml: 'kubernetes.compat = ["kube-vip"]' });
    for (const [name, cause] of Object.entries({
      named: 'host-name',
      foreign: 'foreign-address',
      ignored: 'annotation',
    })) {
      const command = await commandFor(lbd, name, cause);
      assert.deepEqual((await lbd.status()).problems, []);
      await typed(command);
      await hasVip(lbd, name);
    }
    assert.equal((await lbd.status()).leftAlone, undefined);
  });

  for (const [name, own, theirs, spec] of [
    ['classed', undefined, 'example.com/other', { loadBalancerSourceRanges: ['10.77.0.0/24'] }],
    [
      'classless',
      'example.com/lbd',
      undefined,
      { allocateLoadBalancerNodePorts: false, externalTrafficPolicy: 'Local' },
    ],
  ] as const) {
    test(`with class ${theirs ?? 'none'} get class ${own ?? 'none'} by the command in the report, and keep the rest of their spec`, async () => {
      await leftBehind({ name, spec: { ...spec, loadBalancerClass: theirs } }, 'cloud', [{ ip: ELSEWHERE }]);
      const before = await scenario.api.getService(name);
      const lbd = await scenario.startLbd({
        toml: own === undefined ? '' : `kubernetes.load_balancer_class = "${own}"`,
      });
      const command = await commandFor(lbd, name, 'class');
      assert.deepEqual((await lbd.status()).problems, []);
      assert.deepEqual(await scenario.api.getService(name), before);
      await typed(command);
      await scenario.event(name, /^Allocated: /);
      const kept = ({ spec: { healthCheckNodePort: _, loadBalancerClass: __, ...rest } }: ServiceObject) =>
        rest;
      assert.deepEqual(kept(await scenario.api.getService(name)), kept(before));
    });
  }

  test('lbd sets no finalizer, and gives the command that removes one of another load balancer', async () => {
    const { api } = scenario;
    const isGone = async (name: string) =>
      (await api.request('GET', `/api/v1/namespaces/default/services/${name}`)).code === 404;
    for (const name of ['served', 'pending']) {
      await api.createService({ name });
      await api.patchService(name, {
        metadata: { finalizers: ['service.kubernetes.io/load-balancer-cleanup'] },
      });
    }
    await api.deleteService('pending');
    const { lbd } = await scenario.startWithService();
    await hasVip(lbd, 'served');
    const { services } = await explanationOf(lbd, 'served');
    assert.match(services[0]?.finalizer?.command ?? '', /^kubectl patch /);
    await api.deleteService('served');
    const event = await scenario.event('served', /^DeletionBlocked: /);
    assert.match((await lbd.lbctl(['status'])).stdout, /^default\/served .* finalizer blocks its deletion/m);
    await typed(event.slice(event.indexOf('kubectl ')));
    await typed(await commandFor(lbd, 'pending', 'deleting'));
    await lbd.stop();
    await api.deleteService('web');
    for (const name of ['served', 'pending', 'web']) assert.ok(await isGone(name), name);
  });
});
