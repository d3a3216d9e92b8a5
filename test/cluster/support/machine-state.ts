import { globSync, readFileSync, statSync } from 'node:fs';

const SETTINGS = [
  '/proc/sys/{fs,kernel,user,vm}/**',
  '/proc/sys/net/{core,netfilter}/*',
  '/sys/module/nf_conntrack/parameters/*',
];
/** Writable, but a counter. */
const LAST_PID = '/proc/sys/kernel/ns_last_pid';

/** What a real cluster could change on this machine or leave behind: settings of the kernel, mounts and cgroups. */
export function machineState(): Readonly<Record<string, string>> {
  const settings = globSync(SETTINGS).filter((path) => path !== LAST_PID && isSetting(path));
  return {
    ...Object.fromEntries(settings.map((path) => [path, read(path)])),
    mounts: read('/proc/self/mounts'),
    cgroups: globSync('/sys/fs/cgroup/**/{lbd-*,kubepods}').join('\n'),
  };
}

function isSetting(path: string): boolean {
  const status = statSync(path);
  return status.isFile() && (status.mode & 0o644) === 0o644;
}

/** Some settings cannot be read on every kernel. */
function read(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    return String(error);
  }
}
