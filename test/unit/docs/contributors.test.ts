import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { test } from 'node:test';
import { TIMING_KEYS } from '../../../src/config/schema/gossip-schema.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import { PAGES, ROOT, textOf } from './pages.ts';

const read = (path: string) => readFileSync(join(ROOT, path), 'utf8');

test('the index of the ADRs has each one with its number, title and status', () => {
  const row =
    /^\| (\d+) \| \[(.*)\]\((.*)\) \| (?:Accepted|Accepted; amended by \d.*|Superseded by \d+) \|$/gm;
  const listed = Array.from(textOf('docs/adr/README.md').matchAll(row), ([, number, title, file]) => [
    file,
    `# ${number}. ${title}`,
  ]);
  const records = PAGES.filter(({ path }) => /^docs\/adr\/\d/.test(path));
  assert.deepEqual(
    listed,
    records.map(({ path, text }) => [basename(path), text.split('\n')[0]]),
  );
});

test('safety rule 1 gives the default and the maximum of the overlap timer', () => {
  const [usual, { max }] = [PROFILES.lan.handOverOverlapMs, TIMING_KEYS.hand_over_overlap];
  const expected = `\`hand_over_overlap\` (${usual} ms by default, at most ${max} ms)`;
  assert.ok(textOf('docs/internals/safety-rules.md').includes(expected), expected);
});

test("the architecture page gives the scheduler's thresholds for batching", () => {
  const source = read('src/daemon/controllers/reconcile/scheduler.ts');
  const [rate, burst] = [/FLOOD_CHANGES_PER_S = (\d+)/, /FLOOD_BURST_CHANGES = (\d+)/].map(
    (constant) => constant.exec(source)?.[1],
  );
  const expected = `${rate} Service changes per second, after a burst of ${burst},`;
  assert.ok(textOf('docs/architecture.md').includes(expected), expected);
});

test('the commands in CONTRIBUTING.md that run one test name a test that exists', () => {
  const commands = [...textOf('CONTRIBUTING.md').matchAll(/--test-name-pattern='(.*)' (\S+)/g)];
  assert.ok(commands.length > 0);
  for (const [, name = '', path = ''] of commands) assert.ok(read(path).includes(name), `${path}: ${name}`);
});
