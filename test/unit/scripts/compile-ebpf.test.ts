import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { ebpfSources, headerOf, modulePathOf } from '../../../scripts/compile-ebpf.ts';

test('no eBPF source has changed since "make ebpf"', () => {
  const sources = ebpfSources();
  assert.ok(sources.some((source) => source.endsWith('/gate.bpf.c')));
  assert.deepEqual(
    sources.filter((source) => !readFileSync(modulePathOf(source), 'utf8').startsWith(headerOf(source))),
    [],
  );
});
