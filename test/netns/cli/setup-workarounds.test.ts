import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { K3S_DROP_IN } from '../../../src/kube/k3s-args.ts';
import { FreshHost } from '../../support/fresh-host.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { NO_SERVICE_GROUP } from '../../support/real-root.ts';
import { BINARY, held, SKIP } from '../../support/scenario.ts';

const KEEP = '/etc/systemd/network/10-eth0.network.d/lbd.conf';
const NETWORK_FILE = '/run/systemd/network/10-eth0.network';
const ANSWERS = [
  '--admin-kubeconfig=/etc/rancher/k3s/k3s.yaml',
  '--server=https://10.77.0.11:6443',
  '--addresses=10.77.0.200',
  '--host-address=10.77.0.11',
  '--service-ports-only=yes',
];

describe('the files for k3s and systemd-networkd', { skip: SKIP || NO_SERVICE_GROUP }, () => {
  let lab: Lab;
  let first: FreshHost;

  /** A node of k3s with `flannel-iface`, whose NIC networkd manages. */
  async function install(name: string): Promise<FreshHost> {
    const fresh = await FreshHost.install(lab, name);
    const { host } = fresh;
    const [{ ifindex }] = JSON.parse((await host.run(['ip', '-j', 'link', 'show', 'eth0'])).stdout);
    // The lab shares the machine's directory, read-only. This mount exists only on this host.
    await host.run(['mount', '-t', 'tmpfs', 'tmpfs', '/etc/systemd']);
    await host.writeFile('/run/systemd/units/invocation:systemd-networkd.service', '');
    await host.writeFile(`/run/systemd/netif/links/${ifindex}`, `NETWORK_FILE=${NETWORK_FILE}\n`);
    await host.writeFile(NETWORK_FILE, `[Network]\nAddress=${host.ip}/24\n`);
    await host.writeFile('/etc/rancher/k3s/config.yaml', 'flannel-iface: eth0\n');
    await lab.api.expect('POST', '/api/v1/nodes', {
      apiVersion: 'v1',
      kind: 'Node',
      metadata: { name, annotations: { 'k3s.io/node-args': '["agent","--flannel-iface","eth0"]' } },
      status: {
        addresses: [{ type: 'InternalIP', address: host.ip }],
        conditions: [{ type: 'Ready', status: 'True' }],
      },
    });
    return fresh;
  }

  async function plannedFiles(args: readonly string[], typed?: string): Promise<readonly string[]> {
    const command = ['setup', '--dry-run', ...ANSWERS, ...args];
    const { code, stdout, stderr } = await first.lbctl(command, typed === undefined ? {} : { typed });
    assert.equal(code, 0, stdout + stderr);
    return [K3S_DROP_IN, KEEP].filter((path) => stdout.includes(`cat >${path} `));
  }

  async function writtenFiles({ host }: FreshHost): Promise<readonly string[]> {
    const { stdout } = await host.run(['ls', K3S_DROP_IN, KEEP], { mayFail: true });
    return stdout.split('\n').filter(Boolean);
  }

  before(async () => {
    lab = await createLab({ hosts: { h1: {}, h2: {} } });
    const args = ['--listen', '0.0.0.0:6443', '--certificate-host', lab.host('h1').ip];
    const server = await lab.startApiServer('h1', { args });
    first = await install('h1');
    await first.host.writeFile('/etc/rancher/k3s/k3s.yaml', await server.kubeconfig('admin'));
  });
  after(() => lab?.close());

  test('each can be declined, and a dry run or a final "no" writes neither', async () => {
    assert.deepEqual(await plannedFiles([], 'no\n\n'), [KEEP]);
    assert.deepEqual(await plannedFiles(['--yes', '--keep-configuration=no']), [K3S_DROP_IN]);
    assert.deepEqual(await plannedFiles(['--workarounds=no']), []);
    assert.equal((await first.lbctl(['setup', ...ANSWERS], { typed: '\n\nno\n' })).code, 1);
    assert.deepEqual(await writtenFiles(first), []);
  });

  test("with DHCP, networkd's drop-in is not the default", async () => {
    const before = await first.host.readFile(NETWORK_FILE);
    await first.host.writeFile(NETWORK_FILE, '[Network]\nDHCP=yes\n');
    assert.deepEqual(await plannedFiles(['--yes']), [K3S_DROP_IN]);
    await first.host.writeFile(NETWORK_FILE, before);
  });

  test('setup writes both, and neither its check nor lbd warns any more', async () => {
    const [{ code, stdout }] = await Promise.all([
      first.lbctl(['setup', '--yes', ...ANSWERS]),
      first.serveStart(),
    ]);
    assert.equal(code, 0, stdout);
    assert.deepEqual(await writtenFiles(first), [K3S_DROP_IN, KEEP]);
    assert.match(await first.host.readFile(K3S_DROP_IN), /^node-ip: "10\.77\.0\.11"$/m);
    assert.doesNotMatch(stdout, /WARNING.*(?:k3s|networkd)/);
    await lab.api.createService({ name: 'web' });
    await held(first.lbd, '10.77.0.200');
    assert.ok((await first.lbd.status()).problems.every((each) => each.code !== 'k3s-node-ip'));
  });

  test("on a running host, setup and the chart's installer add the drop-in without a restart or the VIP", async () => {
    const text = await first.host.readFile(K3S_DROP_IN);
    for (const command of [
      'lbctl setup --yes',
      `${lbdCommand('lbd', BINARY).join(' ')} installer workarounds`,
    ]) {
      await first.host.run(['rm', K3S_DROP_IN]);
      const { code, stdout, stderr } = await first.type(command);
      assert.equal(code, 0, stdout + stderr);
      assert.doesNotMatch(stdout, /systemctl/);
      assert.equal(await first.host.readFile(K3S_DROP_IN), text);
    }
  });

  test("a host that joins without a terminal gets k3s's drop-in, with its own IP", async () => {
    const second = await install('h2');
    const { stdout: stdin } = await first.lbctl(['invite', '--print']);
    const [joined] = await Promise.all([
      second.lbctl(['setup', '--join', '-'], { stdin }),
      second.serveStart(),
    ]);
    assert.equal(joined.code, 0, joined.stdout + joined.stderr);
    assert.deepEqual(await writtenFiles(second), [K3S_DROP_IN]);
    assert.match(await second.host.readFile(K3S_DROP_IN), /^node-ip: "10\.77\.0\.12"$/m);
  });
});
