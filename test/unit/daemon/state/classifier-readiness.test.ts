import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  ClassifierReadiness,
  MAX_BOOT_MS,
  NETWORK_WAIT_MS,
  RESTART_WAIT_MS,
  type ReadinessInputs,
} from '../../../../src/daemon/state/classifier-readiness.ts';
import { EMPTY_HOST } from '../../../../src/iface/host/nic-selection.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Instant } from '../../../../src/lib/time.ts';

const NO_ADDRESS_V4 = 'this host has no IPv4 address yet, so its subnets are not known';
const NO_ADDRESS_V6 = 'this host has no IPv6 address yet, so its subnets are not known';
const ELSEWHERE = 'it is not known yet whether it is in a subnet of another host';
const START = 1_000 as Instant;
const LATER = (START + NETWORK_WAIT_MS) as Instant;

function facts(own: readonly string[], more: Partial<ReadinessInputs> = {}): ReadinessInputs {
  const host = { ...EMPTY_HOST, ownAddresses: new Map(own.map((ip) => [ip as Ip, 'eth0'])) };
  return { host, isHoldDownOver: true, memberCount: 1, hasLiveMember: false, ...more };
}

function reasons(given: ReadinessInputs, now = START): readonly (string | undefined)[] {
  const { v4, v6 } = new ClassifierReadiness(START).reasons(given, now);
  return [v4, v6];
}

test('a host without gossip is ready at once when it has an address of each family', () => {
  assert.deepEqual(reasons(facts(['10.0.0.1', 'fd00::1'])), [undefined, undefined]);
});

test('a host without a global address never becomes ready', () => {
  const none = facts(['127.0.0.1', '::1', '169.254.7.7', 'fe80::1']);
  for (const now of [START, LATER, (LATER * 100) as Instant])
    assert.deepEqual(reasons(none, now), [NO_ADDRESS_V4, NO_ADDRESS_V6]);
});

test('a host without an address of one family waits for one, then serves that family anyway', () => {
  const v4 = facts(['10.0.0.1', 'fe80::1']);
  assert.deepEqual(reasons(v4), [undefined, NO_ADDRESS_V6]);
  assert.deepEqual(reasons(v4, (LATER - 1) as Instant), [undefined, NO_ADDRESS_V6]);
  assert.deepEqual(reasons(v4, LATER), [undefined, undefined]);
  assert.deepEqual(reasons(facts(['fd00::1']), LATER), [undefined, undefined]);
});

test('a host that booted long ago waits only seconds for an address of the other family', () => {
  const startedAt = MAX_BOOT_MS as Instant;
  const reasonsAfter = (ms: number, own: readonly string[]) =>
    new ClassifierReadiness(startedAt).reasons(facts(own), (startedAt + ms) as Instant);
  assert.equal(reasonsAfter(RESTART_WAIT_MS - 1, ['10.0.0.1']).v6, NO_ADDRESS_V6);
  assert.deepEqual(reasonsAfter(RESTART_WAIT_MS, ['10.0.0.1']), { v4: undefined, v6: undefined });
  assert.deepEqual(reasonsAfter(RESTART_WAIT_MS, []), { v4: NO_ADDRESS_V4, v6: NO_ADDRESS_V6 });
});

test('a host with gossip is not ready until its hold-down ends', () => {
  const own = ['10.0.0.1', 'fd00::1'];
  assert.deepEqual(reasons(facts(own, { isHoldDownOver: false }), LATER), [ELSEWHERE, ELSEWHERE]);
});

test('a host that had other members waits until one is alive, but with a timeout, because all may be dead', () => {
  const own = ['10.0.0.1', 'fd00::1'];
  const alone = facts(own, { memberCount: 2 });
  assert.deepEqual(reasons(alone), [ELSEWHERE, ELSEWHERE]);
  assert.deepEqual(reasons(facts(own, { memberCount: 2, hasLiveMember: true })), [undefined, undefined]);
  assert.deepEqual(reasons(alone, LATER), [undefined, undefined]);
  const classifierReadiness = new ClassifierReadiness(START);
  classifierReadiness.reasons(facts([], { memberCount: 2, hasLiveMember: true }), START);
  const { v4 } = classifierReadiness.reasons(alone, START);
  assert.equal(v4, undefined, 'a host that was heard once has announced its subnets');
});

test('a family stays ready when the host loses its addresses, because lbd remembers the subnets it saw', () => {
  const classifierReadiness = new ClassifierReadiness(START);
  classifierReadiness.reasons(facts(['10.0.0.1']), START);
  const { v4, v6 } = classifierReadiness.reasons(facts([]), START);
  assert.deepEqual([v4, v6], [undefined, NO_ADDRESS_V6]);
});
