import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SegmentKey } from '../../../src/election/types.ts';
import { MAX_SEGMENTS } from '../../../src/election/wire/message.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import { memberMeta, type OwnMeta } from '../../../src/layer2-coordinator/own-meta.ts';
import { type Ip, parsePrefix } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';

const subnet = parsePrefix('10.0.0.0/24');
assert.ok(subnet.ok);
const segment = { subnet: subnet.value, ip: '10.0.0.11' as Ip, mac: '02:00:00:00:00:01' as Mac };
const OWN: OwnMeta = {
  endpoint: { ip: segment.ip, port: 7946 },
  node: 'n1',
  version: '1.0.0',
  drained: false,
  weight: 100,
  configDigest: '0123456789abcdef',
  segments: new Map([['10.0.0.0/24' as SegmentKey, { ifIndex: 1 as IfIndex, segment }]]),
  others: [{ ip: '10.0.0.12' as Ip, mac: segment.mac }],
};

test("memberMeta() lists protected addresses, except the host's own and those of a family that it lacks", () => {
  const needed = ['10.0.0.11', '10.0.0.12', '10.0.0.13', 'fd00::1'] as Ip[];
  assert.deepEqual(memberMeta({ ...OWN, needed }, 30_000).needed, ['10.0.0.13']);
  assert.equal(memberMeta({ ...OWN, needed: ['fd00::1' as Ip] }, 30_000).needed, undefined);
});

test('memberMeta() lists as many protected addresses as fit', () => {
  const needed = Array.from({ length: 40 }, (_, index) => `10.0.1.${index}` as Ip);
  const meta = memberMeta({ ...OWN, needed }, 30_000);
  assert.equal(meta.needed?.length, MAX_SEGMENTS - 2);
});

test('memberMeta() skips pool names that take too much room', () => {
  const pools = ['default', 'p'.repeat(63), 'dmz'];
  assert.deepEqual(memberMeta({ ...OWN, pools }, 30_000).pools, ['default', 'dmz']);
});
