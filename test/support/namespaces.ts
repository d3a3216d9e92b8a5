import { spawnSync } from 'node:child_process';

/** Why this process cannot make namespaces, or false. Even root may lack the capability, for example in a container. */
export const NO_NAMESPACES: string | false =
  spawnSync('unshare', ['--net', '--mount', 'true']).status !== 0 &&
  'needs root with CAP_SYS_ADMIN, to make namespaces';
