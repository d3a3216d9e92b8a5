import * as fc from 'fast-check';
import { IS_TEST_ALL } from '../support/level.ts';

/** The number of random inputs: `all` in `make test-all`, and a fifth of it in `make test`. */
export function runs(all: number): number {
  return IS_TEST_ALL ? all : Math.ceil(all / 5);
}

// A fixed seed, so that every run tries the same inputs. `LBD_SEED=7 make test` tries others.
fc.configureGlobal({ seed: Number(process.env['LBD_SEED'] ?? 1), numRuns: IS_TEST_ALL ? 100 : 50 });

/** The characters of `fc.string({ unit: 'binary' })`, which takes seconds to build a table of all of them. */
export const anyCharacter = fc
  .integer({ min: 0, max: 0x10_ffff })
  .filter((code) => code < 0xd800 || code > 0xdfff)
  .map((code) => String.fromCodePoint(code), codeOf);

/** With this inverse, fast-check also tries its list of dangerous strings, such as `__proto__`. */
function codeOf(character: unknown): number {
  if (typeof character !== 'string' || [...character].length !== 1) throw new Error('expected one character');
  return character.codePointAt(0) ?? 0;
}

export { fc };
