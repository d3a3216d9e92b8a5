import { execFileSync } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const OWN_KEY = join(import.meta.dirname, '../../.cache/signing-key.asc');
const KEY_NAME = 'lbd, a key for trying things out <nobody@lbd.invalid>';
/** The number of RSA among OpenPGP's algorithms (RFC 9580 9.1). */
const RSA = '1';

/** Runs gpg with these arguments, and returns its standard output. */
type Gpg = (args: readonly string[]) => string;

/**
 * Runs `use` with a gpg that has one secret key, in a temporary home directory. Removes that directory and ends the gpg
 * agent afterwards. `key` is a file with an armoured secret key without a passphrase; without it, a key is made and kept in .cache.
 */
export function withKey<Result>(key: string | undefined, use: (gpg: Gpg, home: string) => Result): Result {
  // The agent's socket is in this directory, and the path of a socket must be short.
  const home = mkdtempSync(join(tmpdir(), 'lbd-gpg-'));
  chmodSync(home, 0o700);
  const env = { ...process.env, GNUPGHOME: home };
  const gpg: Gpg = (args) => {
    const all = [
      '--batch',
      '--yes',
      '--quiet',
      '--no-tty',
      '--pinentry-mode',
      'loopback',
      '--passphrase',
      '',
    ];
    return execFileSync('gpg', [...all, ...args], {
      env,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'pipe'],
    });
  };
  try {
    if (key === undefined && !existsSync(OWN_KEY)) makeOwnKey(gpg);
    else gpg(['--import', key ?? OWN_KEY]);
    return use(gpg, home);
  } finally {
    execFileSync('gpgconf', ['--kill', 'all'], { env, stdio: 'ignore' });
    rmSync(home, { recursive: true, force: true });
  }
}

/**
 * The fingerprint of the primary key, as `gpg --show-keys` prints it. Throws unless gpg has exactly one key: hosts trust every key in
 * the published file, but users compare one fingerprint.
 */
export function fingerprintOf(gpg: Gpg): string {
  const keys = [...gpg(['--list-keys', '--with-colons']).matchAll(/^pub:.*\nfpr:+([0-9A-F]+):/gm)];
  const fingerprint = keys[0]?.[1];
  if (fingerprint === undefined || keys.length > 1)
    throw new Error(`expected one signing key in the key file, got ${keys.length}`);
  return fingerprint;
}

/**
 * Signs RPM packages in place, because RPM 6 installs only signed ones. The signatures are dated `epoch`, or with the key's creation if
 * that is later, so the same package and key give the same bytes. Throws unless the key is RSA.
 */
export function signRpms(files: readonly string[], key: string | undefined, epoch: number): void {
  withKey(key, (gpg, home) => {
    const signingKeys = gpg(['--list-keys', '--with-colons'])
      .split('\n')
      .map((line) => line.split(':'))
      .filter((fields) => /^[ps]ub$/.test(fields[0] ?? '') && fields[11]?.includes('s'))
      .map(([, , , algorithm, , created]) => ({ algorithm, created: Number(created) }));
    if (signingKeys.some(({ algorithm }) => algorithm !== RSA))
      throw new Error('expected an RSA signing key, because older versions of rpm reject other signatures');
    const signedAt = Math.max(epoch, ...signingKeys.map(({ created }) => created));
    const macros = [
      '__gpg /usr/bin/gpg',
      `_gpg_name ${fingerprintOf(gpg)}`,
      '_gpg_digest_algo sha256',
      `_gpg_sign_cmd_extra_args --batch --faked-system-time ${signedAt}!`,
    ];
    for (const file of files)
      execFileSync('rpmsign', ['--resign', ...macros.flatMap((macro) => ['--define', macro]), file], {
        env: { ...process.env, HOME: home, GNUPGHOME: home },
        stdio: 'pipe',
      });
  });
}

function makeOwnKey(gpg: Gpg): void {
  gpg(['--quick-generate-key', KEY_NAME, 'rsa3072', 'sign', 'never']);
  mkdirSync(join(OWN_KEY, '..'), { recursive: true });
  gpg(['--armor', '--export-secret-keys', '--output', OWN_KEY]);
  chmodSync(OWN_KEY, 0o600);
}
