import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { recordText, StateRecord } from '../../../../src/sys/files/state-record.ts';
import { waitFor } from '../../../support/wait.ts';

function setUp(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-record-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const events: string[] = [];
  const note = (_fields: object, event: string) => void events.push(event);
  const value = { words: ['one'] };
  const open = (state = directory) =>
    new StateRecord({
      directory: state,
      name: 'nodes',
      maxBytes: 100,
      read: ({ words }) => {
        if (!Array.isArray(words)) throw new Error('expected words');
        return words as readonly string[];
      },
      text: () => recordText(value),
      isWrittenAtOnce: true,
      logger: { debug() {}, info: note, warn: note, error: note, problemsChanged() {} },
    });
  return { directory, file: join(directory, 'nodes.json'), events, value, open };
}

test('load() returns the record as of the last change, and close() writes it', async (t) => {
  const { open, value, file, events } = setUp(t);
  assert.equal(open().load(), undefined, 'an absent file has no record');
  const record = open();
  record.changed();
  value.words.push('two');
  await record.close();
  assert.equal(readFileSync(file, 'utf8'), '{"format":1,"words":["one","two"]}\n');
  assert.deepEqual(open().load(), ['one', 'two']);
  assert.deepEqual(events, []);
});

test('load() ignores a file in another format, and reports that', (t) => {
  const { open, file, events } = setUp(t);
  const texts = ['', '[]', 'null', '7', '{"format":2,"words":[]}', '{"format":1}', `"${'x'.repeat(100)}"`];
  for (const text of texts) {
    writeFileSync(file, text);
    assert.equal(open().load(), undefined, text);
  }
  assert.deepEqual(events, Array(texts.length).fill('state.ignored'));
});

test('a record that cannot be written is reported once', async (t) => {
  const { open, value, file, directory, events } = setUp(t);
  writeFileSync(file, '');
  // Put a file where the directory should be.
  const record = open(file);
  record.changed();
  await waitFor(() => events.length > 0, { describe: 'the failure' });
  value.words.push('two');
  await record.close();
  assert.deepEqual(events, ['state.write-failed']);
  assert.deepEqual(readdirSync(directory), ['nodes.json']);
});
