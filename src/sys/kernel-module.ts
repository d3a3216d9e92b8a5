import { globSync, statSync } from 'node:fs';
import { release } from 'node:os';
import { join } from 'node:path';
import { readOrEmpty } from './files/read-or-empty.ts';

/** Whether a kernel module is available. `present`: loaded or built in. `loadable`: the kernel loads it on demand. */
export type ModuleState = 'present' | 'loadable' | 'missing';

/** Looks a kernel module up in /sys/module and /lib/modules. `root` replaces `/` in these paths. */
export function moduleState(name: string, root = '/'): ModuleState {
  // /sys/module also lists built-in modules if they have parameters or a version.
  if (exists(join(root, 'sys/module', name))) return 'present';
  const directory = join(root, 'lib/modules', release());
  // Matches lines such as `kernel/drivers/net/dummy.ko.xz: kernel/…`.
  const file = new RegExp(`^\\S*/${name}\\.ko(\\.\\w+)?(:|$)`, 'm');
  if (file.test(readOrEmpty(join(directory, 'modules.builtin')))) return 'present';
  const isInstalled = file.test(readOrEmpty(join(directory, 'modules.dep')));
  return isInstalled && !isBlacklisted(name, root) ? 'loadable' : 'missing';
}

/** Whether modprobe.d(5) prevents the kernel from loading the module, as hardening guides recommend. */
function isBlacklisted(name: string, root: string): boolean {
  const line = new RegExp(
    `^\\s*(blacklist\\s+${name}|install\\s+${name}\\s+(/usr)?/bin/(false|true))\\s*$`,
    'm',
  );
  const files = globSync('{etc,run,usr/local/lib,usr/lib,lib}/modprobe.d/*.conf', { cwd: root });
  return files.some((file) => line.test(readOrEmpty(join(root, file))));
}

function exists(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false }) !== undefined;
}
