import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeTags } from '../../../../src/election/wire/member-tags.ts';
import { hashText } from '../../../../src/election/wire/rank.ts';
import { MAX_REACH_TAGS, type Reach, reachOf, reachTags } from '../../../../src/election/wire/route-tags.ts';

const route = (path: string, reach: Reach) => {
  const parts = path.split('/');
  return { scopes: parts.map((_, index) => hashText(parts.slice(0, index + 1).join())), reach };
};

function heard(routes: readonly ReturnType<typeof route>[]) {
  const list = reachTags(routes);
  return {
    count: list.length,
    reaches: routes.map(({ scopes }) => reachOf(decodeTags(list), scopes)),
  };
}

test('one tag stands for the widest group with the same reach', () => {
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
  assert.deepEqual(heard([...others, ...withheld(MAX_REACH_TAGS)]).reaches.slice(0, 2), ['all', 'all']);
  const { count, reaches } = heard([...others, ...withheld(MAX_REACH_TAGS + 1)]);
  assert.deepEqual([count, ...reaches.slice(0, 2)], [1, 'none', 'all']);
});
