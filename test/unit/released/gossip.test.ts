import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberMeta, MemberName } from '../../../src/election/types.ts';
import { encodeMessage } from '../../../src/election/wire/codec.ts';
import { fitMeta } from '../../../src/election/wire/fit-meta.ts';
import type { Update } from '../../../src/election/wire/message.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { NO_RELEASED, OLDER_RELEASES } from '../../support/released.ts';
import { update } from '../election/codec-messages.ts';
import { fc } from '../fast-check.ts';
import { loadReleased, RELEASES } from './releases.ts';

for (const [release, commit] of RELEASES)
  test(`${release} decodes the metadata of members, and passes it on unchanged`, {
    skip: NO_RELEASED,
  }, async () => {
    const released = await loadReleased<typeof import('../../../src/election/wire/codec.ts')>(
      'src/election/wire/codec.ts',
      commit,
    );
    const capability = await capabilityOf(commit);
    const readable = update.map((each) => readableBy(capability, each));
    fc.assert(
      fc.property(fc.array(readable, { maxLength: 5 }), (updates) => {
        const bytes = encodeMessage({ kind: 'gossip', from: 'h1' as MemberName, updates });
        const decoded = released.decodeMessage(bytes);
        assert.ok(decoded.ok, JSON.stringify(decoded));
        assert.deepEqual(released.encodeMessage(decoded.value), bytes);
        // It takes an address that a member needs for none of the member's own.
        const { value } = decoded;
        assert.deepEqual(
          value.kind === 'gossip' && value.updates.flatMap(ownAddresses),
          updates.flatMap(ownAddresses),
        );
      }),
    );
  });

async function capabilityOf(commit: string | undefined): Promise<number> {
  if (commit !== undefined) return commit === OLDER_RELEASES.f5d1820a ? 1 : 0;
  return (await loadReleased<{ readonly CAPABILITY: number }>('src/election/wire/capability.ts')).CAPABILITY;
}

function readableBy(oldestReader: number, update: Update): Update {
  if (update.kind !== 'member' || update.meta === undefined) return update;
  // Releases before 0.3 read VIP networks as further IPs.
  const meta = oldestReader === 0 ? { ...update.meta, networks: [] } : update.meta;
  return { ...update, meta: fitMeta({ ...meta, oldestReader }) };
}

function ownAddresses(update: Update): readonly Ip[] {
  if (update.kind !== 'member' || update.meta === undefined) return [];
  // The releases call `isolatedSegments` `cutOff`.
  const meta: MemberMeta & { readonly cutOff?: MemberMeta['segments'] } = update.meta;
  const { endpoint, segments, isolatedSegments = meta.cutOff ?? [], others = [] } = meta;
  const known = [endpoint, ...segments, ...isolatedSegments, ...others];
  return [...new Set(known.map(({ ip }) => ip))].sort();
}
