import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fallbackEndpoints } from '../../../src/election/member-addresses.ts';
import type { MemberMeta, MemberName } from '../../../src/election/types.ts';
import { CAPABILITY } from '../../../src/election/wire/capability.ts';
import { decodeMessage, encodeMessage } from '../../../src/election/wire/codec.ts';
import { encodeMeta } from '../../../src/election/wire/codec-meta.ts';
import { fitMeta } from '../../../src/election/wire/fit-meta.ts';
import { MAX_META_BYTES, MAX_SEGMENTS } from '../../../src/election/wire/message.ts';
import { EMPTY_HOST, type HostView } from '../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import { otherAddresses } from '../../../src/layer2-coordinator/other-addresses.ts';
import type { OwnSegment } from '../../../src/layer2-coordinator/own-segments.ts';
import { type Ip, parsePrefix } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { instant } from '../../../src/lib/time.ts';
import { factsOf, NO_FACTS } from '../../../src/placement/facts/facts.ts';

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
  capability: CAPABILITY,
  facts: NO_FACTS,
};

test('otherAddresses() returns the host’s addresses outside its segments, those on a segment’s NIC first', () => {
  const ips = otherAddresses(HOST, [SEGMENT]).map(({ ip }) => ip);
  assert.deepEqual(ips, ['10.0.0.99', '10.2.0.11']);
  const plain = { ...HOST, ownAddresses: new Map([['10.0.0.11' as Ip, 'eth1']]) };
  assert.deepEqual(otherAddresses(plain, [SEGMENT]), []);
});

test('fitMeta() keeps as many addresses as fit into a message, and all other metadata', () => {
  const many = Array.from({ length: 40 }, (_, index) => ({
    ip: `2001:db8::${index + 1}` as Ip,
    mac: mac(1),
  }));
  const meta = fitMeta({ ...META, others: many });
  assert.equal(meta.others?.length, MAX_SEGMENTS - 1);
  const facts = factsOf({ unreadyVips: Array.from({ length: 64 }, (_, index) => `10.9.0.${index}`) });
  const long = fitMeta({ ...META, node: 'n'.repeat(253), facts, others: many });
  assert.ok((long.others?.length ?? 0) > 0 && encodeMeta(long).length <= MAX_META_BYTES);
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

test('a member whose endpoint does not answer is tried at the other addresses of its NICs in use', () => {
  const host: HostView = {
    ...HOST,
    nics: [nic(1, '10.0.0.0/24', 'fd00::/64'), nic(2, '10.2.0.0/24')],
    ownAddresses: new Map([...HOST.ownAddresses, ['fd00::11' as Ip, 'eth1']]),
  };
  const meta = fitMeta({ ...META, others: otherAddresses(host, [SEGMENT]) });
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
