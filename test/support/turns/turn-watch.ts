import { writeSync } from 'node:fs';
import { console as inspectorConsole, type Profiler, Session } from 'node:inspector';
import { busyFunctions, type LongTurn } from './busy-functions.ts';

/**
 * Preloaded into lbd (`node --import`), this reports each turn of its event loop that takes more processor time than
 * $LBD_TURN_MS: one JSON line of the type `LongTurn` on stderr.
 *
 * It counts processor time of the main thread, because the machine may be busy, and leaves out that of the garbage collector.
 * A timer shows where turns begin, so what is measured may be up to `TICK_MS` more than one turn. The kernel of a virtual
 * machine also counts time in which the machine itself stood still; then the profiler found no work.
 */

const LIMIT_MS = Number(process.env['LBD_TURN_MS']);
const TICK_MS = 1;
const SAMPLE_US = 1_000;
/** Begin another profile after this time: a long one takes long to read. */
const PROFILE_US = 5_000_000;

const session = new Session();
session.connect();
session.post('Profiler.enable');
session.post('Profiler.setSamplingInterval', { interval: SAMPLE_US });
// While another profile runs, beginning one takes no time. Otherwise V8 first walks over the whole heap.
inspectorConsole.profile('all');
session.post('Profiler.start');

let profiledSinceUs = nowUs();
let turn = { fromUs: nowUs(), cpuUs: threadUs(), atMs: Date.now() };

function tick(): void {
  const cpuMs = (threadUs() - turn.cpuUs) / 1_000;
  const now = nowUs();
  if (cpuMs > LIMIT_MS || now - profiledSinceUs > PROFILE_US) {
    session.post('Profiler.stop', (_, { profile }) => report(profile, cpuMs, now));
    session.post('Profiler.start');
    profiledSinceUs = nowUs();
  }
  turn = { fromUs: nowUs(), cpuUs: threadUs(), atMs: Date.now() };
  setTimeout(tick, TICK_MS).unref();
}

function report(profile: Profiler.Profile, cpuMs: number, now: number): void {
  if (cpuMs <= LIMIT_MS) return;
  const { functions, samples, collectorShare } = busyFunctions(profile, turn.fromUs, now);
  const ownMs = Math.min(cpuMs * (1 - collectorShare), (samples * SAMPLE_US) / 1_000);
  if (ownMs <= LIMIT_MS) return;
  const found: LongTurn = {
    event: 'turn.long',
    fromMs: turn.atMs,
    cpuMs: Math.round(ownMs),
    functions,
  };
  writeSync(2, `${JSON.stringify(found)}\n`);
}

/** On the clock of profiles, CLOCK_MONOTONIC. */
function nowUs(): number {
  return Number(process.hrtime.bigint() / 1_000n);
}

function threadUs(): number {
  const { user, system } = process.threadCpuUsage();
  return user + system;
}

tick();
