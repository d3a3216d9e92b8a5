import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FormerOwners } from '../../../src/election/former-owners.ts';
import type { MemberName } from '../../../src/election/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { after, instant, NEVER } from '../../../src/lib/time.ts';

const T0 = instant(1_000);
const [X, Y] = ['192.0.2.10', '192.0.2.11'] as Ip[] as [Ip, Ip];
const [A, B] = ['node-a', 'node-b'] as MemberName[] as [MemberName, MemberName];

test('FormerOwners reminds each previous owner every second of the VIPs it lost, until it is back', () => {
  const owners = new FormerOwners();
  assert.equal(owners.deadline(), NEVER);
  owners.recordFailover(X, A, T0);
  owners.recordFailover(Y, B, T0);
  for (let second = 1; second <= 3; second++) {
    assert.equal(owners.deadline(), after(T0, second * 1_000));
    const reminders = owners.takeDue(owners.deadline(), () => true);
    assert.deepEqual(
      reminders.toSorted((left, right) => (left.to < right.to ? -1 : 1)),
      [
        { to: A, ips: [X] },
        { to: B, ips: [Y] },
      ],
    );
    assert.deepEqual(
      owners.takeDue(after(T0, second * 1_000 + 500), () => true),
      [],
    );
  }
  assert.deepEqual([...owners.forget(A)], [X]);
  assert.deepEqual([...owners.forget(B)], [Y]);
  assert.equal(owners.deadline(), NEVER);
});

test('FormerOwners forgets a VIP that this host has handed over', () => {
  const owners = new FormerOwners();
  owners.recordFailover(X, A, T0);
  owners.recordFailover(Y, A, T0);
  assert.deepEqual(
    owners.takeDue(owners.deadline(), (ip) => ip === Y),
    [{ to: A, ips: [Y] }],
  );
  owners.takeDue(owners.deadline(), () => false);
  assert.equal(owners.deadline(), NEVER);
  assert.deepEqual([...owners.forget(A)], []);
});
