import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FlapDamper } from '../../../src/lib/flap-damper.ts';
import { instant } from '../../../src/lib/time.ts';

const POLICY = { firstDelay: 10, factor: 3, maxDelay: 100, expiryMs: 1_000 };

test('each flap multiplies the delay, up to the maximum', () => {
  const damper = new FlapDamper(POLICY);
  const delays = Array.from({ length: 2_000 }, () => {
    const { delay, nextDelay } = damper;
    damper.recordFlap();
    assert.equal(damper.delay, nextDelay);
    return delay;
  });
  assert.deepEqual([...delays.slice(0, 5), delays.at(-1)], [0, 10, 30, 90, 100, 100]);
});

test('a severe flap causes the maximum delay until the flaps expire', () => {
  const damper = new FlapDamper(POLICY);
  damper.recordFlap(true);
  damper.recordFlap();
  damper.resetIfExpired(instant(1e9));
  assert.equal(damper.delay, 100, 'expected no expiry while the fault lasts');
  damper.stableSince = instant(0);
  damper.resetIfExpired(instant(1_000));
  assert.deepEqual([damper.delay, damper.nextDelay], [0, 10]);
});

test('flaps expire at expiryMs, or just after it with isExpiryExclusive', () => {
  const expired = (isExpiryExclusive: boolean) => {
    const damper = new FlapDamper({ ...POLICY, isExpiryExclusive });
    damper.stableSince = instant(0);
    return [999, 1_000, 1_001].map((ms) => damper.hasExpired(instant(ms)));
  };
  assert.deepEqual(expired(false), [false, true, true]);
  assert.deepEqual(expired(true), [false, false, true]);
});
