import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Screen } from '../../../src/cli/render/screen.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import { printableLines } from '../../../src/lib/text/printable.ts';
import { colourPaint } from '../../../src/lib/text/table.ts';
import { temporaryDirectory } from './support/fake-daemon.ts';

const SOURCE = fileURLToPath(new URL('../../../src', import.meta.url));

const HOSTILE = 'a\u001b[2J\u009b\u202e\rb';
const ESCAPED = String.raw`a\u001b[2J\u009b\u202e\u000db`;

function node(...args: readonly string[]) {
  const env = { ...process.env, NO_COLOR: '', TERM: 'xterm' };
  return spawnSync(process.execPath, args, { encoding: 'utf8', env });
}

test('printableLines() keeps the layout, and the value of a JSON string', () => {
  assert.equal(printableLines(`${HOSTILE}\n\tSchlüssel\r\n`), `${ESCAPED}\n\tSchlüssel\r\n`);
  const value = `\ufeff\\${HOSTILE}`;
  assert.equal(JSON.parse(printableLines(JSON.stringify(value))), value);
});

test('lbctl escapes control characters in a file name and in an unknown argument', (context) => {
  const file = join(temporaryDirectory(context), `${HOSTILE}.toml`);
  writeFileSync(file, '[[pool]]\naddresses = ["192.0.2.10-192.0.2.20"]\n');
  const main = join(SOURCE, 'main.ts');
  const { stdout } = node(main, 'lbctl', 'config', 'check', file);
  assert.ok(stdout.includes(`${ESCAPED}.toml: valid`), JSON.stringify(stdout));
  const { stderr } = node(main, 'lbctl', HOSTILE);
  assert.ok(stderr.includes(`unknown command '${ESCAPED}'`), JSON.stringify(stderr));
});

test("on a terminal, only lbd's own colours and frames are written unescaped", () => {
  const script = `process.stdout.isTTY = true;
    const io = (await import('${join(SOURCE, 'cli/cli-io.ts')}')).processIo('lbctl');
    io.out(${JSON.stringify(colourPaint('red', `${HOSTILE}\u001b[8m`))});
    io.drawFrame('\\u001b[K');`;
  const { stdout } = node('--input-type=module', '--eval', script);
  assert.equal(stdout, `${colourPaint('red', `${ESCAPED}\\u001b[8m`)}\u001b[K`);
});

test('a frame of lbctl status --watch escapes its lines, and keeps their colours', () => {
  const frame = new Screen().draw([colourPaint('bold', HOSTILE)], { columns: 80, rows: 24 });
  assert.ok(frame.includes(colourPaint('bold', ESCAPED)), JSON.stringify(frame));
});

test('a file name cannot add a line to a configuration problem', () => {
  const problem = { file: 'a\nb.toml', line: 1, severity: 'error', key: '', message: 'wrong' } as const;
  assert.equal(formatProblem(problem), 'a b.toml:1: wrong');
});

test('only the modules that escape control characters write to the standard streams', () => {
  const writers = globSync('**/*.ts', { cwd: SOURCE }).filter((file) =>
    /\bprocess\.std(?:out|err)\)?\.write\(|\bconsole\.\w+\(/.test(readFileSync(join(SOURCE, file), 'utf8')),
  );
  assert.deepEqual(writers.sort(), ['cli/cli-io.ts', 'lib/standard-streams.ts']);
});
