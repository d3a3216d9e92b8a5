// Gives a process a network of its own, with nothing but loopback: `node --import=./scripts/tests/own-network.mjs`. Tests of commands
// run lbd and lbctl, which must not find NICs, addresses or sockets of the machine. Without root, the process keeps its network.

import { env, execArgv, execPath, execve, getuid } from 'node:process';
import { isMainThread } from 'node:worker_threads';

const BEGIN = 'ip link set lo up; exec "$@"';

if (isMainThread && getuid() === 0 && env['LBD_OWN_NETWORK'] === undefined) {
  const command = [execPath, ...execArgv, ...process.argv.slice(1)];
  execve('/usr/bin/unshare', ['unshare', '--net', 'sh', '-c', BEGIN, 'sh', ...command], {
    ...env,
    LBD_OWN_NETWORK: '1',
  });
}
