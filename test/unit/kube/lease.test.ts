import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { httpFailure, otherFailure } from '../../../src/kube/api-failure.ts';
import {
  DEFER_ACQUIRE_MS,
  holdsLease,
  initialLease,
  type LeaseEffect,
  type LeaseEvent,
  type LeaseRecord,
  type LeaseState,
  leaseDeadline,
  leaseRecord,
  leaseStatus,
  OUTVOTED_DEFER_MS,
  OUTVOTED_KEEP_MS,
  otherHolder,
  stepLease,
} from '../../../src/kube/lease.ts';
import { seededRandom } from '../../../src/lib/prng.ts';
import { instant, NEVER } from '../../../src/lib/time.ts';
import { fc } from '../fast-check.ts';

function record(holder: string, resourceVersion: number, extra: Partial<LeaseRecord> = {}): LeaseRecord {
  return {
    resourceVersion: String(resourceVersion),
    holder,
    durationMs: 15_000,
    acquireTime: 'acquired',
    renewTime: `renewed-${resourceVersion}`,
    transitions: 3,
    ...extra,
  };
}

class Driver {
  state: LeaseState;
  /** More hosts share another configuration. */
  isOutvoted = false;
  now = instant(0);
  effects: readonly LeaseEffect[] = [];
  readonly log: string[] = [];

  constructor(identity = 'host-a') {
    this.state = initialLease(identity);
    this.send({ kind: 'started' });
  }

  send(event: LeaseEvent): void {
    const step = stepLease(this.state, event, this.now, () => 0.5);
    this.state = step.state;
    this.effects = step.effects;
    for (const effect of step.effects) {
      if (effect.kind === 'log') this.log.push(effect.event);
      if (effect.kind === 'status-changed') this.log.push(effect.kind);
    }
  }

  read(found: LeaseRecord | undefined): void {
    assert.equal(this.asked()?.kind, 'read');
    const isOutvoted = () => this.isOutvoted;
    this.send({ kind: 'read', attempt: this.state.attempt, record: found, isOutvoted });
  }

  written(answer: LeaseRecord): void {
    assert.equal(this.asked()?.kind, 'write');
    this.send({ kind: 'written', attempt: this.state.attempt, record: answer });
  }

  fail(status: number | undefined, verb: 'get' | 'create' | 'patch' = 'patch'): void {
    const failure =
      status === undefined ? otherFailure('timeout', 'late') : httpFailure(status, {}, undefined);
    this.send({ kind: 'failed', attempt: this.state.attempt, verb, failure });
  }

  wake(): void {
    this.now = leaseDeadline(this.state);
    assert.notEqual(this.now, NEVER);
    this.send({ kind: 'deadline-passed', isOutvoted: () => this.isOutvoted });
  }

  asked(): Extract<LeaseEffect, { kind: 'read' | 'write' }> | undefined {
    return this.effects.flatMap((effect) =>
      effect.kind === 'read' || effect.kind === 'write' ? [effect] : [],
    )[0];
  }

  holds(): boolean {
    return holdsLease(this.state, this.now);
  }
}

function holder(): Driver {
  const driver = new Driver();
  driver.read(undefined);
  driver.written(record('host-a', 1));
  assert.equal(driver.holds(), true);
  return driver;
}

it('otherHolder() names another holder, and says after when it has certainly written the Lease', () => {
  assert.equal(otherHolder(holder().state), undefined);
  const driver = new Driver();
  assert.equal(otherHolder(driver.state), undefined);
  const aliveAfter = (version: number) => {
    driver.read(record('host-b', version));
    driver.wake();
    assert.equal(otherHolder(driver.state)?.name, 'host-b');
    return otherHolder(driver.state)?.aliveAfter;
  };
  assert.deepEqual([aliveAfter(1), aliveAfter(1)], [undefined, undefined]);
  const renewalSeenAt = driver.now;
  assert.deepEqual([aliveAfter(2), aliveAfter(3), aliveAfter(3)], [0, renewalSeenAt, renewalSeenAt]);
});

