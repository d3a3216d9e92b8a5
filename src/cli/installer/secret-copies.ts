/** Copies BGP passwords and the credentials of external IPAMs from Secrets to the host, where lbd needs them even without a cluster. */

import { existsSync, globSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { PASSWORD_COPY_PREFIX, SECRET_COPIES_DIRECTORY } from '../../config/defaults.ts';
import { parseFineDuration } from '../../config/duration.ts';
import type { ConfigListing } from '../../config/types.ts';
import type { StatusDocument } from '../../daemon/types.ts';
import type { CliIo } from '../cli-io.ts';
import { MAX_BASELINE_AGE_MS } from './baseline-file.ts';
import type { PodApi } from './pod-api.ts';
import { readEntry } from './secret-entry.ts';
import { secretEntriesOf } from './settings.ts';

/** Marks the copies among the files for host.sh. */
const STAGED_PREFIX = 'secret.';
/** lbd restarts a session's hold timer when it resumes the session, shortly after its own start. */
const RESUME_MARGIN_MS = 3_000;

/** Returns the files to stage for host.sh. Throws if a Secret or an entry is missing. */
export async function fetchSecretCopies(
  api: PodApi,
  env: CliIo['env'],
): Promise<Readonly<Record<string, Uint8Array>>> {
  const files: Record<string, Uint8Array> = {};
  for (const [file, { key, ...secret }] of secretEntriesOf(env))
    files[STAGED_PREFIX + file] = await readEntry(api, { kind: 'Secret', ...secret }, key);
  return files;
}

/** Whether a Secret has changed since it was copied to the host below `root`. */
export async function hasOutdatedCopy(api: PodApi, env: CliIo['env'], root: string): Promise<boolean> {
  return Object.entries(await fetchSecretCopies(api, env)).some(([staged, content]) => {
    const file = join(root, SECRET_COPIES_DIRECTORY, staged.slice(STAGED_PREFIX.length));
    return existsSync(file) && !readFileSync(file).equals(content);
  });
}

/** Whether an installer has recently written a BGP password below `root`. It may have been an earlier pod. */
export function hasNewPassword(root: string): boolean {
  const files = globSync(join(root, SECRET_COPIES_DIRECTORY, `${PASSWORD_COPY_PREFIX}*`));
  return files.some((file) => Math.abs(Date.now() - statSync(file).mtimeMs) < MAX_BASELINE_AGE_MS);
}

/**
 * Returns why a rollout must wait after a password has changed. A session survives the restart of lbd, and with a wrong password it stays
 * established until its hold time expires. By then, the rollout would have gone on to end the sessions of all hosts.
 */
export function unprovenPasswords(
  { host, bgp }: StatusDocument,
  { values }: Pick<ConfigListing, 'values'>,
): readonly string[] {
  const holdTimesMs = values.flatMap(({ path, value }) =>
    path.at(-1) === 'hold_time' ? (parseFineDuration(String(value)) ?? 0) : [],
  );
  if (host.uptimeMs > Math.max(0, ...holdTimesMs) + RESUME_MARGIN_MS) return [];
  return (bgp?.peers ?? [])
    .filter(({ state, sessions }) => state === 'established' && sessions === 0)
    .map(
      ({ name }) => `a password has changed, so the BGP session with ${name} must stay up for its hold time`,
    );
}
