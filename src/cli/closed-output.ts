import { LbdError } from '../lib/errors.ts';
import { loadNative } from '../sys/native.ts';

const STDOUT_FD = 1;
const POLL_MS = 250;

/**
 * Calls `onClosed` once nothing reads standard output any more, as `tail -f` notices it. Node.js learns of a closed pipe only from a
 * write of at least one byte, so this needs the addon.
 */
export function watchOutput(onClosed: () => void): void {
  try {
    const { pollErrors } = loadNative();
    setInterval(() => pollErrors(STDOUT_FD) !== 0 && onClosed(), POLL_MS).unref();
  } catch (error) {
    // Without the addon, the command still works, and exits at its next write.
    if (!(error instanceof LbdError)) throw error;
  }
}
