import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderExplanation } from '../../../src/cli/render/render-explain.ts';
import type { Explanation } from '../../../src/daemon/types.ts';
import { Failback } from '../../../src/election/ownership/failback.ts';
import { SilentVips } from '../../../src/election/ownership/silent-vips.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import type { MemberName, SegmentKey } from '../../../src/election/types.ts';
import { CheckState } from '../../../src/health-checks/check-state.ts';
import { HealthChecks } from '../../../src/kube/health-checks.ts';
import type { ServiceKey } from '../../../src/kube/types.ts';
import type { DamperStatus } from '../../../src/lib/flap-damper.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { plainPaint } from '../../../src/lib/text/table.ts';
import { instant } from '../../../src/lib/time.ts';
import { silenceFacts } from '../../../src/placement/facts/silence.ts';
import { gossiped } from '../../support/gossip-meta.ts';
import { metaOf } from './ownership-cluster.ts';

const SUBNET = '192.0.2.0/24' as SegmentKey;
const VIP = '192.0.2.1' as Ip;

/** The damper's row in `lbctl explain`. */
function rowOf(damper: DamperStatus | undefined): string | undefined {
  const addresses = [{ ip: VIP, members: [], dampers: damper && [damper] }];
  const text = renderExplanation({ services: [], addresses } as unknown as Explanation, plainPaint);
  return /damping +(.*)/.exec(text)?.[1]?.replace(/ {2,}/, ': ');
}

test('explain shows how long a VIP that stayed silent waits for its next move', () => {
  const [first, second] = ['a' as MemberName, 'b' as MemberName];
  let owner = first;
  const vips = new SilentVips({
    settings: PROFILES.lan,
    self: second,
    ownedBy: (name) => (name === owner ? [VIP] : []),
    expectedOn: () => [SUBNET],
  });
  const reportOf = (name: MemberName) =>
    gossiped(silenceFacts([{ owner: name, segment: SUBNET, isAll: false, ips: new Set([VIP]) }]));
  vips.memberChanged(first, { ...metaOf(0), facts: reportOf(second) });
  vips.memberChanged(second, { ...metaOf(1), facts: reportOf(first) });
  vips.update(instant(0));
  assert.equal(vips.damperStatus(VIP, instant(0)), undefined);
  owner = second;
  vips.moved(VIP, first, instant(0), second);
  vips.invalidate();
  vips.update(instant(0));
  assert.equal(
    rowOf(vips.damperStatus(VIP, instant(15_000))),
    '45s left: a move did not make the VIP answer, so the next move waits; 1 recent flap',
  );
  assert.equal(vips.damperStatus(VIP, instant(60_000)), undefined);
});

test('explain shows the checks that kube-proxy must still pass, and their time', () => {
  const service = 'default/web' as ServiceKey;
  const checks = new HealthChecks(instant(0));
  checks.setTargets([{ service, port: 30_123, isServed: true }], instant(0));
  const respond = (...results: readonly boolean[]) => {
    for (const isGood of results) {
      const now = checks.deadline();
      checks.takeDue(now);
      checks.recordResult(service, 30_123, { reason: isGood ? undefined : 'returns 503' }, now);
    }
  };
  respond(false, false, false, true, true, false, false, false, true);
  const status = checks.damperStatus(service);
  assert.deepEqual(status, { kind: 'kube-proxy', flaps: 2, remainingMs: 750, remainingPasses: 3 });
  assert.equal(
    rowOf(status),
    '1s left: kube-proxy on this host was not ready; 3 more checks must pass in a row; 2 recent flaps',
  );
  respond(true, true, true);
  assert.equal(checks.damperStatus(service), undefined);
});

test('explain shows the rest of the doubled timeout of an [[address]], and the passes of a recovering host', () => {
  const state = new CheckState(10_000, true, instant(0));
  state.recordTimeoutMove(instant(0));
  state.setHeldCount(1, instant(0));
  assert.equal(state.damperStatus(instant(0)), undefined);
  state.checkDeadline(state.deadline());
  assert.equal(
    rowOf(state.damperStatus(instant(12_000))),
    '8s left: the health check failed on this host; the VIP stays until then; 1 recent flap',
  );
  const recovering = new CheckState(10_000, false, instant(0));
  recovering.recordResult({ outcome: 'good', reason: undefined }, instant(0));
  assert.equal(
    rowOf(recovering.damperStatus(instant(0))),
    '2s left: the health check failed on this host; 2 more checks must pass in a row',
  );
});

test('explain shows the remaining failback delay, but not the wait of a host that is no longer selected', () => {
  const failback = new Failback();
  for (const ms of [0, 1_000]) failback.recordFailure(VIP, instant(ms), false, 'a');
  assert.equal(failback.damperStatus(VIP, instant(2_000)), undefined);
  failback.failbackAt(VIP, 'a', instant(2_000));
  assert.equal(
    rowOf(failback.damperStatus(VIP, instant(12_000))),
    '20s left: the VIP then returns to a preferred host; 2 recent flaps',
  );
  failback.withdrawAt(VIP, instant(12_000));
  assert.equal(failback.damperStatus(VIP, instant(12_000)), undefined);
});
