import assert from 'node:assert/strict';
import { test } from 'node:test';
import { retentionOf } from '../../../../src/bgp/retention.ts';
import {
  AbsentHosts,
  FAILOVER_DELAY_MS,
  type LivenessEvidence,
  MAX_DEFAULT_WAIT_MS,
} from '../../../../src/daemon/state/absent-hosts.ts';
import type { MemberFailure } from '../../../../src/election/types.ts';
import { instant } from '../../../../src/lib/time.ts';
import type { OwnFacts } from '../../../../src/placement/facts/facts.ts';
import { type ExitWaits, waitFacts } from '../../../../src/placement/facts/routes.ts';
import type { HostState } from '../../../../src/placement/types.ts';
import { gossiped } from '../../../support/gossip-meta.ts';

const WAITS: ExitWaits = { restart: 7_000, crash: 2_000, silence: 4_000 };
const STEP_MS = 100;

function host(isUsable: boolean, own: OwnFacts): HostState {
  const facts = gossiped(own);
  return { name: 'h1', node: 'h1', isUsable, isDrained: false, isBooting: false, facts };
}

type Fault = {
  readonly why?: MemberFailure['why'];
  readonly kernel?: (atMs: number) => ReturnType<LivenessEvidence['probeResultOf']>;
  readonly facts?: OwnFacts;
  readonly isHeard?: (atMs: number) => boolean;
  /** The host as gossip shows it. Default: gone. */
  readonly seen?: (atMs: number) => HostState | undefined;
  /** This host has started after the fault began. */
  readonly isNew?: boolean;
};

/** When the wait ends for a host that was last heard at 0. */
function waitedMs({ why, kernel, facts = waitFacts(WAITS), isHeard, seen, isNew }: Fault): number {
  const absent = new AbsentHosts();
  const look = (state: HostState, atMs: number) =>
    absent.update(
      [state],
      {
        failureOf: () => why && { why, lastSeenAt: instant(0) },
        probeResultOf: () => kernel?.(atMs) ?? 'unknown',
        hasReceivedSince: () => isHeard?.(atMs) ?? true,
        ownExitWaits: WAITS,
      },
      instant(atMs),
    )[0];
  if (!isNew) look(host(true, facts), 0);
  for (let atMs = 200; ; atMs += STEP_MS) {
    const found = look(seen?.(atMs) ?? host(false, facts), atMs);
    if (found?.isAbsent !== true) return atMs;
    assert.deepEqual([found.isUsable, found.facts], [true, gossiped(facts)]);
    assert.ok(absent.deadline() > atMs && absent.deadline() <= atMs + WAITS.restart);
  }
}

const replies = () => 'yes' as const;
const diesAt = (diedMs: number) => (atMs: number) => (atMs < diedMs ? 'yes' : 'no');

test('standbys wait for an lbd that exited or hangs for as long as its gossip specifies', () => {
  assert.equal(waitedMs({ why: 'restarting' }), WAITS.restart);
  assert.equal(waitedMs({ why: 'process-gone' }), WAITS.crash);
  assert.equal(waitedMs({ why: 'silent', kernel: replies }), WAITS.silence);
  assert.equal(waitedMs({ why: 'restarting', isNew: true }), WAITS.restart);
  assert.equal(waitedMs({ why: 'restarting', facts: {} }), MAX_DEFAULT_WAIT_MS);
});

test('standbys do not wait when routers drop the routes, or the host reports that it is isolated', () => {
  assert.equal(waitedMs({ why: 'process-gone', facts: waitFacts({ ...WAITS, crash: 0 }) }), 200);
  assert.equal(waitedMs({ why: 'isolated' }), 200);
});

test('standbys wait only for a short outage when the kernel does not reply', () => {
  assert.equal(waitedMs({ why: 'silent' }), FAILOVER_DELAY_MS);
  assert.equal(waitedMs({ why: 'silent', kernel: diesAt(0) }), FAILOVER_DELAY_MS);
  assert.equal(waitedMs({ why: 'restarting', kernel: diesAt(2_000) }), 2_000);
  assert.equal(waitedMs({ why: 'silent', facts: waitFacts({ ...WAITS, silence: 450 }) }), 400);
});

test('the wait goes on while the next lbd starts, and a crash loop does not extend it', () => {
  const starting = host(true, { isStarting: true });
  assert.equal(
    waitedMs({ why: 'restarting', seen: (at) => (at > 500 ? starting : undefined) }),
    WAITS.restart,
  );
  const looping = (atMs: number) => (atMs % 500 === 0 ? starting : undefined);
  assert.equal(waitedMs({ why: 'process-gone', seen: looping }), WAITS.crash);
});

test('a host that may itself be isolated starts its wait only when its network works again', () => {
  const waited = waitedMs({ isHeard: (atMs) => atMs > 60_000 });
  assert.equal(waited, 60_000 + FAILOVER_DELAY_MS);
});

test('routes last until the first router drops them, by its hold time, graceful restart or BFD', () => {
  const usual = { holdTimeMs: 9_000, restartTimeMs: 9_000, bfdMs: undefined };
  assert.deepEqual(retentionOf([usual]), { restart: 9_000, crash: 9_000, silence: 6_000 });
  assert.equal(retentionOf([usual, { ...usual, restartTimeMs: undefined }]).crash, 0);
  assert.deepEqual(retentionOf([{ ...usual, bfdMs: 300 }]), { restart: 3_000, crash: 900, silence: 900 });
  assert.equal(retentionOf([]).crash, Number.POSITIVE_INFINITY);
});
