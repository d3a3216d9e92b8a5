import { type Instant, instant } from '../lib/time.ts';
import { loadNative } from './native.ts';

/** CLOCK_BOOTTIME in fractional ms. Like the kernel's address lifetimes, and unlike `performance.now()`, it runs during suspension. */
export function bootTimeMs(): Instant {
  return instant(loadNative().bootTimeMs());
}

/** Wall-clock time in ms, from the same clock as `Datagram.timestampMs`. For output only. */
export function realTimeMs(): number {
  return loadNative().realTimeMs();
}

/** The CPU time that this thread has used. */
export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}
