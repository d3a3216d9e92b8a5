import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { FreshHost } from '../../support/fresh-host.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';

const DEPLOYMENTS = '/apis/apps/v1/namespaces/metallb-system/deployments';
const DROP_IN = '/etc/lbd.d/setup-import.toml';
const SETUP = ['setup', '--yes', '--admin-kubeconfig', '/root/admin.conf'];
const STOP = 'kubectl -n metallb-system scale deployment controller --replicas=0';
const MEMBERLIST = `require('node:dgram').createSocket('udp4').bind(7946, process.argv[1], () => console.log('listening'));`;
const CONFIG = `
peers: [{ peer-address: 10.77.0.1, peer-asn: 64501, my-asn: 64500, password: s3cret }]
address-pools:
  - { name: lan, protocol: layer2, addresses: [10.77.0.100-10.77.0.109] }
  - { name: routed, protocol: bgp, addresses: [198.18.0.0/28] }
`;

describe('lbctl setup beside MetalLB', { skip: SKIP }, () => {
  let lab: Lab;
  let h1: FreshHost;
  let h2: FreshHost;
  let passwordFile: string;

  before(async () => {
    lab = await createLab({ hosts: { h1: {}, h2: {} } });
    const args = ['--listen', '0.0.0.0:6443', '--certificate-host', lab.host('h1').ip];
    const server = await lab.startApiServer('h1', { args });
    [h1, h2] = await Promise.all([FreshHost.install(lab, 'h1'), FreshHost.install(lab, 'h2')]);
    await h1.host.writeFile('/root/admin.conf', await server.kubeconfig('admin'));
    for (const { host } of [h1, h2])
      await (await host.spawn([process.execPath, '-e', MEMBERLIST, host.ip])).waitForLine(/listening/);
    await lab.api.expect('POST', '/api/v1/namespaces', { metadata: { name: 'metallb-system' } });
    await lab.api.expect('POST', '/api/v1/namespaces/metallb-system/configmaps', {
      metadata: { name: 'config' },
      data: { config: CONFIG },
    });
    const labels = { app: 'metallb' };
    const containers = [{ name: 'controller', image: 'quay.io/metallb/controller:v0.12.1' }];
    const spec = {
      replicas: 1,
      selector: { matchLabels: labels },
      template: { metadata: { labels }, spec: { containers } },
    };
    await lab.api.expect('POST', DEPLOYMENTS, { metadata: { name: 'controller' }, spec });
    await server.load([storedService('web', ['10.77.0.105'])], { checked: false });
  });
  after(() => lab?.close());

  test('lbctl check names the program on the gossip port', async () => {
    await h2.host.writeFile('/etc/lbd.d/gossip.toml', '[gossip]\ninsecure = true\n');
    const { stdout } = await h2.lbctl(['check', '--offline']);
    await h2.host.run(['rm', '/etc/lbd.d/gossip.toml']);
    assert.match(stdout, /ERROR: node \(pid \d+\) is using UDP port 7946: set \[gossip\] port/);
  });

  test('--dry-run shows the preview, the notes and the commands, and writes nothing', async () => {
    const { code, stdout, stderr } = await h1.lbctl([...SETUP, '--dry-run']);
    assert.deepEqual([code, stderr], [0, '']);
    for (const text of [
      'default/web: 10.77.0.105',
      'write the password',
      'port = 7948',
      'compat = ["metallb"]',
      STOP,
    ])
      assert.ok(stdout.includes(text), `${text}\n${stdout}`);
    assert.doesNotMatch(stdout, /s3cret/);
    await h1.host.run(['test', '!', '-e', DROP_IN]);
  });

  test('--config-map plans to move the imported pools, and to leave the peers in the drop-in', async () => {
    const { code, stdout, stderr } = await h1.lbctl([...SETUP, '--dry-run', '--config-map']);
    assert.deepEqual([code, stderr], [0, '']);
    const [, shared = ''] = /create configmap lbd .*\n([\s\S]*?)^END$/m.exec(stdout) ?? [];
    assert.match(shared, /name = "lan"[\s\S]*name = "routed"/);
    assert.doesNotMatch(shared, /bgp/);
    assert.ok(stdout.includes(`# delete the [[pool]] tables from ${DROP_IN}\n`), stdout);
  });

  test('--addresses imports nothing, but still avoids the port', async () => {
    const { code, stdout, stderr } = await h1.lbctl([...SETUP, '--dry-run', '--addresses', '10.77.0.200']);
    assert.equal(code, 0, stderr);
    assert.match(stdout, /port = 7948/);
    assert.doesNotMatch(stdout, /compat|kubectl/);
  });

  test('no host starts lbd while a password is missing or the controller runs', async () => {
    const first = await h1.lbctl(SETUP);
    assert.equal(first.code, 1);
    passwordFile =
      /ERROR: .*?(\/etc\/lbd\/\S+\.password)/.exec(first.stdout)?.[1] ??
      assert.fail(first.stdout + first.stderr);
    await h1.host.writeFile(passwordFile, 's3cret\n', 0o640);
    await h1.host.run(['chgrp', 'lbd', passwordFile]);
    const second = await h1.lbctl(SETUP);
    assert.equal(second.code, 1);
    assert.match(second.stdout, /not import again/);
    assert.ok(second.stderr.endsWith(`  ${STOP}\n`), second.stdout + second.stderr);
    assert.match((await h1.lbctl(['setup', '--yes'])).stderr, /use --admin-kubeconfig/);
    assert.match((await h1.lbctl(['invite', '--print'])).stderr, /finish "lbctl setup"/);
  });

  test('resumes once the controller is stopped, and a second host joins with all that was imported', async () => {
    await lab.api.expect(
      'PATCH',
      `${DEPLOYMENTS}/controller`,
      { spec: { replicas: 0 } },
      'application/merge-patch+json',
    );
    const [done] = await Promise.all([h1.lbctl(SETUP), h1.serveStart()]);
    assert.equal(done.code, 0, done.stdout + done.stderr);
    assert.match(done.stdout, /next: run "lbctl invite".*MetalLB.*\n.*ready for the switch/);
    const { stdout: stdin } = await h1.lbctl(['invite', '--print']);
    const [joined] = await Promise.all([h2.lbctl(['setup', '--join', '-'], { stdin }), h2.serveStart()]);
    assert.equal(joined.code, 0, joined.stdout + joined.stderr);
    await h2.lbd.waitForStatus(({ election }) => election?.members.length === 2, { describe: 'two members' });
    for (const file of [DROP_IN, passwordFile])
      assert.equal(await h2.host.readFile(file), await h1.host.readFile(file));
    // This host has no admin kubeconfig, and its own lbd now has the gossip port.
    const again = await h2.lbctl(['setup', '--yes']);
    assert.equal(again.code, 0, again.stdout + again.stderr);
    await h2.lbd.stop();
    assert.match((await h2.lbctl(['setup', '--yes', '--dry-run'])).stderr, /whether MetalLB still allocates/);
  });
});

