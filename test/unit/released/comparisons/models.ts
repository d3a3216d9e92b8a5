import type { Model } from './comparison.ts';
import { FORWARDING } from './forwarding.ts';
import { LAYER2, LAYER2_ORDER } from './layer2.ts';
import { ROUTED } from './routed.ts';

/** Each model, with the number of scenarios that `make test` runs. */
export const MODELS = [
  [LAYER2_ORDER, 250],
  [LAYER2, 160],
  [ROUTED, 120],
  [FORWARDING, 120],
] as readonly (readonly [Model<unknown>, number])[];
