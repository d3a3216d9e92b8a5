import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PodNetworks } from '../../../../../src/daemon/state/protected-addresses/pod-networks.ts';
import { formatPrefix, parsePrefix } from '../../../../../src/lib/ip.ts';

function node(...networks: readonly string[]) {
  const podNetworks = networks.map((text) => {
    const parsed = parsePrefix(text);
    assert.ok(parsed.ok, text);
    return parsed.value;
  });
  return { podNetworks };
}

const found = (...nodes: readonly ReturnType<typeof node>[]) => new PodNetworks().of(nodes).map(formatPrefix);

test('of() merges adjacent podCIDRs in any order, and covers no gap between them', () => {
  const nodes = [7, 1, 0, 3, 2, 6].map((index) => node(`10.244.${index}.0/24`, `fd44:0:0:${index}::/64`));
  assert.deepEqual(found(...nodes), ['10.244.0.0/22', '10.244.6.0/23', 'fd44::/62', 'fd44:0:0:6::/63']);
  assert.deepEqual(found(node('10.244.1.0/24'), node('10.244.2.0/24')), ['10.244.1.0/24', '10.244.2.0/24']);
  assert.deepEqual(found(node('10.0.0.0/16'), node('10.0.3.0/24'), { podNetworks: [] }), ['10.0.0.0/16']);
  assert.deepEqual(found(node('0.0.0.0/1'), node('128.0.0.0/1')), ['0.0.0.0/0']);
});

test('of() returns the same array while the networks stay, also when a Node changes', () => {
  const networks = new PodNetworks();
  const first = networks.of([node('10.244.0.0/24'), {}]);
  assert.equal(networks.of([node('10.244.0.0/24')]), first);
  assert.notEqual(networks.of([node('10.244.0.0/24'), node('10.244.9.0/24')]), first);
  assert.deepEqual(networks.of([]), []);
});
