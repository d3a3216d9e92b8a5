import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeEgressTags, egressTags } from '../../../../src/daemon/features/egress/tags.ts';
import {
  type SpreadState,
  spreadAbilityOf,
  spreadTags,
} from '../../../../src/daemon/features/spread/tags.ts';
import type { AddressCheckState, MemberName } from '../../../../src/election/types.ts';
import {
  advertisedUnready,
  checkStateOf,
  checkStateTags,
  checkTagsOf,
  decodeTags,
  isUnready,
} from '../../../../src/election/wire/member-tags.ts';
import { hashText } from '../../../../src/election/wire/rank.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

function states(able: number, unable: number): readonly (readonly [string, AddressCheckState])[] {
  return Array.from({ length: able + unable }, (_, index) => [`a${index}`, index < able ? 'able' : 'unable']);
}

test('checkStateTags() encodes which VIPs a host can acquire, with a few [[address]] tables or 1,000', () => {
  for (const [able, unable] of [
    [1, 1],
    [20, 900],
    [970, 30],
  ] as const) {
    const told = decodeTags(advertisedUnready([], checkStateTags(states(able, unable))));
    const found = states(able, unable).filter(([name]) => checkStateOf(told, checkTagsOf(name)) === 'able');
    assert.equal(found.length, able);
  }
});

test('checkStateTags() encodes each state, whether it lists the passing tables or the failing ones', () => {
  for (const others of [0, 970]) {
    const all = [
      ...states(others, 0),
      ...(['able', 'keeps', 'unable', 'late'] as const).map((state) => [state, state] as const),
    ];
    const told = decodeTags(advertisedUnready([], checkStateTags(all)));
    for (const [name, state] of all) assert.equal(checkStateOf(told, checkTagsOf(name)), state);
  }
});

test("spreadTag() decodes a host's active-active state, and reports an eBPF proxy first", () => {
  const owner = 'h1' as MemberName;
  const wordOf = (spread: Partial<SpreadState>, settings = 'true') => {
    const well = {
      settings: ['true', 'statics'],
      isNode: true,
      search: 'passes-on' as const,
      verifiedOwners: [owner],
      blockedOwners: [],
      ownsForNodes: false,
      silentNodes: [],
    };
    const told = { ...well, ...spread };
    return spreadAbilityOf(
      { unready: advertisedUnready([], checkStateTags([], spreadTags(told))) },
      { settings, needsNode: settings === 'true' },
      owner,
    );
  };
  assert.equal(wordOf({}), 'able');
  assert.equal(wordOf({}, 'statics'), 'able');
  assert.equal(wordOf({ verifiedOwners: [] }), 'untried');
  const others = Array.from({ length: 9 }, (_, index) => `h${index + 2}` as MemberName);
  assert.equal(
    wordOf({ verifiedOwners: others.slice(1) }),
    'untried',
    'the way to another owner proves nothing',
  );
  assert.equal(wordOf({ verifiedOwners: others }), 'able', 'they are too many to name');
  assert.equal(wordOf({ search: 'leaving' }), 'untried', 'it could not pass older connections on');
  assert.equal(wordOf({ isNode: false }), 'no-node');
  assert.equal(wordOf({ isNode: false }, 'statics'), 'able');
  assert.equal(wordOf({ verifiedOwners: [], blockedOwners: [owner] }), 'blocked');
  assert.equal(wordOf({ blockedOwners: [owner] }), 'blocked');
  assert.equal(wordOf({}, 'false'), 'other-settings');
  for (const proxy of ['cilium', 'calico'] as const) assert.equal(wordOf({ proxy }, 'false'), proxy);
});

test('decodeEgressTags() decodes what a host gossips about egress IPs', () => {
  const ackedTexts = ['1024 h1', '10.0.0.200'];
  const wordOf = (refused: readonly string[], hasEgressPods = true, tables = 0) =>
    decodeEgressTags({
      unready: advertisedUnready(
        [],
        checkStateTags(states(tables, tables), undefined, egressTags({ ackedTexts, refused, hasEgressPods })),
      ),
    });
  assert.equal(decodeEgressTags({ unready: advertisedUnready([], checkStateTags([])) }), undefined);
  const word = wordOf(['default/web']);
  assert.deepEqual(
    ['1024 h1', '10.0.0.200', ''].map((text) => word?.hasAcked(text)),
    [true, true, false],
  );
  assert.deepEqual([word?.refuses('default/web'), word?.refuses('default/api')], [true, false]);
  const all = Array.from({ length: 17 }, (_, index) => `default/s${index}`);
  for (const [refused, hasLeaving, tables, told] of [
    [all.slice(1), true, 0, [false, false]],
    [all.slice(0, 16), true, 0, [true, false]],
    [all, true, 0, [undefined, undefined]],
    [all, false, 0, [true, true]],
    // What it says of [[address]] leaves room for one word.
    [all.slice(0, 1), true, 900, [true, false]],
    [all.slice(0, 2), true, 900, [undefined, undefined]],
    [[], true, 900, [false, false]],
  ] as const) {
    const word = wordOf(refused, hasLeaving, tables);
    assert.ok(word?.hasAcked('10.0.0.200'));
    const answers = ['default/s0', 'default/api'].map((service) => word?.refuses(service));
    assert.deepEqual(answers, told, `${refused.length} refused, ${tables} tables`);
  }
});

test('a host without a tag for an [[address]] cannot acquire it', () => {
  assert.equal(checkStateOf(decodeTags(undefined), checkTagsOf('api')), 'unable');
  assert.equal(checkStateOf(decodeTags('all'), checkTagsOf('api')), 'unable');
});

test("advertisedUnready() lists a host's unready Service VIPs as long as they fit", () => {
  const ips = Array.from({ length: 60 }, (_, index) => `10.0.0.${index}` as Ip);
  const [first, other] = ['10.0.0.0', '10.0.1.0'].map(hashText) as [number, number];
  const told = decodeTags(advertisedUnready(ips, checkStateTags(states(2, 0))));
  assert.deepEqual([isUnready(told, first), isUnready(told, other)], [true, false]);
  const full = decodeTags(advertisedUnready(ips, checkStateTags(states(8, 0))));
  assert.deepEqual([isUnready(full, first), isUnready(full, other)], [true, true]);
  assert.equal(checkStateOf(full, checkTagsOf('a7')), 'able');
});
