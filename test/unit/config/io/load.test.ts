import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import {
  dropInDirectory,
  loadConfig,
  MAX_CONFIG_BYTES,
  withConfigMap,
} from '../../../../src/config/io/load.ts';
import { formatProblem } from '../../../../src/config/problem.ts';

const directory = mkdtempSync(join(tmpdir(), 'lbd-config-'));
after(() => rmSync(directory, { recursive: true }));

function write(name: string, content: string | Uint8Array): string {
  const file = join(directory, name);
  writeFileSync(file, content);
  return file;
}

function refusal(file: string): readonly string[] {
  const loaded = loadConfig(file);
  assert.ok(!loaded.ok);
  return loaded.error.map(formatProblem);
}

const POOL = '[[pool]]\nname = "a"\naddresses = ["192.0.2.0/24"]\n[host]\nname = "edge"\n';

test('loadConfig() returns the configuration and the start of the SHA-256 of its file', () => {
  const loaded = loadConfig(write('good.toml', POOL));
  assert.ok(loaded.ok);
  assert.equal(loaded.value.config.host.name, 'edge');
  assert.match(loaded.value.digest, /^[0-9a-f]{12}$/);
  const empty = loadConfig(write('empty.toml', ''));
  assert.ok(empty.ok);
  assert.equal(empty.value.digest, 'e3b0c44298fc');
});

test('loadConfig() says what to do when there is no file', () => {
  const file = join(directory, 'none.toml');
  assert.deepEqual(refusal(file), [
    `${file}: expected a configuration file, got none (ENOENT); start from /usr/share/lbd/lbd.toml or specify another file`,
  ]);
});

test('loadConfig() refuses a path that is not a regular file, and does not block on a pipe', () => {
  assert.deepEqual(refusal(directory), [`${directory}: expected a file, got a directory`]);
  const pipe = join(directory, 'pipe');
  execFileSync('mkfifo', [pipe]);
  assert.deepEqual(refusal(pipe), [`${pipe}: expected a file, got something else`]);
});

test('loadConfig() refuses a file over 1 MiB without reading it', () => {
  const file = write('large.toml', `# ${'x'.repeat(1 << 20)}`);
  assert.deepEqual(refusal(file), [
    `${file}: expected a configuration of at most 1048576 bytes, got ${(1 << 20) + 2}`,
  ]);
});

test('loadConfig() accepts a file saved by Windows editors', () => {
  const windows = `\ufeff${POOL.replaceAll('\n', '\r\n')}`;
  const swapped = Buffer.from(windows, 'utf16le').swap16();
  for (const content of [windows, Buffer.from(windows, 'utf16le'), swapped]) {
    const loaded = loadConfig(write('windows.toml', content));
    assert.ok(loaded.ok);
    assert.equal(loaded.value.config.host.name, 'edge');
  }
  const wrong = Buffer.from(`${windows}\r\n[log]\r\nlevel = 1\r\n`, 'utf16le');
  assert.match(refusal(write('windows.toml', wrong)).join(), /:8: log\.level: /);
});

test('loadConfig() names the encoding as the cause for Latin-1, UTF-32, and UTF-16 without a byte order mark', () => {
  const utf32 = Buffer.from(Uint32Array.from(`\ufeff${POOL}`, (char) => char.charCodeAt(0)).buffer);
  for (const content of [
    Buffer.from(`${POOL}[state]\ndirectory = "/srv/caf\xe9"\n`, 'latin1'),
    Buffer.from(`# pools\n${POOL}`, 'utf16le'),
    Buffer.from(POOL, 'utf16le').swap16(),
    utf32,
  ]) {
    const file = write('encoded.toml', content);
    assert.deepEqual(refusal(file), [
      `${file}: expected text in UTF-8, or in UTF-16 with a byte order mark, got another encoding; save it as UTF-8`,
    ]);
  }
});

test('loadConfig() accepts comments in Latin-1', () => {
  assert.ok(loadConfig(write('latin1.toml', Buffer.from(`# caf\xe9\n${POOL}`, 'latin1'))).ok);
});

test('loadConfig() says what to do when this user may not read the file', () => {
  const file = write('secret.toml', POOL);
  chmodSync(directory, 0o755);
  chmodSync(file, 0);
  assert.deepEqual(
    asNobody(() => refusal(file)),
    [`${file}: expected a file that this user may read, got EACCES; run as root or correct its permissions`],
  );
});

