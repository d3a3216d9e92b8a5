import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { PROFILES } from '../../../src/election/settings.ts';
import { FAILOVER_PROBING_MS } from '../../../src/iface/probing/failover-probe-group.ts';
import { ROOT } from './pages.ts';

test('the failover diagram has the times of the default profile', () => {
  const { heartbeatMs, missedHeartbeats, heartbeatSlackMs, inquiryMs, takeoverFloorMs } = PROFILES.lan;
  const overdueMs = heartbeatMs * missedHeartbeats + heartbeatSlackMs;
  const detectedMs = overdueMs + inquiryMs;
  const failoverMs = Math.max(detectedMs + FAILOVER_PROBING_MS, takeoverFloorMs);
  const diagram = readFileSync(join(ROOT, 'docs/images/failover.svg'), 'utf8');
  assert.deepEqual(
    Array.from(diagram.matchAll(/(\d+) ms<\/text>/g), ([, ms]) => Number(ms)),
    [0, overdueMs, detectedMs, failoverMs, heartbeatMs],
  );
});
