import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { hostTable, isDefaultConfig, withoutHost } from '../../../../src/cli/invite/host-table.ts';
import { type JoinBundle, parseJoinBundle, serializeBundle } from '../../../../src/cli/invite/join-bundle.ts';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { kubeconfigForPeer } from '../../../../src/kube/io/provision.ts';
import { startApiServer } from '../../../support/apiserver/server.ts';
import { ROOT } from '../../docs/pages.ts';
import { testIo } from '../support/test-io.ts';

const SHIPPED = readFileSync(join(ROOT, 'etc/lbd.toml.example'), 'utf8');
const POOL = '[[pool]]\naddresses = ["192.0.2.1"]\n';

test('a configuration is transferred without its [host] table', () => {
  const host = '[host]\n# the rack\nname = "edge-1"\nnode = "node-1"\n';
  assert.equal(withoutHost(`${host}\n${POOL}`), `[host]\n# the rack\n\n${POOL}`);
  assert.equal(withoutHost(`host.name = "edge-1"\n${POOL}`), POOL);
  assert.equal(withoutHost(`host = { name = "edge-1" }\n${POOL}`), POOL);
  assert.equal(withoutHost(SHIPPED), SHIPPED);
  // Host keys that cannot be removed line by line cause a refusal, so that they are not transferred by mistake.
  assert.equal(withoutHost(`["host"]\nname = "edge-1"\n${POOL}`), undefined);
});

test('a drop-in that only turns on the eBPF program is transferred', () => {
  const text = '[ebpf]\nenabled = true\n';
  assert.equal(withoutHost(text), text);
  assert.ok(!isDefaultConfig(text));
});

test('a joining host keeps its own [host] table in the configuration that it receives', () => {
  assert.equal(hostTable(`${POOL}[host]\nname = "edge-1"\n`), '\n[host]\nname = "edge-1"\n');
  assert.equal(hostTable(SHIPPED), '');
});

test('only a configuration that sets nothing may be replaced', () => {
  assert.ok(isDefaultConfig(''));
  assert.ok(isDefaultConfig(SHIPPED));
  assert.ok(isDefaultConfig(`${SHIPPED}[host]\nname = "edge-1"\n`));
  assert.ok(!isDefaultConfig(`${SHIPPED}${POOL}`));
  assert.ok(!isDefaultConfig('[log]\nlevel = "debug"\n'));
  assert.ok(!isDefaultConfig('no TOML'));
});

test('a joining host accepts only files that belong to lbd', () => {
  const handover = (path: string): JoinBundle => {
    return { format: 1, from: 'h1', version: '1', files: [{ path, text: '' }], left: [], addresses: {} };
  };
  const read = (path: string) => parseJoinBundle(serializeBundle(handover(path)));
  for (const path of [
    '/etc/lbd.toml',
    '/etc/lbd.d/10-bgp.toml',
    '/etc/lbd/gossip.keys',
    '/etc/lbd/tls/ca.pem',
  ])
    assert.deepEqual(read(path), handover(path));
  const others = [
    '/etc/passwd',
    '/etc/lbd/../passwd',
    '/etc/lbd/',
    '/etc/lbd.d/../x.toml',
    '/etc/lbd.d/a/b.toml',
  ];
  for (const path of [...others, 'gossip.keys', '/etc/lbd.d/x.conf', '/etc/lbd.d/.toml', ''])
    assert.throws(() => read(path), { code: 'invite.foreign-file' }, path);
});

test('anything but a join bundle is rejected', () => {
  const texts = ['', 'null', '[]', '{}', '{"format":2,"from":"h1","version":"1","files":[],"left":[]}'];
  const files = JSON.stringify(Array(501).fill({ path: '/etc/lbd/x', text: '' }));
  texts.push(`{"format":1,"from":"h1","version":"1","files":${files},"left":[]}`);
  texts.push('{"format":1,"from":"h1","version":"1","files":[null],"left":[]}');
  for (const text of texts)
    assert.throws(() => parseJoinBundle(text), { code: 'invite.unreadable' }, text.slice(0, 80));
});

test('a kubeconfig that another host cannot use is not transferred', async () => {
  const api = await startApiServer();
  const directory = mkdtempSync(join(tmpdir(), 'lbd-handover-'));
  const kubeconfig = join(directory, 'kubeconfig');
  const another = () => kubeconfigForPeer({ kubeconfig, context: undefined, stateDirectory: directory });
  try {
    writeFileSync(kubeconfig, api.kubeconfigFor('admin'), { mode: 0o600 });
    await assert.rejects(another(), /has no ServiceAccount token, .*"lbctl kubeconfig" creates a new one/);
    const made = ['kubeconfig', '--admin-kubeconfig', kubeconfig, '--output', kubeconfig];
    assert.equal(await lbctl(made, testIo()), 0);
    await assert.rejects(another(), /points to 127\.0\.0\.1, so another host/);
  } finally {
    await api.close();
    rmSync(directory, { recursive: true });
  }
});