test('lbctl setup keeps the port filter on after an import from kube-vip, and lists the ports that it will block', {
  skip: SKIP,
}, async () => {
  await using lab = await createLab({ hosts: { h1: {} } });
  const args = ['--listen', '0.0.0.0:6443', '--certificate-host', lab.host('h1').ip];
  const server = await lab.startApiServer('h1', { args });
  const h1 = await FreshHost.install(lab, 'h1');
  await h1.host.writeFile('/root/admin.conf', await server.kubeconfig('admin'));
  await lab.api.expect('POST', '/api/v1/namespaces/kube-system/configmaps', {
    metadata: { name: 'kubevip' },
    data: { 'cidr-global': '10.77.0.200/29' },
  });
  await lab.api.createService({ name: 'web' });
  await lab.api.expect(
    'PATCH',
    '/api/v1/namespaces/default/services/web/status',
    {
      status: { loadBalancer: { ingress: [{ ip: '10.77.0.201' }] } },
    },
    'application/merge-patch+json',
  );
  const { code, stdout, stderr } = await h1.lbctl([...SETUP, '--dry-run', '--import', 'kube-vip']);
  assert.equal(code, 0, stderr);
  assert.match(stdout, /compat = \["kube-vip"\]/);
  assert.doesNotMatch(stdout, /^service_ports_only/m);
  assert.match(stdout, /10\.77\.0\.201:\s[^.]*6443\/tcp/);
});
