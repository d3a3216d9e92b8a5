import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SegmentKey } from '../../../src/election/types.ts';
import { metaBytes } from '../../../src/election/wire/codec.ts';
import {
  hasConflict,
  isStopping,
  MAX_CONFLICTS,
  outageOf,
  tagsOf,
} from '../../../src/election/wire/member-tags.ts';
import { MAX_META_BYTES, MAX_SEGMENTS, MAX_UNREADY } from '../../../src/election/wire/message.ts';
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
  const unready = Array.from({ length: 64 }, (_, index) => `10.1.0.${index}` as Ip);
  const long = memberMeta({ ...OWN, node: 'n'.repeat(253), needed }, 30_000, unready);
  assert.ok((long.needed?.length ?? 0) > 0 && metaBytes(long) <= MAX_META_BYTES);
});

test('memberMeta() adds conflict tags as far as there is room, and displaces no unready VIP', () => {
  const ips = (net: number, length: number) =>
    Array.from({ length }, (_, index) => `10.${net}.0.${index}` as Ip);
  const conflicts = ips(2, 100);
  for (const [count, told] of [
    [0, MAX_CONFLICTS],
    [60, 2],
    [62, 0],
    [64, 0],
    [65, 0],
  ] as const) {
    const { unready = [] } = memberMeta(OWN, 30_000, ips(1, count));
    const meta = memberMeta(OWN, 30_000, ips(1, count), conflicts);
    assert.deepEqual(
      conflicts.filter((ip) => hasConflict(meta, ip)),
      conflicts.slice(0, told),
    );
    if (unready === 'all' || meta.unready === 'all') assert.equal(meta.unready, unready);
    else assert.ok(new Set(meta.unready).isSupersetOf(new Set(unready)));
  }
});

test('memberMeta() adds an outage tag if there is room, and displaces nothing', () => {
  const told = new Set<unknown>();
  for (let count = 0; count <= MAX_UNREADY + 1; count++) {
    const ips = Array.from({ length: count }, (_, index) => `10.1.${index >> 8}.${index & 255}` as Ip);
    const conflicts = ['10.2.0.1' as Ip];
    const without = tagsOf(memberMeta(OWN, 30_000, ips, conflicts));
    const meta = memberMeta({ ...OWN, outage: 'no-router' }, 30_000, ips, conflicts);
    const { hashes } = tagsOf(meta);
    assert.ok(
      without.list === 'all' ? meta.unready === 'all' : without.hashes.isSubsetOf(hashes),
      `${count}`,
    );
    assert.ok(metaBytes(meta) <= MAX_META_BYTES && hashes.size <= MAX_UNREADY);
    told.add(outageOf(tagsOf(meta), 'v4'));
  }
  assert.deepEqual([...told], ['no-router', undefined]);
});

test('memberMeta() sends the tags of served VIPs whole or not at all', () => {
  const serving = [1, 2, 3];
  const sent = (count: number) => {
    const unready = Array.from({ length: count }, (_, index) => `10.1.0.${index}` as Ip);
    const { hashes } = tagsOf(memberMeta({ ...OWN, serving }, 30_000, unready));
    return serving.filter((tag) => hashes.has(tag));
  };
  assert.deepEqual([0, MAX_UNREADY - 4, MAX_UNREADY - 3].map(sent), [serving, serving, []]);
});

test('memberMeta() marks a stop with a tag, and changes nothing else', () => {
  const drained = memberMeta({ ...OWN, drained: true }, 30_000);
  const stopping = memberMeta({ ...OWN, drained: true, isStopping: true }, 30_000);
  assert.deepEqual([isStopping(drained), isStopping(stopping)], [false, true]);
  assert.deepEqual({ ...stopping, unready: undefined }, { ...drained, unready: undefined });
});

test('memberMeta() leaves the tag of a stop out when the list is full', () => {
  const ips = Array.from({ length: MAX_UNREADY }, (_, index) => `10.1.0.${index}` as Ip);
  const own = { ...OWN, drained: true };
  assert.deepEqual(memberMeta({ ...own, isStopping: true }, 30_000, ips), memberMeta(own, 30_000, ips));
});
