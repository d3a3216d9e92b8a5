import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { filesDigestOf, listConfig } from '../../../../src/config/io/load.ts';
import { formatProblem } from '../../../../src/config/problem.ts';
import {
  type ConfigSource,
  loadHostConfig,
  openConfig,
} from '../../../../src/daemon/run/config-map/config-source.ts';
import { configMapWriter } from '../../../../src/kube/io/config-map-file.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { temporaryDirectory } from '../../cli/support/fake-daemon.ts';

const SERVER = 'https://127.0.0.1:1';
const NAME = 'kube-system/lbd';

type Host = {
  readonly directory: string;
  readonly file: string;
  write(own?: string): void;
};

/** A host whose API server does not answer. */
function host(context: TestContext): Host {
  const directory = temporaryDirectory(context);
  const file = join(directory, 'lbd.toml');
  const kubeconfig = join(directory, 'kubeconfig');
  const cluster = { name: 'c', cluster: { server: SERVER } };
  const contexts = [{ name: 'c', context: { cluster: 'c', user: 'u' } }];
  const users = [{ name: 'u', user: { token: 't' } }];
  const text = JSON.stringify({ clusters: [cluster], contexts, users, 'current-context': 'c' });
  writeFileSync(kubeconfig, text, { mode: 0o600 });
  const write = (own = '') =>
    writeFileSync(
      file,
      `[kubernetes]\nconfig_map = "${NAME}"\nkubeconfig = "${kubeconfig}"\n[state]\ndirectory = "${directory}"\n${own}`,
    );
  write();
  return { directory, file, write };
}

function pool(name: string, addresses = '192.0.2.0/25'): string {
  return `[[pool]]\nname = "${name}"\naddresses = ["${addresses}"]\n`;
}

async function save(directory: string, text: string, server = SERVER, name = NAME): Promise<void> {
  const cluster = () => ({ server, authorities: [], uid: 'a' });
  const writer = configMapWriter(directory, () => ({ name, text }), cluster, SILENT_LOGGER);
  writer.changed();
  await writer.close();
}

async function opened(file: string): Promise<ConfigSource> {
  const source = await openConfig(file);
  assert.ok(source.ok, source.ok ? '' : source.error.map(formatProblem).join('\n'));
  return source.value;
}

const poolsOf = ({ loaded }: ConfigSource) => loaded.config.pools.map(({ name }) => name);

test('openConfig() starts with the last good text while the API server is unreachable', async (context) => {
  const { directory, file } = host(context);
  await save(directory, pool('shop'));
  assert.deepEqual(poolsOf(await opened(file)), ['shop']);
  const loaded = loadHostConfig(file);
  assert.ok(loaded.ok);
  assert.equal(loaded.value.configMap?.text, pool('shop'));
});

test('openConfig() ignores a saved text that is damaged or from another cluster or ConfigMap', async (context) => {
  const { directory, file } = host(context);
  assert.deepEqual(poolsOf(await opened(file)), []);
  await save(directory, pool('shop'), 'https://192.0.2.1:6443');
  assert.deepEqual(poolsOf(await opened(file)), []);
  await save(directory, pool('shop'), SERVER, 'kube-system/other');
  assert.deepEqual(poolsOf(await opened(file)), []);
  writeFileSync(join(directory, 'config-map.json'), '{"version":1,"name":');
  assert.deepEqual(poolsOf(await opened(file)), []);
});

test('openConfig() rejects files that conflict with the last good text', async (context) => {
  const { directory, file, write } = host(context);
  await save(directory, pool('shop'));
  write(pool('shop', '198.51.100.1'));
  const source = await openConfig(file);
  assert.ok(!source.ok);
  assert.match(
    source.error.map(formatProblem).join(),
    /lbd\.toml:7: pool\[0\]\.name: .* on ConfigMap kube-system\/lbd:2/,
  );
});

test('a refused text leaves the last good one in use, until a change of the files makes it good', async (context) => {
  const { file, write } = host(context);
  write(pool('own', '198.51.100.1'));
  const source = await opened(file);
  assert.ok(source.tryApply(pool('shop')).ok);
  const { revision } = source;
  assert.ok(!source.tryApply(pool('own')).ok);
  assert.deepEqual([poolsOf(source), source.revision], [['shop', 'own'], revision]);
  assert.equal(source.refusal?.text, pool('own'));
  // Files with a mistake change nothing.
  write('[local]\nprefix = 1\n');
  assert.ok(!source.reload().ok);
  assert.deepEqual(poolsOf(source), ['shop', 'own']);
  write(pool('another', '198.51.100.2'));
  assert.ok(source.reload().ok);
  assert.deepEqual(poolsOf(source), ['own', 'another']);
  assert.equal(source.refusal, undefined);
});

