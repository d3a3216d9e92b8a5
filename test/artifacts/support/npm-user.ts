/** An ordinary user with an empty home directory, who has only Node.js and npm, and installs lbd with them. */

import { execFile } from 'node:child_process';
import { chmodSync, cpSync, existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { git } from '../../../scripts/git.ts';

const ROOT = join(import.meta.dirname, '../../..');
const NODE = `node-linux-${process.arch}@${process.versions.node}`;
/** The npm that comes with Node.js 26, and the newest one, which has other rules for git URLs. */
export const NPMS = { 11: 'npm@11.21.3', 12: 'npm@12.2.3' };
const NOBODY = 65_534;
const SYSTEM_PATH = '/usr/sbin:/usr/bin:/sbin:/bin';

const run = promisify(execFile);

export class NpmUser {
  readonly home: string;
  /** The user's clone of the source tree as it is on disk, without anything that git ignores. */
  readonly clone: string;
  /** The directory with `node` and `npm`. */
  readonly tools: string;

  private constructor(directory: string) {
    this.home = join(directory, 'home with space');
    this.clone = join(directory, 'clone');
    this.tools = join(directory, 'tools/node_modules/.bin');
  }

  /** `directory` is empty. Needs root and an npm registry. */
  static async create(directory: string, npm = NPMS[11]): Promise<NpmUser> {
    const user = new NpmUser(directory);
    chmodSync(directory, 0o755);
    mkdirSync(user.home);
    const files = git(['ls-files', '-z', '--cached', '--others', '--exclude-standard']) ?? '';
    for (const file of files.split('\0'))
      if (file !== '' && existsSync(join(ROOT, file))) cpSync(join(ROOT, file), join(user.clone, file));
    await run('npm', ['install', '--prefix', join(directory, 'tools'), NODE, npm], { cwd: directory });
    await run('chown', ['-R', `${NOBODY}:${NOBODY}`, user.home, user.clone]);
    await user.type(
      'git init -q && git add -A && git -c user.name=user -c user.email=user@example.org commit -qm lbd',
      { cwd: user.clone },
    );
    return user;
  }

  /** Runs a shell script as the user, and resolves with its output. npm installs global packages into `prefix`. */
  async type(script: string, { cwd = this.home, prefix = this.home } = {}): Promise<string> {
    // The rest of the environment may say how to reach the registry.
    const env = {
      ...process.env,
      HOME: this.home,
      PATH: `${this.tools}:${SYSTEM_PATH}`,
      npm_config_prefix: prefix,
      npm_config_cache: join(this.home, '.npm'),
    };
    const options = { cwd, env, uid: NOBODY, gid: NOBODY, maxBuffer: 1 << 24 };
    return (await run('sh', ['-ec', script], options)).stdout;
  }

  /** The environment for the commands that npm has installed into `prefix`. */
  environment(prefix: string): Readonly<Record<string, string>> {
    return { HOME: this.home, PATH: `${prefix}/bin:${this.tools}:${SYSTEM_PATH}` };
  }

  /** The command line that runs `command` as the user. */
  runs(command: readonly string[]): readonly string[] {
    return ['setpriv', `--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups', ...command];
  }
}
