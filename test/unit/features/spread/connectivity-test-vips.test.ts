import assert from 'node:assert/strict';
import { test } from 'node:test';
import { chooseTestVips } from '../../../../src/features/spread/connectivity-test-vips.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

function chosen(...vips: readonly (readonly [last: number, tenant: string, ...takenPorts: number[]])[]) {
  const all = vips.map(([last, tenant, ...servicePorts]) => ({
    ip: `10.0.0.${last}` as Ip,
    tenant,
    servicePorts,
  }));
  return chooseTestVips(all, 3).map(({ ip }) => Number(ip.split('.').at(-1)));
}

test('the first VIP is the lowest, as in released versions, whatever its ports are', () => {
  assert.deepEqual(chosen(), []);
  assert.deepEqual(chosen([10, 'a'], [9, 'a', 61_000]), [9, 10]);
});

test('the spare is the lowest VIP of another tenant that leaves the test ports of all hosts free', () => {
  assert.deepEqual(chosen([1, 'a'], [2, 'a'], [3, 'b', 61_023], [4, 'b', 61_024], [5, 'c']), [1, 4]);
  assert.deepEqual(chosen([1, 'a'], [2, 'b', 61_000]), [1]);
});
