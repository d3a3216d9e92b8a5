import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import {
  loadOriginalSysctls,
  saveOriginalSysctls,
} from '../../../../../src/daemon/controllers/network/sysctl-record.ts';
import { type Logger, SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';

const BEFORE = new Map([
  ['net.ipv4.conf.eth0.arp_ignore', '0'],
  ['net.ipv4.conf.br.100.arp_announce', '1'],
]);

function stateDirectory(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-sysctls-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

test('what was saved is loaded by the next run', (t) => {
  const directory = stateDirectory(t);
  saveOriginalSysctls(directory, BEFORE, SILENT_LOGGER);
  assert.deepEqual(loadOriginalSysctls(directory), BEFORE);
  assert.equal(statSync(join(directory, 'sysctls.json')).mode & 0o777, 0o640);
  saveOriginalSysctls(directory, new Map(), SILENT_LOGGER);
  assert.deepEqual(loadOriginalSysctls(directory), new Map());
});

test('without a record the history is empty', (t) => {
  assert.deepEqual(loadOriginalSysctls(stateDirectory(t)), new Map());
});

for (const [what, text] of [
  ['is torn', '{"net.ipv4'],
  ['is null', 'null'],
  ['is a number', '7'],
  ['has values that are no texts', '{"net.ipv4.conf.eth0.arp_ignore": 0, "b": {}}'],
  ['is far too long', ' '.repeat((1 << 20) + 1)],
] as const) {
  test(`loadOriginalSysctls() ignores a record that ${what}`, (t) => {
    const directory = stateDirectory(t);
    writeFileSync(join(directory, 'sysctls.json'), text);
    assert.deepEqual(loadOriginalSysctls(directory), new Map());
  });
}

test('save() logs a record that it cannot write, and the old one stays', (t) => {
  const directory = stateDirectory(t);
  const warnings: string[] = [];
  const logger: Logger = { ...SILENT_LOGGER, error: (_fields, event) => void warnings.push(event) };
  saveOriginalSysctls(directory, BEFORE, logger);
  mkdirSync(join(directory, 'sysctls.json.new'));
  saveOriginalSysctls(directory, new Map(), logger);
  assert.deepEqual(warnings, ['state.write-failed']);
  assert.deepEqual(loadOriginalSysctls(directory), BEFORE);
  assert.ok(readdirSync(directory).includes('sysctls.json'));
});
