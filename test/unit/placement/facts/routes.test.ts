import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SETS } from '../../../../src/placement/facts/facts.ts';
import { type Reach, reachFacts, reachOf } from '../../../../src/placement/facts/routes.ts';
import { gossiped } from '../../../support/gossip-meta.ts';

const route = (path: string, reach: Reach) => {
  const parts = path.split('/');
  return { scopes: parts.map((_, index) => parts.slice(0, index + 1).join()), reach };
};

function heard(routes: readonly ReturnType<typeof route>[]) {
  const own = reachFacts(routes);
  return {
    count: Object.values(own).flat().length,
    reaches: routes.map(({ scopes }) => reachOf(gossiped(own), scopes)),
  };
}

test('one entry stands for the widest group with the same reach', () => {
  const routes = [
    route('v4/a/x', 'none'),
    route('v4/a/y', 'none'),
    route('v4/b/x', 'all'),
    route('v6/c/x', 'down'),
  ];
  assert.deepEqual(heard(routes), { count: 2, reaches: ['none', 'none', 'all', 'down'] });
});

test('beyond the limit, a pool gets its worst reach, and other pools keep theirs', () => {
  const withheld = (count: number) => Array.from({ length: count }, (_, at) => route(`v4/a/${at}`, 'none'));
  const others = [route('v4/a/x', 'all'), route('v4/b/x', 'all')];
  assert.deepEqual(heard([...others, ...withheld(SETS.routesToNoPeer.max)]).reaches.slice(0, 2), [
    'all',
    'all',
  ]);
  const { count, reaches } = heard([...others, ...withheld(SETS.routesToNoPeer.max + 1)]);
  assert.deepEqual([count, ...reaches.slice(0, 2)], [1, 'none', 'all']);
});
