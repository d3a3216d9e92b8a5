import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../../src/config/parse.ts';
import { prefix } from '../../../support/network-host.ts';

function warnings(address: string, lines = 'layer2 = true'): readonly string[] {
  const hostSubnets = () => [prefix('192.0.2.0/24')];
  const parsed = parseConfig(`[[pool]]\naddresses = ["${address}"]\n${lines}`, 'f', {
    hostName: 'h1',
    hostSubnets,
  });
  assert.ok(parsed.ok);
  return parsed.value.warnings.map(({ key, message }) => `${key}: ${message}`);
}

const BLOCK = '203.0.113.32/29';

test("a layer 2 pool warns about each of a block's ends that it would allocate", () => {
  assert.deepEqual(warnings(BLOCK), [
    'pool[0].addresses[0]: lbd allocates 203.0.113.32, the network address, and 203.0.113.39, the broadcast address of "203.0.113.32/29", ' +
      'where clients get no answer if that is a whole subnet; add exclude = ["203.0.113.32", "203.0.113.39"], or write the usable addresses as a range',
  ]);
  const excluded = (...args: Parameters<typeof warnings>) =>
    /exclude = (\[.*\])/.exec(warnings(...args).join())?.[1];
  assert.equal(excluded(BLOCK, 'layer2 = true\nexclude = ["203.0.113.32/31"]'), '["203.0.113.39"]');
  assert.equal(excluded('203.0.113.0/29', 'layer2 = true\navoid_buggy_ips = true'), '["203.0.113.7"]');
  assert.equal(excluded('2001:db8::/64'), '["2001:db8::"]');
});

test('a pool gets no such warning if it skips the ends, is routed, or is part of a subnet', () => {
  const cases: readonly Parameters<typeof warnings>[] = [
    [BLOCK, ''],
    [BLOCK, `subnets = ["${BLOCK}"]`],
    [BLOCK, 'layer2 = true\nexclude = ["203.0.113.32", "203.0.113.39"]'],
    ['203.0.113.32-203.0.113.39'],
    ['203.0.113.32/31'],
    ['192.0.2.240/28'],
    ['2001:db8::100/120'],
  ];
  for (const args of cases) assert.deepEqual(warnings(...args), [], args.join());
});
