import fc from 'fast-check';
import { IS_TEST_ALL } from '../support/level.ts';

/** The number of random inputs: `all` in `make test-all`, and a fifth of it in `make test`. */
export function runs(all: number): number {
  return IS_TEST_ALL ? all : Math.ceil(all / 5);
}

// A fixed seed, so that every run tries the same inputs. `LBD_SEED=7 make test` tries others.
fc.configureGlobal({ seed: Number(process.env['LBD_SEED'] ?? 1), numRuns: IS_TEST_ALL ? 100 : 50 });

export { fc };
