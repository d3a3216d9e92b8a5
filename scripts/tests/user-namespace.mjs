// Restarts the process of an ordinary user as root of a new user namespace, where it can create labs:
// `node --import=./scripts/tests/user-namespace.mjs`. It gains no privilege on the machine. lab-obstacle.sh says whether this works.

import { argv, env, execArgv, execPath, execve, getuid } from 'node:process';
import { isMainThread } from 'node:worker_threads';

if (isMainThread && getuid() !== 0) {
  const command = [execPath, ...execArgv, ...argv.slice(1)];
  execve('/usr/bin/env', ['env', 'unshare', '--user', '--map-root-user', ...command], env);
}
