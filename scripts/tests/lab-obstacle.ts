import { spawnSync } from 'node:child_process';
import { join } from 'node:path';

/** Why this user cannot run labs here and what to do, or undefined. Even root may lack the capabilities, for example in a container. */
export function labObstacle(): { readonly reason: string; readonly remedy: string } | undefined {
  const script = join(import.meta.dirname, 'lab-obstacle.sh');
  const { status, stdout, error } = spawnSync('bash', [script], { encoding: 'utf8' });
  if (error !== undefined) throw error;
  if (status === 0) return undefined;
  const [reason = '', remedy = ''] = stdout.split('\n');
  return { reason, remedy };
}
