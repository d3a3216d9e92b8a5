/**
 * Preloaded into lbd (`node --import`), this blocks every turn of its event loop for `TURN_MS`, from SIGUSR2 on. That is how lbd runs on
 * a node that is short of CPU while it has work queued. It uses no CPU time.
 */

const TURN_MS = 150;

function block(): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, TURN_MS);
  setImmediate(block);
}

process.once('SIGUSR2', block);
