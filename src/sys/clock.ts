import { type Instant, instant } from '../lib/time.ts';
import { readOrEmpty } from './files/read-or-empty.ts';
import { loadNative } from './native.ts';

/** CLOCK_BOOTTIME in fractional ms. Like the kernel's address lifetimes, and unlike `performance.now()`, it runs during suspension. */
export function bootTimeMs(): Instant {
  return instant(loadNative().bootTimeMs());
}

let namespaceOffsetMs: number | undefined;

/** CLOCK_BOOTTIME as eBPF programs read it, which is without the offset of this process's time namespace (time_namespaces(7)). */
export function kernelBootTimeMs(): number {
  if (namespaceOffsetMs === undefined) {
    const [, seconds = 0, nanoseconds = 0] =
      /^boottime +(-?\d+) +(\d+)/m.exec(readOrEmpty('/proc/self/timens_offsets')) ?? [];
    namespaceOffsetMs = Number(seconds) * 1_000 + Number(nanoseconds) / 1e6;
  }
  return bootTimeMs() - namespaceOffsetMs;
}

/** Wall-clock time in ms, from the clock that the kernel uses for packet timestamps. Use it for output only, never for timers. */
export function realTimeMs(): number {
  return loadNative().realTimeMs();
}

export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}
