import { statSync } from 'node:fs';
import { errorText, LbdError } from '../../lib/errors.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { replaceFile } from '../../sys/files/replace-file.ts';
import type { Baseline } from './rollout-gate.ts';

/** After this time, a peer or router that is still missing is probably gone for reasons of its own. */
export const MAX_BASELINE_AGE_MS = 900_000;

/**
 * Returns the baseline that a recent, unfinished upgrade saved in `file`, or else saves and returns `current`. So deleting the pod of a
 * host that an upgrade has broken does not let the rollout go on.
 */
export async function keepBaseline(file: string, current: Baseline): Promise<Baseline> {
  const savedMs = statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  try {
    if (Math.abs(Date.now() - savedMs) < MAX_BASELINE_AGE_MS) return JSON.parse(readOrEmpty(file));
  } catch {
    // A damaged file is replaced.
  }
  await replaceFile(file, JSON.stringify(current), 0o600).catch((cause: unknown) => {
    throw new LbdError('installer.host', `cannot write ${file}: ${errorText(cause)}`);
  });
  return current;
}
