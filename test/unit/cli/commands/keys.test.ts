import assert from 'node:assert/strict';
import { chmodSync, mkdtempSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { keyText, loadKeys, newKey } from '../../../../src/election/io/crypto/key-ring.ts';
import { testIo } from '../support/test-io.ts';

const directory = mkdtempSync(join(tmpdir(), 'lbd-cli-keys-'));
after(() => rmSync(directory, { recursive: true }));

let files = 0;

function newFile(): string {
  return join(directory, `keys-${files++}`);
}

type Ran = { readonly status: number; readonly out: string; readonly err: string };

async function run(...args: readonly string[]): Promise<Ran> {
  const io = testIo();
  const status = await lbctl(args, io);
  return { status, out: io.stdout(), err: io.stderr() };
}

async function done(...args: readonly string[]): Promise<string> {
  const ran = await run(...args);
  assert.equal(ran.status, 0, ran.err);
  return ran.out;
}

async function refused(...args: readonly string[]): Promise<string> {
  const ran = await run(...args);
  assert.equal(ran.status, 1, ran.out);
  return ran.err;
}

function idsOf(file: string): readonly string[] {
  return loadKeys(file).map(({ id }) => id);
}

test('lbctl keygen prints a new key each time', async () => {
  const [one, two] = [await done('keygen'), await done('keygen')];
  assert.match(one, /^[A-Za-z0-9+/]{43}=\n$/);
  assert.notEqual(one, two);
});

test('lbctl keygen --out writes a private file that lbd accepts, and overwrites no file', async () => {
  const file = newFile();
  const said = await done('keygen', '--out', file);
  const [id] = idsOf(file);
  assert.ok(said.startsWith(`${file}: key ${id} written (mode 06`), said);
  assert.match(said, /copy the file to every host and run "lbctl reload" there/);
  assert.equal(statSync(file).mode & 0o007, 0);
  const before = readFileSync(file, 'utf8');
  assert.match(await refused('keygen', '--out', file), /the file already exists; "lbctl keys add/);
  assert.equal(readFileSync(file, 'utf8'), before);
});

test('lbctl keys adds, uses and removes a key, and names the next step each time', async () => {
  const file = newFile();
  await done('keygen', '-o', file);
  const [old = ''] = idsOf(file);
  const added = await done('keys', 'add', file);
  const fresh = idsOf(file)[1] ?? '';
  assert.ok(
    added.startsWith(`${file}: key ${fresh} added for decryption; copy the file to every host`),
    added,
  );
  assert.ok(added.endsWith(`, then "lbctl keys use ${fresh}"\n`), added);
  assert.deepEqual(idsOf(file), [old, fresh]);

  const used = await done('keys', 'use', fresh, file);
  assert.ok(used.endsWith(`, then "lbctl keys remove ${old}"\n`), used);
  assert.deepEqual(idsOf(file), [fresh, old]);

  await done('keys', 'remove', old, file);
  assert.deepEqual(idsOf(file), [fresh]);
});

test('lbctl keys edits the target of a symbolic link', async () => {
  const [file, link] = [newFile(), newFile()];
  await done('keygen', '-o', file);
  symlinkSync(file, link);
  await done('keys', 'add', link);
  assert.equal(idsOf(file).length, 2);
  assert.deepEqual(idsOf(link), idsOf(file));
});

test('lbctl keys list shows ids and never keys', async () => {
  const file = newFile();
  await done('keygen', '-o', file);
  await done('keys', 'add', file);
  const [one = '', two = ''] = idsOf(file);
  const table = `KEY       USE\n${one}  encrypts and decrypts\n${two}  decrypts\n`;
  assert.equal(await done('keys', 'list', file), table);
  assert.deepEqual(JSON.parse(await done('keys', 'list', '--json', file)), [
    { id: one, seals: true },
    { id: two, seals: false },
  ]);
});

test('lbctl keys does not print a key that is given instead of a file', async () => {
  const key = keyText(newKey());
  for (const args of [
    ['list', key],
    ['add', key],
    ['add', '--from', key, key],
    ['use', 'id', key],
  ]) {
    const said = await refused('keys', ...args);
    assert.match(said, /^lbctl: expected the path of a file, got a key; /);
    assert.ok(!said.includes(key));
  }
});

test('lbctl keys add --from accepts a key made elsewhere, once', async () => {
  const [file, other] = [newFile(), newFile()];
  await done('keygen', '-o', file);
  await done('keygen', '-o', other);
  await done('keys', 'add', file, '--from', other);
  assert.deepEqual(idsOf(file).slice(1), idsOf(other));
  assert.match(await refused('keys', 'add', file, '--from', other), /key \w{8} is already in the file/);
  assert.match(
    await refused('keys', 'add', file, '--from', '/dev/null'),
    /\/dev\/null: expected at least one key/,
  );
  assert.match(
    await refused('keys', 'add', file, '--from', newFile()),
    /expected a file of keys, got ENOENT/,
  );
});

test('lbctl keys keeps comments and the file mode, and accepts a file without a last newline', async () => {
  const file = newFile();
  const [one, two] = [(await done('keygen')).trim(), (await done('keygen')).trim()];
  writeFileSync(file, `# cluster one\n${one} # 2026\n${two}`);
  chmodSync(file, 0o640);
  const [first = '', second = ''] = idsOf(file);
  await done('keys', 'use', second, file);
  assert.equal(readFileSync(file, 'utf8'), `# cluster one\n${two}\n${one} # 2026`);
  await done('keys', 'add', file);
  assert.deepEqual(idsOf(file).slice(0, 2), [second, first]);
  assert.equal(statSync(file).mode & 0o777, 0o640);
});

test('lbctl keys accepts a file saved on Windows, and writes it in the usual format', async () => {
  const file = newFile();
  await done('keygen', '-o', file);
  const windows = `\ufeff# ours\r\n${readFileSync(file, 'utf8').trim()}\r\n`;
  writeFileSync(file, Buffer.from(windows, 'utf16le'));
  const [before] = idsOf(file);
  await done('keys', 'add', file);
  assert.equal(idsOf(file)[0], before);
  assert.equal(idsOf(file).length, 2);
  assert.match(readFileSync(file, 'utf8'), /^# ours\n[^\r]*\n$/);
});

test('lbctl keys add --from accepts a file with comments in Latin-1', async () => {
  const [file, other] = [newFile(), newFile()];
  await done('keygen', '-o', file);
  writeFileSync(other, Buffer.from(`# Schl\xfcssel\n${await done('keygen')}`, 'latin1'), { mode: 0o600 });
  await done('keys', 'add', file, '--from', other);
  assert.deepEqual(idsOf(file).slice(1), idsOf(other));
});

test('lbctl keys refuses to remove the key in use, to use an unknown key and to add a ninth key', async () => {
  const file = newFile();
  await done('keygen', '-o', file);
  const [only = ''] = idsOf(file);
  assert.match(await refused('keys', 'remove', only, file), /which is used for encryption/);
  assert.match(
    await refused('keys', 'use', '00000000', file),
    new RegExp(`expected the id of a key \\(${only}\\)`),
  );
  for (let count = 0; count < 7; count++) await done('keys', 'add', file);
  assert.match(await refused('keys', 'add', file), /expected at most 8 keys, got 9; nothing was changed/);
  assert.equal(idsOf(file).length, 8);
});

test('lbctl keys refuses a file that other users can read', async () => {
  const file = newFile();
  await done('keygen', '-o', file);
  chmodSync(file, 0o644);
  for (const args of [['list'], ['add']]) {
    assert.match(await refused('keys', ...args, file), /got mode 0644; fix it with "chmod 0640/);
  }
});
