import assert from 'node:assert/strict';
import { chmodSync, chownSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { checkKeys } from '../../../../src/cli/check/check-keys.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { GossipConfig } from '../../../../src/config/types.ts';
import { keyText, newKey } from '../../../../src/election/io/crypto/key-ring.ts';
import { temporaryDirectory } from '../../../unit/cli/support/fake-daemon.ts';

const GROUP = 4_711;
const isRoot = process.getuid?.() === 0;

function gossip(text: string): GossipConfig | undefined {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok);
  return parsed.value.config.gossip;
}

function keyFile(context: TestContext, text = `${keyText(newKey())}\n`): string {
  const file = join(temporaryDirectory(context), 'gossip.keys');
  writeFileSync(file, text, { mode: 0o640 });
  return file;
}

/** The output for a key file. The path of the file reads `FILE` there. */
function said(file: string, group?: number): readonly string[] {
  const { remarks } = checkKeys(gossip(`[gossip]\nkey_file = "${file}"\n`), group);
  return remarks.map(({ severity, text }) => `${severity}: ${text.replaceAll(file, 'FILE')}`);
}

test('checkKeys() says nothing without [gossip] or without keys', () => {
  assert.deepEqual(checkKeys(undefined).remarks, []);
  assert.deepEqual(checkKeys(gossip('[gossip]\ninsecure = true\n')).remarks, []);
});

test('checkKeys() names the key that encrypts', (context) => {
  const key = newKey();
  const file = keyFile(context, `${keyText(key)}\n${keyText(newKey())}\n`);
  assert.deepEqual(said(file), [`note: FILE has 2 keys; the active key is ${key.id}.`]);
});

test('checkKeys() finds problems that would keep lbd from starting', (context) => {
  const file = keyFile(context);
  chmodSync(file, 0o644);
  assert.match(
    said(file).join(),
    /^error: FILE: expected a file that only its owner can write .* got mode 0644/,
  );
  assert.match(said(`${file}.none`).join(), /^error: FILE: expected a file with keys, got none \(ENOENT\)/);
  assert.match(said(keyFile(context, 'x\n')).join(), /^error: FILE: line 1: expected a key of 32 bytes/);
});

test('checkKeys() reports only the missing permission when this user may not read the file', (context) => {
  const file = keyFile(context);
  chmodSync(file, 0);
  if (isRoot) process.seteuid?.(65_534);
  try {
    assert.deepEqual(said(file), ['unseen: FILE, which this user cannot read; run as root.']);
  } finally {
    if (isRoot) process.seteuid?.(0);
  }
});

test('checkKeys() finds a copy that root can read and the service cannot', {
  skip: isRoot ? false : 'needs root, to give files away',
}, (context) => {
  const file = keyFile(context);
  const hidden =
    'error: FILE is readable only by root, but lbd.service runs as user lbd: run chgrp lbd FILE and chmod 0640 FILE.';
  assert.deepEqual(said(file, GROUP), [hidden]);
  chownSync(file, 0, GROUP);
  assert.match(said(file, GROUP).join(), /^note: /);
  chmodSync(file, 0o600);
  assert.deepEqual(said(file, GROUP), [hidden]);
  chownSync(file, GROUP, GROUP);
  assert.match(said(file, GROUP).join(), /^note: /);
});