test('a change of the files that does not help leaves a text refused', async (context) => {
  const { file, write } = host(context);
  const source = await opened(file);
  assert.ok(source.tryApply(pool('shop')).ok);
  assert.ok(!source.tryApply('[[pool]]\naddresses = 1\n').ok);
  assert.ok(!source.tryApply(undefined).ok);
  assert.match(
    source.refusal?.problems.map(formatProblem).join() ?? '',
    /expected an entry "lbd\.toml" in its data, got none/,
  );
  write(pool('own', '198.51.100.1'));
  assert.ok(source.reload().ok);
  assert.deepEqual(poolsOf(source), ['shop', 'own']);
  assert.notEqual(source.refusal, undefined);
});

test('a reload that names a different ConfigMap needs a restart to take effect', async (context) => {
  const { file, write } = host(context);
  writeFileSync(file, pool('own'));
  const source = await opened(file);
  write(pool('own'));
  assert.ok(source.reload().ok);
  assert.equal(source.configMap, undefined);
  assert.equal(source.loaded.config.kubernetes.configMap, NAME);
});

test('the digest covers the ConfigMap, in the daemon and in commands that read the files', async (context) => {
  const { directory, file } = host(context);
  const digestOnDisk = () => {
    const loaded = loadHostConfig(file);
    return loaded.ok ? loaded.value.digest : assert.fail();
  };
  const alone = digestOnDisk();
  await save(directory, pool('a'));
  const opened = await openConfig(file);
  assert.ok(opened.ok);
  const source = opened.value;
  const first = source.loaded.digest;
  assert.equal(first, digestOnDisk());
  source.tryApply(pool('b'));
  assert.equal(new Set([alone, first, source.loaded.digest]).size, 3);
  assert.equal(filesDigestOf(listConfig(source.loaded)), alone);
  source.tryApply(pool('a'));
  source.reload();
  assert.equal(source.loaded.digest, first);
});

const MISREAD = 'max_leases = 4\n';
const OWN_POOL = pool('own', '198.51.100.0/25');

test('a host starts with a misreading in its files and in the saved ConfigMap, and suspends their pools', async (context) => {
  const { directory, file, write } = host(context);
  write(OWN_POOL + MISREAD + pool('sound', '198.51.100.128/25'));
  await save(directory, pool('shop') + MISREAD);
  assert.deepEqual((await opened(file)).loaded.config.suspendedPools, ['shop', 'own']);
});

test('a reload and a revision that bring a misreading are refused', async (context) => {
  const { directory, file, write } = host(context);
  await save(directory, pool('shop'));
  const source = await opened(file);
  assert.equal(source.tryApply(pool('shop') + MISREAD).ok, false);
  assert.ok(source.reload().ok);
  assert.equal(
    source.tryApply(`${pool('shop')}# new\n`, [{ name: 'rules.toml', text: pool('more') }]).ok,
    false,
  );
  assert.ok(source.reload().ok);
  assert.equal(source.loaded.configMap?.text, pool('shop'));
  write(OWN_POOL + MISREAD);
  assert.equal(source.reload().ok, false);
  assert.deepEqual(poolsOf(source), ['shop']);
});

test('a misreading that lbd has started with blocks only an edit that leaves it in its text', async (context) => {
  const { directory, file, write } = host(context);
  write(OWN_POOL + MISREAD);
  await save(directory, pool('shop') + MISREAD);
  const source = await opened(file);
  assert.ok(source.reload().ok, 'as for a key rotation');
  assert.equal(source.tryApply(`${pool('shop')}${MISREAD}# edited\n`).ok, false);
  write(`${OWN_POOL}${MISREAD}# edited\n`);
  assert.equal(source.reload().ok, false);
  assert.ok(source.tryApply(pool('shop')).ok);
  assert.deepEqual(source.loaded.config.suspendedPools, ['own']);
  write(OWN_POOL);
  assert.ok(source.reload().ok);
  assert.equal(source.loaded.config.suspendedPools, undefined);
});

test('a new host applies the first ConfigMap despite a misreading, unless it has seen that there was none', async (context) => {
  const { file } = host(context);
  const [joining, waiting] = [await opened(file), await opened(file)];
  assert.ok(joining.tryApply(pool('shop') + MISREAD).ok);
  assert.deepEqual(joining.loaded.config.suspendedPools, ['shop']);
  waiting.endStart();
  assert.equal(waiting.tryApply(pool('shop') + MISREAD).ok, false);
});
