/** What packages demand of a host is what the executable and the addon inside it link to. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { librariesOf } from '../../scripts/packages/elf.ts';
import { MIN_GLIBC } from '../../src/sys/native-image.ts';

const ROOT = join(import.meta.dirname, '../..');

test('packages demand the glibc that has the newest symbol of the executable and of its addon', () => {
  const needs = ['build/lbd', 'build/native/lbd_sys.node'].flatMap((file) => [
    ...librariesOf(readFileSync(join(ROOT, file))),
  ]);
  assert.ok(needs.some(([library]) => library === 'libatomic.so.1'));
  const minors = needs
    .flatMap(([, versions]) => versions)
    .flatMap((version) => /^GLIBC_2\.(\d+)/.exec(version)?.slice(1).map(Number) ?? []);
  assert.equal(`2.${Math.max(...minors)}`, MIN_GLIBC);
});
