/** The ways to start a shell on this host and on others. */

import type { CliIo } from '../cli-io.ts';
import type { Launch } from './root-shell.ts';

const SSH_OPTIONS = [
  'ConnectTimeout=10',
  'ServerAliveInterval=10',
  // These override settings for interactive logins.
  'RequestTTY=no',
  'RemoteCommand=none',
  'ClearAllForwardings=yes',
].flatMap((option) => ['-o', option]);

/** In a session of its own, sudo leaves the terminal alone. */
export function localLogin(env: CliIo['env']): Launch {
  return { program: 'sh', args: [], options: { env, detached: true } };
}

/** The logins to try in order. Under sudo, the ssh keys and aliases are usually those of the user who ran it, and otherwise root's. */
export function sshLogins(destination: string, env: CliIo['env'], isRoot: boolean): readonly Launch[] {
  const own = { program: 'ssh', args: [...SSH_OPTIONS, '--', destination, 'sh'], options: { env } };
  const [uid, gid] = [Number(env['SUDO_UID']), Number(env['SUDO_GID'])];
  return isRoot && uid > 0 && gid >= 0 ? [{ ...own, options: { env, uid, gid } }, own] : [own];
}
