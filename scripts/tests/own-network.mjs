// Gives a process a network of its own, with nothing but loopback: `node --import=./scripts/tests/own-network.mjs`. Tests of commands
// run lbd and lbctl, which must not find NICs, addresses or sockets of the machine. A process that may not make namespaces keeps its
// network.

import { spawnSync } from 'node:child_process';
import { env, execArgv, execPath, execve, getuid } from 'node:process';
import { isMainThread } from 'node:worker_threads';

/** Sets `lo` up with SIOCSIFFLAGS. Every Debian has Perl, while `make test-unit` does not install `ip`. */
const BEGIN = `perl -e 'socket S, 2, 2, 0; ioctl S, 0x8914, $r = pack "a16 s x22", "lo", 1 or die $!' && exec "$@"`;

/** Even root may lack the capability, for example in a container. */
const mayUnshare = () => getuid() === 0 && spawnSync('/usr/bin/unshare', ['--net', 'true']).status === 0;

if (isMainThread && env['LBD_OWN_NETWORK'] === undefined && mayUnshare()) {
  const command = [execPath, ...execArgv, ...process.argv.slice(1)];
  execve('/usr/bin/unshare', ['unshare', '--net', 'sh', '-c', BEGIN, 'sh', ...command], {
    ...env,
    LBD_OWN_NETWORK: '1',
  });
}
