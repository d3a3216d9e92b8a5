import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import {
  DUPLICATE_FAILURE_MS,
  ReportFilter,
  UDP_LOST_MS,
} from '../../../../../src/daemon/controllers/gossip/report-filter.ts';
import type { MemberName, SegmentKey } from '../../../../../src/election/types.ts';
import { instant } from '../../../../../src/lib/time.ts';

const [H2, H3] = ['h2', 'h3'] as [MemberName, MemberName];

function setUp(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  const logged: unknown[] = [];
  const sieve = new ReportFilter({
    isUdpLost: (name) => name === H2,
    log: (report) => logged.push('name' in report && report.name),
    now: () => instant(Date.now()),
  });
  return { sieve, logged };
}

test('a member that is silent on two segments is logged once', (t) => {
  const { sieve, logged } = setUp(t);
  const silence = { why: 'silent', lastSeenAt: instant(0), lifetimeEndsAt: instant(0) } as const;
  for (const name of [H2, H2, H3]) sieve.add({ kind: 'verdict', name, silence });
  t.mock.timers.tick(DUPLICATE_FAILURE_MS);
  sieve.add({ kind: 'verdict', name: H3, silence });
  assert.deepEqual(logged, [H2, H3, H3]);
});

test('a loss of UDP is logged only if it lasts', (t) => {
  const { sieve, logged } = setUp(t);
  for (const name of [H2, H3]) sieve.add({ kind: 'udp-lost', name, segment: '10.0.0.0/24' as SegmentKey });
  assert.deepEqual(logged, []);
  t.mock.timers.tick(UDP_LOST_MS);
  assert.deepEqual(logged, [H2]);
});
