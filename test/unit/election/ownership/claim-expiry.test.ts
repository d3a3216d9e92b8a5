import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  CLAIM_EXPIRY_MS,
  ClaimExpiry,
  EXPIRY_CHECK_INTERVAL_MS,
  MIN_KEPT_RELEASES,
  MIN_RELEASE_AGE_MS,
} from '../../../../src/election/ownership/claim-expiry.ts';
import { OwnClaims } from '../../../../src/election/ownership/own-claims.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { after, instant } from '../../../../src/lib/time.ts';
import { address } from '../ownership-cluster.ts';

const [A, B, C] = ['a', 'b', 'c'] as readonly string[] as readonly [MemberName, MemberName, MemberName];
const T0 = instant(1_000);

/** The claim table of one host. The test sets which addresses are wanted and which members are gone. */
class Host {
  readonly wanted = new Set<Ip>();
  readonly gone = new Set<MemberName>();
  readonly holdings: OwnClaims;
  readonly ageing: ClaimExpiry;
  isFresh = true;

  constructor(name: MemberName) {
    const isWanted = (ip: Ip): boolean => this.wanted.has(ip);
    this.holdings = new OwnClaims(
      name,
      [],
      () => {},
      isWanted,
      () => {},
    );
    this.ageing = new ClaimExpiry({
      ownClaims: this.holdings,
      isWanted: () => (this.isFresh ? isWanted : undefined),
      wantedCount: () => this.wanted.size,
      isGone: (owner) => this.gone.has(owner),
    });
  }

  get claims() {
    return this.holdings.claims;
  }

  learn(ip: Ip, owner: MemberName | undefined, epoch: number, at = T0): this {
    this.holdings.mergeClaim({ ip, owner, epoch }, at);
    return this;
  }

  /** Moves the clock on by `ms` without other events. */
  live(ms: number): void {
    for (let now = T0; now <= T0 + ms; now = after(now, EXPIRY_CHECK_INTERVAL_MS)) {
      this.ageing.startTimer(now);
      this.ageing.advance(now);
    }
  }

  /** Merges the whole table of another host, as in a push/pull. */
  hear(other: Host): this {
    for (const claim of other.claims.list()) this.holdings.mergeClaim(claim, after(T0, 2 * CLAIM_EXPIRY_MS));
    return this;
  }
}

test('a claim of a missing member to an unused VIP is released after a day, and forgotten after another day', () => {
  const host = new Host(A).learn(address(0), B, 4).learn(address(1), undefined, 9);
  host.gone.add(B);
  host.live(CLAIM_EXPIRY_MS + 2 * EXPIRY_CHECK_INTERVAL_MS);
  assert.deepEqual(host.claims.get(address(0)), { ip: address(0), owner: undefined, epoch: 5 });
  host.live(2 * CLAIM_EXPIRY_MS + 4 * EXPIRY_CHECK_INTERVAL_MS);
  assert.equal(host.claims.get(address(0)), undefined);
  assert.equal(host.claims.size, 1, 'the highest release stays');
});

test('a claim stays while its VIP is wanted, its owner may still have it, or the view is not fresh', () => {
  const host = new Host(A).learn(address(2), undefined, 1).learn(address(0), B, 4).learn(address(1), C, 4);
  host.learn(address(9), undefined, 9);
  host.gone.add(B);
  host.wanted.add(address(0)).add(address(2));
  host.live(3 * CLAIM_EXPIRY_MS);
  assert.equal(host.claims.size, 4);
  host.wanted.clear();
  host.isFresh = false;
  host.live(6 * CLAIM_EXPIRY_MS);
  assert.equal(host.claims.size, 4);
});

for (const inUse of [3, 2 * MIN_KEPT_RELEASES])
  test(`with ${inUse} VIPs in use, the oldest surplus releases are forgotten once gossip is done with them`, () => {
    const kept = Math.max(inUse, MIN_KEPT_RELEASES);
    const host = new Host(A);
    // VIPs that came and went together have the same epoch.
    for (let index = 0; index < kept + 500; index++)
      host.learn(address(index), B, 1).learn(address(index), undefined, 2);
    for (let index = 0; index < inUse; index++) host.wanted.add(address(10_000 + index));
    host.ageing.startTimer(T0);
    assert.equal(host.ageing.deadline(), T0 + MIN_RELEASE_AGE_MS);
    host.ageing.advance(host.ageing.deadline());
    assert.equal(host.claims.size, kept);
    assert.equal(host.claims.get(address(1)), undefined);
    assert.equal(host.claims.get(address(kept + 499))?.epoch, 2);
    host.ageing.startTimer(T0);
    assert.equal(host.ageing.deadline(), T0 + EXPIRY_CHECK_INTERVAL_MS);
  });

test('a new claim always wins over an old one, also on hosts that forgot the VIP or never knew it', () => {
  const ip = address(0);
  const forgot = new Host(A).learn(ip, undefined, 7).learn(address(1), undefined, 8);
  forgot.live(2 * CLAIM_EXPIRY_MS);
  assert.equal(forgot.claims.get(ip), undefined);
  const joined = new Host(C).hear(forgot);
  const later = after(T0, 3 * CLAIM_EXPIRY_MS);
  for (const host of [forgot, joined]) {
    host.wanted.add(ip);
    const claim = host.holdings.claim(ip, later);
    assert.ok(claim.epoch > 7, `epoch ${claim.epoch}`);
    // The previous owner was down for days, and its state file still lists the VIP.
    assert.equal(host.claims.merge({ ip, owner: B, epoch: 6 }, later), 'older');
    assert.equal(host.claims.get(ip)?.owner, claim.owner);
  }
});

test('hosts that forgot a claim do not learn it again from hosts that still have it', () => {
  const [early, late] = [new Host(A), new Host(B)];
  for (const host of [early, late]) host.learn(address(0), undefined, 7).learn(address(1), undefined, 8);
  early.live(2 * CLAIM_EXPIRY_MS);
  assert.equal(early.claims.size, 1);
  early.hear(late);
  assert.equal(early.claims.size, 1);
  assert.equal(
    early.claims.digest(),
    late.claims.digest(),
    'their digests are equal, so they exchange no tables',
  );
});
