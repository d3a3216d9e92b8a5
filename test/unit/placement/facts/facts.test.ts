import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../../../src/election/types.ts';
import { egressFacts, egressStateOf } from '../../../../src/features/egress/facts.ts';
import { type SpreadState, spreadAbilityOf, spreadFacts } from '../../../../src/features/spread/facts.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { FactSet } from '../../../../src/placement/facts/fact-set.ts';
import { factsOf, sameFacts } from '../../../../src/placement/facts/facts.ts';
import { checkFacts, checkStateOf, isUnready } from '../../../../src/placement/facts/health.ts';
import type { AddressCheckState } from '../../../../src/placement/types.ts';
import { gossiped } from '../../../support/gossip-meta.ts';

function states(able: number, unable: number): readonly (readonly [string, AddressCheckState])[] {
  return Array.from({ length: able + unable }, (_, index) => [`a${index}`, index < able ? 'able' : 'unable']);
}

test('checkFacts() encodes which VIPs a host can acquire, with a few [[address]] tables or 1,000', () => {
  for (const [able, unable] of [
    [1, 1],
    [20, 900],
    [40, 40],
    [872, 128],
  ] as const) {
    const told = gossiped(checkFacts(states(able, unable)));
    const found = states(able, unable).filter(([name]) => checkStateOf(told, name) === 'able');
    assert.equal(found.length, able);
  }
});

test('checkFacts() encodes each state, whether it lists the passing tables or the failing ones', () => {
  for (const others of [0, 970]) {
    const all = [
      ...states(others, 0),
      ...(['able', 'keeps', 'unable', 'late'] as const).map((state) => [state, state] as const),
    ];
    const told = gossiped(checkFacts(all));
    for (const [name, state] of all) assert.equal(checkStateOf(told, name), state);
  }
});

test("spreadAbilityOf() decodes a host's active-active state, and reports an eBPF proxy first", () => {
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
    return spreadAbilityOf(gossiped(spreadFacts(told)), { settings, needsNode: settings === 'true' }, owner);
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

test('egressStateOf() decodes what a host gossips about egress IPs', () => {
  const ackedTexts = ['1024 h1', '10.0.0.200'];
  const wordOf = (refused: readonly string[], hasEgressPods = true, tables = 0) =>
    egressStateOf(
      gossiped({
        ...checkFacts(states(tables, tables)),
        ...egressFacts({ ackedTexts, refused, hasEgressPods }),
      }),
    );
  assert.equal(egressStateOf(gossiped({})), undefined);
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
    // Health checks take no room from egress.
    [all.slice(0, 16), true, 900, [true, false]],
    [[], true, 900, [false, false]],
  ] as const) {
    const word = wordOf(refused, hasLeaving, tables);
    assert.ok(word?.hasAcked('10.0.0.200'));
    const answers = ['default/s0', 'default/api'].map((service) => word?.refuses(service));
    assert.deepEqual(answers, told, `${refused.length} refused, ${tables} tables`);
  }
});

test('a host that does not list an [[address]] cannot acquire it', () => {
  for (const own of [{}, { passingChecks: ['other'] }])
    assert.equal(checkStateOf(gossiped(own), 'web'), 'unable');
});

test('a host with too many unready VIPs to list is unready for all', () => {
  const answers = [64, 65].map((length) => {
    const facts = gossiped({ unreadyVips: Array.from({ length }, (_, index) => `10.0.0.${index}`) });
    return [isUnready(facts, '10.0.0.1' as Ip), isUnready(facts, '10.0.1.1' as Ip)];
  });
  assert.deepEqual(answers, [
    [true, false],
    [true, true],
  ]);
});

test('sameFacts() ignores the order of facts and entries, and nothing else', () => {
  const facts = factsOf({ isStopping: true, lateChecks: ['a', 'b'] });
  assert.ok(sameFacts(facts, gossiped({ lateChecks: ['b', 'a'], isStopping: true, hasEgress: false })));
  for (const lateChecks of [FactSet.of(['a']), FactSet.of(['a', 'b'], true)])
    assert.ok(!sameFacts(facts, { ...facts, lateChecks }));
});
