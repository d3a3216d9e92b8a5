import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseLabelSelector, selects, suggestSelector } from '../../../src/lib/label-selector.ts';

const LABELS = { app: 'web', 'example.com/tier': 'front', empty: '' };

function fits(text: string): boolean {
  const selector = parseLabelSelector(text);
  assert.ok(selector.ok, text);
  return selects(selector.value, LABELS);
}

test('selects() decides as "kubectl get -l" does', () => {
  const fitting = [
    ...['app', 'app=web', 'app==web', 'app = web', 'app!=api', 'app in (api,web)', 'app notin (api, db)'],
    ...[
      '!test',
      '! test',
      'test!=web',
      'test notin (web)',
      'empty=',
      'empty in ()',
      'empty',
      'app in (api , web )',
    ],
    ...['app=web,example.com/tier=front', 'example.com/tier in (front,back),!test, app'],
  ];
  const others = [
    ...[
      'test',
      '!app',
      'app=api',
      'app!=web',
      'app in (api)',
      'app notin (web)',
      'test=web',
      'test in (web)',
    ],
    ...['empty!=', 'app=', 'app=web,test', 'toString', 'constructor'],
  ];
  for (const text of fitting) assert.equal(fits(text), true, text);
  for (const text of others) assert.equal(fits(text), false, text);
});

test('parseLabelSelector() refuses anything else', () => {
  const refused = [
    ...[
      '',
      ' ',
      ',',
      'app,',
      'app=web api',
      'app web',
      'app=we:b',
      '-app',
      'a/b/c',
      'app in web',
      'app in (web',
    ],
    ...[
      '!app=web',
      'app=(web)',
      'app in (a,b) c',
      'app>1',
      '=web',
      `app=${'x'.repeat(64)}`,
      `${'x'.repeat(64)}`,
    ],
  ];
  for (const text of refused) assert.equal(parseLabelSelector(text).ok, false, text);
});

test('suggestSelector() corrects brackets, separators and operators, and never guesses a wider selector', () => {
  const cases: readonly (readonly [string, string | undefined])[] = [
    ['app in web', 'app in (web)'],
    ['app in web, api', 'app in (web,api)'],
    ['app IN [web api]', 'app in (web,api)'],
    ['app not in web, tier=front', 'app notin (web),tier=front'],
    ['app: "web"', 'app=web'],
    ['app=web && tier!=front', 'app=web,tier!=front'],
    ['app=web || tier=front', undefined],
    ['app in web tier in front', undefined],
    ['zone=a;zone=b', 'zone in (a,b)'],
    ['zone!=a;zone!=b', 'zone!=a,zone!=b'],
    ['zone=a;disk=ssd', 'zone=a,disk=ssd'],
    ['zone=a,disk=ssd;zone=b,disk=hdd', undefined],
    ['zone=a;zone!=a', undefined],
    ['zone=a;b', undefined],
    ['node1;node2', undefined],
    ['app in', undefined],
    ['a,', 'a'],
    [',', undefined],
  ];
  for (const [text, meant] of cases) assert.equal(suggestSelector(text), meant, text);
});
