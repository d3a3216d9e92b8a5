/** Three hosts elect an allocator and write statuses, in virtual time. The API server stores a Lease even after its request timed out. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { httpFailure, otherFailure } from '../../../src/kube/api-failure.ts';
import {
  holdsLease,
  initialLease,
  LEASE_DURATION_MS,
  type LeaseEffect,
  type LeaseEvent,
  type LeaseRecord,
  type LeaseState,
  leaseDeadline,
  requestTimeoutMs,
  statusTimeoutMs,
  stepLease,
} from '../../../src/kube/lease.ts';
import { type Random, seededRandom } from '../../../src/lib/prng.ts';
import { instant } from '../../../src/lib/time.ts';
import { fc, runs } from '../fast-check.ts';

const TICK_MS = 100;

type Process = { state: LeaseState; isWriting: boolean; isIsolated: boolean };

class Election {
  leaseDelayMs = 0;
  statusDelayMs = 0;
  stored: LeaseRecord | undefined;
  statusCount = 0;
  acquisitionCount = 0;
  readonly processes = new Map<string, Process>();
  readonly #random: Random;
  readonly #agenda = new Map<number, (() => void)[]>();
  #now = instant(0);
  /** The last process that began to allocate. It does not know of any status that another one stores later. */
  #allocator: Process | undefined;

  constructor(seed: number) {
    this.#random = seededRandom(seed);
    for (const name of ['a', 'b', 'c']) this.start(name);
  }

  start(name: string): void {
    const process = { state: initialLease(name), isWriting: false, isIsolated: false };
    this.processes.set(name, process);
    this.#later(4_000, () => this.#step(process, { kind: 'started' }));
  }

  run(ms: number): void {
    for (let passed = 0; passed < ms; passed += TICK_MS) {
      this.#now = instant(this.#now + TICK_MS);
      for (const action of this.#agenda.get(this.#now) ?? []) action();
      for (const process of this.processes.values()) {
        if (this.#now >= leaseDeadline(process.state)) this.#step(process, { kind: 'deadline-passed' });
        if (holdsLease(process.state, this.#now) && !process.isWriting) this.#writeStatus(process);
      }
    }
  }

  #later(ms: number, action: () => void): void {
    const at = this.#now + Math.max(ms, TICK_MS);
    this.#agenda.set(at, [...(this.#agenda.get(at) ?? []), action]);
  }

  #step(process: Process, event: LeaseEvent): void {
    if (this.processes.get(process.state.identity) !== process) return;
    const { state, effects } = stepLease(process.state, event, this.#now, this.#random);
    process.state = state;
    for (const effect of effects) {
      if (effect.kind === 'read')
        this.#later(0, () => this.#step(process, { ...effect, record: this.stored }));
      if (effect.kind === 'write') this.#writeLease(process, effect);
      if (effect.kind !== 'log' || effect.event !== 'kube.allocator.acquired') continue;
      this.#allocator = process;
      this.acquisitionCount++;
    }
  }

  #writeLease(
    process: Process,
    { attempt, resourceVersion, lease }: Extract<LeaseEffect, { kind: 'write' }>,
  ): void {
    const failed = { kind: 'failed', attempt, verb: 'patch' } as const;
    let event: LeaseEvent = { ...failed, failure: otherFailure('timeout', 'late') };
    const delayMs = process.isIsolated ? Number.POSITIVE_INFINITY : this.leaseDelayMs;
    this.#later(delayMs, () => {
      event = { ...failed, failure: httpFailure(409, {}, undefined) };
      if (resourceVersion !== this.stored?.resourceVersion) return;
      const version = String(Number(resourceVersion ?? 0) + 1);
      this.stored = {
        ...lease,
        resourceVersion: version,
        renewTime: version,
        durationMs: lease.durationSeconds * 1_000,
      };
      event = { kind: 'written', attempt, record: this.stored };
    });
    const tookMs = Math.min(delayMs, requestTimeoutMs(process.state, this.#now));
    this.#later(tookMs, () => {
      this.#step(process, { kind: 'timed', tookMs });
      this.#step(process, event);
    });
  }

  #writeStatus(process: Process): void {
    const tookMs = Math.min(this.statusDelayMs, statusTimeoutMs(process.state, this.#now));
    const isStored = tookMs === this.statusDelayMs;
    process.isWriting = true;
    this.#later(tookMs, () => {
      process.isWriting = false;
      this.#step(process, { kind: 'timed', tookMs });
      if (!isStored) return;
      assert.ok(this.#allocator === process, `a former allocator stores a status at ${this.#now}`);
      this.statusCount++;
    });
  }
}

for (const delayMs of [3_000, 10_000, 20_000, 30_000])
  for (const [what, leaseDelayMs] of [
    ['every write', delayMs],
    ['each status write', 0],
  ] as const)
    test(`one host keeps allocating when ${what} takes ${delayMs} ms, and the Lease is short again afterwards`, () => {
      for (let seed = 1; seed <= 10; seed++) {
        const election = new Election(seed);
        election.run(seed % 2 === 0 ? 0 : 20_000);
        Object.assign(election, { leaseDelayMs, statusDelayMs: delayMs });
        election.run(8 * delayMs);
        Object.assign(election, { statusCount: 0, acquisitionCount: 0 });
        election.run(10 * delayMs);
        assert.ok(election.statusCount >= 9, `seed ${seed}: ${election.statusCount} statuses`);
        Object.assign(election, { leaseDelayMs: 0, statusDelayMs: 0 });
        election.run(120_000);
        assert.equal(election.acquisitionCount, 0);
        assert.equal(election.stored?.durationMs, LEASE_DURATION_MS);
      }
    });

test('no status is stored after another process began to allocate, whatever the delays, restarts and lost renewals', async () => {
  const delay = fc.constantFrom(0, 0, 3_900, 10_000, 15_900, 34_000);
  const phase = fc.record({
    leaseDelayMs: fc.oneof(fc.constant(0), delay),
    statusDelayMs: delay,
    forMs: fc.nat(80_000),
    fault: fc.constantFrom('none', 'restart', 'lost renewals'),
  });
  await fc.assert(
    fc.property(fc.integer(), fc.array(phase, { minLength: 8 }), (seed, phases) => {
      const election = new Election(seed);
      for (const { forMs, fault, ...delays } of phases) {
        const holder = election.stored?.holder ?? 'a';
        Object.assign(election, delays);
        if (fault === 'restart') election.start(holder);
        for (const [name, process] of election.processes)
          process.isIsolated = fault === 'lost renewals' && name === holder;
        election.run(forMs);
      }
    }),
    { numRuns: runs(300) },
  );
});
