import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName, PreviousOwner } from '../../../../src/election/types.ts';
import { AddressProbes } from '../../../../src/iface/probing/address-probes.ts';
import { SAMPLE_COUNT } from '../../../../src/iface/probing/failover-probes.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { after, type Instant, instant, NEVER } from '../../../../src/lib/time.ts';
import { ETH0 } from '../../../support/fake-host.ts';

const T0 = instant(100_000);
const OLD = '02:00:00:00:00:10' as Mac;
const OWN = '02:00:00:00:00:50' as Mac;
const ROUND_TRIP_MS = 0.5;

const PREVIOUS_OWNER: PreviousOwner = {
  name: 'node-a' as MemberName,
  mac: OLD,
  ip: '192.0.2.3' as Ip,
  notBefore: T0,
  minDelayMs: 220,
  lifetimeEndsAt: after(T0, 10_000),
  lifetimeLateMs: 1_500,
};

/** When each address may be added. `endOf` returns when the old owner's kernel removes it. */
function takeOver(ips: readonly Ip[], endOf: (ip: Ip) => Instant): ReadonlyMap<Ip, Instant> {
  const questions = new AddressProbes(undefined, {
    connectivityOf: (_, ip) => ({ until: NEVER, isExpected: ip !== undefined }),
  });
  const taken = new Map<Ip, Instant>();
  const answers: { readonly at: Instant; readonly ip: Ip }[] = [];
  const ask = (ip: Ip, now: Instant): void => {
    if (taken.has(ip)) return;
    const word = questions.probe(ip, ETH0, now);
    assert.notEqual(word.kind, 'answered', `${ip} counts as a conflict`);
    if (word.kind === 'free') taken.set(ip, now);
  };
  for (const ip of ips) {
    questions.setAcquisition(ip, { kind: 'take-over', previousOwner: PREVIOUS_OWNER }, false);
    ask(ip, T0);
  }
  for (let now = T0; taken.size < ips.length && now < after(T0, 20_000);) {
    while ((answers[0]?.at ?? NEVER) <= now) {
      const { ip } = answers.shift() ?? { ip: PREVIOUS_OWNER.ip };
      const claim = { kind: 'has', ip, mac: OLD, isReply: true } as const;
      if (questions.onArpNdpSender(claim, ETH0, OWN, true, now)) ask(ip, now);
    }
    const { frames, concluded } = questions.advance(now);
    for (const { ip } of frames) {
      if (ip === PREVIOUS_OWNER.ip || now < endOf(ip)) answers.push({ at: after(now, ROUND_TRIP_MS), ip });
    }
    for (const ip of concluded) ask(ip, now);
    const next = Math.min(questions.deadline(), answers[0]?.at ?? NEVER);
    now = instant(Math.max(now + 0.01, next));
  }
  return taken;
}

test('VIPs left in the kernel by an exited lbd are acquired when they expire, even if the first ones are already gone', () => {
  const ips = Array.from({ length: 3 * SAMPLE_COUNT }, (_, index) => `192.0.2.${100 + index}` as Ip);
  const endsAt = after(PREVIOUS_OWNER.lifetimeEndsAt, 200);
  // That lbd was killed before it had added the first VIPs, or an operator removed them.
  const isGone = (ip: Ip) => ips.indexOf(ip) < SAMPLE_COUNT;
  const taken = takeOver(ips, (ip) => (isGone(ip) ? T0 : endsAt));
  for (const ip of ips) {
    const at = taken.get(ip) ?? NEVER;
    if (isGone(ip)) assert.ok(at < after(T0, 300), `${ip} after ${at - T0} ms`);
    else assert.ok(at >= endsAt && at <= after(endsAt, 50), `${ip} ${at - endsAt} ms after its end`);
  }
});

test('a VIP that a kernel removes shortly after others is acquired soon, while the kernel keeps many for another second', () => {
  const ips = Array.from({ length: 150 }, (_, index) => `192.0.2.${100 + index}` as Ip);
  const [last] = ips;
  assert.ok(last !== undefined);
  for (let lateMs = 0; lateMs <= 150; lateMs += 2) {
    const { lifetimeEndsAt } = PREVIOUS_OWNER;
    const endsAt = after(lifetimeEndsAt, lateMs);
    const endOf = (ip: Ip) =>
      ip === last ? endsAt : after(lifetimeEndsAt, ips.indexOf(ip) % 3 === 0 ? 0 : 1_000);
    const takenAt: Instant = takeOver(ips, endOf).get(last) ?? NEVER;
    assert.ok(takenAt >= endsAt && takenAt <= after(endsAt, 260), `${takenAt - endsAt} ms after its end`);
  }
});
