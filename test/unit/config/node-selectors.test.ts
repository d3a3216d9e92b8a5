import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import { describeDrift, sharedConfig } from '../../../src/daemon/controllers/gossip/config-digest.ts';

function parse(keys: string, addresses = '192.0.2.0/28') {
  return parseConfig(`[[pool]]\nname = "dmz"\naddresses = ["${addresses}"]\n${keys}\n`, 'f', {
    hostName: 'h1',
  });
}

function configOf(keys: string) {
  const parsed = parse(keys);
  assert.ok(parsed.ok);
  return parsed.value.config;
}

function errorOf(keys: string, addresses?: string): string {
  const parsed = parse(keys, addresses);
  assert.ok(!parsed.ok, keys);
  return parsed.error.map(formatProblem).join('\n');
}

test('node_selector and prefer_nodes take one selector or a list, and only prefer_nodes has an order', () => {
  const rulesOf = (keys: string) => configOf(keys).pools[0]?.rules;
  assert.deepEqual(rulesOf('node_selector = "a,b"\nprefer_nodes = "c,d"'), {
    nodeSelector: ['a,b'],
    preferNodes: ['c,d'],
  });
  assert.deepEqual(rulesOf('node_selector = ["b", "a"]\nprefer_nodes = ["d", "c"]'), {
    nodeSelector: ['a', 'b'],
    preferNodes: ['d', 'c'],
  });
});

test('a wrong selector is refused with its line and the likely spelling', () => {
  assert.match(errorOf('node_selector = "zone: dmz"'), /^f:4: .*node_selector: expected labels.*"zone=dmz"/);
  assert.match(errorOf('node_selector = { zone = "dmz" }'), /"zone=dmz"/);
  assert.match(errorOf('prefer_nodes = ["nic rack: 7"]'), /"nic,rack=7"/);
  assert.match(errorOf('node_selector = ""'), /expected labels/);
  assert.match(
    errorOf(`prefer_nodes = ${JSON.stringify(Array.from({ length: 17 }, () => 'a'))}`),
    /at most 16/,
  );
});

test('a "host" pool takes no selectors', () => {
  for (const key of ['node_selector', 'prefer_nodes'])
    assert.match(
      errorOf(`${key} = "a"`, 'host'),
      new RegExp(`expected no ${key} with addresses = \\["host"\\]`),
    );
});

test('hosts with different selectors report that their pools differ', () => {
  for (const keys of ['node_selector = "a"', 'prefer_nodes = ["a"]'])
    assert.equal(describeDrift(configOf(keys), sharedConfig(configOf(''), undefined)), 'pool "dmz" differs');
});
