import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { appendFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fingerprintOf, signRpms, withKey } from '../../../scripts/packages/signing.ts';
import { skipWithout } from '../../artifacts/support/built.ts';
import { MANUAL_VERSION, manualCommands } from '../../artifacts/support/manual.ts';
import { makeKey } from '../../artifacts/support/signing-key.ts';
import { temporaryDirectory } from '../../unit/cli/support/fake-daemon.ts';

const skip = skipWithout('gpg', 'gpgconf');

test('fingerprintOf() returns what the command of docs/packages.md prints for the primary key', {
  skip,
}, (context) => {
  const directory = temporaryDirectory(context);
  const [home, secret, published] = [
    join(directory, 'gpg'),
    join(directory, 'secret.asc'),
    join(directory, 'lbd.gpg'),
  ];
  makeKey(home, 'publisher', secret);
  const fingerprint = withKey(secret, (gpg) => {
    gpg(['--quick-add-key', fingerprintOf(gpg), 'ed25519', 'sign', 'never']);
    gpg(['--export', '--output', published]);
    return fingerprintOf(gpg);
  });
  const command = manualCommands('Verify the signing key', '', MANUAL_VERSION).replace(
    '/usr/share/keyrings',
    directory,
  );
  const shown = execFileSync('sh', ['-c', command], {
    env: { ...process.env, GNUPGHOME: home },
    encoding: 'utf8',
    stdio: 'pipe',
  });
  assert.equal(/^pub .*\n +([0-9A-F]{40})$/m.exec(shown)?.[1], fingerprint);
});

test('fingerprintOf() refuses a file with two keys', { skip }, (context) => {
  const directory = temporaryDirectory(context);
  const [first, second] = [join(directory, 'first.asc'), join(directory, 'second.asc')];
  makeKey(join(directory, 'a'), 'first', first);
  makeKey(join(directory, 'b'), 'second', second);
  appendFileSync(first, readFileSync(second));
  assert.throws(() => withKey(first, fingerprintOf), /expected one signing key in the key file, got 2/);
});

test('signRpms() refuses a key that would sign with another algorithm than RSA', { skip }, (context) => {
  const directory = temporaryDirectory(context);
  const secret = join(directory, 'secret.asc');
  makeKey(join(directory, 'gpg'), 'publisher', secret);
  withKey(secret, (gpg) => {
    gpg(['--quick-add-key', fingerprintOf(gpg), 'ed25519', 'sign', 'never']);
    gpg(['--armor', '--export-secret-keys', '--output', secret]);
  });
  assert.throws(() => signRpms([], secret, 1), /expected an RSA signing key/);
});
