import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

/** Commands of docs/packages.md, so that tests type what the manual says. */

const ROOT = join(import.meta.dirname, '../../..');

/** The version that the manual names: the one that is released next. */
export const { version: MANUAL_VERSION } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
  readonly version: string;
};

/** The commands in a block below a heading, by default the first, with the place of the releases and their version replaced. */
export function manualCommands(heading: string, place: string, version: string, block = 0): string {
  const [, section = ''] = readFileSync(join(ROOT, 'docs/packages.md'), 'utf8').split(`\n## ${heading}\n`);
  const blocks = [...(section.split(/^## /m)[0] ?? '').matchAll(/^```sh\n([\s\S]*?)^```$/gm)];
  const commands = blocks[block]?.[1];
  assert.ok(commands, `docs/packages.md has commands under "${heading}"`);
  return commands.replaceAll('http://repository.example', place).replaceAll(MANUAL_VERSION, version);
}
