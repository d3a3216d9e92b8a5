import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { ADDON_TESTS } from '../unit/sys/addon-tests.ts';

const root = join(import.meta.dirname, '../..');
const ownNetwork = `--import=${join(root, 'scripts/tests/own-network.mjs')}`;
const addon = join(root, 'build', 'native-asan', 'lbd_sys.node');

/** The path of gcc's AddressSanitizer library, undefined when it has none. */
function findSanitizer(): string | undefined {
  const found = spawnSync(process.env['CC'] ?? 'cc', ['-print-file-name=libasan.so'], { encoding: 'utf8' });
  const path = found.stdout?.trim() ?? '';
  return path.startsWith('/') && existsSync(path) ? path : undefined;
}

const sanitizer = findSanitizer();
const skip = sanitizer === undefined ? 'the C compiler has no libasan (Debian: libgcc-12-dev)' : false;

describe('the addon under AddressSanitizer and UndefinedBehaviorSanitizer', { skip }, () => {
  for (const file of ADDON_TESTS) {
    it(`${file} passes without a report`, () => {
      const built = spawnSync(process.execPath, [join(root, 'scripts', 'build-native.mjs'), '--sanitize'], {
        encoding: 'utf8',
      });
      assert.equal(built.status, 0, built.stderr);
      // Run the file without the test runner, whose child processes would be instrumented as well.
      const environment = { ...process.env };
      delete environment['NODE_TEST_CONTEXT'];
      const run = spawnSync(process.execPath, [ownNetwork, join(root, file)], {
        encoding: 'utf8',
        timeout: 900_000,
        env: {
          ...environment,
          LBD_TEST_ADDON: addon,
          LD_PRELOAD: sanitizer,
          ASAN_OPTIONS: 'detect_leaks=0:abort_on_error=0:allocator_may_return_null=1',
          UBSAN_OPTIONS: 'print_stacktrace=1:halt_on_error=1',
        },
      });
      const output = `${run.stdout}\n${run.stderr}`;
      assert.doesNotMatch(output, /ERROR: AddressSanitizer|runtime error:/);
      assert.equal(run.status, 0, output.slice(-4000));
      assert.match(output, /pass \d+/);
    });
  }
});
