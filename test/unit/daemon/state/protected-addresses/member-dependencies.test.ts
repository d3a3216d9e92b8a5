import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  MemberDependencies,
  RETENTION_MS,
} from '../../../../../src/daemon/state/protected-addresses/member-dependencies.ts';
import { WITHOUT_GOSSIP } from '../../../../../src/election/peers.ts';
import type { MemberState } from '../../../../../src/election/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { buildElection, learn, type MemberFields } from '../../../builders/election.ts';

const NOW = instant(0);

type Told = { readonly state?: MemberState; readonly needed?: readonly string[] };

function membersOf(told: Record<string, Told>): readonly MemberFields[] {
  return Object.entries(told).map(([name, { state = 'alive', needed }]) => ({
    name,
    state,
    meta: needed === undefined ? {} : { needed: needed.map((ip) => ip as Ip) },
  }));
}

function electionWith(told: Record<string, Told>, isStartupOver = true) {
  return buildElection({ members: membersOf(told), isStartupOver });
}

test('of() lists the protected addresses of all other members once, and returns the same array until they change', () => {
  const needs = new MemberDependencies();
  const told = {
    h1: { needed: ['192.0.2.1'] },
    h3: { needed: ['192.0.2.2', '192.0.2.3'] },
    h2: { state: 'dead', needed: ['192.0.2.2'] },
    h4: { state: 'left', needed: ['192.0.2.4'] },
    old: {},
  } as const;
  const found = needs.of(electionWith(told).peers, NOW);
  assert.deepEqual(
    found?.map(({ prefix, why }) => `${prefix.network} is ${why}`),
    [
      '192.0.2.2 is an address that the host h2 needs',
      '192.0.2.3 is an address that the host h3 needs',
      '192.0.2.4 is an address that the host h4 needs',
    ],
  );
  assert.equal(needs.of(electionWith({ ...told, h5: {} }).peers, NOW), found);
});

test('of() is undefined during the hold-down while no other host is known, and empty without gossip', () => {
  const needs = new MemberDependencies();
  assert.equal(needs.of(electionWith({ h1: {} }, false).peers, NOW), undefined);
  assert.deepEqual(needs.of(electionWith({ h1: {} }).peers, NOW), []);
  assert.deepEqual(needs.of(WITHOUT_GOSSIP, NOW), []);
});

test('of() keeps an address for a while after its host stops gossiping it, as after a restart of lbd', () => {
  const needs = new MemberDependencies();
  const election = electionWith({ h2: { needed: ['192.0.2.2'] } });
  const found = needs.of(election.peers, NOW);
  learn(election, { members: [{ name: 'h2' }] });
  assert.equal(needs.of(election.peers, instant(1_000)), found);
  learn(election, { members: [{ name: 'h3' }] });
  assert.equal(needs.of(election.peers, instant(RETENTION_MS)), found);
  assert.deepEqual(needs.of(election.peers, instant(RETENTION_MS + 1_000)), []);
});
