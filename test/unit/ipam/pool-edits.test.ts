import { it } from 'node:test';
import { fc, runs } from '../fast-check.ts';
import { pool } from './fixtures.ts';
import { checkSteps, type Step, steps } from './pool-model.ts';

const CREATE: Step = { kind: 'create', namespace: 'shop', wishes: {} };
/** A namespace releases more addresses than its quota lets `keep_released` hold. Random steps seldom get there. */
const RELEASED_OVER_QUOTA: Step[] = [
  CREATE,
  CREATE,
  { kind: 'delete', at: 0 },
  { kind: 'edit', pools: [pool('a', ['192.0.2.0/30'], true, { maxPerNamespace: 1, keepReleasedMs: 5_000 })] },
  CREATE,
  { kind: 'wait', ms: 500 },
  { kind: 'retype', at: 0 },
];

it('no edit of pools changes an address in use, and no Service gets one against a rule or twice', async () => {
  await fc.assert(fc.property(steps, checkSteps), { numRuns: runs(500), examples: [[RELEASED_OVER_QUOTA]] });
});