describe('stepLease()', () => {
  it('creates a missing Lease at once', () => {
    const driver = new Driver();
    driver.read(undefined);
    assert.deepEqual(driver.asked(), {
      kind: 'write',
      attempt: 2,
      resourceVersion: undefined,
      lease: { holder: 'host-a', durationSeconds: 15, acquireTime: undefined, transitions: 0 },
    });
    assert.equal(driver.holds(), false, 'not before the server has confirmed it');
    driver.written(record('host-a', 1));
    assert.equal(driver.holds(), true);
    assert.equal(driver.now, 0);
    assert.deepEqual(driver.log, ['kube.allocator.acquired']);
  });

  it('acquires a released Lease at once, with the version it read as precondition', () => {
    const driver = new Driver();
    driver.read(record('', 8));
    const asked = driver.asked();
    assert.ok(asked?.kind === 'write');
    assert.equal(asked.resourceVersion, '8');
    assert.equal(asked.lease.transitions, 4);
    assert.equal(asked.lease.acquireTime, undefined);
  });

  it('defers to better informed hosts for some seconds, and acquires a free Lease if none does', () => {
    for (const holder of ['', 'host-b']) {
      const driver = new Driver();
      let standsBack = true;
      const find = (found: LeaseRecord) =>
        driver.send({
          kind: 'read',
          attempt: driver.state.attempt,
          record: found,
          shouldDefer: () => standsBack,
        });
      find(record(holder, 8));
      const freeAt = holder === '' ? 0 : 15_000;
      while (driver.asked()?.kind !== 'write') {
        driver.wake();
        find(record(holder, 8));
      }
      assert.equal(driver.now, freeAt + DEFER_ACQUIRE_MS);
      // Another host took it meanwhile.
      driver.fail(409);
      find(record('host-c', 9));
      assert.equal(driver.asked(), undefined);
      driver.wake();
      standsBack = false;
      find(record('', 10));
      assert.equal(driver.asked()?.kind, 'write', 'this host no longer leaves the Lease to others');
    }
  });

  it('releases the Lease while most hosts have a different configuration', () => {
    const driver = holder();
    driver.isOutvoted = true;
    assert.equal(driver.holds(), true);
    driver.wake();
    assert.equal(driver.now, 4_000, 'at the next renewal');
    assert.equal(driver.holds(), false, 'before it tells the others');
    const asked = driver.asked();
    assert.ok(asked?.kind === 'write');
    assert.equal(asked.lease.holder, '');
    assert.equal(asked.resourceVersion, '1');
    driver.written(record('', 2));
    assert.equal(driver.holds(), false);
    assert.deepEqual(driver.log, ['kube.allocator.acquired', 'kube.allocator.lost']);
    driver.wake();
    driver.read(record('host-b', 3));
    assert.equal(driver.asked(), undefined);
    assert.equal(leaseStatus(driver.state, driver.now).holder, 'host-b');
  });

  it('acquires the Lease again if no other host does within 15 s, and then keeps it', () => {
    const driver = holder();
    driver.isOutvoted = true;
    driver.wake();
    driver.written(record('', 2));
    const releasedAt = driver.now;
    while (driver.asked()?.kind !== 'write') {
      driver.wake();
      driver.read(record('', 2));
    }
    assert.equal(driver.now, releasedAt + OUTVOTED_DEFER_MS);
    const takenAt = driver.now;
    for (let version = 3; driver.now < takenAt + OUTVOTED_KEEP_MS; version++) {
      driver.written(record('host-a', version));
      assert.equal(driver.holds(), true);
      driver.wake();
    }
    assert.equal(driver.holds(), false, 'the others get another chance');
  });

  it('releases the Lease at once when it is outvoted again', () => {
    const driver = holder();
    driver.isOutvoted = true;
    driver.wake();
    driver.written(record('', 2));
    while (driver.asked()?.kind !== 'write') {
      driver.wake();
      driver.read(record('', 2));
    }
    driver.written(record('host-a', 3));
    driver.isOutvoted = false;
    driver.wake();
    driver.written(record('host-a', 4));
    assert.equal(driver.holds(), true);
    driver.isOutvoted = true;
    driver.wake();
    assert.equal(driver.holds(), false);
  });

  it('retries a failed release of the Lease', () => {
    const driver = holder();
    driver.isOutvoted = true;
    driver.wake();
    driver.fail(undefined);
    driver.wake();
    driver.read(record('host-a', 1));
    driver.written(record('host-a', 2));
    driver.wake();
    assert.equal(driver.holds(), false);
    driver.written(record('', 3));
  });

  it('resumes its own Lease at once after a restart, without counting a transition', () => {
    const driver = new Driver();
    driver.read(record('host-a', 8));
    const asked = driver.asked();
    assert.ok(asked?.kind === 'write');
    assert.equal(asked.lease.transitions, 3);
    assert.equal(asked.lease.acquireTime, 'acquired');
  });

  it('waits while another host holds the Lease, with jitter, and takes over 15 s after the last renewal it saw', () => {
    const driver = new Driver();
    driver.read(record('host-b', 8));
    assert.equal(leaseDeadline(driver.state), 6_400);
    driver.wake();
    driver.read(record('host-b', 9));
    const seen = driver.now;
    while (driver.asked()?.kind !== 'write') {
      driver.wake();
      driver.read(record('host-b', 9));
    }
    assert.ok(driver.now - seen >= 15_000 && driver.now - seen <= 15_000 + 400);
  });

  it('reads the Lease within a second when the holder is missing, and keeps waiting if it is not released', () => {
    const driver = new Driver();
    driver.read(record('host-b', 8));
    driver.now = instant(1_000);
    driver.send({ kind: 'missed', name: 'host-c' });
    assert.equal(leaseDeadline(driver.state), 6_400);
    for (const name of ['host-b', undefined]) {
      const missedAt = driver.now;
      driver.send({ kind: 'missed', name });
      driver.wake();
      assert.equal(driver.now - missedAt, 500);
      driver.read(record('host-b', 8));
      assert.equal(driver.asked(), undefined);
      assert.equal(leaseDeadline(driver.state), driver.now + 3_200, 'sooner than else');
    }
    driver.send({ kind: 'missed', name: 'host-b' });
    driver.wake();
    driver.read(record('', 9));
    driver.written(record('host-a', 10));
    assert.equal(driver.holds(), true);
    driver.send({ kind: 'missed', name: 'host-a' });
    assert.equal(leaseDeadline(driver.state), driver.now + 4_000);
  });

  it("uses its own clock when the holder's is 10 minutes ahead or behind", () => {
    for (const aheadMs of [600_000, -600_000]) {
      const driver = new Driver();
      const seen = (at: number) =>
        record('host-b', at, { renewTime: new Date(Date.UTC(2026, 0) + aheadMs + at).toISOString() });
      driver.read(seen(1));
      while (driver.now < 60_000) {
        driver.wake();
        driver.read(seen(driver.now));
        assert.equal(driver.asked(), undefined, 'it is renewed');
      }
      const lastAt = driver.now;
      while (driver.asked()?.kind !== 'write') {
        driver.wake();
        driver.read(seen(lastAt));
      }
      assert.ok(driver.now - lastAt >= 15_000 && driver.now - lastAt <= 15_400);
    }
  });

  it('does not count an edit of other fields in the Lease as a renewal', () => {
    const driver = new Driver();
    let version = 8;
    driver.read(record('host-b', version, { renewTime: 'then' }));
    while (driver.asked()?.kind !== 'write') {
      driver.wake();
      version++;
      driver.read(record('host-b', version, { renewTime: 'then' }));
      assert.ok(driver.now < 25_000);
    }
  });

  it('renews every 4 s, and holds the Lease for 10 s from the sending of the last successful write', () => {
    const driver = holder();
    driver.wake();
    assert.equal(driver.now, 4_000);
    driver.now = instant(5_500);
    driver.written(record('host-a', 2));
    assert.equal(leaseDeadline(driver.state), 8_000);
    for (const tries = { left: 20 }; driver.holds(); tries.left--) {
      assert.ok(tries.left > 0);
      driver.wake();
      if (driver.asked()?.kind === 'write') driver.fail(500);
      else if (driver.asked()?.kind === 'read') driver.fail(500, 'get');
    }
    assert.equal(driver.now, 14_000);
    assert.ok(driver.log.includes('kube.allocator.lost'));
  });

  it('no longer holds the Lease after a suspension, even before its timer runs', () => {
    const driver = holder();
    driver.now = instant(60_000);
    assert.equal(driver.holds(), false);
  });

  it('reads again at once after a conflict, and steps down if another host holds the Lease', () => {
    const driver = holder();
    driver.wake();
    driver.fail(409);
    driver.read(record('host-b', 5));
    assert.equal(driver.holds(), false);
    assert.deepEqual(driver.log, ['kube.allocator.acquired', 'kube.allocator.lost']);
    assert.equal(leaseStatus(driver.state, driver.now).holder, 'host-b');
  });

  it('stays holder when only other fields of the Lease were edited', () => {
    const driver = holder();
    driver.wake();
    driver.fail(409);
    driver.read(record('host-a', 5, { renewTime: 'renewed-1' }));
    driver.written(record('host-a', 6));
    assert.equal(driver.holds(), true);
  });

  it('slows down when a server keeps answering 409', () => {
    const driver = new Driver();
    let requests = 0;
    for (; leaseDeadline(driver.state) === NEVER; requests++) {
      assert.ok(requests < 20);
      if (driver.asked()?.kind === 'read') driver.read(record('', 8));
      else driver.fail(409);
    }
    assert.equal(leaseDeadline(driver.state), 3_200);
  });

  it('reads again after a write without a response, as the server may have applied it', () => {
    const driver = holder();
    driver.wake();
    driver.now = instant(6_000);
    driver.fail(undefined);
    driver.wake();
    driver.read(record('host-a', 2));
    driver.written(record('host-a', 3));
    assert.equal(driver.holds(), true);
    assert.equal(leaseStatus(driver.state, driver.now).error, undefined);
  });

  it('steps down for another lbd of the same name, and reports it', () => {
    const driver = holder();
    driver.wake();
    driver.fail(409);
    driver.read(record('host-a', 7));
    assert.equal(driver.holds(), false);
    assert.match(
      leaseStatus(driver.state, driver.now).error ?? '',
      /another lbd is running under the name "host-a"/,
    );
    for (let version = 8; version < 20; version++) {
      driver.wake();
      driver.read(record('host-a', version));
      assert.equal(driver.asked(), undefined);
    }
    const quiet = driver.now;
    while (driver.asked()?.kind !== 'write') {
      driver.wake();
      driver.read(record('host-a', 19));
    }
    assert.ok(driver.now - quiet >= 15_000);
  });

  it('creates the Lease again when it was deleted', () => {
    const driver = holder();
    driver.wake();
    driver.fail(404);
    driver.read(undefined);
    const asked = driver.asked();
    assert.ok(asked?.kind === 'write' && asked.resourceVersion === undefined);
    driver.written(record('host-a', 9));
    assert.equal(driver.holds(), true);
  });

  it('names the verbs to grant when access is forbidden, and backs off after repeated denials', () => {
    const driver = new Driver();
    const pauses: number[] = [];
    for (let count = 0; count < 12; count++) {
      driver.fail(403, 'get');
      pauses.push(leaseDeadline(driver.state) - driver.now);
      driver.wake();
    }
    // Retry at client-go's rate at first, because a starting API server briefly denies all clients.
    assert.deepEqual(new Set(pauses.slice(0, 10)), new Set([3_200]));
    assert.ok(pauses.slice(10).every((pauseMs) => pauseMs >= 15_000));
    driver.fail(403, 'get');
    assert.match(
      leaseStatus(driver.state, driver.now).error ?? '',
      /cannot get leases: 403.*verbs get, create and patch on leases/,
    );
    assert.deepEqual(driver.log, ['status-changed'], 'said once');
  });

  it('keeps the Lease when one renewal is refused, as by an API server that has just started', () => {
    const driver = holder();
    driver.wake();
    driver.fail(403);
    assert.equal(leaseDeadline(driver.state) - driver.now, 1_000);
    driver.wake();
    driver.written(record('host-a', 10));
    assert.equal(driver.holds(), true);
  });

  it('tries again at once when the API server has recovered, unless there was no failure', () => {
    const driver = new Driver();
    for (let count = 0; count < 12; count++) {
      driver.fail(401, 'get');
      driver.wake();
    }
    driver.fail(401, 'get');
    driver.send({ kind: 'server-recovered' });
    assert.equal(leaseDeadline(driver.state) - driver.now, 500);
    driver.wake();
    driver.read(record('host-b', 1));
    const before = leaseDeadline(driver.state);
    driver.send({ kind: 'server-recovered' });
    assert.equal(leaseDeadline(driver.state), before);
  });

  it('names the namespace when the Lease cannot be created in it', () => {
    const driver = new Driver();
    driver.read(undefined);
    driver.fail(404, 'create');
    assert.match(leaseStatus(driver.state, driver.now).error ?? '', /lease_namespace/);
  });

  it('releases the Lease on stop only when it holds it', () => {
    const driver = holder();
    driver.send({ kind: 'stopped' });
    const asked = driver.asked();
    assert.ok(asked?.kind === 'write');
    assert.equal(asked.lease.holder, '');
    assert.equal(asked.resourceVersion, '1');
    assert.equal(driver.holds(), false);
    assert.equal(leaseDeadline(driver.state), NEVER);
    const candidate = new Driver();
    candidate.read(record('host-b', 8));
    candidate.send({ kind: 'stopped' });
    assert.equal(candidate.asked(), undefined);
  });
});

