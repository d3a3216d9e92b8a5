/** Decides whether a command asks the lbd on this host, or reads the cluster with the user's kubeconfig, as on a workstation. */

import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { Option } from 'commander';
import { DEFAULT_CONFIG_FILE, DEFAULT_SOCKET } from '../config/defaults.ts';
import { LbdError } from '../lib/errors.ts';
import type { CliCommand } from './cli-command.ts';
import { type CliIo, UsageError } from './cli-io.ts';
import { type NodeArgument, nodeArgumentOf, withoutNode } from './node-argument.ts';
import { sshLine } from './ssh-line.ts';
import type { ClusterOptions } from './workstation/user-cluster.ts';

/** Each is also there while lbd is down, and visible to all users. */
const TRACES_OF_LBD = [DEFAULT_CONFIG_FILE, dirname(DEFAULT_SOCKET), '/usr/lib/systemd/system/lbd.service'];

const CLUSTER_OPTIONS = ['kubeconfig', 'context', 'lease-namespace'];

export type Invocation = {
  /** The command was called as `kubectl lbd`. */
  readonly isPlugin: boolean;
  readonly defaultSocket: string;
  readonly isLbdInstalled: () => boolean;
};

export const AS_LBCTL: Invocation = {
  isPlugin: false,
  defaultSocket: DEFAULT_SOCKET,
  isLbdInstalled: () => TRACES_OF_LBD.some((path) => existsSync(path)),
};

/** Adds the options of a command that also works on a workstation. */
export function withClusterOptions(command: CliCommand): CliCommand {
  return command
    .option(
      '--kubeconfig <file>',
      'read the cluster with this kubeconfig; default: $KUBECONFIG, or ~/.kube/config',
    )
    .option('--context <name>', 'read the cluster of this context; default: the current one')
    .option('--lease-namespace <name>', 'the namespace of the ConfigMap lbd-status; default: kube-system');
}

export function namesCluster({ kubeconfig, context, leaseNamespace }: ClusterOptions): boolean {
  return (kubeconfig ?? context ?? leaseNamespace) !== undefined;
}

export class Source {
  readonly #program: CliCommand;
  readonly #io: CliIo;
  readonly #invocation: Invocation;

  constructor(program: CliCommand, io: CliIo, invocation: Invocation) {
    this.#program = program;
    this.#io = io;
    this.#invocation = invocation;
  }

  /** Whether the user names no socket, and either runs `kubectl lbd` or has no lbd on this machine. */
  get isWorkstation(): boolean {
    return !this.#namesSocket && (this.#invocation.isPlugin || !this.#invocation.isLbdInstalled());
  }

  get socketPath(): string {
    return this.#program.opts<{ socket: string }>().socket;
  }

  /** The socket of a command that needs a host. `kubectl lbd` has none, because the local lbd may not be in the context's cluster. */
  hostSocket(): string {
    if (this.#invocation.isPlugin && !this.#namesSocket) throw new NeedsHost();
    return this.socketPath;
  }

  /** Never depends on whether the local lbd responds: the cluster's view would hide that it is down. */
  isCluster(options: ClusterOptions): boolean {
    if (!namesCluster(options)) return this.isWorkstation;
    if (this.#hasSocketOption)
      throw new UsageError('--socket selects a host, and cannot be used with options that select a cluster');
    return true;
  }

  /**
   * Marks a command that needs a host. On a workstation, it takes a node's name as its last argument. That name, or an option that
   * selects a cluster, gives the `ssh` line instead of a usage error.
   */
  onlyOnHost(command: CliCommand): CliCommand {
    for (const name of CLUSTER_OPTIONS) command.addOption(new Option(`--${name} <value>`).hideHelp());
    return command.allowExcessArguments().hook('preAction', async () => {
      const options = command.optsWithGlobals<ClusterOptions>();
      const isRemote = namesCluster(options) || this.isWorkstation;
      const target = await nodeArgumentOf(command, isRemote, this.#io);
      if (target !== undefined || namesCluster(options)) throw new NeedsHost(undefined, target);
    });
  }

  get #hasSocketOption(): boolean {
    return this.#program.getOptionValueSource('socket') === 'cli';
  }

  get #namesSocket(): boolean {
    return this.#hasSocketOption || Boolean(this.#io.env['LBD_SOCKET']);
  }
}

/** The command needs a host. `withSshLine()` completes the message. */
export class NeedsHost extends LbdError {
  readonly target: NodeArgument | undefined;

  constructor(what = 'this command', target?: NodeArgument) {
    super('cli.needs-host', `${what} needs a host that runs lbd`);
    this.target = target;
  }
}

const CLUSTER_OPTION = new RegExp(`^--(?:${CLUSTER_OPTIONS.join('|')})(?:=|$)`);

/** Adds the `ssh` line to the error of a command that needs a host. Returns other errors unchanged. */
export function withSshLine(thrown: unknown, args: readonly string[], source: Source): unknown {
  const lacksSocket =
    thrown instanceof LbdError && thrown.code === 'control.no-socket' && source.isWorkstation;
  const error = lacksSocket ? new NeedsHost() : thrown;
  if (!(error instanceof NeedsHost)) return thrown;
  const isValue = (before = '') => CLUSTER_OPTION.test(before) && !before.includes('=');
  const kept = args.filter((word, index) => !CLUSTER_OPTION.test(word) && !isValue(args[index - 1]));
  const { target } = error;
  const advice =
    target === undefined
      ? `choose one from "kubectl lbd members", and run: ${sshLine('HOST', kept)}`
      : `run: ${sshLine(target.node, withoutNode(kept, target))}`;
  return new LbdError(error.code, `${error.message}; ${advice}`);
}
