/** Implements `lbctl keys rotate`. */

import { newKey } from '../../election/io/crypto/key-ring.ts';
import { LbdError } from '../../lib/errors.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { NeedsHost } from '../source.ts';
import { type Connect, findHosts } from './find-hosts.ts';
import { Host } from './host.ts';
import { localLogin, sshLogins } from './logins.ts';
import { Obstacles, onAll, reasonOf } from './obstacles.ts';
import { RootShell } from './root-shell.ts';
import { rotate } from './steps.ts';
import { sudoPasswords } from './sudo-password.ts';

export type RotateOptions = {
  /** The control socket of all hosts. */
  readonly socket: string;
  readonly isWorkstation: boolean;
};

/** `destinations` are arguments for ssh. Returns the exit status. */
export async function rotateKey(
  destinations: readonly string[],
  { socket, isWorkstation }: RotateOptions,
  io: CliIo,
): Promise<number> {
  if (isWorkstation && destinations.length === 0) throw new NeedsHost('"keys rotate" without a destination');
  const say = (line: string): void => io.out(`${printable(line)}\n`);
  using shells = new DisposableStack();
  let hasChanged = false;
  try {
    const known = isWorkstation ? destinations : [undefined, ...destinations];
    const hosts = await findHosts(known, connector(socket, shells, io));
    const [others = []] = await onAll(hosts.slice(0, 1), (host) => host.nodesWithoutLbd());
    const key = newKey();
    await rotate(hosts, key, (text) => {
      hasChanged = true;
      say(text);
    });
    say(`key ${key.id} is now the only key on ${listNames(hosts.map(({ self }) => self.name))}`);
    if (others.length > 0)
      say(
        `no lbd runs on ${listNames(others)}: if it is installed there, copy the key file before it starts`,
      );
    return EXIT_OK;
  } catch (thrown) {
    if (!(thrown instanceof Obstacles)) throw thrown;
    const outcome = hasChanged
      ? 'the rotation is not finished, but gossip keeps working: run "lbctl keys rotate" again, on any host'
      : 'no key was changed';
    for (const line of [...thrown.lines, outcome]) io.err(`${printable(line)}\n`);
    return EXIT_FAILURE;
  }
}

function connector(socket: string, shells: DisposableStack, io: CliIo): Connect<Host> {
  const passwordFor = sudoPasswords(io);
  return async (destination) => {
    const logins =
      destination === undefined
        ? [localLogin(io.env)]
        : sshLogins(destination, io.env, process.geteuid?.() === 0);
    const reasons = new Set<string>();
    for (const login of logins) {
      const shell = await RootShell.open(login, passwordFor(destination ?? 'this host')).catch(
        (thrown: unknown) => void reasons.add(reasonOf(thrown)),
      );
      if (shell !== undefined) return Host.identify(shells.use(shell), socket);
    }
    const hint = logins.length > 1 ? ' (to use your ssh agent, run lbctl without sudo)' : '';
    throw new LbdError('rotation.login', `${[...reasons].join('; ')}${hint}`);
  };
}
