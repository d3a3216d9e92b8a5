import type { Model } from './comparison.ts';
import { FORWARDING } from './forwarding.ts';
import { LAYER2 } from './layer2.ts';
import { LAYER2_ORDER } from './layer2-order.ts';
import { ROUTED } from './routed.ts';

/** Each model, with the number of scenarios that `make test` runs. */
export const MODELS = [
  [LAYER2_ORDER, 500],
  [LAYER2, 240],
  [ROUTED, 130],
  [FORWARDING, 140],
] as readonly (readonly [Model<unknown>, number])[];
