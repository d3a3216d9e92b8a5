// @ts-check
// Prints the path of the runtime, for the script `lbd`.

import { requireRuntime } from './runtime.js';

console.log(requireRuntime('lbd'));
