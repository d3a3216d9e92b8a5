/** The glossary has every term that `lbctl explain` and `kubectl lbd explain` print. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { AddressExplanation, ServiceStatus } from '../../../src/daemon/types.ts';
import { ROOT, sectionOf } from './pages.ts';

const GLOSSARY = sectionOf('docs/how-it-works.md', 'Glossary');

const RENDERERS = sourceOf('src/cli/render/render-explain.ts', 'src/cli/workstation/explain.ts');

/** The sentences that the daemon supplies, too. */
const ALL_TEXTS =
  RENDERERS +
  sourceOf('src/election/explain.ts', 'src/lib/text/move-reasons.ts', 'docs/reference/placement.md');

type State = ServiceStatus['state'] | NonNullable<AddressExplanation['local']>['state'] | 'pending';

/** The type check fails if a state is missing here. */
const STATES: Readonly<Record<State, true>> = {
  adding: true,
  allocated: true,
  announced: true,
  conflict: true,
  elsewhere: true,
  failed: true,
  foreign: true,
  held: true,
  'no-interface': true,
  partial: true,
  pending: true,
  probing: true,
  refused: true,
  removing: true,
  unserved: true,
};

/** The words in its sentences that have a meaning of their own in lbd. No pattern can find these. */
const WORDS = [
  'claim',
  'cordon',
  'drain',
  'eligible',
  'epoch',
  'failback',
  'failover',
  'flap',
  'forwarding test',
  'gossip',
  'hand-over',
  'heartbeat',
  'isolated',
  'lifetime',
  'preferred',
  'probe',
  'rebalance',
  'routed VIP',
];

function sourceOf(...paths: readonly string[]): string {
  return paths.map((path) => readFileSync(join(ROOT, path), 'utf8')).join('\n');
}

function captured(text: string, pattern: RegExp): readonly string[] {
  const found = Array.from(text.matchAll(pattern), ([, term = '']) => term);
  assert.ok(found.length > 0, `nothing matches ${pattern}`);
  return found;
}

function unexplained(terms: readonly string[]): readonly string[] {
  return terms.filter((term) => !GLOSSARY.includes(`\`${term}\``));
}

test('the glossary has the label of each row', () => {
  assert.deepEqual(unexplained(captured(RENDERERS, /' {2}(\w[\w ]*)'/g)), []);
});

test('the glossary has each role of a host', () => {
  const [roleNames = ''] = captured(RENDERERS, /const ROLE_NAMES\b.*?= \{(.*?)\}/gs);
  const roles = [...captured(roleNames, /'(.*)'/g), ...captured(RENDERERS, /const LAST_OWNER = '(.*)'/g)];
  assert.deepEqual(unexplained(roles), []);
});

test('the glossary has each state of a Service and of a VIP', () => {
  assert.deepEqual(unexplained(Object.keys(STATES)), []);
});

test("the glossary has an entry for each of lbd's own words in the sentences", () => {
  for (const word of WORDS) {
    assert.ok(ALL_TEXTS.includes(word), `explain no longer prints "${word}"`);
    assert.match(GLOSSARY, new RegExp(`^- \\*\\*${word}\\b`, 'im'), word);
  }
});
