/** Returns a random number in [0, 1). State machines use no other randomness, so that a seed reproduces their behaviour. */
export type Random = () => number;

/** Mulberry32, a deterministic generator with 32 bits of state. Good enough for jitter and shuffles. */
export function seededRandom(seed: number): Random {
  let state = seed >>> 0;
  return () => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 4_294_967_296;
  };
}
