import { test } from 'node:test';
import { NO_RELEASED } from '../../../support/released.ts';
import { compare, EQUAL_TO } from './comparison.ts';
import { MODELS } from './models.ts';

const SEED = 1;
const claim =
  EQUAL_TO === undefined ? 'is no worse than in the last release' : `is the same as in ${EQUAL_TO}`;

for (const [model, runs] of MODELS)
  test(`${model.name} ${claim}`, { skip: EQUAL_TO === undefined && NO_RELEASED }, () =>
    compare(model, SEED, runs),
  );
