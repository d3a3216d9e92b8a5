/** The contract between host.sh and the pod. test/vm/installer.test.ts runs the script against a real host. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { outcomeOf, removalRecord } from '../../../../src/cli/installer/host-outcome.ts';
import { dropInText } from '../../../../src/cli/installer/settings.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';

const SCRIPT = readFileSync(join(import.meta.dirname, '../../../../packaging/image/host.sh'), 'utf8');
const STATE = 'var/lib/lbd-installer';

/** Runs `host.sh remove` with all its paths moved into a directory that has an installed lbd and these files. */
function remove(context: TestContext, files: Readonly<Record<string, string>>) {
  const root = temporaryDirectory(context);
  const all = {
    'bin/dpkg-query': 'exit 1',
    'bin/rpm': 'exit 1',
    'etc/lbd/gossip.keys': '',
    'usr/share/lbd/installer/files.sha256': '',
    [`${STATE}/method`]: 'tarball',
    [`${STATE}/stage.1/host.sh`]: SCRIPT.replaceAll(/\/(?=(?:etc|run|usr|var)\b)/g, `${root}/`),
    [`${STATE}/stage.1/release/install.sh`]: 'echo "a warning of $1" >&2',
    ...files,
  };
  for (const [path, text] of Object.entries(all)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text, { mode: 0o755 });
  }
  const { status, stdout, stderr } = spawnSync('sh', [join(root, STATE, 'stage.1/host.sh'), 'remove'], {
    encoding: 'utf8',
    env: { PATH: `${root}/bin:${process.env['PATH']}` },
  });
  const outcome = outcomeOf(status ?? Number.NaN, stdout.replaceAll(root, ''), stderr);
  return { outcome, hasState: existsSync(join(root, STATE)) };
}

test('a removal that leaves nothing is recorded without a reason, whatever it prints', (context) => {
  const { outcome, hasState } = remove(context, {});
  assert.deepEqual(outcome, { kind: 'done', output: 'a warning of --uninstall\na warning of --purge' });
  assert.deepEqual([removalRecord(outcome), hasState], [{ state: 'removed' }, false]);
});

test("a removal that keeps an administrator's files is recorded with their names, and without other output", (context) => {
  const { outcome, hasState } = remove(context, { 'etc/lbd.toml': '', 'etc/lbd.d/own.toml': '' });
  const { state, reason = '' } = removalRecord(outcome);
  assert.match(reason, /^kept .*: \/etc\/lbd\.toml \/etc\/lbd\.d\/own\.toml$/);
  assert.deepEqual([outcome.kind, state, hasState], ['kept-files', 'removed', false]);
});

test('the record of kept files depends neither on the wording of the script nor on messages of systemd-run', () => {
  const outcome = outcomeOf(4, 'a warning\nleft /etc/lbd.toml\n', 'a message of systemd-run\n');
  assert.deepEqual(removalRecord(outcome), { state: 'removed', reason: 'left /etc/lbd.toml' });
  assert.deepEqual(removalRecord(outcomeOf(0, 'kept the user lbd\n', '')), { state: 'removed' });
});

test("a package's lbd is recorded as kept", (context) => {
  const { outcome } = remove(context, { 'bin/rpm': 'exit 0' });
  assert.deepEqual(removalRecord(outcome), { state: 'kept', reason: 'an RPM package owns lbd on this host' });
});

test('a command that fails with a status of the contract fails the removal, which can be repeated', (context) => {
  for (const status of [3, 4, 5, 125]) {
    const { outcome, hasState } = remove(context, {
      [`${STATE}/stage.1/release/install.sh`]: `exit ${status}`,
    });
    assert.deepEqual([outcome.kind, hasState], ['failed', true], String(status));
  }
});

/** A host whose lbd runs with this `compat`. Its uninstall prints the further drop-ins that existed at the last reload. */
function runningWith(compat: readonly string[]) {
  const env = { NODE_NAME: 'a', LBD_HOST_CONFIG: JSON.stringify({ kubernetes: { compat } }) };
  return {
    'etc/lbd.d/00-installer.toml': dropInText(env),
    'bin/systemctl': 'exit 0',
    'bin/lbctl': '[ $1 = reload ] && cd "$(dirname "$0")" && cat ../etc/lbd.d/[!0]*.toml >reloaded',
    'bin/reloaded': '',
    [`${STATE}/stage.1/release/install.sh`]: '[ $1 = --purge ] || cat "$(command -v reloaded)" >&2',
  };
}

test('a removal turns off the drain before lbd stops, but only with compat', (context) => {
  const output = '[gossip]\ndrain_on_stop = false';
  assert.deepEqual(remove(context, runningWith(['metallb'])).outcome, { kind: 'done', output });
  assert.deepEqual(remove(context, runningWith([])).outcome, { kind: 'done', output: '' });
});

test('a removal continues if lbd refuses to reload', (context) => {
  const { outcome } = remove(context, { ...runningWith(['metallb']), 'bin/lbctl': 'exit 1' });
  assert.equal(outcome.kind, 'done');
  assert.match(outcome.output, /may hand its VIPs over/);
});
