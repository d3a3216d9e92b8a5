/** A time in ms on CLOCK_BOOTTIME, which is monotonic and includes suspension. lbd's timers never depend on the wall clock. */
export type Instant = number & { readonly __brand: 'Instant' };

/** The deadline that never expires. */
export const NEVER = Number.POSITIVE_INFINITY as Instant;

export function instant(ms: number): Instant {
  return ms as Instant;
}

export function after(from: Instant, ms: number): Instant {
  return (from + ms) as Instant;
}

/** The earliest of up to eight instants, or `NEVER`. The parameters are spelt out because `...rest` would allocate on each call. */
export function earliest(
  first: Instant = NEVER,
  second: Instant = NEVER,
  third: Instant = NEVER,
  fourth: Instant = NEVER,
  fifth: Instant = NEVER,
  sixth: Instant = NEVER,
  seventh: Instant = NEVER,
  eighth: Instant = NEVER,
): Instant {
  let minimum = first < second ? first : second;
  if (third < minimum) minimum = third;
  if (fourth < minimum) minimum = fourth;
  if (fifth < minimum) minimum = fifth;
  if (sixth < minimum) minimum = sixth;
  if (seventh < minimum) minimum = seventh;
  return eighth < minimum ? eighth : minimum;
}

export function latest(first: Instant, second: Instant): Instant {
  return first > second ? first : second;
}

/** The new start of a timeout that began at `since`, so that a stall of `stallMs`, which ended at `now`, does not count towards it. */
export function skipStall(since: Instant, stallMs: number, now: Instant): Instant {
  return earliest(now, after(since, stallMs));
}

/** The delay after `failures` consecutive failures: `firstMs` after the first, then doubling up to `maxMs`. */
export function exponentialBackoffMs(failures: number, firstMs: number, maxMs: number): number {
  // Cap the exponent to keep the result finite. 2^30 times any delay exceeds the maximum anyway.
  return Math.min(maxMs, firstMs * 2 ** Math.min(failures - 1, 30));
}
