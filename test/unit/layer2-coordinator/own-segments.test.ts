import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberMeta } from '../../../src/election/types.ts';
import { CAPABILITY } from '../../../src/election/wire/capability.ts';
import { tryEncodeMeta } from '../../../src/election/wire/codec-meta.ts';
import { MAX_SEGMENTS } from '../../../src/election/wire/message.ts';
import type { Nic } from '../../../src/iface/host/nic.ts';
import { EMPTY_HOST, type HostView } from '../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import { chooseSegments } from '../../../src/layer2-coordinator/own-segments.ts';
import { type Ip, type Prefix, parseIp, parsePrefix } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { NO_FACTS } from '../../../src/placement/facts/facts.ts';

const V4 = ['10.0.0.7/24'];

/** A host with one NIC per list of addresses, `192.0.2.7/24`. `unselected` has the indexes of NICs that are not selected. */
function hostWith(nics: readonly (readonly string[])[], unselected: readonly number[] = []) {
  const own = new Map<Ip, string>();
  const views = nics.map((addresses, index): Nic => {
    const name = `eth${index}`;
    const subnets = addresses.map((text) => {
      own.set(ipOf(text.split('/')[0]), name);
      return prefixOf(text);
    });
    return { ifIndex: (index + 2) as IfIndex, name, mac: '02:00:00:00:00:01' as Mac, up: true, subnets };
  });
  const ids = new Set(views.map(({ ifIndex }) => ifIndex).filter((_, index) => !unselected.includes(index)));
  const host: HostView = { ...EMPTY_HOST, nics: views, selected: { v4: ids, v6: ids }, ownAddresses: own };
  return { host, nics: views };
}

function ipOf(text = ''): Ip {
  const ip = parseIp(text);
  assert.ok(ip !== undefined, text);
  return ip;
}

/** The subnet of an address. */
function prefixOf(text: string): Prefix {
  const [ip = '', length = ''] = text.split('/');
  const network = ip.includes(':') ? ip.replace(/::.*$/, '::') : ip.replace(/\.\d+$/, '.0');
  const prefix = parsePrefix(`${network}/${length}`);
  assert.ok(prefix.ok, text);
  return prefix.value;
}

function dualStack(count: number): readonly (readonly string[])[] {
  return Array.from({ length: count }, (_, index) => [`10.0.${index}.7/24`, `fd00:${index + 1}::7/64`]);
}

test('chooseSegments() returns the subnets of selected NICs that are up, each with the host’s address there', () => {
  const { host, nics } = hostWith([['10.0.1.7/24', 'fd00:1::7/64'], V4, ['10.0.2.7/24']], [2]);
  const { segments, omitted } = chooseSegments(host, nics, [], true);
  assert.deepEqual([...segments.keys()], ['10.0.0.0/24', '10.0.1.0/24', 'fd00:1::/64']);
  assert.deepEqual(
    [...segments.values()].map(({ segment, ifIndex }) => [segment.ip, ifIndex]),
    [
      ['10.0.0.7', 3],
      ['10.0.1.7', 2],
      ['fd00:1::7', 2],
    ],
  );
  assert.deepEqual(omitted, []);
  const down = nics.map((nic) => ({ ...nic, up: false }));
  assert.equal(chooseSegments(host, down, [], true).segments.size, 0);
});

test('chooseSegments() includes the subnets of a NIC that only a pool selects', () => {
  const { host, nics } = hostWith([V4, ['10.0.2.7/24']], [1]);
  const selected = { v4: new Set([3 as IfIndex]), v6: new Set<IfIndex>() };
  const pools = [{ name: 'storage', ranges: [], selected }];
  assert.deepEqual(
    [...chooseSegments({ ...host, pools }, nics, [], true).segments.keys()],
    ['10.0.0.0/24', '10.0.2.0/24'],
  );
});

test('chooseSegments() reports the subnets that bind leaves out', () => {
  const { host, nics } = hostWith([V4, ['10.0.2.7/24']]);
  const { segments, omitted } = chooseSegments(host, nics, [prefixOf('10.0.0.7/24')], true);
  assert.deepEqual([...segments.keys()], ['10.0.0.0/24']);
  assert.deepEqual(
    omitted.map(({ segment, why }) => [segment.ip, why]),
    [['10.0.2.7', 'bind']],
  );
});

test('chooseSegments() reports the subnets beyond the limit, and chooses the same ones in any order of NICs', () => {
  const { host, nics } = hostWith(dualStack(9));
  const { segments, omitted } = chooseSegments(host, nics, [], true);
  assert.equal(segments.size, MAX_SEGMENTS);
  assert.deepEqual(
    omitted.map(({ segment, why }) => [segment.ip, why]),
    [
      ['fd00:8::7', 'limit'],
      ['fd00:9::7', 'limit'],
    ],
  );
  const reversed = chooseSegments(host, nics.toReversed(), [], true);
  assert.deepEqual([...reversed.segments.keys()], [...segments.keys()]);
});

test('the metadata of a host fits into a message when every field has its maximum size', () => {
  const { host, nics } = hostWith(Array.from({ length: 16 }, (_, index) => [`fd00:${index + 1}::7/64`]));
  const segments = [...chooseSegments(host, nics, [], true).segments.values()].map(({ segment }) => segment);
  assert.equal(segments.length, MAX_SEGMENTS);
  const meta: MemberMeta = {
    endpoint: { ip: ipOf('fd00:1::7'), port: 65_535 },
    node: 'n'.repeat(253),
    version: '100.100.100',
    segments,
    drained: true,
    weight: 1_000,
    configDigest: 'd'.repeat(16),
    lifetimeMs: 3_600_000,
    capability: CAPABILITY,
    facts: NO_FACTS,
  };
  assert.ok(tryEncodeMeta(meta));
});

test('chooseSegments() leaves out the IPv6 subnets while no Service uses IPv6, unless a NIC has no others', () => {
  const of = (addresses: readonly (readonly string[])[], usesV6: boolean, bind: readonly string[] = []) => {
    const { host, nics } = hostWith(addresses);
    const { segments, omitted } = chooseSegments(host, nics, bind.map(prefixOf), usesV6);
    return [[...segments.keys()].join(' '), omitted.length];
  };
  const dual = ['10.0.1.7/24', 'fd00:1::7/64'];
  assert.deepEqual(of([dual], false), ['10.0.1.0/24', 0]);
  assert.deepEqual(of([dual], true), ['10.0.1.0/24 fd00:1::/64', 0]);
  assert.deepEqual(of([dual, ['fd00:2::7/64']], false), ['10.0.1.0/24 fd00:1::/64 fd00:2::/64', 0]);
  assert.deepEqual(of([dual], false, ['10.0.1.7/24']), ['10.0.1.0/24', 0]);
  // Where lbd does not listen in the IPv4 subnet, the others watch the NIC in the IPv6 one.
  assert.deepEqual(of([dual], false, ['fd00:1::7/64']), ['fd00:1::/64', 1]);
});
