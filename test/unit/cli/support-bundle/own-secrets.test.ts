import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { findOwnSecrets } from '../../../../src/cli/support-bundle/own-secrets.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';

test('findOwnSecrets() finds secrets through an invalid configuration, and at the default paths', (context) => {
  const directory = temporaryDirectory(context);
  const token = randomBytes(32).toString('hex');
  const files = {
    'lbd.toml': `[[ipam]\n"token_file" = '${directory}/token' # broken\nkubeconfig = "${directory}/config"\n`,
    token,
    config: 'users:\n- user: {token: a-token-in-yaml-without-its-end\n',
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);
  const { secrets, unreadable } = findOwnSecrets([join(directory, 'lbd.toml')], []);
  const texts = secrets.map((secret) => Buffer.from(secret).toString());
  assert.ok(texts.includes(token), 'a token of 64 digits');
  assert.ok(texts.includes('a-token-in-yaml-without-its-end'), 'a word of a broken kubeconfig');
  assert.deepEqual(unreadable, []);
});

test('findOwnSecrets() says which file it could not read', (context) => {
  const directory = temporaryDirectory(context);
  writeFileSync(join(directory, 'lbd.toml'), `key_file = "${directory}/gone"\n`);
  const { unreadable } = findOwnSecrets([join(directory, 'lbd.toml')], []);
  assert.deepEqual(unreadable, [`${directory}/gone (ENOENT)`]);
});

test('findOwnSecrets() recognises a secret that is written in place of a file name', (context) => {
  const directory = temporaryDirectory(context);
  const key = `/${'A'.repeat(42)}=`;
  const files = {
    'lbd.toml': `key_file = "${key}"\npassword_file = "hunter2"\nkubeconfig = "${directory}/config"\n`,
    config: 'users: [{name: a, user: {tokenFile: a-token-in-itself, client-key: client.key}}]',
    'client.key': 'in-a-file-beside-it',
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);
  const { secrets, unreadable } = findOwnSecrets([join(directory, 'lbd.toml')], []);
  const texts = secrets.map((secret) => Buffer.from(secret).toString());
  for (const secret of [key, 'hunter2', 'a-token-in-itself', 'in-a-file-beside-it'])
    assert.ok(texts.includes(secret), secret);
  assert.deepEqual(unreadable, []);
});
