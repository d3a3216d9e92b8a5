import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { appendFileSync, existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import type { ManagedNic } from '../../../../src/cli/check/managers/network-managers.ts';
import { networkSettings } from '../../../../src/cli/check/managers/networkd-file.ts';
import { microk8sWorkaround } from '../../../../src/cli/workarounds/microk8s.ts';
import { networkdWorkarounds } from '../../../../src/cli/workarounds/networkd.ts';
import { fileTextOf, writeWorkaround } from '../../../../src/cli/workarounds/workaround.ts';
import { K3S_DROP_IN } from '../../../../src/kube/k3s-args.ts';
import { hostRoot, MICROK8S, SINGLE_MICROK8S } from './host-root.ts';

const SCRIPT = join(import.meta.dirname, '../../../../packaging/workarounds/remove-workarounds.sh');
const LOCK = `${MICROK8S}/var/lock/no-cert-reissue`;
const KEEP = '/etc/systemd/network/10-lan.network.d/lbd.conf';

function managed(nic: string, lines = ''): ManagedNic {
  const file = '/run/systemd/network/10-lan.network';
  const settings = networkSettings([{ path: file, text: `[Network]\n${lines}` }]);
  return { manager: 'systemd-networkd', nic, file, settings };
}

/** Writes all three files, and returns their paths. */
async function writeAll(root: string): Promise<readonly string[]> {
  const all = [
    microk8sWorkaround(root) ?? assert.fail(),
    ...networkdWorkarounds([managed('eth0')], root),
    { path: join(root, K3S_DROP_IN), body: 'node-ip: "10.0.0.11"\n', explanation: '' },
  ];
  for (const workaround of all) await writeWorkaround(workaround);
  return all.map(({ path }) => path);
}

function remove(root: string): string {
  return execFileSync('sh', [SCRIPT, root], { encoding: 'utf8' });
}

test('microk8sWorkaround() plans the lock file only where MicroK8s watches the IPs', (t) => {
  const root = hostRoot(t, SINGLE_MICROK8S);
  assert.equal(microk8sWorkaround(root)?.path, join(root, LOCK));
  assert.equal(microk8sWorkaround(hostRoot(t)), undefined);
  for (const [path, text] of [
    [LOCK, ''],
    [`${MICROK8S}/var/lock/clustered.lock`, ''],
    [`${MICROK8S}/args/kube-apiserver`, '--advertise-address=10.0.0.11\n'],
    [`${MICROK8S}/args/kube-apiserver`, '--bind-address 10.0.0.11\n'],
  ] as const)
    assert.equal(microk8sWorkaround(hostRoot(t, { ...SINGLE_MICROK8S, [path]: text })), undefined, path);
});

test('networkdWorkarounds() plans one drop-in for a file, and none against a setting or an existing drop-in', (t) => {
  const root = hostRoot(t);
  const [planned, ...others] = networkdWorkarounds([managed('eth0'), managed('eth1')], root);
  assert.ok(planned);
  assert.deepEqual([planned.path, planned.hasDhcp, others], [join(root, KEEP), false, []]);
  assert.equal(networkSettings([{ path: KEEP, text: fileTextOf(planned) }]).keptAddresses, 'everything');
  assert.match(
    networkdWorkarounds([managed('eth0', 'DHCP=yes')], root)[0]?.explanation ?? '',
    /lease expires/,
  );
  assert.deepEqual(networkdWorkarounds([managed('eth0', 'KeepConfiguration=no')], root), []);
  assert.deepEqual(networkdWorkarounds([managed('eth0')], hostRoot(t, { [KEEP]: '' })), []);
  assert.deepEqual(networkdWorkarounds([{ manager: 'ifupdown', nic: 'eth0' }], root), []);
});

test('writeWorkaround() keeps a file that has appeared since the plan', async (t) => {
  const planned = microk8sWorkaround(hostRoot(t, SINGLE_MICROK8S)) ?? assert.fail();
  writeFileSync(planned.path, '');
  await writeWorkaround(planned);
  assert.equal(readFileSync(planned.path, 'utf8'), '');
});

test("the removal deletes lbd's files and their empty directories, and can be repeated", async (t) => {
  const sibling = `${dirname(K3S_DROP_IN)}/50-own.yaml`;
  const root = hostRoot(t, { ...SINGLE_MICROK8S, [sibling]: '', '/etc/systemd/network/a.network': '' });
  const before = globSync(`${root}/**`).sort();
  await writeAll(root);
  assert.equal(remove(root).match(/^lbd: removed /gm)?.length, 3);
  assert.deepEqual(globSync(`${root}/**`).sort(), before);
  assert.equal(remove(root), '');
});

test('the removal keeps files that were edited, or that lbd did not write', async (t) => {
  for (const change of [appendFileSync, writeFileSync]) {
    const root = hostRoot(t, SINGLE_MICROK8S);
    const paths = await writeAll(root);
    for (const path of paths) change(path, change === writeFileSync ? '' : '# mine\n');
    assert.equal(remove(root), '');
    assert.deepEqual(paths.filter(existsSync), paths);
  }
});

test('the removal keeps the lock file after a node has joined', async (t) => {
  for (const name of ['callback-token.txt', 'callback-tokens.txt']) {
    const root = hostRoot(t, { ...SINGLE_MICROK8S, [`${MICROK8S}/credentials/${name}`]: 'token\n' });
    const paths = await writeAll(root);
    assert.match(remove(root), /kept .*no-cert-reissue/);
    assert.deepEqual(paths.filter(existsSync), [join(root, LOCK)]);
  }
});
