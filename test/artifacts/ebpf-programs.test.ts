import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { test } from 'node:test';
import { compileModule, ebpfSources, modulePathOf } from '../../scripts/compile-ebpf.ts';

for (const source of ebpfSources())
  test(`${basename(source)} compiles to the committed instructions`, () => {
    assert.equal(compileModule(source), readFileSync(modulePathOf(source), 'utf8'));
  });
