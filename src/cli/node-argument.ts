/** Finds the node in a command line such as `kubectl lbd drain node1`. */

import { LbdError } from '../lib/errors.ts';
import { isPlainName } from '../lib/text/plain-name.ts';
import { quote } from '../lib/text/quote.ts';
import type { CliCommand } from './cli-command.ts';
import { type CliIo, EXIT_USAGE, UsageError } from './cli-io.ts';

/** `word` is the argument as it was typed, such as `node/node1`. */
export type NodeArgument = { readonly node: string; readonly word: string; readonly command: CliCommand };

/** The prefix that `kubectl get nodes -o name` prints. */
const KIND = /^nodes?\//;

/**
 * Returns the node that follows the command's own arguments, if any. Without `isRemote`, such an argument is a usage error, because
 * `lbctl drain node2` must not drain the host where it runs.
 */
export async function nodeArgumentOf(
  command: CliCommand,
  isRemote: boolean,
  io: CliIo,
): Promise<NodeArgument | undefined> {
  const { args, registeredArguments: own } = command;
  if (own.at(-1)?.variadic) return undefined;
  const max = own.length + Number(isRemote);
  if (args.length > max) {
    const message = `error: too many arguments for '${command.name()}'. Expected at most ${max} but got ${args.length}.`;
    command.error(message, { exitCode: EXIT_USAGE });
  }
  if (!isRemote) return undefined;
  const word = args[own.length] ?? takenAsDuration(command) ?? (await takenAsSubject(command, io));
  if (word === undefined) return undefined;
  const node = word.replace(KIND, '');
  if (!isPlainName(node)) throw new UsageError(`expected the name of a node, got ${quote(word)}`);
  return { node, word, command };
}

/** Removes the node from the command line, but not an option's value that has the same text. */
export function withoutNode(args: readonly string[], { word, command }: NodeArgument): readonly string[] {
  const takesValue = (flag = '') =>
    command.options.some(({ required, short, long }) => required && (flag === short || flag === long));
  const at = args.findLastIndex((each, index) => each === word && !takesValue(args[index - 1]));
  return args.filter((_, index) => index !== at);
}

/** In `drain --wait node1`, commander takes the node as the option's value. A duration begins with a digit. */
function takenAsDuration(command: CliCommand): string | undefined {
  const { wait } = command.opts<{ wait?: string | true }>();
  return typeof wait === 'string' && /^[a-z]/i.test(wait) && command.parent?.args.includes(wait)
    ? wait
    : undefined;
}

/** In `doctor node1`, only the cluster can tell a node from a Service. If its status is unreadable, the word stays a Service. */
async function takenAsSubject(command: CliCommand, io: CliIo): Promise<string | undefined> {
  const [word] = command.args;
  const hasNamespace = command.getOptionValue('namespace') !== undefined;
  if (word === undefined || command.registeredArguments[0]?.required || hasNamespace) return undefined;
  const name = word.replace(KIND, '');
  if (!isPlainName(name)) return undefined;
  const { UserCluster } = await import('./workstation/user-cluster.ts');
  try {
    const { status } = await UserCluster.use(command.optsWithGlobals(), io, (cluster) => cluster.published());
    return status.hosts.some((host) => host.name === name || host.node === name) ? word : undefined;
  } catch (error) {
    if (error instanceof LbdError) return undefined;
    throw error;
  }
}
