import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { load } from 'js-yaml';
import { parseConfig } from '../../../src/config/parse.ts';
import { parseKeys } from '../../../src/election/io/crypto/key-ring.ts';
import { MANUAL_VERSION, manualCommands } from '../../artifacts/support/manual.ts';
import { PAGES, ROOT, textOf } from './pages.ts';

const REPOSITORY = 'http://repository.example';

test('the download URLs have the version of package.json', () => {
  const ignition = 'packaging/examples/flatcar/lbd.ign';
  const files = [...PAGES, { path: ignition, text: readFileSync(join(ROOT, ignition), 'utf8') }];
  const named = files.flatMap(({ path, text }) =>
    [...text.matchAll(/(?:repository\.example\/|\blbd[-:])(\d+\.\d+\.\d+)/g)].map(([, version]) => ({
      path,
      version,
    })),
  );
  assert.deepEqual(
    [...new Set(named.map(({ path }) => path))],
    ['docs/helm.md', 'docs/import.md', 'docs/packages.md', ignition],
  );
  for (const { path, version } of named) assert.equal(version, MANUAL_VERSION, path);
});

test('the upgrade notes have the downgrade to the previous release', () => {
  const [, previous] = [...textOf('CHANGELOG.md').matchAll(/^## (\S+), /gm)].map(([, version]) => version);
  assert.ok(textOf('docs/upgrades.md').includes(`\n## Downgrade to ${previous}\n`), previous);
});

test('docs/packages.md says which package enables lbd, as their scripts do it', () => {
  const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');
  // A command, not the advice that the scripts print.
  const enables = (script: string): boolean =>
    /^\s*(?:systemctl|deb-systemd-helper) enable /m.test(read(script));
  const presets = (script: string): boolean => /systemctl (?:--\S+ )*preset /.test(read(script));
  // The archive runs packaging/rpm/post, too. build-rpm.ts adds a line to it for the .rpm alone.
  const scripts = [
    'packaging/deb/postinst',
    'packaging/rpm/post',
    'scripts/build-rpm.ts',
    'packaging/tarball/install.sh',
  ];
  assert.deepEqual(scripts.filter(enables), ['packaging/deb/postinst']);
  assert.deepEqual(scripts.filter(presets), ['scripts/build-rpm.ts']);
  assert.match(read('docs/packages.md'), /installing the `\.deb` enables and starts lbd/);
  assert.match(read('docs/packages.md'), /The archive never enables it/);
  assert.match(read('docs/packages.md'), /The `\.rpm` enables it only where the systemd presets say so/);
});

test('the example for cloud-init installs by the commands of docs/packages.md, and first the program that downloads', () => {
  const text = readFileSync(join(ROOT, 'packaging/examples/cloud-init/user-data.yaml'), 'utf8');
  const { packages, runcmd } = load(text) as CloudInit;
  assert.deepEqual(packages, ['curl']);
  const typed = manualCommands('Debian and Ubuntu', REPOSITORY, MANUAL_VERSION)
    .trimEnd()
    .split('\n')
    .filter((command) => !command.startsWith('apt '));
  assert.deepEqual(runcmd.slice(0, typed.length), typed);
});

test('the examples for cloud-init and Ignition bring the same pool, gossip, kubeconfig, and a key that lbd refuses', () => {
  const example = (path: string): string => readFileSync(join(ROOT, 'packaging/examples', path), 'utf8');
  const ignition = JSON.parse(example('flatcar/lbd.ign')) as Ignition;
  const { write_files: files, runcmd } = load(example('cloud-init/user-data.yaml')) as CloudInit;
  const brought = new Map(ignition.storage.files.map((file) => [file.path, file]));
  const contentOf = (path: string) =>
    decodeURIComponent(brought.get(path)?.contents.source.replace(/^data:,/, '') ?? '');
  assert.equal(contentOf('/etc/lbd.toml'), files[0]?.content);
  const parsed = parseConfig(contentOf('/etc/lbd.toml'), 'lbd.toml', { hostName: 'edge' });
  assert.ok(parsed.ok);
  // Without gossip, two hosts from one file take the same addresses.
  const { keyFile = '', seeds = [] } = parsed.value.config.gossip ?? {};
  assert.notEqual(seeds.length, 0);
  const secrets = ['/etc/lbd/kubeconfig', keyFile];
  for (const path of secrets) {
    assert.equal(contentOf(path), files.find((file) => file.path === path)?.content, path);
    const { mode, group } = brought.get(path) ?? {};
    assert.deepEqual({ mode, group }, { mode: 0o640, group: { name: 'lbd' } }, path);
  }
  for (const command of ['chown root:lbd', 'chmod 640'])
    assert.ok(runcmd.includes(`${command} ${secrets.join(' ')}`), command);
  assert.equal(parseKeys(contentOf(keyFile)).ok, false);
});

type Ignition = {
  readonly storage: {
    readonly files: readonly {
      readonly path: string;
      readonly mode?: number;
      readonly group?: { readonly name: string };
      readonly contents: { readonly source: string };
    }[];
  };
};

type CloudInit = {
  readonly write_files: readonly { readonly path: string; readonly content: string }[];
  readonly packages: readonly string[];
  readonly runcmd: readonly string[];
};
