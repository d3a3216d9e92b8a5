import { it } from 'node:test';
import { fc, runs } from '../fast-check.ts';
import { checkSteps, steps } from './pool-model.ts';

it('no edit of pools changes an address in use, and no Service gets one against a rule or twice', async () => {
  await fc.assert(fc.property(steps, checkSteps), { numRuns: runs(500) });
});
