import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { FreshHost, untilAnswered } from '../../support/fresh-host.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { NO_SERVICE_GROUP } from '../../support/real-root.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';

const PATH = '/api/v1/namespaces/kube-system/configmaps/lbd';
const SETUP = ['setup', '--yes', '--config-map'];
const ADDRESSES = ['--addresses', '10.77.0.200'];
const EDIT_HINT = /^To change the pools .*: kubectl -n kube-system edit configmap lbd$/m;

function pool(ip: string): string {
  return `[[pool]]\nname = "default"\naddresses = ["${ip}"]\n`;
}

/** Starts a lab in which only h1 has an admin kubeconfig. */
async function startLab(): Promise<readonly [Lab, FreshHost]> {
  const lab = await createLab({ hosts: { h1: {}, h2: {}, h3: {} } });
  const args = ['--listen', '0.0.0.0:6443', '--certificate-host', lab.host('h1').ip];
  const server = await lab.startApiServer('h1', { args });
  const first = await FreshHost.install(lab, 'h1');
  await first.host.writeFile('/etc/kubernetes/admin.conf', await server.kubeconfig('admin'));
  return [lab, first];
}

/** Runs a command that starts lbd, and resolves with its output. */
async function start(host: FreshHost, args: readonly string[], stdin = ''): Promise<string> {
  const started = host.serveStart();
  started.catch(() => {});
  const { code, stdout, stderr } = await host.lbctl(args, { stdin });
  assert.equal(code, 0, stdout + stderr);
  await started;
  return stdout;
}

async function join(host: FreshHost, inviter: FreshHost): Promise<void> {
  await start(host, ['setup', '--join', '-'], (await inviter.lbctl(['invite', '--print'])).stdout);
}

/** Changes the pool in the ConfigMap, and waits until the hosts have it. */
async function changePool(lab: Lab, hosts: readonly FreshHost[], ip: string): Promise<void> {
  await lab.api.expect('PATCH', PATH, { data: { 'lbd.toml': pool(ip) } }, 'application/merge-patch+json');
  for (const { lbd } of hosts)
    await lbd.waitForStatus(({ pools }) => JSON.stringify(pools).includes(ip), {
      describe: `a pool with ${ip}`,
    });
}

describe('lbctl setup --config-map on new hosts', { skip: SKIP || NO_SERVICE_GROUP }, () => {
  let lab: Lab;
  let h1: FreshHost;

  before(async () => {
    [lab, h1] = await startLab();
  });
  after(() => lab?.close());

  test('--dry-run prints the commands, and creates nothing', async () => {
    const before = await h1.host.readFile('/etc/lbd.toml');
    const { code, stdout, stderr } = await h1.lbctl([...SETUP, ...ADDRESSES, '--dry-run']);
    assert.deepEqual([code, stderr], [0, '']);
    assert.ok(stdout.includes(`=/dev/stdin <<'END'\n${pool('10.77.0.200')}END\nlbctl kubeconfig`), stdout);
    assert.ok(stdout.includes('[kubernetes]\nconfig_map = "kube-system/lbd"\nEND\nlbctl check\n'), stdout);
    assert.equal((await lab.api.request('GET', PATH)).code, 404);
    assert.equal(await h1.host.readFile('/etc/lbd.toml'), before);
  });

  test('resumes after a failure with the pool of the first run, which a Service then uses', async () => {
    const failed = await h1.lbctl([...SETUP, ...ADDRESSES, '--server', 'https://10.77.0.11:1']);
    assert.equal(failed.code, 1, failed.stdout);
    const stdout = await start(h1, [...SETUP, '--addresses', '10.77.0.100']);
    assert.match(stdout, /existing ConfigMap kube-system\/lbd .*default \(10\.77\.0\.200\)/);
    assert.match(stdout, /\nno errors\n/);
    assert.match(stdout, EDIT_HINT);
    assert.doesNotMatch(await h1.host.readFile('/etc/lbd.toml'), /\[\[pool/);
    await lab.api.createService({ name: 'web' });
    assert.deepEqual((await lab.api.waitForAddresses('web')).addresses, ['10.77.0.200']);
  });

  test('a host that joins follows the ConfigMap', async () => {
    const h2 = await FreshHost.install(lab, 'h2');
    assert.match((await h2.lbctl(['setup', '--join', '-', '--config-map'])).stderr, /cannot be used with/);
    await join(h2, h1);
    await changePool(lab, [h1, h2], '10.77.0.201');
  });

  if (IS_TEST_ALL)
    test('so does a host with the released version', { skip: NO_RELEASED }, async () => {
      const h3 = await FreshHost.install(lab, 'h3', releasedBinary());
      await join(h3, h1);
      await changePool(lab, [h1, h3], '10.77.0.202');
    });

  test('a second run asks nothing, and restarts nothing', async () => {
    const { code, stdout, stderr } = await h1.lbctl(['setup', '--config-map']);
    assert.equal(code, 0, stderr);
    assert.match(stdout, /^lbd is running with this configuration$/m);
    assert.match(stdout, EDIT_HINT);
  });

  test('a deleted ConfigMap comes back as it was', async () => {
    await changePool(lab, [h1], '10.77.0.203');
    await h1.lbd.stop();
    await lab.api.expect('DELETE', PATH);
    assert.match(await start(h1, [...SETUP, ...ADDRESSES]), /saved copy/);
    assert.match((await h1.lbctl(SETUP)).stdout, /existing ConfigMap .*default \(10\.77\.0\.203\)/);
  });
});

test('lbctl setup --config-map converts running hosts one by one, and their Service keeps its VIP', {
  skip: SKIP || NO_SERVICE_GROUP,
}, async (context) => {
  const [lab, h1] = await startLab();
  context.after(() => lab.close());
  const h2 = await FreshHost.install(lab, 'h2');
  await start(h1, ['setup', '--yes', ...ADDRESSES]);
  await join(h2, h1);
  await lab.api.createService({ name: 'web' });
  await lab.api.waitForAddresses('web');
  assert.match(await start(h1, SETUP), /created the ConfigMap[\s\S]*on every other host/);
  assert.match(await start(h2, SETUP), /deleted the pools from \/etc\/lbd\.toml/);
  await changePool(lab, [h1, h2], '10.77.0.201');
  assert.deepEqual(addressesOf(await lab.api.getService('web')), ['10.77.0.200']);
  await untilAnswered(lab.host('h3'), ['ping', '-n', '-c', '1', '10.77.0.200']);
});
