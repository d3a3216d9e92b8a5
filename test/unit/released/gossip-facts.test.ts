/** Compares the adapter in `election/wire/legacy` with the source of lbd 0.3.0. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import fc from 'fast-check';
import { egressFacts, egressStateOf } from '../../../src/daemon/features/egress/facts.ts';
import { type SpreadState, spreadFacts } from '../../../src/daemon/features/spread/facts.ts';
import { CHOICES, factsOf, type OwnFacts } from '../../../src/election/facts/facts.ts';
import { checkFacts } from '../../../src/election/facts/health.ts';
import {
  familyScope,
  REACHES,
  reachFacts,
  servingFacts,
  vipScope,
  waitFacts,
} from '../../../src/election/facts/routes.ts';
import { silenceFacts } from '../../../src/election/facts/silence.ts';
import { readableByAll } from '../../../src/election/older-members.ts';
import type { MemberMeta, MemberName, SegmentKey } from '../../../src/election/types.ts';
import { CAPABILITY, MIN_CAPABILITY } from '../../../src/election/wire/capability.ts';
import * as codec from '../../../src/election/wire/codec.ts';
import { encodeMeta } from '../../../src/election/wire/codec-meta.ts';
import { fitMeta } from '../../../src/election/wire/fit-meta.ts';
import { fromTags, toTags } from '../../../src/election/wire/legacy/tags.ts';
import type { StateMessage } from '../../../src/election/wire/message.ts';
import { hashText } from '../../../src/election/wire/rank.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { decodeMeta, gossiped, metaWith } from '../../support/gossip-meta.ts';
import { FIRST_RELEASE, NO_RELEASED, OLDER_RELEASES } from '../../support/released.ts';
import { anyOwnMeta, named } from '../election/wire/any-own-meta.ts';
import { loadReleased } from './releases.ts';

const HOST = 'h1' as MemberName;
const IP = '10.0.0.200' as Ip;
const SUBNET = '10.0.0.0/24' as SegmentKey;
const MODULES = [
  ...['member', 'route', 'serving', 'silence', 'forget'].map((name) => `election/wire/${name}-tags.ts`),
  ...['spread/tags.ts', 'egress/tags.ts', 'egress/egress-addresses.ts'].map(
    (path) => `daemon/features/${path}`,
  ),
];
const exported: Record<string, unknown> = NO_RELEASED
  ? {}
  : Object.assign(
      {},
      ...(await Promise.all(MODULES.map((path) => loadReleased(`src/${path}`, OLDER_RELEASES.f5d1820a)))),
    );

/** A constant of the release, or the result of one of its functions. */
function old<Result = number | readonly number[]>(name: string, ...args: readonly unknown[]): Result {
  const value = exported[name];
  assert.ok(value !== undefined, name);
  return typeof value === 'function' ? value(...args) : (value as Result);
}

function ascending(...tags: readonly (number | readonly number[])[]): readonly number[] {
  return [...new Set(tags.flat())].sort((left, right) => left - right);
}

function tagsFor(own: OwnFacts) {
  return toTags(fitMeta(metaWith({ facts: factsOf(own), oldestReader: MIN_CAPABILITY })).facts);
}

function assertSameTags(own: OwnFacts, ...released: readonly (number | readonly number[])[]): void {
  assert.deepEqual(tagsFor(own), ascending(...released), JSON.stringify(own));
}

function stateWith(meta: MemberMeta): StateMessage {
  const member = {
    kind: 'member',
    name: HOST,
    incarnation: 1,
    state: 'alive',
    meta,
    by: undefined,
    failure: undefined,
  } as const;
  return { kind: 'state', from: HOST, wantsReply: false, members: [member], claims: [] };
}

