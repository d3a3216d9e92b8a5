/** Metadata between this version and the codecs of releases. lbd 0.4.0 starts in the form of 0.3 until it has met all hosts. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { networkIdOf } from '../../../src/election/attachments.ts';
import { FACTS_WHEN_FULL, factsOf } from '../../../src/election/facts/facts.ts';
import type { MemberMeta } from '../../../src/election/types.ts';
import { isSupported } from '../../../src/election/wire/capability.ts';
import { FieldReader } from '../../../src/election/wire/codec-fields.ts';
import { encodeMeta } from '../../../src/election/wire/codec-meta.ts';
import { fitMeta } from '../../../src/election/wire/fit-meta.ts';
import { readFrame } from '../../../src/election/wire/meta-frame.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { decodeMeta, metaWith } from '../../support/gossip-meta.ts';
import { NO_RELEASED, OLDER_RELEASES, RELEASED } from '../../support/released.ts';
import { anyOwnMeta, macOf, named, segmentsOf } from '../election/wire/any-own-meta.ts';
import { fc } from '../fast-check.ts';
import { loadReleased } from './releases.ts';

/** Values of 0.4.0's `oldestReader`. */
const [BESIDE_UNSUPPORTED, STARTING, SETTLED] = [0, 1, 2];

const WANTED = metaWith({
  weight: 300,
  configMap: '1a2b3c4d',
  pools: ['default', 'dmz'],
  segments: segmentsOf(1),
  isolatedSegments: segmentsOf(9).slice(8),
  networks: [{ id: networkIdOf('dmz'), mac: macOf(20), state: 'gateway' }],
  others: named('10.0.0.', 5).map((ip) => ({ ip: ip as Ip, mac: macOf(0) })),
  needed: ['2001:db8::1' as Ip],
  facts: factsOf({ unreadyVips: named('10.0.1.', 60), isStopping: true }),
});

/** Each version has its own class for sets. */
const plain = (meta: MemberMeta): object => JSON.parse(JSON.stringify(meta));

const codecOf = async (commit: string) => ({
  ...(await loadReleased<{ fitMeta(meta: object): MemberMeta }>('src/election/wire/fit-meta.ts', commit)),
  ...(await loadReleased<{ encodeMeta: typeof encodeMeta }>('src/election/wire/codec-meta.ts', commit)),
  ...(await loadReleased<{ decodeMeta: typeof decodeMeta }>('test/support/gossip-meta.ts', commit)),
});

describe('the metadata of the released version', { skip: NO_RELEASED }, async () => {
  const released = await codecOf(RELEASED);

  test('has the same meaning in both directions', () => {
    assert.deepEqual(plain(released.decodeMeta(encodeMeta(WANTED))), plain(WANTED));
    assert.deepEqual(plain(decodeMeta(released.encodeMeta(WANTED))), plain(WANTED));
  });

  test('has the same limit for subnets, VIP networks and further IPs', () => {
    fc.assert(
      fc.property(anyOwnMeta, (any) => {
        const wanted = { ...any, facts: {} };
        assert.deepEqual(fitMeta(wanted), released.fitMeta(wanted));
      }),
    );
  });
});

describe('the metadata of lbd 0.4.0, which is outside the support window', {
  skip: NO_RELEASED,
}, async () => {
  const released = await codecOf(OLDER_RELEASES.db2e50f3);
  const sent = (meta: MemberMeta, oldestReader: number) =>
    released.encodeMeta(released.fitMeta({ ...meta, oldestReader }));

  test('is read in full from a starting host, whose frame has a false version, weight and isolated subnets', () => {
    const booting = { ...WANTED, isBooting: true };
    const bytes = sent(booting, STARTING);
    assert.equal(readFrame(new FieldReader(bytes)).fixed.weight, 1);
    assert.deepEqual(plain(decodeMeta(bytes)), plain(booting));
  });

  test('counts as full if it has no room for typed fields, and keeps its VIP networks, IPs and digest', () => {
    const large = { ...WANTED, segments: segmentsOf(8) };
    const { configMap: _revision, pools: _pools, ...kept } = large;
    assert.deepEqual(decodeMeta(sent(large, STARTING)), { ...kept, facts: FACTS_WHEN_FULL });
  });

  test('is unsupported when it omits the capability', () => {
    assert.equal(isSupported(decodeMeta(sent(WANTED, BESIDE_UNSUPPORTED))), false);
  });

  test('is forwarded unchanged in each of its forms', () => {
    for (const reader of [BESIDE_UNSUPPORTED, STARTING, SETTLED])
      assert.deepEqual(encodeMeta(decodeMeta(sent(WANTED, reader))), sent(WANTED, reader));
  });

  test('has the same meaning when this version sends it', () => {
    assert.deepEqual(plain(released.decodeMeta(encodeMeta(WANTED))), plain(WANTED));
  });
});
