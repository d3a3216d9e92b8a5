import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { skipWithout } from '../../artifacts/support/built.ts';

/** Requirements of the emulated machines on the test host. */

const TOOLS = [
  ['qemu-system-x86', 'qemu-system-x86_64'],
  ['qemu-utils', 'qemu-img'],
  ['mmdebstrap', 'mmdebstrap'],
  ['e2fsprogs', 'mke2fs'],
  ['busybox-static', 'busybox'],
  ['kmod', 'modprobe'],
  ['cpio', 'cpio'],
  ['zstd', 'zstd'],
  ['xz-utils', 'xz'],
  ['gnupg', 'gpg'],
] as const;

/** The reason why no machine can be booted here, or false. */
export const SKIP: string | false = obstacle();

/** The same for an arm64 machine with an lbd that this machine builds. */
export const SKIP_ARM64: string | false =
  SKIP || skipWithout('qemu-system-aarch64', 'qemu-aarch64-static', 'aarch64-linux-gnu-gcc');

function obstacle(): string | false {
  if (process.getuid?.() !== 0) return 'needs root: it makes namespaces, tap devices and a root file system';
  if (process.arch !== 'x64') return `boots amd64 machines in software, and this one is ${process.arch}`;
  if (!existsSync('/dev/net/tun')) return 'needs /dev/net/tun, for the cables of the machines';
  const cable = spawnSync('unshare', ['--net', '--mount', 'ip', 'tuntap', 'add', 'probe', 'mode', 'tap']);
  if (cable.status !== 0)
    return `needs to make namespaces and tap devices: ${String(cable.error ?? cable.stderr).trim()}`;
  const missing = TOOLS.filter(([, command]) => !isCommand(command)).map(([name]) => name);
  if (missing.length === 0) return false;
  return `needs Debian packages: apt-get install --no-install-recommends ${missing.join(' ')} (make test-all does it as root)`;
}

function isCommand(command: string): boolean {
  const path = `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin`;
  return spawnSync('sh', ['-c', `command -v ${command}`], { env: { PATH: path } }).status === 0;
}
