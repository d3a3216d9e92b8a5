import { imageObstacle } from './image.ts';
import { MachineLab } from './machine-lab.ts';
import { buildRepository } from './package.ts';
import { SKIP, SKIP_ARM64 } from './requirements.ts';

/** Creates the saved machines for the tests before their time limits start. It takes a minute each, once, and they are kept in .cache/vm. */

const SUITES = [
  ['bookworm', SKIP],
  ['trixie', SKIP],
  ['trixie-arm64', SKIP_ARM64],
] as const;

await Promise.all(
  SUITES.map(async ([suite, skip]) => {
    if (skip !== false || (await imageObstacle(suite)) !== false) return;
    // Most tests start with lbd installed on bookworm.
    await MachineLab.prepare(suite, suite === 'bookworm' ? await buildRepository('0.1.0') : undefined);
  }),
);
