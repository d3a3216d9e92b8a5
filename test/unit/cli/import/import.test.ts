import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { load } from 'js-yaml';
import { CILIUM } from '../../../../src/cli/import/cilium.ts';
import { KUBE_VIP } from '../../../../src/cli/import/kube-vip.ts';
import { METALLB } from '../../../../src/cli/import/metallb.ts';
import { OPENELB } from '../../../../src/cli/import/openelb.ts';
import { PURELB } from '../../../../src/cli/import/purelb.ts';
import { MAX_INPUT_BYTES } from '../../../../src/cli/import/read.ts';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

const POOL = `apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: first}
spec: {addresses: [192.0.2.0/24]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: a}
`;

const TOML = `# From MetalLB. Run "lbctl check" to see its effect on this host.

# IPAddressPool first
[[pool]]
name = "first"
addresses = ["192.0.2.0/24"]
layer2 = true
`;

test('lbctl import prints TOML, and lists unsupported fields on standard error', async (context) => {
  const file = join(temporaryDirectory(context), 'pools.yaml');
  const io = testIo();
  writeFileSync(file, `${POOL}---\nkind: Secret\nmetadata: {name: bgp}\n`);
  assert.equal(await lbctl(['import', 'metallb', file], io), 0);
  assert.equal(io.stdout(), TOML);
  assert.equal(io.stderr(), 'Secret: 1 object of this kind is not imported\n');
});

