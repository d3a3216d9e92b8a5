import { join } from 'node:path';
import { suite } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

/**
 * Runs the test files that its arguments name, one after the other, for `run-files.ts`. Each is a suite, so that its hooks concern
 * only its own tests.
 */
// Tests may wait for something that does not keep a process alive. In a process of their own, node:test does that for them.
const alive = setInterval(() => {}, 60_000);
for (const file of process.argv.slice(2)) {
  await suite(file, async () => {
    await import(join(import.meta.dirname, '../..', file));
  });
  // Lets node:test write the results, before a later file may end the process. Work that the file left for later turns of the
  // event loop ends, too: tests of the next file may count turns.
  do await sleep(1);
  while (process.getActiveResourcesInfo().includes('Immediate'));
}
clearInterval(alive);
