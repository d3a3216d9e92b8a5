import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { withTextLog } from '../../../../src/cli/invite/receive.ts';
import { addTablesStep } from '../../../../src/cli/setup/configuration.ts';
import { HEADER, LOG_TABLE } from '../../../../src/cli/setup/new-host.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Config } from '../../../../src/config/types.ts';
import { sharedDigest } from '../../../../src/daemon/controllers/gossip/config-digest.ts';
import { ROOT } from '../../docs/pages.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

const EXAMPLE_FILE = join(ROOT, 'etc/lbd.toml.example');
const EXAMPLE = readFileSync(EXAMPLE_FILE, 'utf8');
const POOL = '[[pool]]\naddresses = ["192.0.2.0/28"]\n';
const MAIN = '/etc/lbd.toml';

function configOf(text: string): Config {
  const parsed = parseConfig(text, MAIN, { hostName: 'edge' });
  return parsed.ok ? parsed.value.config : assert.fail(JSON.stringify(parsed.error));
}

function stepFor(context: TestContext, text: string | undefined) {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  if (text !== undefined) writeFileSync(file, text);
  return { file, step: addTablesStep({ file, dropIns: [] }, POOL, testIo(), EXAMPLE_FILE) };
}

test('setup writes a short file in place of the unedited example or of a missing file', async (t) => {
  for (const text of [EXAMPLE, undefined]) {
    const { file, step } = stepFor(t, text);
    await step.run();
    assert.equal(readFileSync(file, 'utf8'), `${HEADER}\n${POOL}`);
    assert.equal(step.command, `cat >${file} <<'END'\n${HEADER}\n${POOL}END`);
  }
});

test('setup keeps an example with only a comment added, also if that happened during the prompts', async (t) => {
  const edited = `${EXAMPLE}# Ask the network team first.\n`;
  for (const text of [edited, EXAMPLE]) {
    const { file, step } = stepFor(t, text);
    writeFileSync(file, edited);
    await step.run();
    assert.equal(readFileSync(file, 'utf8'), `${edited}\n${POOL}`);
  }
});

test('the log format is not among the settings that hosts compare', () => {
  const config = configOf(`${POOL}${LOG_TABLE}`);
  assert.deepEqual([config.log.format, configOf(POOL).log.format], ['text', 'json']);
  assert.equal(sharedDigest(config), sharedDigest(configOf(POOL)));
});

/** The main file of a host after it has joined. */
function joined(files: Readonly<Record<string, string>>, ownText: string): string | undefined {
  const bundled = Object.entries(files).map(([path, text]) => ({ path, text }));
  return withTextLog(bundled, configOf(ownText), ownText).find(({ path }) => path === MAIN)?.text;
}

test('a new host that joins hosts with the default format logs sentences, and a second join changes nothing', () => {
  for (const files of [{ [MAIN]: `${EXAMPLE}${POOL}` }, { '/etc/lbd.d/pool.toml': POOL }]) {
    const text = joined(files, EXAMPLE) ?? '';
    assert.equal(configOf(text).log.format, 'text');
    assert.equal(joined(files, text), text);
  }
});

test("a join keeps the inviting host's log settings, and the format of a host that has joined before", () => {
  const json = '[log]\nformat = "json"\n';
  assert.equal(joined({ [MAIN]: `${POOL}${json}` }, EXAMPLE), `${POOL}${json}`);
  assert.equal(joined({ [MAIN]: POOL, '/etc/lbd.d/log.toml': json }, EXAMPLE), POOL);
  assert.equal(joined({ [MAIN]: POOL }, POOL), POOL);
});