describe('this version sends the same tags as lbd 0.3.0', { skip: NO_RELEASED }, () => {
  test('for flags, outages, conflicts, unready VIPs and lbctl forget', () => {
    const flags = {
      isStopping: 'STOPPING_TAG',
      hasCiliumProxy: 'CILIUM_PROXY_TAG',
      isVerificationOff: 'VERIFICATION_OFF_TAG',
      hasBgpPeers: 'HAS_BGP_PEERS_TAG',
      hasExternalRouting: 'EXTERNAL_ROUTING_TAG',
      isStarting: 'STARTING_TAG',
      isRetired: 'NODE_DELETED_TAG',
    };
    for (const [name, constant] of Object.entries(flags)) assertSameTags({ [name]: true }, old(constant));
    for (const outage of CHOICES.outage.values) assertSameTags({ outage }, old('advertisedOutage', outage));
    assertSameTags({ conflictVips: [IP] }, old('withConflicts', undefined, [IP], []));
    assertSameTags({ defendedVips: [IP] }, old('withConflicts', undefined, [], [IP]));
    assertSameTags({ forgetRequests: [HOST] }, old('HAS_FORGET_TAG'), old('forgetTag', HOST));
    for (const unreadyVips of [named('10.0.0.', 63), named('10.0.0.', 65)])
      assertSameTags(
        { unreadyVips, isStopping: true },
        old('advertisedUnready', unreadyVips, [old('STOPPING_TAG')]),
      );
  });

  test('for health checks', () => {
    for (const count of [0, 100]) {
      const states = [
        ...named('check', count).map((name) => [name, 'able'] as const),
        ...(['able', 'keeps', 'unable', 'late'] as const).map((state) => [state, state] as const),
      ];
      assertSameTags(checkFacts(states), old('checkStateTags', states));
    }
  });

  test('for silent VIPs', () => {
    for (const ips of [[], [IP]]) {
      const reports = [{ owner: HOST, segment: SUBNET, isAll: ips.length === 0, ips: new Set(ips) }];
      assertSameTags(silenceFacts(reports), old('silenceTags', reports));
    }
    assertSameTags({ unverifiableSubnets: [SUBNET] }, old('cannotVerifyTag', SUBNET));
    assertSameTags({ wasSilentFor: [IP] }, old('WAS_SILENT_TAG'), old('wasSilentTag', IP));
  });

  test('for routes', () => {
    for (const reach of REACHES)
      assertSameTags(
        reachFacts([familyScope('v6'), vipScope(IP)].map((scope) => ({ scopes: [scope], reach }))),
        old(
          'reachTags',
          [old('familyScope', 'v6'), old('vipScope', IP)].map((scope) => ({ scopes: [scope], reach })),
        ),
      );
    assertSameTags({ blockedRoutes: ['class'] }, old('blockedTag', [hashText('class')]));
    const waits = { restart: 96_000, crash: 720, silence: 0 };
    assertSameTags(waitFacts(waits), old('waitTags', waits));
    for (const count of [0, 2, 14]) {
      const served = named('key', count).map(
        (key, rank) => [{ key, required: [], preferred: [], isOfService: rank > 0 }, rank] as const,
      );
      assertSameTags(servingFacts(served), old('servingTags', served));
    }
  });

  test('for active-active', () => {
    const hosts = fc.nat(10).map((count) => named('h', count) as MemberName[]);
    const anySpread: fc.Arbitrary<SpreadState> = fc.record({
      settings: fc.nat(2).map((count) => named('settings', count)),
      isNode: fc.boolean(),
      proxy: fc.constantFrom(undefined, 'cilium', 'calico'),
      search: fc.constantFrom('passes-on', 'leaving', 'ended', 'never'),
      verifiedOwners: hosts,
      blockedOwners: hosts,
      ownsForNodes: fc.boolean(),
      silentNodes: fc.nat(10).map((count) => named('192.0.2.', count) as Ip[]),
    });
    fc.assert(
      fc.property(anySpread, (state) => assertSameTags(spreadFacts(state), old('spreadTags', state))),
    );
  });
});

test("both versions draw the same conclusions from each other's egress tags", { skip: NO_RELEASED }, () => {
  type Reading = NonNullable<ReturnType<typeof egressStateOf>>;
  const lists = [[], ['a/1'], [...named('a/', 20), 'b/1'], named('n', 20).map((name) => `${name}/1`)];
  const vipOf = (service: string) => ({
    ip: `2001:db8::${hashText(service) % 9999}` as Ip,
    services: [service],
  });
  const answersOf = (reading: Reading | undefined) =>
    ['a/1', 'a/99', 'b/1', 'b/2'].map((key) => [
      reading?.refuses(key),
      reading?.hasConflict(vipOf(key)),
      reading?.hasAcked(key),
    ]);
  const releasedAnswers = (unready: unknown) => {
    const reading = old<Reading>('decodeEgressTags', { unready });
    return answersOf({ ...reading, hasConflict: (vip) => old('reportsConflict', vip, reading.hasAcked) });
  };
  for (const refused of lists)
    for (const hasEgressPods of [false, true]) {
      const state = { ackedTexts: ['b/1'], refused, hasEgressPods, conflicts: refused.map(vipOf) };
      const ackedTexts = ['b/1', ...old<string[]>('conflictTexts', state.conflicts)];
      const theirs = ascending(old('checkStateTags', [], [], old('egressTags', { ...state, ackedTexts })));
      const expected = releasedAnswers(theirs);
      assert.deepEqual(releasedAnswers(tagsFor(egressFacts(state))), expected);
      assert.deepEqual(answersOf(egressStateOf(fromTags(theirs))), expected);
      assert.deepEqual(answersOf(egressStateOf(gossiped(egressFacts(state)))), expected);
    }
});

test('lbd 0.3.0 reads the old form, and forwards both forms unchanged', { skip: NO_RELEASED }, async () => {
  const released = await loadReleased<typeof codec>('src/election/wire/codec.ts', OLDER_RELEASES.f5d1820a);
  fc.assert(
    fc.property(anyOwnMeta, fc.constantFrom(MIN_CAPABILITY, CAPABILITY), (wanted, reader) => {
      const meta = fitMeta({ ...wanted, oldestReader: reader });
      const bytes = codec.encodeMessage(stateWith(meta));
      const decoded = released.decodeMessage(bytes);
      assert.ok(decoded.ok && decoded.value.kind === 'state');
      assert.deepEqual(released.encodeMessage(decoded.value), bytes);
      const { facts: _, capability: __, oldestReader, ...shared } = meta;
      if (oldestReader === MIN_CAPABILITY)
        assert.partialDeepStrictEqual(decoded.value.members[0]?.meta, shared);
    }),
  );
});

for (const commit of [...Object.values(OLDER_RELEASES), FIRST_RELEASE])
  test(`the release ${commit.slice(0, 8)} accepts a state with a dead member of this version`, {
    skip: NO_RELEASED,
  }, async () => {
    const path = `src/election/${commit === FIRST_RELEASE ? '' : 'wire/'}codec.ts`;
    const released = await loadReleased<typeof codec>(path, commit);
    const older = stateWith(decodeMeta(encodeMeta(metaWith({ version: '0.1.0', oldestReader: 0 }))));
    fc.assert(
      fc.property(anyOwnMeta, (wanted) => {
        const dead = stateWith(fitMeta(wanted)).members.map((each) => ({ ...each, state: 'dead' as const }));
        const members = readableByAll([...older.members, ...dead]);
        assert.ok(released.decodeMessage(codec.encodeMessage({ ...older, members })).ok);
      }),
      { numRuns: 10 },
    );
  });
