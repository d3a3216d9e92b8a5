import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { lbd } from '../../../../src/cli/lbd.ts';
import { startApiServer } from '../../../support/apiserver/server.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

const POOL = '[[pool]]\nname = "shop"\naddresses = ["192.0.2.0/25"]\n';
const REVISION = createHash('sha256').update(POOL).digest('hex').slice(0, 8);
const READS = '[kubernetes]\nconfig_map = "lb/all"\n';

/** The TOML starts on line 8. */
function manifest(text: string): string {
  const lines = text.replaceAll(/^(?=.)/gm, '    ');
  return `apiVersion: v1\nkind: ConfigMap\nmetadata:\n  namespace: lb\n  name: all\ndata:\n  lbd.toml: |\n${lines}`;
}

function asObject(text: string): object {
  const metadata = { namespace: 'lb', name: 'all' };
  return { apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { 'lbd.toml': text } };
}

const GOOD = manifest(POOL);
const TYPO = POOL.replace('addresses', 'adresses');
const NAMESPACE = 'apiVersion: v1\nkind: Namespace\nmetadata:\n  name: lb\n';

/** Runs a check in a directory with the files `host` and `given`. The output has their names without the directory. */
async function run(
  context: TestContext,
  given: string | Uint8Array,
  own = READS,
  line = 'config check host -f given',
) {
  const directory = temporaryDirectory(context);
  writeFileSync(join(directory, 'host'), `${own}[state]\ndirectory = "${directory}"\n`);
  writeFileSync(join(directory, 'given'), given);
  const args = line
    .split(' ')
    .map((word) => (['host', 'given'].includes(word) ? join(directory, word) : word));
  const io = testIo();
  const status = await (args[0] === 'config' ? lbctl : lbd)(args, io);
  const [out = '', err = ''] = [io.stdout(), io.stderr()].map((text) => text.replaceAll(`${directory}/`, ''));
  return { status, out, err };
}

const ACCEPTED: Readonly<Record<string, string | Uint8Array>> = {
  'only the TOML': POOL,
  'a manifest': GOOD,
  'a manifest after other objects': `${NAMESPACE}---\n${GOOD.replace('all', 'x').replace('lbd.toml', 'x')}---\n${GOOD}`,
  JSON: JSON.stringify(asObject(POOL)),
  'a List': JSON.stringify({ kind: 'List', items: [asObject(POOL)] }, null, 2),
  'a string that kubectl wrapped': manifest('').replace('|', JSON.stringify(POOL).replace(' = ', '\n    = ')),
  'a folded block with an empty line for each line break': manifest(POOL.replaceAll('\n', '\n\n')).replace(
    '|',
    '>',
  ),
  'a BOM and CRLF': `\ufeff${GOOD.replaceAll('\n', '\r\n')}`,
  'UTF-16, as PowerShell redirects': Buffer.from(`\ufeff${GOOD}`, 'utf16le'),
};

for (const [what, given] of Object.entries(ACCEPTED)) {
  test(`config check -f accepts ${what}, and prints its revision`, async (context) => {
    const { status, out, err } = await run(context, given);
    assert.deepEqual([status, err], [0, '']);
    assert.match(out, new RegExp(`^ConfigMap lb/all \\(revision ${REVISION}\\) with host: valid \\(`));
    assert.match(out, /pool shop +.*128/);
  });
}

const WARNED: Readonly<Record<string, readonly [given: string, warning: RegExp, own?: string]>> = {
  'a binary entry': [
    `${GOOD}binaryData:\n  more: eA==\n`,
    /^given:12: warning: the entry "binaryData\.more" has no/,
  ],
  'no namespace': [
    GOOD.replace('  namespace: lb\n', ''),
    /^given:3: warning: metadata\.namespace: expected "lb", got none: .*usually "default"/,
  ],
  "a second ConfigMap with lbd's entry": [
    `${GOOD}---\n${GOOD.replace('all', 'staging')}`,
    /^given:12: warning: lb\/staging is not checked/,
  ],
  'a host that reads no ConfigMap': [
    GOOD.replace('namespace: lb', 'namespace: kube-system').replace('name: all', 'name: lbd'),
    /^host: warning: .*set config_map = "kube-system\/lbd" in \[kubernetes\]/,
    '',
  ],
};

