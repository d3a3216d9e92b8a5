import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TIMING_KEYS } from '../../../src/config/schema/gossip-schema.ts';
import { pulseTiming } from '../../../src/election/failure-detector/detector-timing.ts';
import { type ElectionSettings, PROFILES } from '../../../src/election/settings.ts';
import { Pulse } from '../../../src/sys/sockets/pulse.ts';

/** The profile with these settings of [gossip.timing] at their minimum or maximum. */
function withLimits(limit: 'min' | 'max', ...keys: readonly (keyof typeof TIMING_KEYS)[]): ElectionSettings {
  const changed = keys.map((key) => [TIMING_KEYS[key].name, TIMING_KEYS[key][limit]]);
  return { ...PROFILES.lan, ...Object.fromEntries(changed) };
}

test('pulseTiming() returns only values that the addon accepts, also at the limits of the configuration', () => {
  const keys = ['heartbeat', 'missed_heartbeats', 'heartbeat_slack', 'overrun'] as const;
  const settings = (['min', 'max'] as const).flatMap((limit) => [
    withLimits(limit, ...keys),
    ...keys.map((key) => withLimits(limit, key)),
  ]);
  const timings = [...Object.values(PROFILES), ...settings].flatMap((one) => pulseTiming(one) ?? []);
  assert.ok(timings.length > Object.keys(PROFILES).length);
  for (const timing of timings) {
    const rest = {
      header: new Uint8Array(4),
      key: new Uint8Array(16),
      onChange: () => {},
      onThrow: () => {},
    };
    new Pulse({ ...timing, ...rest }).stop();
  }
});

test('pulseTiming() returns undefined when a neighbour is probed before its next pulse can arrive', () => {
  assert.deepEqual(pulseTiming(PROFILES.lan), { everyMs: 50, silentMs: 100, lateMs: 50 });
  assert.equal(pulseTiming(withLimits('min', 'missed_heartbeats')), undefined);
  assert.equal(pulseTiming({ ...PROFILES.lan, missedHeartbeats: 2 }), undefined);
  assert.notEqual(pulseTiming({ ...PROFILES.lan, missedHeartbeats: 2, heartbeatSlackMs: 20 }), undefined);
});
