import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseMac } from '../../../src/iface/mac.ts';
import { redundancyProtocolOf } from '../../../src/iface/shared-gateway.ts';

test('redundancyProtocolOf() recognises the virtual MACs of VRRP and HSRP', () => {
  for (const [text, expected] of [
    ['00:00:5E:00:01:0A', 'VRRP'],
    ['00:00:5e:00:02:ff', 'VRRP'],
    ['00:00:0c:07:ac:01', 'HSRP'],
    ['00:00:0c:9f:f0:01', 'HSRP'],
    ['00:00:0c:9f:ff:ff', 'HSRP'],
    ['00:05:73:a0:00:01', 'HSRP'],
    ['00:05:73:a0:0f:ff', 'HSRP'],
    // Neighbours of those ranges.
    ['00:00:5e:00:03:01', undefined],
    ['00:00:5e:00:53:01', undefined],
    ['00:00:0c:07:ad:01', undefined],
    ['00:00:0c:9f:e0:01', undefined],
    ['00:05:73:a0:10:00', undefined],
    ['02:00:00:00:00:01', undefined],
  ] as const) {
    const mac = parseMac(text);
    assert.ok(mac !== undefined);
    assert.equal(redundancyProtocolOf(mac), expected, text);
  }
});
