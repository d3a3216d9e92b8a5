import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';

/** Makes a key of OpenPGP in the new directory `home`, and writes its secret part to `file`. Returns the path of its public part. */
export function makeKey(home: string, name: string, file: string): string {
  mkdirSync(home, { mode: 0o700 });
  const env = { ...process.env, GNUPGHOME: home };
  const gpg = (...args: readonly string[]): unknown =>
    execFileSync('gpg', ['--batch', '--quiet', '--passphrase', '', '--pinentry-mode', 'loopback', ...args], {
      env,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
  const keyring = join(home, 'public.gpg');
  gpg('--quick-generate-key', `${name} <${name}@lbd.invalid>`, 'rsa2048', 'sign', 'never');
  gpg('--armor', '--output', file, '--export-secret-keys');
  gpg('--output', keyring, '--export');
  execFileSync('gpgconf', ['--kill', 'all'], { env, stdio: 'ignore' });
  return keyring;
}
