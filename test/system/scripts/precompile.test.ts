import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { test } from 'node:test';
import { precompile } from '../../../scripts/tests/precompile.ts';
import { ROOT } from '../../../scripts/tests/suites.ts';
import { temporaryDirectory } from '../../unit/cli/support/fake-daemon.ts';

/** Leaves a file behind, and prints whether Node has loaded its type stripper. */
const PROGRAM = `import { writeFileSync } from 'node:fs';
writeFileSync(import.meta.filename + '.ran', '');
process.stdout.write(String(process.moduleLoadList.some((name: string) => name.includes('amaro'))));`;

test('precompile() does not run a program, and saves it from loading the type stripper', async (t) => {
  const directory = temporaryDirectory(t);
  process.env['NODE_COMPILE_CACHE'] = join(directory, 'cache');
  const programs = [join(directory, 'compiled.mts'), join(directory, 'other.mts')] as const;
  for (const program of programs) writeFileSync(program, PROGRAM);
  await precompile([relative(ROOT, programs[0])]);
  assert.equal(existsSync(`${programs[0]}.ran`), false);
  const printed = programs.map((program) => execFileSync(process.execPath, [program], { encoding: 'utf8' }));
  assert.deepEqual(printed, ['false', 'true']);
});