describe('leaseRecord()', () => {
  it('reads a Lease, fills missing fields and limits long ones', () => {
    assert.deepEqual(leaseRecord({ metadata: { resourceVersion: '4' }, spec: {} }), {
      resourceVersion: '4',
      holder: '',
      durationMs: 15_000,
      acquireTime: undefined,
      renewTime: undefined,
      transitions: 0,
    });
    const endless = {
      metadata: { resourceVersion: '4' },
      spec: { leaseDurationSeconds: 1e9, leaseTransitions: -1 },
    };
    assert.equal(leaseRecord(endless)?.durationMs, 300_000);
    assert.equal(leaseRecord(7), undefined);
  });
});

/** Hosts whose clocks differ in speed and offset, one Lease with optimistic locking, and lost or late requests. */
describe('three hosts on one Lease', () => {
  type Host = {
    readonly name: string;
    state: LeaseState;
    readonly offset: number;
    readonly speed: number;
    /** Events on their way to the host, with the true time of arrival. */
    readonly inbox: { readonly at: number; readonly event: LeaseEvent }[];
  };

  it('never have two holders, whatever is lost or late, and always get one when the network works', async () => {
    await fc.assert(
      fc.property(fc.integer(), fc.double({ min: 0, max: 0.6, noNaN: true }), (seed, loss) => {
        const random = seededRandom(seed);
        let stored: LeaseRecord | undefined;
        let version = 0;
        let lossy = true;
        const hosts: Host[] = ['a', 'b', 'c'].map((name) => ({
          name,
          state: initialLease(name),
          offset: random() * 1e6,
          // client-go bounds the tolerated skew of speed by leaseDuration / renewDeadline; quartz is a thousand times better.
          speed: 1 + (random() - 0.5) * 0.02,
          inbox: [],
        }));
        const clock = (host: Host, at: number) => instant(host.offset + at * host.speed);
        const outvoted = hosts[Math.floor(random() * 6)];
        const carry = (host: Host, effects: readonly LeaseEffect[], at: number) => {
          for (const effect of effects) {
            if (effect.kind !== 'read' && effect.kind !== 'write') continue;
            const { attempt } = effect;
            const verb =
              effect.kind === 'read' ? 'get' : effect.resourceVersion === undefined ? 'create' : 'patch';
            const fate = lossy ? random() : 1;
            let event: LeaseEvent;
            const failed = (status: number | undefined): LeaseEvent => ({
              kind: 'failed',
              attempt,
              verb,
              failure:
                status === undefined ? otherFailure('timeout', 'late') : httpFailure(status, {}, undefined),
            });
            if (fate < loss / 2) event = failed(undefined);
            else if (effect.kind === 'read')
              event = { kind: 'read', attempt, record: stored, isOutvoted: () => host === outvoted };
            else if (effect.resourceVersion !== stored?.resourceVersion) event = failed(409);
            else {
              version++;
              const { lease } = effect;
              stored = record(lease.holder, version, { transitions: lease.transitions });
              event = { kind: 'written', attempt, record: stored };
            }
            // The server applied the write, but the answer is lost: the holder cannot know the result.
            if (fate >= loss / 2 && fate < loss) event = failed(undefined);
            const timeout = event.kind === 'failed' && event.failure.status === undefined;
            host.inbox.push({ at: at + (timeout ? 2_500 : lossy ? random() * 3_000 : 5), event });
          }
        };
        const step = (host: Host, event: LeaseEvent, at: number) => {
          const taken = stepLease(host.state, event, clock(host, at), random);
          host.state = taken.state;
          carry(host, taken.effects, at);
        };
        const holders = (at: number) => hosts.filter((host) => holdsLease(host.state, clock(host, at)));
        for (const host of hosts) step(host, { kind: 'started' }, 0);
        for (let at = 0; at < 240_000; at += 50) {
          if (at === 180_000) lossy = false;
          for (const host of hosts) {
            for (const due of host.inbox.filter((entry) => entry.at <= at)) {
              host.inbox.splice(host.inbox.indexOf(due), 1);
              step(host, due.event, at);
            }
            if (clock(host, at) >= leaseDeadline(host.state))
              step(host, { kind: 'deadline-passed', isOutvoted: () => host === outvoted }, at);
            if (lossy && random() < 0.005) step(host, { kind: 'missed', name: undefined }, at);
          }
          assert.ok(holders(at).length <= 1, `two holders at ${at}: ${holders(at).map((host) => host.name)}`);
        }
        assert.equal(holders(240_000).length, 1);
      }),
      { numRuns: 100 },
    );
  });
});
