import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { lbctl } from '../../../../../src/cli/lbctl.ts';
import { temporaryDirectory } from '../../support/fake-daemon.ts';
import { testIo } from '../../support/test-io.ts';
import { assertAdviceParses } from './imports.ts';

export type Outcome = { readonly code: number; readonly stdout: string; readonly stderr: string };

/** Runs `lbctl import` with only this environment. */
export async function lbctlImport(
  args: readonly string[],
  env: Readonly<Record<string, string>> = {},
): Promise<Outcome> {
  const io = testIo({ env });
  const code = await lbctl(['import', ...args], io);
  assertAdviceParses(io.stderr());
  return { code, stdout: io.stdout(), stderr: io.stderr() };
}

export function importFile(
  context: TestContext,
  documents: readonly object[],
  ...args: readonly string[]
): Promise<Outcome> {
  const file = join(temporaryDirectory(context), 'old.yaml');
  writeFileSync(file, documents.map((each) => JSON.stringify(each)).join('\n'));
  return lbctlImport([...args, file]);
}
