import assert from 'node:assert/strict';
import { globSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import { PAGES, type Page, ROOT, USER_PAGES } from './pages.ts';

/** Everything from which an operator copies examples. The demo's lab has a subnet of its own. */
const EXAMPLES: readonly Page[] = [
  ...USER_PAGES.filter(({ path }) => path !== 'docs/quick-start.md'),
  ...PAGES.filter(({ path }) => path.startsWith('docs/reference/')),
  ...globSync(['packaging/{helm,examples}/**', 'docs/images/*.svg', 'etc/*'], { cwd: ROOT })
    .filter((path) => statSync(join(ROOT, path)).isFile())
    .map((path) => {
      const text = readFileSync(join(ROOT, path), 'utf8');
      return { path, text: path.endsWith('.ign') ? decodeURIComponent(text) : text };
    }),
];

/** Asserts that the examples contain `pattern`, and that its group always matches `expected`. */
function assertEach(pattern: RegExp, expected: RegExp): void {
  const found = EXAMPLES.flatMap(({ path, text }) =>
    [...text.matchAll(pattern)].map(([, value = '']) => ({ path, value })),
  );
  assert.ok(found.length > 0, `no example matches ${pattern}`);
  assert.deepEqual(
    found.filter(({ value }) => !expected.test(value)),
    [],
  );
}

test("example addresses are in the nodes' subnet, the routed prefix or the prefix for other networks", () => {
  // Loopback, link-local, multicast and reserved addresses are not examples. Nor is lbd's own 192.168.255.255.
  assertEach(
    /\b(?!0\.|127\.|169\.254\.|2[2-5]\d\.|192\.168\.255\.255)(\d+(?:\.\d+){3})\b/g,
    /^(?:10\.0\.0|203\.0\.113|198\.51\.100)\./,
  );
});

test('the nodes, the router and the control plane VIP have the same addresses in all examples', () => {
  assertEach(/(?:--join |root@|node-ip[=:] ?|router[ -]id )(\d[\d.]+)/g, /^10\.0\.0\.1[1-3]$/);
  assertEach(/(\d[\d.]+) (?:remote-)?as 64513/g, /^10\.0\.0\.1$/);
  assertEach(/(?:v4 = "|--control-plane-endpoint |(?:tls-san|certSANs):? \[?)(\d[\d.]+)/g, /^10\.0\.0\.10$/);
  assertEach(/(10\.[\d.]+):(?:6443|9345)/g, /^10\.0\.0\.1[01]$/);
});

test('layer 2 networks are outside the prefix of routed VIPs', () => {
  assertEach(/(?:subnets|gateways) = \["(\d+\.[\d.]+)/g, /^(?:10\.0\.0|198\.51\.100)\./);
});

test('each pool name has one IPv4 range in all examples, and each range has one name', () => {
  // TOML, YAML or JSON. A pool without a name is "default".
  const pool = /(?:\bname"?(?: =|:) "?([\w-]+)"?,?[\s#]+"?)?\baddresses"?(?: =|:) \[([^\]]*)\]/g;
  const pools = EXAMPLES.flatMap(({ path, text }) =>
    [...text.matchAll(pool)].flatMap(([, name = 'default', list = '']) => {
      const ranges = list.match(/\d+\.[\d./-]+/g);
      return ranges === null ? [] : [{ path, name, ranges }];
    }),
  );
  assert.ok(pools.length > 20, `${pools.length} pools found`);
  const rangesOf = (wanted: string) => pools.find(({ name }) => name === wanted)?.ranges;
  assert.deepEqual(rangesOf('default'), ['10.0.0.200-10.0.0.220']);
  assert.deepEqual(rangesOf('public'), ['203.0.113.0/24']);
  for (const { path, name, ranges } of pools) assert.deepEqual(ranges, rangesOf(name), `${path}: ${name}`);

  // lbd rejects pools that overlap.
  const tables = pools.map(
    ({ name, ranges }) => `[[pool]]\nname = "${name}"\naddresses = ${JSON.stringify(ranges)}\n`,
  );
  const parsed = parseConfig([...new Set(tables)].join(''), 'all pools', { hostName: 'node1' });
  assert.deepEqual(parsed.ok ? [] : parsed.error.map(formatProblem), []);
});
