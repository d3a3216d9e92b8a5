import assert from 'node:assert/strict';
import { mkdirSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  fetchSecretCopies,
  hasNewPassword,
  hasOutdatedCopy,
  unprovenPasswords,
} from '../../../../src/cli/installer/secret-copies.ts';
import { SECRET_COPIES_DIRECTORY } from '../../../../src/config/defaults.ts';
import { listConfig, loadConfig } from '../../../../src/config/io/load.ts';
import type { BgpPeerStatus } from '../../../../src/daemon/types.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { statusDocument } from '../support/status-document.ts';
import { FakePodApi } from './fake-pod-api.ts';

test('an entry is copied byte for byte, and a mistake is named without the secret', async () => {
  const bytes = Buffer.from('\ufeffhunter2\r\n', 'utf16le');
  const api = new FakePodApi({ 'Secret net/tor': { data: { md5: bytes.toString('base64') } } });
  const copies = (name: string, key: string, file = 'password-tor') =>
    fetchSecretCopies(api, { LBD_SECRET_FILES: JSON.stringify({ [file]: { namespace: 'net', name, key } }) });
  assert.deepEqual(await fetchSecretCopies(api, {}), {});
  assert.deepEqual(await copies('tor', 'md5'), { 'secret.password-tor': bytes });
  await assert.rejects(copies('spine', 'md5'), { message: 'Secret net/spine does not exist' });
  await assert.rejects(copies('tor', 'password'), {
    message: 'Secret net/tor has no entry password, only md5',
  });
  await assert.rejects(copies('tor', 'md5', 'a/b'), /LBD_SECRET_FILES must be/);
});

test('a copy is outdated only if it exists and differs from its Secret', async (t) => {
  const root = temporaryDirectory(t);
  const directory = join(root, SECRET_COPIES_DIRECTORY);
  const api = new FakePodApi({ 'Secret net/tor': { data: { md5: btoa('new') } } });
  const entry = { namespace: 'net', name: 'tor', key: 'md5' };
  const isOutdated = (others = {}) =>
    hasOutdatedCopy(api, { LBD_SECRET_FILES: JSON.stringify({ 'password-tor': entry, ...others }) }, root);
  assert.equal(await isOutdated(), false);
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, 'password-tor'), 'new');
  assert.equal(await isOutdated(), false);
  writeFileSync(join(directory, 'password-tor'), 'old');
  assert.equal(await isOutdated(), true);
  await assert.rejects(isOutdated({ 'password-spine': { ...entry, name: 'spine' } }), /does not exist/);
});

test('only a BGP password that was written recently counts as new', (t) => {
  const root = temporaryDirectory(t);
  const directory = join(root, SECRET_COPIES_DIRECTORY);
  assert.equal(hasNewPassword(root), false);
  mkdirSync(directory, { recursive: true });
  for (const name of ['token-a', 'password-a']) writeFileSync(join(directory, name), 'a');
  assert.equal(hasNewPassword(root), true);
  utimesSync(join(directory, 'password-a'), 0, 0);
  assert.equal(hasNewPassword(root), false);
});

test('a new session proves a password at once, and a resumed one after its hold time', (t) => {
  const file = join(temporaryDirectory(t), 'lbd.toml');
  const waits = (peerKeys: string, uptimeMs: number, sessions = 0) => {
    writeFileSync(
      file,
      `[[pool]]\naddresses = ["192.0.2.0/25"]\n[bgp]\nasn = 64512\n[[bgp.peer]]\n${peerKeys}`,
    );
    const loaded = loadConfig(file);
    assert.ok(loaded.ok);
    const peers = [{ name: 'tor', state: 'established', sessions } as BgpPeerStatus];
    const status = statusDocument({ host: { ...statusDocument().host, uptimeMs }, bgp: { peers } });
    return unprovenPasswords(status, listConfig(loaded.value)).length > 0;
  };
  assert.deepEqual([waits('', 9_000), waits('', 15_000), waits('', 0, 1)], [true, false, false]);
  const slow = 'hold_time = "1m30s"';
  assert.deepEqual([waits(slow, 90_000), waits(slow, 95_000)], [true, false]);
});
