import { type Instant, instant } from '../lib/time.ts';
import { loadNative } from './native.ts';

/** CLOCK_BOOTTIME in fractional ms. Like the kernel's address lifetimes, and unlike `performance.now()`, it runs during suspension. */
export function bootTimeMs(): Instant {
  return instant(loadNative().bootTimeMs());
}

/** Wall-clock time in ms, from the clock that the kernel uses for packet timestamps. Use it for output only, never for timers. */
export function realTimeMs(): number {
  return loadNative().realTimeMs();
}

export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}
