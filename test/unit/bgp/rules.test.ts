import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { PeerRules, type RuleInput } from '../../../src/bgp/rules.ts';
import type { BgpRuleConfig } from '../../../src/config/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';

const RULE: BgpRuleConfig = {
  pools: [],
  peers: [],
  hosts: [],
  communities: [],
  med: undefined,
  localPref: undefined,
  prepend: 0,
  weight: undefined,
  local: false,
  withhold: false,
};
const VIRTUAL: RuleInput = {
  prefix: { network: '192.0.2.1' as Ip, length: 32 },
  pool: 'public',
  isLayer2: false,
  endpoints: undefined,
};
const LOCAL: RuleInput = { ...VIRTUAL, isLayer2: true };

/** What host rack1-a announces to peer `tor` by the rules: the MED, or the position of the rule that withholds the route. */
function answer(subject: RuleInput, ...rules: readonly Partial<BgpRuleConfig>[]): string {
  const peer = new PeerRules(
    rules.map((rule) => ({ ...RULE, ...rule })),
    'rack1-a',
    'tor',
  );
  const verdict = peer.decide(subject);
  if (verdict.kind === 'advertise') return `advertise ${verdict.attributes.med}`;
  return verdict.kind === 'withhold' ? `withhold ${verdict.rule}` : verdict.kind;
}

describe('PeerRules', () => {
  for (const [what, found, expected] of [
    ['announces virtual addresses when there are no rules', answer(VIRTUAL), 'advertise undefined'],
    ['withholds local addresses when there are no rules', answer(LOCAL), 'withhold undefined'],
    ['uses the first rule that matches', answer(VIRTUAL, { med: 1 }, { med: 2 }), 'advertise 1'],
    [
      'skips a rule for other pools',
      answer(VIRTUAL, { pools: ['shop'], med: 1 }, { pools: ['pub*'], med: 2 }),
      'advertise 2',
    ],
    [
      'skips a rule for the other family',
      answer(VIRTUAL, { family: 'v6', med: 1 }, { family: 'v4', med: 2 }),
      'advertise 2',
    ],
    [
      'skips a rule for other peers',
      answer(VIRTUAL, { peers: ['core'], med: 1 }, { peers: ['to?'], med: 2 }),
      'advertise 2',
    ],
    [
      'skips a rule for other hosts',
      answer(VIRTUAL, { hosts: ['rack2-*'], med: 1 }, { hosts: ['rack1-*'], med: 2 }),
      'advertise 2',
    ],
    [
      'announces a virtual address when no rule matches',
      answer(VIRTUAL, { pools: ['shop'], withhold: true }),
      'advertise undefined',
    ],
    [
      'withholds a route when the matching rule says so',
      answer(VIRTUAL, { pools: ['shop'] }, { withhold: true }),
      'withhold 1',
    ],
    [
      'skips a rule without `local` for a local address',
      answer(LOCAL, { med: 1 }, { local: true, med: 2 }),
      'advertise 2',
    ],
    [
      'uses a rule with `local` for a virtual address too',
      answer(VIRTUAL, { local: true, med: 2 }),
      'advertise 2',
    ],
  ] as const) {
    test(what, () => assert.equal(found, expected));
  }

  test('sets weights by the number of endpoints, and the same attributes for the same number', () => {
    const rules = new PeerRules([{ ...RULE, weight: 'endpoints' }], 'h1', 'tor');
    const weightOf = (endpoints: number | undefined) => {
      const verdict = rules.decide({ ...VIRTUAL, endpoints });
      assert.equal(verdict.kind, 'advertise');
      return verdict.kind === 'advertise' ? verdict.attributes : undefined;
    };
    assert.equal(weightOf(3)?.bandwidth, 3_000_000);
    assert.equal(weightOf(3), weightOf(3));
    assert.equal(weightOf(undefined)?.bandwidth, undefined);
  });
});
