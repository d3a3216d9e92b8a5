import assert from 'node:assert/strict';
import { test } from 'node:test';
import fc from 'fast-check';
import { type EgressState, egressTags } from '../../../src/daemon/features/egress/tags.ts';
import { type SpreadState, spreadTags } from '../../../src/daemon/features/spread/tags.ts';
import type { AddressCheckState, MemberName } from '../../../src/election/types.ts';
import { checkStateTags } from '../../../src/election/wire/member-tags.ts';
import { MAX_UNREADY } from '../../../src/election/wire/message.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { NO_RELEASED, OLDER_RELEASES } from '../../support/released.ts';
import { loadReleased } from '../released/releases.ts';

type States = readonly (readonly [string, AddressCheckState])[];
type Encode = (states: States, spread?: object, egress?: object) => readonly number[];

// The release has other names for these fields.
const releasedSpread = (state: SpreadState) => ({
  ...state,
  triedBy: state.verifiedOwners,
  blockedBy: state.blockedOwners,
});
const releasedEgress = (state: EgressState) => ({
  ...state,
  known: state.ackedTexts,
  hasLeaving: state.hasEgressPods,
});

const upTo = <Item>(max: number, item: (index: number) => Item) =>
  fc.nat(max).map((length) => Array.from({ length }, (_, index) => item(index)));
const hosts = upTo(10, (index) => `h${index}` as MemberName);

const states = fc
  .array(fc.constantFrom<AddressCheckState>('able', 'keeps', 'unable', 'late'), {
    maxLength: 40,
    size: 'max',
  })
  .map((all): States => all.map((state, index) => [`a${index}`, state]));
const spread: fc.Arbitrary<SpreadState> = fc.record({
  settings: upTo(2, String),
  isNode: fc.boolean(),
  proxy: fc.constantFrom(undefined, 'cilium', 'calico'),
  search: fc.constantFrom('passes-on', 'leaving', 'ended', 'never'),
  verifiedOwners: hosts,
  blockedOwners: hosts,
  ownsForNodes: fc.boolean(),
  silentNodes: upTo(10, (index) => `192.0.2.${index}` as Ip),
});
const egress: fc.Arbitrary<EgressState> = fc.record({
  ackedTexts: upTo(20, (index) => `${1024 * index} h1`),
  // A namespace each: otherwise a host adds tags for whole namespaces, which released versions ignore.
  refused: upTo(18, (index) => `n${index}/s`),
  hasEgressPods: fc.boolean(),
});

test('a host advertises the same tags as the release 4329bb10, also when they do not all fit', {
  skip: NO_RELEASED,
}, async () => {
  const { toldStates: released } = await loadReleased<{ readonly toldStates: Encode }>(
    'src/election/wire/unready.ts',
    OLDER_RELEASES['4329bb10'],
  );
  const sizes = new Set<number>();
  const optional = <Value>(value: fc.Arbitrary<Value>) => fc.option(value, { nil: undefined });
  fc.assert(
    fc.property(states, optional(spread), optional(egress), (ofAddresses, ofSpread, ofEgress) => {
      const tags = checkStateTags(ofAddresses, spreadTags(ofSpread), egressTags(ofEgress));
      assert.deepEqual(
        tags,
        released(ofAddresses, ofSpread && releasedSpread(ofSpread), ofEgress && releasedEgress(ofEgress)),
      );
      sizes.add(tags.length);
    }),
    { numRuns: 2_000 },
  );
  assert.ok(sizes.has(MAX_UNREADY / 2), 'no list was full');
});
