import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { poolContains } from '../../../src/config/pool-rules.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import type { PoolConfig } from '../../../src/config/types.ts';
import { ip } from '../ipam/fixtures.ts';

const POOL = '[[pool]]\naddresses = ["192.0.2.0/24", "2001:db8::/64"]\n';

function poolOf(text: string): PoolConfig {
  const parsed = parseConfig(POOL + text, '/etc/lbd.toml', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const [pool] = parsed.value.config.pools;
  assert.ok(pool !== undefined);
  return pool;
}

/** All problems of a pool with these keys, the first of which is on line 3. */
function problems(text: string): readonly string[] {
  const parsed = parseConfig(POOL + text, '/etc/lbd.toml', { hostName: 'edge' });
  return (parsed.ok ? parsed.value.warnings : parsed.error).map(formatProblem);
}

const SET = `
exclude = ["192.0.2.8/29", "192.0.2.1"]
avoid_buggy_ips = true
max_per_namespace = 4
share = "none"
namespaces = ["shop-*", "shop"]
namespace_selector = "tenant=shop"
service_selector = ["public", "app=web"]
confine = true
keep_released = "1h30m"
order = "balanced"
`;

test('parseConfig() gives a pool rules only when a key differs from its default', () => {
  assert.equal(
    poolOf('exclude = []\navoid_buggy_ips = false\nshare = "all"\nkeep_released = "0s"').rules,
    undefined,
  );
  const range = { first: '192.0.2.8', last: '192.0.2.15' };
  const single = { first: '192.0.2.1', last: '192.0.2.1' };
  assert.deepEqual(poolOf(SET).rules, {
    exclude: [single, range],
    avoidBuggyIps: true,
    maxPerNamespace: 4,
    namespaces: ['shop', 'shop-*'],
    namespaceSelector: ['tenant=shop'],
    serviceSelector: ['app=web', 'public'],
    confine: true,
    share: 'none',
    keepReleasedMs: 5_400_000,
    order: 'balanced',
  });
});

const SELECTOR_EXPECTED =
  'expected labels as for "kubectl get -l", such as "app=web" or "tier in (front,edge),!test"';

const PROBLEMS: readonly (readonly [string, string])[] = [
  ['exclude = "192.0.2.1"', 'exclude: expected an array, got "192.0.2.1"; did you mean ["192.0.2.1"]?'],
  [
    'exclude = ["192.0.2.1", "192.0.2"]',
    'exclude[1]: expected an address, a prefix such as 10.0.0.0/24 or a range such as 10.0.0.200-10.0.0.220, got "192.0.2"',
  ],
  ['avoid_buggy_ips = "yes"', 'avoid_buggy_ips: expected true or false, got "yes"; did you mean true?'],
  [
    'namespaces = ["shop", "Shop"]',
    'namespaces[1]: expected the name of a namespace, or a pattern such as "shop-*", got "Shop"; did you mean "shop"?',
  ],
  [
    'namespace_selector = "a=b c=d"',
    `namespace_selector: ${SELECTOR_EXPECTED}, got "a=b c=d"; did you mean "a=b,c=d"?`,
  ],
  [
    'service_selector = ["a=b", "a=b c=d"]',
    `service_selector[1]: ${SELECTOR_EXPECTED}, got "a=b c=d"; did you mean "a=b,c=d"?`,
  ],
  ['service_selector = []', 'service_selector: expected at least one selector, got an empty array'],
  [
    'service_selector = 7',
    'service_selector: expected a selector or a list of at most 1000, got 7; did you mean "7"?',
  ],
  ['confine = true', 'confine: expected namespaces or namespace_selector in the same pool, got neither'],
  ['max_per_namespace = 0', 'max_per_namespace: expected a whole number from 1 to 1000000, got 0'],
  ['keep_released = "1w"', 'keep_released: expected a duration such as "30s" or "1m30s", got "1w"'],
  ['keep_released = "721h"', 'keep_released: expected at most 720h, got "721h"'],
  ['keep_released = 5', 'keep_released: expected a duration such as "1h", or 0, got 5; did you mean "5s"?'],
  ['order = "random"', 'order: expected "lowest" or "balanced", got "random"'],
  [
    'order = "balanced"\nmulti = true',
    'order: expected "lowest" with multi, which allocates a VIP from each entry, got "balanced"',
  ],
  ['share = "some"', 'share: expected "all", "namespace" or "none", got "some"'],
];

for (const [text, expected] of PROBLEMS) {
  test(`parseConfig() refuses ${text}`, () => {
    assert.deepEqual(problems(text), [`/etc/lbd.toml:3: pool[0].${expected}`]);
  });
}

const RESERVE: readonly (readonly [string, string])[] = [
  ['web = ["192.0.2.1"]', 'web: expected the namespace and name of a Service such as "shop/web", got "web"'],
  ['"shop/web" = "192.0.2.1"', '"shop/web": expected an array, got "192.0.2.1"; did you mean ["192.0.2.1"]?'],
  ['"shop/web" = []', '"shop/web": expected at least one address, got an empty array'],
  ['"shop/web" = ["192.0.2.1", "192.0.2.0/30"]', '"shop/web"[1]: expected an address, got "192.0.2.0/30"'],
  [
    '"shop/web" = ["192.0.2.1", "192.0.3.1"]',
    '"shop/web"[1]: expected an address of this pool, got "192.0.3.1"',
  ],
];

for (const [text, expected] of RESERVE) {
  test(`parseConfig() refuses ${text} in [pool.reserve]`, () => {
    assert.deepEqual(problems(`[pool.reserve]\n"a/b" = ["192.0.2.9"]\n${text}`), [
      `/etc/lbd.toml:5: pool[0].reserve.${expected}`,
    ]);
  });
}

test('parseConfig() accepts reserved addresses that are also excluded, for several Services, and in any spelling', () => {
  const text =
    'exclude = ["192.0.2.0/25"]\n[pool.reserve]\n"b/udp" = ["2001:DB8::1", "192.0.2.7"]\n"a/tcp" = ["192.0.2.7"]';
  assert.deepEqual(problems(text), []);
  assert.deepEqual(Object.entries(poolOf(text).rules?.reserve ?? {}), [
    ['a/tcp', ['192.0.2.7']],
    ['b/udp', ['192.0.2.7', '2001:db8::1']],
  ]);
});

test('parseConfig() refuses more entries than a Service can have addresses in a pool with multi', () => {
  const addresses = Array.from({ length: 17 }, (_, third) => `"10.0.${third}.0/24"`).join();
  const parse = (text: string) =>
    parseConfig(`[[pool]]\naddresses = [${addresses}]\n${text}`, 'f', { hostName: 'edge' });
  assert.ok(parse('').ok);
  const parsed = parse('multi = true');
  assert.ok(!parsed.ok);
  assert.deepEqual(parsed.error.map(formatProblem), [
    'f:2: pool[0].addresses: expected at most 16 entries with multi, got 17',
  ]);
});

test('parseConfig() reports excluded addresses that are not in the pool', () => {
  assert.deepEqual(
    problems('exclude = ["192.0.3.1", "192.0.1.0-192.0.2.0", "2001:db8:0:1::/64", "2001:db8::/80"]'),
    [
      '/etc/lbd.toml:3: warning: pool[0].exclude[0]: expected addresses of this pool, got "192.0.3.1", which is outside the pool and has no effect',
      '/etc/lbd.toml:3: warning: pool[0].exclude[2]: expected addresses of this pool, got "2001:db8:0:1::/64", which is outside the pool and has no effect',
    ],
  );
});

test('poolContains() is false for an address that the pool excludes or does not have', () => {
  const pool = poolOf('exclude = ["192.0.2.1"]');
  assert.deepEqual(
    ['192.0.2.1', '192.0.2.2', '192.0.3.2', '2001:db8::1'].map((text) => poolContains(pool, ip(text))),
    [false, true, false, true],
  );
});
