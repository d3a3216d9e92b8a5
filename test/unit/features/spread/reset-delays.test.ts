import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberState } from '../../../../src/election/types.ts';
import { ResetDelays } from '../../../../src/features/spread/reset-delays.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';
import { buildElection, segmentAt } from '../../builders/election.ts';

/** The remaining delay at each state of a host. The states are 2 s apart. */
function delaysAt(states: readonly (MemberState | 'booting')[], vip = '10.0.0.200'): readonly number[] {
  const delays = new ResetDelays();
  return states.map((state, index) => {
    const now = instant(index * 2_000);
    const meta = {
      segments: [segmentAt('10.0.0.2')],
      ...(state === 'booting' && { isBooting: true as const }),
    };
    delays.update(
      buildElection({ members: [{ name: 'h2', state: state === 'booting' ? 'alive' : state, meta }] }).peers
        .all,
      now,
    );
    return delays.remainingMs(vip as Ip, now);
  });
}

test('resets wait for 5 s after a host goes silent, even if it returns sooner', () => {
  assert.deepEqual(delaysAt(['alive', 'dead', 'dead', 'dead', 'dead']), [0, 5_000, 3_000, 1_000, 0]);
  assert.deepEqual(delaysAt(['alive', 'dead', 'alive']), [0, 5_000, 3_000]);
});

test('resets do not wait for a host that has shut down, has rebooted, was dead before, or is in another subnet', () => {
  assert.deepEqual(delaysAt(['alive', 'left']), [0, 0]);
  assert.deepEqual(delaysAt(['alive', 'dead', 'booting']), [0, 5_000, 0]);
  assert.deepEqual(delaysAt(['dead', 'dead']), [0, 0]);
  assert.deepEqual(delaysAt(['alive', 'dead'], '10.0.1.200'), [0, 0]);
});
