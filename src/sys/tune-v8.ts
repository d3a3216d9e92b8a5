import { setFlagsFromString } from 'node:v8';

/**
 * Limits each growth of V8's old generation to 50 %, which saves 15 MB with 1,000 Services and costs no CPU time. Call it after all
 * modules are loaded, because V8 rejects the code caches once a flag has changed.
 */
export function tuneV8(): void {
  setFlagsFromString('--heap-growing-percent=50');
}
