import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberMeta, MemberName, NetworkLink, Segment } from '../../../../src/election/types.ts';
import * as codec from '../../../../src/election/wire/codec.ts';
import { networkIdOf } from '../../../../src/election/wire/codec-networks.ts';
import { MAX_META_BYTES, type Message } from '../../../../src/election/wire/message.ts';
import { withNetworks } from '../../../../src/layer2-coordinator/own-networks.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { FIRST_RELEASE, NO_RELEASED, OLDER_RELEASES, RELEASED } from '../../../support/released.ts';
import { fc } from '../../fast-check.ts';
import { loadReleased } from '../../released/releases.ts';
import { metaAt } from '../swim-network.ts';

const NAME = 'h1' as MemberName;
const macOf = (index: number) => `02:00:00:00:00:${index.toString(16).padStart(2, '0')}` as Mac;
const SEGMENT: Segment = {
  subnet: { network: '10.0.0.0' as Ip, length: 24 },
  ip: '10.0.0.1' as Ip,
  mac: macOf(0),
};
const PLAIN = metaAt({ ip: SEGMENT.ip, port: 7946 }, { segments: [SEGMENT] });

const anyLinks = fc
  .array(
    fc.record({
      name: fc.string(),
      nic: fc.nat(2),
      isOnSegment: fc.boolean(),
      state: fc.constantFrom('down', 'unreachable', 'silent', 'members', 'gateway' as const),
    }),
    { minLength: 1, maxLength: 12 },
  )
  .map((links): readonly NetworkLink[] =>
    links.map(({ name, nic, isOnSegment, state }) => ({
      id: networkIdOf(name),
      mac: macOf(nic),
      state,
      ...(isOnSegment && { ip: SEGMENT.ip }),
    })),
  );

function gossip(meta: MemberMeta): Message {
  const update = {
    kind: 'member',
    name: NAME,
    incarnation: 1,
    state: 'alive',
    meta,
    by: undefined,
    failure: undefined,
  } as const;
  return { kind: 'gossip', from: NAME, updates: [update] };
}

function withLinks(networks: readonly NetworkLink[]): Message {
  return gossip({
    ...PLAIN,
    others: [{ ip: '10.0.0.2' as Ip, mac: SEGMENT.mac }],
    needed: ['10.0.0.254' as Ip],
    networks,
  });
}

test("a member's VIP networks survive encoding, apart from its other addresses", () => {
  fc.assert(
    fc.property(anyLinks, (links) => {
      const message = withLinks(links);
      assert.deepEqual(codec.decodeMessage(codec.encodeMessage(message)), { ok: true, value: message });
    }),
  );
});

test('an entry with an unknown state or segment is rejected', () => {
  const bytes = Buffer.from(
    codec.encodeMessage(withLinks([{ id: networkIdOf('dmz'), mac: macOf(1), state: 'down' }])),
  );
  const entries = [bytes.indexOf('febc0000', 0, 'hex'), bytes.lastIndexOf('febc0000', -1, 'hex')];
  for (const offset of [3, 7]) {
    const changed = Buffer.from(bytes);
    for (const at of entries) changed[at + offset] = 7;
    assert.equal(codec.decodeMessage(changed).ok, false);
  }
});

test('withNetworks() keeps 24 networks on one NIC, and as many as fit of those on separate NICs', () => {
  const links = (nicOf: (index: number) => number) =>
    Array.from({ length: 24 }, (_, index) => ({
      id: networkIdOf(`${index}`),
      mac: macOf(nicOf(index)),
      state: 'gateway' as const,
    }));
  assert.equal(
    withNetworks(
      PLAIN,
      links(() => 1),
    ).networks?.length,
    24,
  );
  const meta = withNetworks(
    PLAIN,
    links((index) => index),
  );
  assert.equal(meta.networks?.length, 15);
  assert.ok(codec.metaBytes(meta) <= MAX_META_BYTES);
});

for (const commit of [RELEASED, ...Object.values(OLDER_RELEASES), FIRST_RELEASE]) {
  test(`the release ${commit.slice(0, 8)} forwards VIP networks unchanged`, {
    skip: NO_RELEASED,
  }, async () => {
    const released = await loadReleased<typeof codec>(
      `src/election/${commit === FIRST_RELEASE ? '' : 'wire/'}codec.ts`,
      commit,
    );
    fc.assert(
      fc.property(anyLinks, (links) => {
        const bytes = codec.encodeMessage(withLinks(links));
        const decoded = released.decodeMessage(bytes);
        assert.ok(decoded.ok);
        assert.deepEqual(Buffer.from(released.encodeMessage(decoded.value)), Buffer.from(bytes));
      }),
    );
  });
}