test('lbctl import --config-map prints a manifest for kubectl apply that lbctl config check -f accepts', async (context) => {
  const directory = temporaryDirectory(context);
  const file = join(directory, 'pools.yaml');
  const router = {
    apiVersion: 'metallb.io/v1beta2',
    kind: 'BGPPeer',
    metadata: { name: 'core' },
    spec: { myASN: 64_512, peerASN: 64_513, peerAddress: '192.0.2.1' },
  };
  const secret = { ...router, spec: { ...router.spec, password: 'hidden' } };
  for (const [peer, isForHosts] of [
    [router, false],
    [secret, true],
  ] as const) {
    writeFileSync(file, `${POOL}---\n${JSON.stringify(peer)}\n`);
    const io = testIo();
    assert.equal(await lbctl(['import', 'metallb', '--config-map', file], io), 0, io.stderr());
    const made = io.stdout();
    const text = (load(made) as { data: Record<string, string> }).data['lbd.toml'] ?? '';
    assert.ok(text.startsWith(TOML), made);
    assert.equal(text.includes('[[bgp.peer]]'), !isForHosts);
    assert.equal(/^# {3}password_file = "\/etc\/lbd\/core\.password"$/m.test(made), isForHosts, made);
    const [manifest, host] = [join(directory, 'lbd.yaml'), join(directory, 'lbd.toml')];
    writeFileSync(manifest, made);
    // What is in the comment is the file of a host.
    const own = made.split('\n').flatMap((line) => (/^#( {3}|$)/.test(line) ? [line.slice(4)] : []));
    writeFileSync(host, ['kubernetes.config_map = "kube-system/lbd"', ...own].join('\n'));
    const check = testIo();
    assert.equal(await lbctl(['config', 'check', host, '-f', manifest], check), 0);
    assert.match(check.stdout(), /^ConfigMap kube-system\/lbd \(revision [0-9a-f]{8}\) with \S+: valid\b/);
    assert.match(check.stdout(), /BGP +AS 64512, 1 peer/);
  }
});

test('lbctl import reads several files as one configuration, and warns about an object that both have', async (context) => {
  const directory = temporaryDirectory(context);
  const files = ['all.yaml', 'advertisement.yaml'].map((name) => join(directory, name));
  const io = testIo();
  writeFileSync(files[0] ?? '', POOL);
  writeFileSync(files[1] ?? '', POOL.split('---')[1] ?? '');
  assert.equal(await lbctl(['import', 'metallb', ...files], io), 0);
  assert.equal(io.stdout(), `# ${io.stderr()}${TOML}`);
  assert.match(io.stderr(), /^WARNING: L2Advertisement a: appears more than once in the input/);
});

test('lbctl import reads standard input', () => {
  const main = fileURLToPath(new URL('../../../../src/main.ts', import.meta.url));
  const { status, stdout } = spawnSync(process.execPath, [main, 'lbctl', 'import', 'metallb', '-'], {
    input: POOL,
    encoding: 'utf8',
  });
  assert.deepEqual({ status, stdout }, { status: 0, stdout: TOML });
});

test('lbctl import accepts files in the encodings that editors save', async (context) => {
  const file = join(temporaryDirectory(context), 'pools.yaml');
  const utf16 = Buffer.from(`\ufeff${POOL}`, 'utf16le');
  for (const content of [`\ufeff${POOL}`, POOL.replaceAll('\n', '\r\n'), utf16]) {
    const io = testIo();
    writeFileSync(file, content);
    assert.equal(await lbctl(['import', 'metallb', file], io), 0);
    assert.equal(io.stdout(), TOML);
  }
});

test('lbctl import accepts an object with a garbled annotation, as the API server stores it', async (context) => {
  const file = join(temporaryDirectory(context), 'pools.yaml');
  const io = testIo();
  writeFileSync(file, POOL.replace('name: first', 'name: first, annotations: {note: caf\ufffd}'));
  assert.equal(await lbctl(['import', 'metallb', file], io), 0);
  assert.equal(io.stdout(), TOML);
});

test('lbctl import fails with one line for a file that it cannot read, and prints no TOML', async (context) => {
  const directory = temporaryDirectory(context);
  const file = join(directory, 'pools.yaml');
  const object = '{kind: Node, metadata: {name: a}}';
  const cases: readonly (readonly [string, string | Buffer | undefined, RegExp])[] = [
    [join(directory, 'missing'), undefined, /missing: expected a file of resources, got ENOENT/],
    [directory, undefined, /: expected a file of resources, got EISDIR/],
    [file, Buffer.from(POOL, 'utf16le'), /: expected text in UTF-8, .* got another encoding/],
    [file, 'a: [', /pools\.yaml: line \d+, column \d+: got an unclosed "\[" or "\{"/],
    [file, `# ${'a'.repeat(MAX_INPUT_BYTES)}`, /: expected at most 16 MiB in all files, got more$/],
    [
      file,
      `kind: List\nitems: [${`${object},`.repeat(10_001)}]`,
      /expected at most 10000 objects, got 10001$/,
    ],
  ];
  for (const [path, content, message] of cases) {
    const io = testIo();
    if (content !== undefined) writeFileSync(path, content);
    assert.equal(await lbctl(['import', 'metallb', path], io), 1);
    assert.match(io.stderr().trimEnd(), message);
    assert.match(io.stderr(), /^lbctl: [^\n]*\n$/);
    assert.equal(io.stdout(), '');
  }
});

test('lbctl import knows each project that its help names, and says which resources it needs', async (context) => {
  const file = join(temporaryDirectory(context), 'node.yaml');
  writeFileSync(file, 'kind: Service\nmetadata: {name: web}\n');
  const help = testIo();
  await lbctl(['import', '--help'], help);
  const projects = ['metallb', 'purelb', 'openelb', 'kube-vip', 'cilium'];
  assert.deepEqual(
    [...help.stdout().matchAll(/"([\w-]+)"/g)].map(([, name]) => name),
    projects,
  );
  for (const project of projects) {
    const io = testIo();
    assert.equal(await lbctl(['import', project, file], io), 1);
    const [unread, failure] = io.stderr().split('\n');
    assert.equal(unread, 'Service: 1 object of this kind is not imported');
    assert.match(
      failure ?? '',
      /^lbctl: expected a pool or a BGP peer in resources of \w[\w-]+ \(\w.*\), got none$/,
    );
    assert.equal(io.stdout(), '');
  }
  assert.equal(await lbctl(['import', 'metalb', file], testIo()), 2);
  assert.equal(await lbctl(['import', 'metallb', file, '--context', 'a'], testIo()), 2);
  assert.equal(await lbctl(['import', 'metallb', file, '--config-map', '--helm-values'], testIo()), 2);
});

/** Resources whose name for kubectl is not the plural of their kind. */
const ODD_NAMES: Readonly<Record<string, string>> = {
  'bgp.purelb.io/BGPConfiguration': 'configs.bgp.purelb.io',
  ConfigMap: 'configmap',
  Pod: 'pods',
};

test('docs/import.md names every resource that lbctl import reads', () => {
  const manual = readFileSync(new URL('../../../../docs/import.md', import.meta.url), 'utf8');
  const projects = {
    metallb: METALLB,
    purelb: PURELB,
    openelb: OPENELB,
    'kube-vip': KUBE_VIP,
    cilium: CILIUM,
  };
  for (const [name, { types }] of Object.entries(projects)) {
    const row = manual.split('\n').find((line) => line.startsWith(`| \`${name}\` |`)) ?? '';
    const words = row.split(/[^\w.]+/);
    const missing = types.filter((type) => {
      const [group, kind = ''] = type.split('/');
      const plural = kind.toLowerCase().replace(/y$/, 'ie');
      return !words.includes(ODD_NAMES[type] ?? `${plural}s.${group}`);
    });
    assert.deepEqual(missing, [], name);
  }
});
