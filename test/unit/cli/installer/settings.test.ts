import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dropInText, existingSecretOf } from '../../../../src/cli/installer/settings.ts';
import { parseConfigFiles } from '../../../../src/config/parse.ts';

function configOf(tables: object, env: Record<string, string> = {}) {
  const node = { NODE_NAME: 'node1.example', NODE_IP: '10.0.0.11' };
  const text = dropInText({ ...node, LBD_HOST_CONFIG: JSON.stringify(tables), ...env });
  const parsed = parseConfigFiles([{ file: 'drop-in.toml', text }], { hostName: 'localhost' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  return parsed.value.config;
}

test('without values, a host has the name of its Node, the ConfigMap, and gossip with all Nodes', () => {
  const { host, kubernetes, gossip, metrics } = configOf({});
  assert.deepEqual([host.name, host.node], ['node1.example', 'node1.example']);
  assert.equal(kubernetes.configMap, 'kube-system/lbd');
  assert.equal(gossip?.discover, 'kubernetes');
  assert.equal(metrics.listen, undefined);
});

test('a Node name that is too long for gossip names only the Node', () => {
  const name = `${'a'.repeat(60)}.example`;
  const { host } = configOf({}, { NODE_NAME: name });
  assert.deepEqual([host.name, host.node], ['localhost', name]);
});

test("metrics listen on the Node's IP, unless the values name an address", () => {
  const listen = (text: string) => configOf({ metrics: { listen: text } }).metrics.listen;
  assert.deepEqual(configOf({ metrics: {} }).metrics.listen, listen('10.0.0.11:7472'));
  assert.deepEqual(
    configOf({ metrics: {} }, { NODE_IP: 'fd00::1' }).metrics.listen,
    listen('[fd00::1]:7472'),
  );
  assert.notDeepEqual(listen('127.0.0.1:9000'), listen('10.0.0.11:7472'));
});

test('nested tables, lists of tables and nulls become the TOML that they mean', () => {
  const config = configOf({
    gossip: { port: 946, label: null, timing: { takeover_floor: '2s' } },
    firewall: { service_ports_only: false },
    interface: [{ name: 'eth0' }, { name: 'eth1' }],
    kubernetes: { compat: ['metallb'] },
    log: null,
  });
  assert.deepEqual([config.gossip?.port, config.gossip?.label], [946, 'default']);
  assert.equal(config.servicePortsOnly, false);
  assert.deepEqual(config.kubernetes.compat, ['metallb']);
  assert.equal(config.interfaces?.length, 2);
});

test('a value stays text, whatever it contains', () => {
  const env = {
    NODE_NAME: 'a',
    LBD_HOST_CONFIG: JSON.stringify({ gossip: { label: '"\ninsecure = true' } }),
  };
  assert.doesNotMatch(dropInText(env), /^insecure/m);
});

test('a missing or malformed variable is named', () => {
  assert.throws(() => dropInText({}), /NODE_NAME is not set: .* Helm chart/);
  for (const text of ['{', '[]', '{"a]\\n[b":{}}'])
    assert.throws(() => dropInText({ NODE_NAME: 'a', LBD_HOST_CONFIG: text }), /LBD_HOST_CONFIG must be/);
  assert.throws(() => existingSecretOf({ LBD_KEY_SECRET: 'key' }), /NAMESPACE\/NAME/);
  assert.deepEqual(existingSecretOf({ LBD_KEY_SECRET: 'lbd/key' }), { namespace: 'lbd', name: 'key' });
});
