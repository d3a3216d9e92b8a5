import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { accessSync, constants, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** The cgroups of nodes. They are the only part of a real cluster that does not disappear with the lab's namespaces. */

const MOUNTS = '/sys/fs/cgroup';
/** Without these, kubelet does not start. */
const CONTROLLERS = ['cpu', 'cpuset', 'memory', 'pids'];

/** Waits for the end of its input, and then removes the cgroups that the input named. A cgroup is busy while its processes exit. */
const JANITOR = `for cgroup in $(cat); do
  for _ in $(seq 600); do find "$cgroup" -depth -type d -delete 2>/dev/null && break; sleep 0.1; done
  [ ! -e "$cgroup" ] || status=1
done
exit $status`;

/** One directory for each hierarchy, in which to make the cgroup of a node. */
function parents(): readonly string[] {
  const lines = readFileSync('/proc/self/cgroup', 'utf8').trim().split('\n');
  // With cgroup v2 alone, a cgroup that has processes cannot give controllers to its children. The root can.
  if (lines.length === 1) return [MOUNTS];
  return lines.map((line) => {
    const [, controllers = '', path = ''] = line.split(':');
    return join(MOUNTS, controllers.replace('name=', '') || 'unified', path);
  });
}

/** Why this machine cannot give cgroups to nodes, or false. */
export function cgroupObstacle(): string | false {
  try {
    for (const parent of parents()) accessSync(parent, constants.W_OK);
  } catch (error) {
    return `needs to make cgroups: ${error}`;
  }
  const offered = parents().length === 1 ? join(MOUNTS, 'cgroup.subtree_control') : '/proc/self/cgroup';
  const names = readFileSync(offered, 'utf8').split(/\W/);
  const missing = CONTROLLERS.filter((name) => !names.includes(name));
  return missing.length > 0 && `needs the cgroup controllers ${missing.join(', ')} in ${offered}`;
}

/** Makes cgroups, and has a separate process remove them, so that even a killed test leaves none behind. */
export class Cgroups {
  readonly #janitor: ChildProcess = spawn('sh', ['-c', JANITOR], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });

  /** Makes a cgroup in each hierarchy, and returns their directories. */
  make(name: string): readonly string[] {
    return parents().map((parent) => {
      const cgroup = join(parent, name);
      mkdirSync(cgroup);
      this.#janitor.stdin?.write(`${cgroup}\n`);
      // With cgroup v1, a new cpuset has no CPUs and no memory.
      if (parent.startsWith(join(MOUNTS, 'cpuset')))
        for (const file of ['cpuset.cpus', 'cpuset.mems'])
          writeFileSync(join(cgroup, file), readFileSync(join(parent, file)));
      return cgroup;
    });
  }

  /** Call it after the nodes are gone. Throws if a cgroup stays. */
  async remove(): Promise<void> {
    const exit = once(this.#janitor, 'exit');
    this.#janitor.stdin?.end();
    const [status] = await exit;
    if (status !== 0) throw new Error(`cannot remove the cgroups lbd-* below ${MOUNTS}`);
  }
}