/** Root can read every file, so a test that runs as root briefly switches to an unprivileged user. */
function asNobody<Value>(action: () => Value): Value {
  if (process.geteuid?.() !== 0) return action();
  process.seteuid?.(65_534);
  try {
    return action();
  } finally {
    process.seteuid?.(0);
  }
}

test('loadConfig() names the file in every problem of its content', () => {
  const file = write('bad.toml', '[hots]\n');
  assert.deepEqual(refusal(file), [
    `${file}:1: hots: expected a known key, got "hots"; did you mean [host]?`,
  ]);
});

test('dropInDirectory() is named after the file', () => {
  assert.equal(dropInDirectory('/etc/lbd.toml'), '/etc/lbd.d');
  assert.equal(dropInDirectory('./edge.conf'), './edge.conf.d');
});

test('loadConfig() merges drop-ins in the order of their names, and its digest covers them', () => {
  const file = write('main.toml', POOL);
  const alone = loadConfig(file);
  mkdirSync(join(directory, 'main.d'));
  const none = loadConfig(file);
  write('main.d/20-b.toml', '[log]\nlevel = "warn"\n');
  const one = loadConfig(file);
  write('main.d/100-a.toml', '[log]\nlevel = "debug"\n[local]\ninterfaces = ["eth9"]\n');
  write('main.d/30-c.toml~', 'no TOML\n');
  write('main.d/.hidden.toml', 'no TOML\n');
  const two = loadConfig(file);
  assert.ok(alone.ok && none.ok && one.ok && two.ok);
  assert.equal(two.value.config.log.level, 'warn');
  assert.deepEqual(two.value.config.local.interfaces, ['eth9']);
  assert.equal(two.value.config.host.name, 'edge');
  assert.deepEqual(two.value.files, [
    file,
    `${directory}/main.d/100-a.toml`,
    `${directory}/main.d/20-b.toml`,
  ]);
  assert.equal(none.value.digest, alone.value.digest);
  assert.equal(new Set([alone, one, two].map((loaded) => loaded.value.digest)).size, 3);
  // The digest includes the file names, because they decide the order.
  rmSync(join(directory, 'main.d/20-b.toml'));
  write('main.d/10-b.toml', '[log]\nlevel = "warn"\n');
  const renamed = loadConfig(file);
  assert.ok(renamed.ok);
  assert.notEqual(renamed.value.digest, two.value.digest);
});

test('loadConfig() refuses the whole configuration when a drop-in is wrong, and names the drop-in', () => {
  const file = write('parts.toml', POOL);
  mkdirSync(join(directory, 'parts.d'));
  const bad = write('parts.d/50.toml', '[log]\nlevel = 1\n');
  assert.match(refusal(file).join('\n'), new RegExp(`^${bad}:2: log.level: expected .*, got 1$`));
  mkdirSync(join(directory, 'parts.d/60.toml'));
  assert.deepEqual(refusal(file), [`${directory}/parts.d/60.toml: expected a file, got a directory`]);
});

test('loadConfig() reports files that look like drop-ins but are not read', () => {
  const file = write('unread.toml', POOL);
  for (const name of ['unread.d', 'unread.d/rack', 'unread.toml.d']) mkdirSync(join(directory, name));
  for (const name of ['10-site.conf', '20-SITE.TOML', '25-site.toml.txt', 'rack/30.toml', 'site'])
    write(`unread.d/${name}`, '[log]\nlevel = "warn"\n');
  for (const name of ['30.toml.dpkg-old', '40.toml~', '.50.toml.swp', '60.toml.disabled', 'README.md']) {
    write(`unread.d/${name}`, 'no TOML\n');
  }
  const warnings = () => {
    const loaded = loadConfig(file);
    assert.ok(loaded.ok);
    assert.equal(loaded.value.config.log.level, 'info');
    return loaded.value.warnings.map((problem) => formatProblem(problem).replaceAll(`${directory}/`, ''));
  };
  const unread = (name: string, meant: string) =>
    `unread.d/${name}: expected a file named *.toml, got "${name}", which is not read; did you mean "${meant}"?`;
  const expected = [
    unread('10-site.conf', '10-site.toml'),
    unread('20-SITE.TOML', '20-SITE.toml'),
    unread('25-site.toml.txt', '25-site.toml'),
    'unread.d/rack: expected a file named *.toml, got a directory, which is not read',
    unread('site', 'site.toml'),
  ];
  assert.deepEqual(warnings(), expected);
  write('unread.toml.d/10.toml', '[log]\nlevel = "warn"\n');
  assert.deepEqual(warnings(), [
    ...expected,
    'unread.toml.d: expected drop-ins in unread.d, got files here, which are not read',
  ]);
});

