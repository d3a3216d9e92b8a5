import { filledCache } from './cache.ts';
import { SKIP } from './requirements.ts';

/** Fills the cache before the time limits of the tests start. */

if (SKIP === false) filledCache();
