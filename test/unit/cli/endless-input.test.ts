import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { lbctl } from '../../../src/cli/lbctl.ts';
import { keyText, loadKeys, newKey } from '../../../src/election/io/crypto/key-ring.ts';
import { temporaryDirectory } from './support/fake-daemon.ts';
import { testIo } from './support/test-io.ts';

const MAIN = fileURLToPath(new URL('../../../src/main.ts', import.meta.url));
const QUESTION = new URL('../../../src/cli/terminal-question.ts', import.meta.url).href;

/** Runs Node.js with far more input than any limit allows. The input does end, so a missing limit cannot exhaust the machine. */
function withTooMuchInput(args: readonly string[]) {
  const script = 'exec 3>&1; { head --bytes=50M /dev/zero; echo "writer: $?" >&3; } | "$@"';
  return spawnSync('bash', ['-c', script, 'bash', process.execPath, ...args], { encoding: 'utf8' });
}

/** The exit status of a writer whose reader has stopped reading: 128 + SIGPIPE. */
const WRITER_STOPPED = 'writer: 141\n';

for (const from of ['-', '/dev/stdin']) {
  test(`lbctl keys add --from ${from} stops reading beyond its limit`, (context) => {
    const file = join(temporaryDirectory(context), 'gossip.keys');
    const text = `${keyText(newKey())}\n`;
    writeFileSync(file, text, { mode: 0o600 });
    const { stdout, stderr } = withTooMuchInput([MAIN, 'lbctl', 'keys', 'add', '--from', from, file]);
    assert.match(stderr, /^lbctl: .*: expected a file of keys with at most 4194304 bytes, got more\n$/);
    assert.equal(stdout, WRITER_STOPPED);
    assert.equal(readFileSync(file, 'utf8'), text);
  });
}

test('lbctl keys add --from accepts a key with more comments than a key file may have', async (context) => {
  const directory = temporaryDirectory(context);
  const [file, from] = [join(directory, 'gossip.keys'), join(directory, 'new.keys')];
  writeFileSync(file, `${keyText(newKey())}\n`, { mode: 0o600 });
  writeFileSync(from, `${keyText(newKey())}\n`.padEnd(4 << 20, '#'));
  assert.equal(await lbctl(['keys', 'add', '--from', from, file], testIo()), 0);
  assert.equal(loadKeys(file).length, 2);
});

test('a prompt stops reading an answer that does not end', () => {
  const script = `const { promptTerminal } = await import('${QUESTION}');
    await promptTerminal('').catch((error) => console.error(error.message));`;
  const { stdout, stderr } = withTooMuchInput(['--input-type=module', '--eval', script]);
  assert.equal(stderr, 'expected an answer of at most 65536 bytes, got more\n');
  assert.equal(stdout, WRITER_STOPPED);
});
