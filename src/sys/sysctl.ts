import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { errorText, LbdError } from '../lib/errors.ts';

/** One value under /proc/sys/net/<family>/conf/<interface>/. `interface` may be `all` or `default`. */
export type InterfaceSysctl = {
  readonly family: 'ipv4' | 'ipv6';
  readonly interface: string;
  /** The sysctl's file name, such as `arp_ignore`. */
  readonly key: string;
};

const PROC_SYS = '/proc/sys';

/** Returns the sysctl's path in /proc/sys. A dotted sysctl name would be ambiguous for an interface such as `eth0.100`. */
export function sysctlPath(sysctl: InterfaceSysctl, root: string = PROC_SYS): string {
  for (const part of [sysctl.interface, sysctl.key]) {
    if (part === '' || part === '.' || part === '..' || part.includes('/') || part.includes('\0')) {
      throw new LbdError(
        'sysctl.bad-name',
        `sysctl of interface "${sysctl.interface}", key "${sysctl.key}": "${part}" cannot be part of a path`,
      );
    }
  }
  return join(root, 'net', sysctl.family, 'conf', sysctl.interface, sysctl.key);
}

/** Reads an interface's sysctl as trimmed text. Throws LbdError `sysctl.absent` (no such interface or key) or `sysctl.unreadable`. */
export function readSysctl(sysctl: InterfaceSysctl, root?: string): string {
  const path = sysctlPath(sysctl, root);
  try {
    return readFileSync(path, 'utf8').trim();
  } catch (cause) {
    throw sysctlError('read', path, cause);
  }
}

/** Reads an interface's sysctl as an integer. Throws LbdError `sysctl.absent`, `sysctl.unreadable` or `sysctl.not-a-number`. */
export function readSysctlNumber(sysctl: InterfaceSysctl, root?: string): number {
  const text = readSysctl(sysctl, root);
  if (/^-?\d+$/.test(text)) return Number(text);
  throw new LbdError('sysctl.not-a-number', `${sysctlPath(sysctl, root)}: expected a number, got "${text}"`);
}

/** Whether forwarding is on for a link, or for `all`. Never throws: if the sysctl cannot be read, it counts as on. */
export function isIpForwardingOn(family: 'v4' | 'v6', link: string): boolean {
  try {
    return readFileSync(`${PROC_SYS}/net/ip${family}/conf/${link}/forwarding`, 'utf8').trim() !== '0';
  } catch {
    return true;
  }
}

/** Whether IPv6 is disabled on the interface, or will be once the interface exists. Never throws. */
export function isIpv6Disabled(name: string, root: string = PROC_SYS): boolean {
  for (const each of [name, 'default']) {
    try {
      return readSysctl({ family: 'ipv6', interface: each, key: 'disable_ipv6' }, root) !== '0';
    } catch {
      // The interface does not exist, so try the default.
    }
  }
  // There are no IPv6 sysctls. If IPv4 ones exist, the kernel was booted with ipv6.disable=1; otherwise /proc/sys is just hidden.
  return existsSync(join(root, 'net', 'ipv4'));
}

/** Sets an interface's sysctl. Throws LbdError `sysctl.absent`, `sysctl.forbidden` (also if read-only) or `sysctl.unwritable`. */
export function writeSysctl(sysctl: InterfaceSysctl, value: string | number, root?: string): void {
  const path = sysctlPath(sysctl, root);
  try {
    // Open with `r+`, not `w`, so that a missing sysctl fails instead of being created. The value goes in one write(2).
    writeFileSync(path, `${value}\n`, { flag: 'r+' });
  } catch (cause) {
    throw sysctlError(`write ${value} to`, path, cause);
  }
}

function sysctlError(action: string, path: string, cause: unknown): LbdError {
  const errno = cause instanceof Error && 'code' in cause ? String(cause.code) : 'unknown';
  const fields = { path, errno };
  const failed = `cannot ${action} ${path}`;
  switch (errno) {
    case 'ENOENT':
    case 'ENODEV':
      return new LbdError(
        'sysctl.absent',
        `${failed}: no such interface, or this kernel has no such sysctl`,
        { fields, cause },
      );
    case 'EACCES':
    case 'EPERM':
      return new LbdError(
        'sysctl.forbidden',
        `${failed}: permission denied; lbd needs to run as root with CAP_NET_ADMIN in this network namespace`,
        { fields, cause },
      );
    case 'EROFS':
      return new LbdError(
        'sysctl.forbidden',
        `${failed}: /proc/sys is mounted read-only; a container needs it writable, a systemd unit ProtectKernelTunables=no`,
        { fields, cause },
      );
    default:
      return new LbdError(
        action === 'read' ? 'sysctl.unreadable' : 'sysctl.unwritable',
        `${failed}: ${errorText(cause)}`,
        { fields, cause },
      );
  }
}
