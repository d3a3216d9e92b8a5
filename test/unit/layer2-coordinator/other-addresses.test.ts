import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fallbackEndpoints } from '../../../src/election/member-addresses.ts';
import type { MemberMeta, MemberName } from '../../../src/election/types.ts';
import { decodeMessage, encodeMessage, metaBytes } from '../../../src/election/wire/codec.ts';
import { MAX_META_BYTES, MAX_SEGMENTS } from '../../../src/election/wire/message.ts';
import { EMPTY_HOST, type HostView } from '../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import { otherAddresses, withOthers } from '../../../src/layer2-coordinator/other-addresses.ts';
import type { OwnSegment } from '../../../src/layer2-coordinator/own-segments.ts';
import { type Ip, parsePrefix } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { instant } from '../../../src/lib/time.ts';

function prefix(text: string) {
  const parsed = parsePrefix(text);
  assert.ok(parsed.ok, text);
  return parsed.value;
}

const mac = (index: number) => `02:00:00:00:00:0${index}` as Mac;
const nic = (index: number, ...subnets: readonly string[]) => {
  return {
    ifIndex: index as IfIndex,
    name: `eth${index}`,
    mac: mac(index),
    up: true,
    subnets: subnets.map(prefix),
  };
};

/** eth1 has a segment, eth2 has none. */
const HOST: HostView = {
  ...EMPTY_HOST,
  nics: [nic(1, '10.0.0.0/24'), nic(2, '10.2.0.0/24')],
  ownAddresses: new Map([
    ['127.0.0.1' as Ip, 'lo'],
    ['10.2.0.11' as Ip, 'eth2'],
    ['10.0.0.11' as Ip, 'eth1'],
    ['10.0.0.99' as Ip, 'eth1'],
    ['fe80::1' as Ip, 'eth1'],
  ]),
};
const SEGMENT: OwnSegment = {
  ifIndex: 1 as IfIndex,
  segment: { subnet: prefix('10.0.0.0/24'), ip: '10.0.0.11' as Ip, mac: mac(1) },
};
const META: MemberMeta = {
  endpoint: { ip: '10.0.0.11' as Ip, port: 7946 },
  node: 'n1',
  version: '1.0.0',
  segments: [SEGMENT.segment],
  drained: false,
  weight: 100,
  configDigest: '0123456789abcdef',
  lifetimeMs: 30_000,
};

test('otherAddresses() returns the host’s addresses outside its segments, those on a segment’s NIC first', () => {
  const ips = otherAddresses(HOST, [SEGMENT]).map(({ ip }) => ip);
  assert.deepEqual(ips, ['10.0.0.11', '10.0.0.99', '10.2.0.11']);
  const plain = { ...HOST, ownAddresses: new Map([['10.0.0.11' as Ip, 'eth1']]) };
  assert.deepEqual(otherAddresses(plain, [SEGMENT]), []);
});

test('withOthers() adds as many addresses as fit into a message, and keeps all other metadata', () => {
  const many = Array.from({ length: 40 }, (_, index) => ({
    ip: `2001:db8::${index + 1}` as Ip,
    mac: mac(1),
  }));
  const meta = withOthers(META, many);
  assert.equal(meta.others?.length, MAX_SEGMENTS - 1);
  const long = withOthers(
    { ...META, node: 'n'.repeat(253), unready: Array.from({ length: 64 }, (_, i) => i) },
    many,
  );
  assert.ok((long.others?.length ?? 0) > 0 && metaBytes(long) <= MAX_META_BYTES);
  for (const each of [meta, long]) {
    const update = {
      kind: 'member',
      name: 'h1' as MemberName,
      incarnation: 1,
      state: 'alive',
      meta: each,
    } as const;
    const message = {
      kind: 'gossip',
      from: update.name,
      updates: [{ ...update, by: undefined, failure: undefined }],
    } as const;
    const decoded = decodeMessage(encodeMessage(message));
    assert.ok(decoded.ok);
    assert.deepEqual(decoded.value, message);
  }
});

test('an lbd 0.1.0 tries the same path to a member first, with or without its other addresses', () => {
  const second = { subnet: prefix('10.1.0.0/24'), ip: '10.1.0.11' as Ip, mac: mac(3) };
  const segments = [SEGMENT, { ...SEGMENT, segment: second }];
  const meta = { ...META, segments: segments.map(({ segment }) => segment) };
  const others = withOthers(meta, otherAddresses(HOST, segments)).others ?? [];
  // lbd 0.1.0 reads the other addresses as isolated segments.
  const isolatedSegments = others.map(({ ip, mac: address }) => ({
    subnet: prefix(`${ip}/32`),
    ip,
    mac: address,
  }));
  const member = { name: 'h1' as MemberName, incarnation: 1, state: 'alive', since: instant(0) } as const;
  const first = (ways: ReturnType<typeof fallbackEndpoints>) => ways[0];
  assert.deepEqual(
    first(fallbackEndpoints({ ...member, meta: { ...meta, isolatedSegments } })),
    first(fallbackEndpoints({ ...member, meta })),
  );
});

test('a member whose endpoint does not answer is tried at the other addresses of its NICs in use', () => {
  const host: HostView = {
    ...HOST,
    nics: [nic(1, '10.0.0.0/24', 'fd00::/64'), nic(2, '10.2.0.0/24')],
    ownAddresses: new Map([...HOST.ownAddresses, ['fd00::11' as Ip, 'eth1']]),
  };
  const meta = withOthers(META, otherAddresses(host, [SEGMENT]));
  const member = {
    name: 'h1' as MemberName,
    incarnation: 1,
    state: 'alive',
    since: instant(0),
    meta,
  } as const;
  assert.deepEqual(fallbackEndpoints(member), [
    { ip: 'fd00::11', port: 7946 },
    { ip: '10.0.0.99', port: 7946 },
  ]);
});
