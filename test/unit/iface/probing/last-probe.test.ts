import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Acquisition, MemberName } from '../../../../src/election/types.ts';
import { STALL_THRESHOLD_MS } from '../../../../src/iface/probing/last-probe.ts';
import { PROBE_COUNT } from '../../../../src/iface/probing/probing.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';
import { ETH0, FakeHost, NEIGHBOUR } from '../../../support/fake-host.ts';

const VIP = '192.0.2.10' as Ip;
const ACQUISITIONS: readonly Acquisition[] = [
  { kind: 'first' },
  { kind: 'return' },
  {
    kind: 'take-over',
    previousOwner: {
      name: 'node-a' as MemberName,
      mac: '02:00:00:00:00:10' as Mac,
      ip: '192.0.2.3' as Ip,
      notBefore: instant(0),
      minDelayMs: 220,
      lifetimeEndsAt: NEVER,
      lifetimeLateMs: 1_500,
    },
  },
];

function probeCount(host: FakeHost): number {
  return host.frames.filter(({ frame, ip }) => frame === 'probe' && ip === VIP).length;
}

/** A host that has just sent the last probe for the VIP. */
function listening(acquisition: Acquisition): FakeHost {
  const host = new FakeHost().start().grant(acquisition, VIP);
  while (probeCount(host) < PROBE_COUNT) host.advance(1);
  return host;
}

/** The election forbids adding VIPs for `ms`. */
function forbid(host: FakeHost, ms: number, wasOnlyStalled: boolean): void {
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.advance(ms);
  host.deliver({ kind: 'renewals', allowed: true, wasOnlyStalled, ifIndex: ETH0 });
}

function probesUntilHeld(host: FakeHost): number {
  for (let ms = 0; ms < 1_000 && !host.holds(VIP); ms++) host.advance(1);
  assert.ok(host.holds(VIP));
  return probeCount(host);
}

for (const acquisition of ACQUISITIONS)
  describe(`the probes for an acquisition of kind ${acquisition.kind}`, () => {
    test('repeat only the last one after a stall that the election reports', () => {
      const host = listening(acquisition);
      forbid(host, 100, true);
      assert.equal(probesUntilHeld(host), PROBE_COUNT + 1);
    });

    test('repeat only the last one when their timer is late', () => {
      const host = listening(acquisition).pause(2 * STALL_THRESHOLD_MS);
      assert.equal(probesUntilHeld(host), PROBE_COUNT + 1);
    });

    test('start over after an isolation', () => {
      const host = listening(acquisition);
      forbid(host, 100, false);
      assert.equal(probesUntilHeld(host), 2 * PROBE_COUNT);
    });

    test('find a machine that took the address unnoticed during a stall', () => {
      const host = listening(acquisition);
      host.neighbours.set(VIP, NEIGHBOUR);
      forbid(host, 100, true);
      assert.equal(host.advance(100).status(VIP), 'conflict');
      assert.deepEqual(host.programs, []);
    });

    test('end on a host that never runs for a whole probe interval', () => {
      const host = new FakeHost().start().grant(acquisition, VIP);
      for (let turn = 0; turn < 20 && !host.holds(VIP); turn++) {
        forbid(host, 100, true);
        host.advance(5);
      }
      assert.ok(host.holds(VIP));
      assert.ok(probeCount(host) > PROBE_COUNT);
    });
  });
