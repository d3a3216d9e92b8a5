import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { Host } from '../../../../src/cli/key-rotation/host.ts';
import { listConfig, loadConfig } from '../../../../src/config/io/load.ts';
import { keyText, newKey } from '../../../../src/election/io/crypto/key-ring.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { shellWith } from './shell.ts';

/** Logs its arguments and its input, and prints the document for its command. */
const LBCTL = `cd "\${0%/*}"; echo "$*" >>arguments; cat >>input
case "$*" in *--file=*) cat stored.json ;; *--json) cat "$3.json" ;; esac`;
const SELF = { name: 'h1', node: 'h1', state: 'alive', isSelf: true, endpoint: { ip: '192.0.2.1' } };
const KEY = newKey();

/** A host whose lbd runs with these lines in `[gossip]`. */
function machine(context: TestContext, gossip = '', dropIn = 'local.toml') {
  const directory = temporaryDirectory(context);
  const at = (name: string) => join(directory, name);
  const answer = (command: string, document: unknown) =>
    writeFileSync(at(`${command}.json`), JSON.stringify(document));
  const listing = (lines: string) => {
    writeFileSync(at(`lbd.d/${dropIn}`), `[gossip]\n${lines}\n`);
    const loaded = loadConfig(at('lbd.toml'));
    assert.ok(loaded.ok, JSON.stringify(loaded));
    return listConfig(loaded.value);
  };
  for (const name of ['lbd.d', 'keys']) mkdirSync(at(name));
  writeFileSync(at('lbd.toml'), '[[pool]]\nname = "default"\naddresses = ["192.0.2.128/28"]\n');
  const running = listing(gossip || `key_file = "${at("keys/it's $HOME")}"`);
  for (const command of ['config', 'stored']) answer(command, running);
  answer('members', { election: { members: [SELF] } });
  answer('keys', [{ id: 'a' }, { id: 'b' }, { id: 'c' }]);
  answer('reload', { areKeysReloaded: true, problems: [] });
  const login = async () => {
    const shell = await shellWith(directory, { lbctl: LBCTL });
    context.after(() => shell[Symbol.dispose]());
    const host = await Host.identify(shell, at('lbd.sock'));
    await host.check();
    return host;
  };
  return { at, answer, listing, running, login, read: (name: string) => readFileSync(at(name), 'utf8') };
}

test('a key reaches the configured key file through standard input', async (context) => {
  const { at, login, read } = machine(context);
  await (await login()).apply({ kind: 'add', key: KEY.id }, KEY);
  assert.equal(read('input'), `${keyText(KEY)}\n`);
  assert.ok(read('arguments').includes(`keys add --from - ${at("keys/it's $HOME")}\n`));
  assert.ok(!read('arguments').includes(keyText(KEY)));
});

test('all other keys are removed', async (context) => {
  const { login, read } = machine(context);
  const host = await login();
  await host.observe();
  await host.apply({ kind: 'remove', keep: 'a' }, KEY);
  assert.deepEqual(read('arguments').match(/keys remove \w/g), ['keys remove b', 'keys remove c']);
});

test('keys count as loaded only if lbd has confirmed those of the file', async (context) => {
  const { login, answer } = machine(context);
  const host = await login();
  const isLoaded = async () => (await host.observe()).isLoaded;
  assert.equal(await isLoaded(), false);
  await host.apply({ kind: 'reload' }, KEY);
  assert.equal(await isLoaded(), true);
  answer('keys', [{ id: 'a' }]);
  answer('reload', { areKeysReloaded: false, problems: [], keyProblem: 'EACCES' });
  await assert.rejects(host.apply({ kind: 'reload' }, KEY), /EACCES/);
  assert.equal(await isLoaded(), false);
});

test('a later rotation takes the host from one that is still connected', async (context) => {
  const { at, login, read } = machine(context);
  const [earlier, later] = [await login(), await login()];
  await earlier.claim('earlier');
  await later.claim('later');
  await assert.rejects(earlier.apply({ kind: 'use', key: 'b' }, KEY), /another rotation/);
  await assert.rejects(earlier.release(), /another rotation/);
  await later.observe();
  await later.release();
  await assert.rejects(earlier.observe(), /another rotation/);
  assert.doesNotMatch(read('arguments'), /keys use/);
  assert.deepEqual(readdirSync(at('keys')), []);
});

test('a host that Helm manages points to the Secret', async (context) => {
  await assert.rejects(
    machine(context, '', '00-installer.toml').login(),
    /Secret kube-system\/lbd-generated-key/,
  );
});

test('a host without encryption has no key to rotate', async (context) => {
  await assert.rejects(machine(context, 'insecure = true').login(), /insecure = true/);
});

test('a rotation applies no edits of the configuration, and writes no key file that a restart would leave', async (context) => {
  const { login, answer, listing, running } = machine(context);
  const edited = listing('key_file = "/other"');
  answer('stored', edited);
  await assert.rejects(login(), /lbctl reload/);
  answer('config', { ...edited, values: running.values });
  await assert.rejects(login(), /systemctl restart lbd/);
});

test('a member that has left is down, and is forgotten only on request', async (context) => {
  const { login, answer } = machine(context);
  const left = (name: string) => ({ ...SELF, name, state: 'left', isSelf: false, facts: {} });
  const facts = { forgetRequests: { entries: ['h3'], isPartial: false } };
  answer('members', { election: { members: [{ ...SELF, facts }, left('h2'), left('h3')] } });
  assert.partialDeepStrictEqual((await login()).members, [
    { name: 'h1', isDown: false },
    { name: 'h2', isDown: true, isForgotten: false },
    { name: 'h3', isDown: true, isForgotten: true },
  ]);
});