for (const [what, [given, warning, own]] of Object.entries(WARNED)) {
  test(`config check -f warns of ${what}`, async (context) => {
    const { status, out, err } = await run(context, given, own);
    assert.match(err, warning);
    assert.match(out, /: valid, 1 warning /);
    assert.equal(status, 0);
  });
}

const REFUSED: Readonly<Record<string, readonly [given: string, error: RegExp]>> = {
  'another name': [
    GOOD.replace('all', 'lbd'),
    /^given:5: metadata\.name: expected "all", got "lbd": .* reads lb\/all/,
  ],
  'another namespace': [GOOD.replace(': lb', ': x'), /^given:4: metadata\.namespace: expected "lb", got "x"/],
  'no name': [GOOD.replace('  name: all\n', ''), /^given:3: metadata\.name: expected "all", got none/],
  'another apiVersion': [
    GOOD.replace('v1', 'apps/v1'),
    /^given:1: apiVersion: expected "v1", got "apps\/v1"/,
  ],
  'a misspelt kind': [
    `${NAMESPACE}---\n${GOOD.replace('Map', 'map')}`,
    /^given:7: kind: expected "ConfigMap", got/,
  ],
  'a Kustomization': ['kind: Kustomization\n', /^given:1: kind: .*"kubectl kustomize"/],
  'the same ConfigMap twice': [`${GOOD}---\n${GOOD}`, /^given:12: expected one ConfigMap lb\/all/],
  'a misnamed entry': [
    GOOD.replace('lbd.toml', 'config.toml'),
    /^given:7: .*"lbd\.toml".*, got "config\.toml"; rename/,
  ],
  'stringData beside data': [`${GOOD}stringData:\n  bgp.toml: x\n`, /^given:11: .*did you mean "data"\?/m],
  'a second entry': [`${GOOD}  bgp.toml: |\n    [bgp]\n`, /^given:11: the entry "bgp\.toml" has no effect/],
  'an entry outside of data': [`${GOOD}bgp.toml: x\n`, /^given:11: a ConfigMap has no field "bgp\.toml"/],
  'a comment that swallows the folded lines after it': [
    manifest('[[pool]]\n\naddresses = ["192.0.2.0/25"]\n\n# spare\nauto_assign = false\n').replace('|', '>'),
    /^given:7: lbd\.toml: YAML joins the lines/,
  ],
  'a folded block': [
    GOOD.replace('|', '>'),
    /^given:7: lbd\.toml: YAML joins the lines .*write "lbd\.toml: \|"/,
  ],
  'an entry without |': [GOOD.replace(' |', ''), /^given: line \d+.*write "lbd\.toml: \|"/],
  'an entry that is a mapping': [
    manifest('pool: x').replace(' |', ''),
    /^given:7: lbd\.toml: expected TOML as a string/,
  ],
  'a typo, on its line of the manifest': [manifest(TYPO), /^given:10: pool\[0\]\.adresses: .*did you mean/],
  'a typo after empty documents and lines': [
    `---\n# a\n---\n~\n---\n${manifest(`\n${TYPO}`)}`,
    /^given:16: pool/,
  ],
  'a typo in only the TOML': [TYPO, /^given:3: pool\[0\]\.adresses/],
  'a typo in a JSON string': [
    JSON.stringify(asObject(TYPO), null, 2),
    /^given:9: lbd\.toml:3: pool\[0\]\.adresses/,
  ],
  'bad syntax, in its column of the manifest': [manifest('[[pool]] x\n'), /^given:8:14: /],
  'a conflict, with both lines': [manifest(`${POOL}${POOL.replace('.2.', '.3.')}`), /^given:12: .* given:9 /],
  "a host's file": [
    `${POOL}[gossip]\n`,
    /^given:4: .*host's configuration file .*\[gossip\].*run "lbctl config check given"/,
  ],
};

