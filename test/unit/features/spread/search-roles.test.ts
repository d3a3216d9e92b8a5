import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Member } from '../../../../src/election/types.ts';
import { type SearchPosition, searchHopsOf } from '../../../../src/features/spread/buckets.ts';
import { JOIN_MS, SearchRoles } from '../../../../src/features/spread/search-roles.ts';
import { SubnetHosts } from '../../../../src/features/spread/subnet-hosts.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { buildElection } from '../../builders/election.ts';
import { metaOf, nameOf, SUBNET } from '../../election/ownership-cluster.ts';

const IN_ORDER: SearchPosition = { searchRole: 'passes-on' };

/** Takes successive snapshots of another host. Each has its role, its former role and the deadline. */
function observer() {
  const roles = new SearchRoles();
  return (
    state: Member['state'] | 'removed',
    spreadRole?: 'passes-on' | 'leaving' | 'ended',
    { isReachable = true, now = 0 } = {},
  ) => {
    const member = {
      name: nameOf(1),
      meta: metaOf(1, { facts: gossiped({ spreadRole }) }),
      incarnation: 1,
      since: instant(0),
    };
    const election = buildElection({
      name: nameOf(0),
      members: state === 'removed' ? [] : [{ ...member, state }],
    });
    const hosts = new SubnetHosts(election.peers, () => isReachable, instant(now), roles);
    const host = hosts.inSubnet(SUBNET).find(({ name }) => name === member.name);
    return [host?.searchRole, host?.formerRole, hosts.deadline];
  };
}

test('after a power cut or a link failure, a host is left out until it gossips, and then joins the order', () => {
  const see = observer();
  assert.deepEqual(see('dead', 'passes-on'), ['passes-on', undefined, NEVER], 'a stalled lbd has its rules');
  see('dead', 'passes-on', { isReachable: false });
  assert.deepEqual(see('dead', 'passes-on'), ['unknown', undefined, NEVER]);
  for (const now of [0, JOIN_MS - 1])
    assert.deepEqual(see('alive', 'passes-on', { now }), ['passes-on', 'unknown', JOIN_MS]);
  assert.deepEqual(see('alive', 'passes-on', { now: JOIN_MS }), ['passes-on', undefined, NEVER]);
});

test('a host that answers again after a shutdown gets no packets until it gossips, because its kernel would drop them', () => {
  const see = observer();
  see('left', 'ended', { isReachable: false });
  assert.deepEqual(see('left', 'ended'), ['unknown', undefined, NEVER]);
  const view = [IN_ORDER, IN_ORDER, IN_ORDER, { searchRole: 'unknown' }] as const;
  assert.ok(!findsLastHost([view, view, view]));
  assert.deepEqual(see('alive'), ['never', undefined, NEVER]);
});

test('a host that stops while it joins the order leaves it as usual', () => {
  const see = observer();
  see('alive');
  assert.deepEqual(see('alive', 'passes-on'), ['passes-on', 'never', JOIN_MS]);
  for (const now of [1, JOIN_MS])
    assert.deepEqual(see('alive', 'leaving', { now }), ['leaving', undefined, NEVER]);
});

test('a host that is no longer a member is forgotten', () => {
  const see = observer();
  see('dead', 'passes-on', { isReachable: false });
  see('removed');
  assert.deepEqual(see('dead', 'passes-on'), ['passes-on', undefined, NEVER]);
});

/** Whether all searches from host 0 reach host 3. `views` has the positions of the four hosts, as seen by hosts 0 to 2. */
function findsLastHost(views: readonly (readonly SearchPosition[])[]): boolean {
  const ips = [0, 1, 2, 3].map((index) => `10.0.0.${index}` as Ip);
  const hops = views.map((view, self) =>
    searchHopsOf(
      view.map((position, index) => ({
        ...position,
        name: nameOf(index),
        weight: 100,
        ip: index === self ? undefined : ips[index],
      })),
    ),
  );
  return (hops[0] ?? assert.fail()).first.every((first, bucket) => {
    let at = first;
    for (let hop = 0; hop < 3 && at && at !== ips[3]; hop++) at = hops[ips.indexOf(at)]?.next[bucket];
    return at === ips[3];
  });
}

test('a joining host is found whichever hosts have updated, unlike one that jumps into the order', () => {
  const isAlwaysFound = (before: SearchPosition, next: SearchPosition) =>
    Array.from({ length: 8 }).every((_, updated) =>
      findsLastHost([1, 2, 4].map((bit) => [IN_ORDER, IN_ORDER, IN_ORDER, updated & bit ? next : before])),
    );
  for (const searchRole of ['never', 'ended'] as const) {
    const joining = { ...IN_ORDER, formerRole: searchRole };
    assert.ok(isAlwaysFound({ searchRole }, joining));
    assert.ok(isAlwaysFound(joining, IN_ORDER));
    assert.ok(!isAlwaysFound({ searchRole }, IN_ORDER));
  }
});

test('a host that boots or joins does not take the last position from a stopped host', () => {
  for (const other of [{ searchRole: 'unknown' }, { ...IN_ORDER, formerRole: 'never' }] as const) {
    const view = [IN_ORDER, IN_ORDER, other, { searchRole: 'ended' }] as const;
    assert.ok(findsLastHost([view, view, view]));
  }
});
