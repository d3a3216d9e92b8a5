import { type Command, CommanderError, Help, Option } from 'commander';
import { DEFAULT_CONFIG_FILE } from '../config/defaults.ts';
import { closestMatch } from '../lib/text/suggest.ts';
import { VERSION } from '../lib/version.ts';
import { CliCommand, singleValueOption } from './cli-command.ts';
import { type CliIo, EXIT_OK, EXIT_USAGE, reportFailure, UsageError } from './cli-io.ts';
import { printable } from './render/text.ts';
import { NeedsHost, namesCluster, type Source, withClusterOptions } from './source.ts';
import type { ClusterOptions } from './workstation/user-cluster.ts';

/** The heading of the last group in `--help`, which contains the `help` command. */
export const OTHER_COMMANDS = 'Other:';

/** Creates a root command that writes to `io` and never calls `process.exit()`. */
export function createProgram(name: string, description: string, io: CliIo): CliCommand {
  return new CliCommand(name)
    .description(description)
    .version(VERSION, '-V, --version', 'print the version')
    .helpOption('-h, --help', 'show help')
    .commandsGroup(OTHER_COMMANDS)
    .helpCommand('help [command]', 'show the options and examples of a command')
    .configureHelp({
      subcommandTerm: (command) => command.name(),
      subcommandDescription: formatListEntry,
      optionDescription,
    })
    .exitOverride()
    .configureOutput({ writeOut: io.out, writeErr: io.err, getOutHasColors: () => io.colour });
}

function formatListEntry(command: Command): string {
  const [example] = command instanceof CliCommand ? command.examples : [];
  return example === undefined ? command.description() : `${command.summary()}\n$ ${example}`;
}

function optionDescription(option: Option): string {
  return new Help().optionDescription(option).replace(' (default: false)', '');
}

/** Runs a program with the given arguments and returns the exit status: 0 for success, 1 for failure, 2 for a usage error. */
export async function runProgram(
  program: Command,
  args: readonly string[],
  io: CliIo,
  explain = (thrown: unknown): unknown => thrown,
): Promise<number> {
  addHelpHints(program, program.name());
  // Rewrite `help bgp routes` to `bgp routes --help`, because commander's help command takes only one word.
  const [first, ...rest] = args;
  try {
    const rewrittenArgs =
      first === 'help' && rest.length > 0 ? [...rest, '--help'] : withKubectlOptionsLast(program, args);
    rejectUnknownCommand(program, rewrittenArgs);
    await program.parseAsync(rewrittenArgs, { from: 'user' });
    return EXIT_OK;
  } catch (thrown) {
    if (thrown instanceof ExitStatus) return thrown.status;
    if (thrown instanceof CommanderError) return thrown.exitCode === 0 ? EXIT_OK : EXIT_USAGE;
    if (!(thrown instanceof UsageError)) return reportFailure(program.name(), explain(thrown), io);
    io.err(`error: ${printable(thrown.message)}\n`);
    return EXIT_USAGE;
  }
}

/** Moves a leading `-n shop`, `-o json` or `--context prod` to the end. kubectl accepts them before the subcommand, but commander does not. */
function withKubectlOptionsLast(program: Command, args: readonly string[]): readonly string[] {
  const index = args.findIndex((word) =>
    /^(?:-[no]|--(?:namespace|output|kubeconfig|context)(?:=|$))/.test(word),
  );
  if (index < 0 || program.parseOptions(args.slice(0, index)).operands.length > 0) return args;
  const length = /^(?:-[no]|--[a-z]+)$/.test(args[index] ?? '') ? 2 : 1;
  return [
    ...withKubectlOptionsLast(program, args.toSpliced(index, length)),
    ...args.slice(index, index + length),
  ];
}

/** Reports an unknown command by name. commander would print help for `lbctl typo --help`, and "too many arguments" for `lbctl bgp typo`. */
function rejectUnknownCommand(program: Command, args: readonly string[]): void {
  let command = program;
  for (const word of program.parseOptions([...args]).operands) {
    const names = command.commands.flatMap((child) => [child.name(), ...child.aliases()]);
    const next = command.commands.find((child) => child.name() === word || child.aliases().includes(word));
    if (names.length === 0 || (command === program && word === 'help')) return;
    if (next === undefined) {
      const suggestion = closestMatch(word, names);
      const hint = suggestion === undefined ? '' : `\n(Did you mean ${suggestion}?)`;
      command.error(`error: unknown command '${word}'${hint}`, { exitCode: EXIT_USAGE });
    } else command = next;
  }
}

/** Makes each command's usage errors point to its own `--help`, which lists its arguments and options. */
function addHelpHints(command: Command, commandLine: string): void {
  command.showHelpAfterError(`(see ${commandLine} --help)`);
  for (const child of command.commands) addHelpHints(child, `${commandLine} ${child.name()}`);
}

/** Exits a command with `status` by throwing, because commander ignores the return value of an action. */
export function exitWith(status: number): void {
  if (status !== EXIT_OK) throw new ExitStatus(status);
}

class ExitStatus extends Error {
  readonly status: number;

  constructor(status: number) {
    super(`exit status ${status}`);
    this.status = status;
  }
}

/** The `--file` option, which validates a ConfigMap before `kubectl apply`. */
export function fileOption(io: CliIo): Option {
  return singleValueOption(
    '-f, --file <file>',
    'check this ConfigMap manifest, or just its lbd.toml, before you apply it; - for standard input',
    io,
  );
}

type CheckOptions = ClusterOptions & {
  readonly offline: boolean;
  readonly services: boolean;
  readonly file?: string;
};

/** With `source`, the command also works on a workstation. */
export function addCheckCommand(program: CliCommand, io: CliIo, source?: Source): void {
  const commandLine = `${program.name()} check`;
  const command = program
    .command('check')
    .about(
      'check the configuration, the host and API access',
      'Shows the effect of the configuration on this host, and changes nothing. Exits with 1 if it finds an error.',
    )
    .example(commandLine, `${commandLine} --services new.toml`, `${commandLine} --file configmap.yaml`)
    .argument('[file]', 'the configuration file', DEFAULT_CONFIG_FILE)
    .option('--offline', 'do not contact the API server', false)
    .option('--services', 'show which Services would keep, get or lose a VIP', false)
    .addOption(fileOption(io))
    // Hidden, because only the Helm chart's installer needs it: a configuration that the last release accepted must not stop an upgrade.
    .addOption(new Option('--as-start').hideHelp());
  if (source !== undefined) withClusterOptions(command);
  command.action(async (file: string, options: CheckOptions) => {
    const isHostFile = command.args.length > 0;
    if (source?.isCluster(options) === true && (namesCluster(options) || !isHostFile)) {
      if (options.file === undefined && !isHostFile) throw new NeedsHost('"check" without --file');
      const { checkInCluster } = await import('./workstation/check.ts');
      return exitWith(await checkInCluster(isHostFile ? file : undefined, options, io));
    }
    const { check } = await import('./check/check.ts');
    exitWith(await check(file, options, io));
  });
}