for (const [what, [given, error]] of Object.entries(REFUSED)) {
  test(`config check -f refuses ${what}`, async (context) => {
    const { status, out, err } = await run(context, given);
    assert.match(err, error);
    assert.match(err, /\ngiven: refused: 1 error[^\n]*\n$/);
    assert.deepEqual([status, out], [1, '']);
  });
}

test('config check -f warns of a name other than the default when the host names none', async (context) => {
  const { status, err } = await run(context, GOOD, '');
  assert.match(err, /^given:\d: warning: metadata\.name: expected "lbd", got "all": .*--config-map/m);
  assert.equal(status, 0);
});

test('lbd check -f refuses the same, and names its own command', async (context) => {
  const check = (given: string) => run(context, given, READS, 'check --offline host -f given');
  assert.match((await check(manifest(TYPO))).err, /^given:10: pool\[0\]\.adresses/);
  assert.match((await check('[gossip]\n')).err, /run "lbctl check given"/);
});

test("config check -f recognises the host's own file, even if a ConfigMap could have its tables", async (context) => {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  writeFileSync(file, POOL);
  const io = testIo();
  assert.equal(await lbctl(['config', 'check', file, '-f', file], io), 1);
  assert.ok(io.stderr().includes(`run "lbctl config check ${file}"`), io.stderr());
});

test('config check points to -f when it gets a manifest without it', async (context) => {
  for (const given of [GOOD, JSON.stringify(asObject(POOL))]) {
    const { status, err } = await run(context, given, READS, 'config check given');
    assert.match(err, /^given: expected TOML, got a Kubernetes manifest; .*"lbctl config check -f given"\n/);
    assert.equal(status, 1);
  }
});

test("config check -f cites both locations of a conflict with this host's files", async (context) => {
  const { status, err } = await run(context, GOOD, `${READS}${POOL.replace('.2.', '.3.')}`);
  assert.match(err, /^host:4: .* given:9 /);
  assert.equal(status, 1);
});

test('the digest changes with the ConfigMap, and not with the form of its manifest', async (context) => {
  const directory = temporaryDirectory(context);
  const [host, given] = [join(directory, 'lbd.toml'), join(directory, 'given')];
  writeFileSync(host, READS);
  const digests = [];
  for (const text of [POOL, GOOD, manifest(POOL.replace('/25', '/26'))]) {
    writeFileSync(given, text);
    const io = testIo();
    await lbctl(['config', 'check', host, '-f', given], io);
    digests.push(/\(digest ([0-9a-f]{12})\)/.exec(io.stdout())?.[1] ?? assert.fail(io.stderr()));
  }
  assert.equal(digests[1], digests[0]);
  assert.notEqual(digests[2], digests[0]);
});

test('without -f, both checks say when this host has no saved ConfigMap', async (context) => {
  const config = await run(context, '', READS, 'config check host');
  assert.equal(config.status, 0);
  assert.match(config.err, /^ConfigMap lb\/all: not checked: this host has no saved copy/);
  const { err } = await run(context, '', READS, 'check --offline host');
  assert.match(err, /^ConfigMap lb\/all: warning: checked without it: --offline skips the API server\n/);
});

test("check refuses the cluster's ConfigMap if its settings are in another entry", async (context) => {
  const api = await startApiServer();
  context.after(() => api.close());
  const metadata = { namespace: 'kube-system', name: 'lbd' };
  api.load([{ apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { 'config.toml': POOL } }]);
  const kubeconfig = join(temporaryDirectory(context), 'kubeconfig');
  writeFileSync(kubeconfig, api.kubeconfigFor('admin'), { mode: 0o600 });
  const own = `[kubernetes]\nconfig_map = "kube-system/lbd"\nkubeconfig = "${kubeconfig}"\n`;
  const { status, out, err } = await run(context, '', own, 'check host');
  assert.deepEqual([status, out], [1, '']);
  assert.match(err, /ConfigMap kube-system\/lbd: .*got "config\.toml"; rename it/);
});