test('a skipped file with settings suspends all pools, unless it is probably a backup, a note or a credential', () => {
  const settings = ['gold.conf', 'backup.yaml', 'pools', 'pools.toml.txt', 'pools.tmol'];
  const copies = ['.backup', '-2026-05', '.bak2', '.pacnew', '.j2', '.prev'].map((end) => `pools.toml${end}`);
  const others = [...copies, 'notes.md', 'notes.txt', 'ca.pem', 'netbox.token', 'key'];
  for (const [index, name] of [...settings, ...others].entries()) {
    const keyFile = join(directory, `skipped${index}.d`, 'key');
    const file = write(`skipped${index}.toml`, `${POOL}[gossip]\nkey_file = "${keyFile}"\n`);
    mkdirSync(join(directory, `skipped${index}.d`));
    write(`skipped${index}.d/${name}`, name === 'key' ? 'c2VjcmV0IGtleQ=' : POOL);
    const loaded = loadConfig(file);
    assert.ok(loaded.ok);
    const found = [
      loaded.value.warnings.map(({ severity }) => severity),
      loaded.value.config.suspendedPools?.length,
    ];
    assert.deepEqual(found, settings.includes(name) ? [['error'], 1] : [['warning'], undefined], name);
  }
});

test('a skipped file is an error only if it contains settings, wherever it is', () => {
  const harmless = [
    ['keep', ''],
    ['NOTES', 'Ask the network team before you add a pool.\npool: see the wiki\n'],
    ['metallb-export.yaml', 'apiVersion: v1\nkind: List\nitems:\n- spec:\n    addresses: [192.0.2.0/24]\n'],
    ['site.conf', '# [log]\n# level = "debug"\n'],
    ['networkd.conf', '[Network]\nKeepConfiguration=yes\n'],
  ] as const;
  const settings = [
    ['site.conf', '[[pool]]\naddresses = [192.0.2.0/24\n'],
    ['site.conf', 'exclude = ["192.0.2.1"]\n'],
    ['site.conf', 'log.level="debug"\n'],
    ['site.conf', Buffer.from('\ufeff[ bgp.peer ]\r\n', 'utf16le')],
    ['site.yaml', 'pool:\n- addresses: [192.0.2.0/24]\n'],
    ['manifest.yaml', 'data:\n  lbd.toml: |\n    [[pool]]\n'],
  ] as const;
  const severityWith = (stem: string, place: string, name: string, content: string | Uint8Array) => {
    mkdirSync(join(directory, `${stem}${place}`), { recursive: true });
    write(`${stem}${place}/${name}`, content);
    const loaded = loadConfig(write(`${stem}.toml`, POOL));
    assert.ok(loaded.ok);
    return loaded.value.warnings.map(({ severity }) => severity).join();
  };
  for (const [index, [name, content]] of [...harmless, ...settings].entries()) {
    const expected = index < harmless.length ? 'warning' : 'error';
    assert.equal(severityWith(`misnamed${index}`, '.d', name, content), expected, `${index} ${name}`);
    assert.equal(severityWith(`misplaced${index}`, '.toml.d', name, content), expected, `${index} ${name}`);
  }
  assert.equal(severityWith('nested', '.d/rack', 'a.toml', ''), 'warning');
  assert.equal(severityWith('nested', '.d/rack', 'a.toml', POOL), 'error');
});

test('withConfigMap() has the size limit of a file, in bytes', () => {
  const withBytes = (size: number) => {
    const text = `${POOL.replace(/\[host.*/s, '')}# é`.padEnd(size - 1, 'x');
    return withConfigMap({ digest: '', files: [], texts: [] }, { name: 'kube-system/lbd', text });
  };
  assert.ok(withBytes(MAX_CONFIG_BYTES).ok);
  const above = withBytes(MAX_CONFIG_BYTES + 1);
  assert.deepEqual(above.ok || above.error.map(formatProblem), [
    'ConfigMap kube-system/lbd: expected a configuration of at most 1048576 bytes, got 1048577',
  ]);
});

test('loadConfig() refuses a drop-in path that is not a directory', () => {
  const file = write('odd.toml', POOL);
  write('odd.d', '');
  assert.deepEqual(refusal(file), [`${directory}/odd.d: expected a directory of drop-ins, got a file`]);
});
