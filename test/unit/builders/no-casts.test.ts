import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { blank } from '../../../scripts/source-text.ts';

const ROOT = join(import.meta.dirname, '../../..');
const CAST = /(?<!\bundefined )\bas (?:readonly )?(?:\[|Pick<)?(?:Config|Election|ApiClient|VipPlan)\b/;
/** `as never` names no type, so it is recognised by the name of the variable or property. */
const CAST_TO_NEVER = /\b(?:config|currentConfig|election|client|plan)(?:(?::| =) .*)? as never\b/i;

const hasCast = (text: string) => CAST.test(text) || CAST_TO_NEVER.test(text);

test('hasCast() recognises casts to the types that have a builder', () => {
  const casts = ['{} as unknown as Config', '{} as VipPlan', 'x as [Election]', 'client: {} as never'];
  const others = ['undefined as Election | undefined', 'x as ConfigText', 'key: name as never'];
  assert.deepEqual([...casts, ...others].filter(hasCast), casts);
});

test('tests get a Config, Election, ApiClient or VipPlan from test/unit/builders, not from a cast', () => {
  const found = globSync('{test,bench}/**/*.ts', { cwd: ROOT }).flatMap((path) => {
    const source = readFileSync(join(ROOT, path), 'utf8');
    const lines = hasCast(source) ? blank(source).split('\n') : [];
    return lines.flatMap((line, index) => (hasCast(line) ? `${path}:${index + 1}` : []));
  });
  assert.deepEqual(found, []);
});
