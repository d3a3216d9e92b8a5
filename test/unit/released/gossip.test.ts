import assert from 'node:assert/strict';
import { test } from 'node:test';
import { networkIdOf } from '../../../src/election/attachments.ts';
import type { MemberName } from '../../../src/election/types.ts';
import { encodeMessage } from '../../../src/election/wire/codec.ts';
import { metaWith } from '../../support/gossip-meta.ts';
import { NO_RELEASED, OLDER_RELEASES, RELEASED } from '../../support/released.ts';
import { update } from '../election/codec-messages.ts';
import { macOf } from '../election/wire/any-own-meta.ts';
import { fc } from '../fast-check.ts';
import { loadReleased } from './releases.ts';

type Codec = typeof import('../../../src/election/wire/codec.ts');

/** Builds before 0.2.0 drop messages with extension fields. */
const READERS = {
  '0.5.0': RELEASED,
  '0.4.0': OLDER_RELEASES.db2e50f3,
  '0.3.0': OLDER_RELEASES.f5d1820a,
  '0.2.0': OLDER_RELEASES['402ed018'],
};

for (const [release, commit] of Object.entries(READERS))
  test(`lbd ${release} decodes the metadata of members, and passes it on unchanged`, {
    skip: NO_RELEASED,
  }, async () => {
    const released = await loadReleased<Codec>('src/election/wire/codec.ts', commit);
    fc.assert(
      fc.property(fc.array(update, { maxLength: 5 }), (updates) => {
        const bytes = encodeMessage({ kind: 'gossip', from: 'h1' as MemberName, updates });
        const decoded = released.decodeMessage(bytes);
        assert.ok(decoded.ok, JSON.stringify(decoded));
        assert.deepEqual(released.encodeMessage(decoded.value), bytes);
      }),
    );
  });

test('lbd 0.3.0 sees the VIP networks of this version', { skip: NO_RELEASED }, async () => {
  const released = await loadReleased<Codec>('src/election/wire/codec.ts', READERS['0.3.0']);
  const networks = [{ id: networkIdOf('dmz'), mac: macOf(1), state: 'gateway' }] as const;
  const [from, meta] = ['h1' as MemberName, metaWith({ networks })];
  const updates = [
    { kind: 'member', name: from, incarnation: 1, state: 'alive', meta, by: undefined, failure: undefined },
  ] as const;
  assert.partialDeepStrictEqual(released.decodeMessage(encodeMessage({ kind: 'gossip', from, updates })), {
    value: { updates: [{ meta: { networks } }] },
  });
});
