import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IsolationPolicy } from '../../../src/election/isolation-policy.ts';
import type { Member, MemberMeta, MemberName, MemberState } from '../../../src/election/types.ts';
import { CAPABILITY } from '../../../src/election/wire/capability.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { instant } from '../../../src/lib/time.ts';
import { NO_FACTS } from '../../../src/placement/facts/facts.ts';

const META: MemberMeta = {
  endpoint: { ip: '10.0.0.1' as Ip, port: 7946 },
  node: '',
  version: '0.1.0',
  segments: [],
  drained: false,
  weight: 100,
  configDigest: '00000000',
  capability: CAPABILITY,
  facts: NO_FACTS,
  lifetimeMs: 30_000,
};

class Table {
  readonly company: IsolationPolicy;
  readonly #members = new Map<MemberName, Member>();

  constructor(isolation: 'release' | 'hold' | 'auto', count: number) {
    this.company = new IsolationPolicy(isolation, count);
  }

  set(states: Readonly<Record<string, MemberState>>): boolean {
    const names = Object.keys(states) as MemberName[];
    for (const name of names) {
      const state = states[name] ?? 'alive';
      this.#members.set(name, { name, incarnation: 1, state, meta: META, since: instant(0) });
    }
    return this.company.membersChanged(this.#members, names);
  }
}

const FIVE = { h0: 'alive', h1: 'alive', h2: 'alive', h3: 'alive', h4: 'suspect' } as const;

test('IsolationPolicy counts the most members seen alive at one time, and keeps the count over a restart', () => {
  const table = new Table('auto', 1);
  assert.equal(table.company.releasesVips, false);
  assert.equal(table.set({ h0: 'alive', h1: 'dead', h2: 'dead' }), false);
  assert.equal(table.set({ h1: 'alive' }), true);
  assert.equal(table.company.releasesVips, false);
  assert.equal(table.set(FIVE), true);
  assert.equal(table.company.hostCount, 5);
  const restarted = new Table('auto', table.company.hostCount);
  assert.equal(restarted.set({ h0: 'alive' }), false);
  assert.equal(restarted.company.expectsMajority, true);
});

test('IsolationPolicy still counts dead members when another leaves, as they may only be isolated', () => {
  const table = new Table('auto', 1);
  table.set(FIVE);
  assert.equal(table.set({ h3: 'dead', h4: 'dead' }), false);
  assert.equal(table.set({ h2: 'left' }), true);
  assert.equal(table.company.hostCount, 4);
  assert.equal(table.company.releasesVips, true);
});

test('IsolationPolicy reduces its count to two when the third member leaves, and keeps it when the second dies', () => {
  const table = new Table('auto', 1);
  table.set({ h0: 'alive', h1: 'alive', h2: 'alive' });
  assert.equal(table.set({ h2: 'left' }), true);
  assert.equal(table.company.hostCount, 2);
  assert.equal(table.company.releasesVips, false);
  assert.equal(table.company.expectsMajority, false);
  assert.equal(table.set({ h1: 'dead' }), false);
  assert.equal(table.company.hostCount, 2);
});

test('IsolationPolicy counts a dead machine and its replacement once, as it uses the most members at one time', () => {
  const table = new Table('auto', 3);
  table.set({ h0: 'alive', h1: 'alive', h2: 'alive', old1: 'dead', old2: 'dead' });
  assert.equal(table.company.hostCount, 3);
  assert.equal(table.set({ h2: 'left' }), false);
  assert.equal(table.company.hostCount, 3);
});

test('IsolationPolicy releases or holds as configured, whatever the count', () => {
  assert.equal(new Table('release', 1).company.releasesVips, true);
  assert.equal(new Table('release', 2).company.expectsMajority, false);
  assert.equal(new Table('hold', 9).company.releasesVips, false);
  assert.equal(new Table('hold', 9).company.expectsMajority, false);
});
