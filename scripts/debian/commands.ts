import type { Argument, Command, Option } from 'commander';
import { CliCommand } from '../../src/cli/cli-command.ts';
import type { CliIo } from '../../src/cli/cli-io.ts';
import type { NameKind } from '../../src/cli/commands/names.ts';
import { lbctlProgram } from '../../src/cli/lbctl.ts';
import { lbdProgram } from '../../src/cli/lbd.ts';

/** The commands of lbd and lbctl for the manual and the completions, from the same definitions as `--help`. */

export type CommandPage = {
  /** The words after the program's name; none for the program itself. */
  readonly path: readonly string[];
  /** The heading of its group in the `--help` of its parent, without the colon. */
  readonly group: string;
  readonly summary: string;
  readonly description: string;
  readonly examples: readonly string[];
  readonly arguments: readonly Argument[];
  /** The command's own options, with --help last. */
  readonly options: readonly Option[];
  readonly children: readonly string[];
};

export type Program = { readonly name: string; readonly pages: readonly CommandPage[] };

/** Discards output and has no environment, so that defaults are those of a new host. */
const NOWHERE: CliIo = { out: () => {}, err: () => {}, env: {}, colour: false };

export function programs(): { readonly lbd: Program; readonly lbctl: Program } {
  return { lbd: describe(lbdProgram(NOWHERE)), lbctl: describe(lbctlProgram(NOWHERE)) };
}

function describe(command: Command): Program {
  return { name: command.name(), pages: pagesOf(command, []) };
}

/** A command, followed by its subcommands in the order of `--help`. */
function pagesOf(command: Command, path: readonly string[]): readonly CommandPage[] {
  const help = command.createHelp();
  // Leave out the subcommand "help" that commander adds to each command: --help is enough.
  const children = help.visibleCommands(command).filter((child) => child.name() !== 'help');
  const page: CommandPage = {
    path,
    group: command.helpGroup().replace(/:$/, ''),
    summary: command.summary(),
    description: command.description(),
    examples: command instanceof CliCommand ? command.examples : [],
    arguments: help.visibleArguments(command),
    options: help.visibleOptions(command),
    children: children.map((child) => child.name()),
  };
  return [page, ...children.flatMap((child) => pagesOf(child, [...path, child.name()]))];
}

/** Whether the command does something by itself. Others, such as `lbctl keys`, only have subcommands and --help. */
export function isRunnable({ path, children, options }: CommandPage): boolean {
  return path.length > 0 && (children.length === 0 || options.length > 1);
}

/** As in `[options] <project> <file...>`. */
export function usageWords(page: CommandPage): readonly string[] {
  return [...(page.options.length > 1 ? ['[options]'] : []), ...page.arguments.map(argumentWord)];
}

export function argumentWord(argument: Argument): string {
  const name = `${argument.name()}${argument.variadic ? '...' : ''}`;
  return argument.required ? `<${name}>` : `[${name}]`;
}

/** The description as a sentence, with the possible values and the default if they are informative. */
export function meaningOf({ description, argChoices = [], defaultValue }: Argument | Option): string {
  const begun = description.charAt(0).toUpperCase() + description.slice(1);
  const choices = argChoices.length === 0 ? '' : ` (values: ${argChoices.join(', ')})`;
  const hasDefault = defaultValue !== undefined && defaultValue !== false;
  return `${begun}${choices}${hasDefault ? ` (default: ${String(defaultValue)})` : ''}.`;
}

/** Which names of the running lbd an argument or option can be, by the words and the option before it. `lbctl names` lists them. */
const NAMES: Readonly<Record<string, readonly NameKind[]>> = {
  'lbctl doctor': ['services', 'addresses'],
  'lbctl events': ['services', 'addresses', 'hosts'],
  'lbctl explain': ['services', 'addresses'],
  'lbctl forget': ['hosts'],
  'lbctl pools': ['pools'],
  'lbctl reassign': ['services'],
  'lbctl reassign --pool': ['pools'],
};

/** The command that lists these names; undefined when lbd knows none. */
export function listingNames(program: string, path: readonly string[], option?: Option): string | undefined {
  if (option?.long === '--namespace') return 'lbctl names namespaces';
  const kinds = NAMES[[program, ...path, ...(option?.long ? [option.long] : [])].join(' ')];
  return kinds && `lbctl names ${kinds.join(' ')}`;
}

/** `text` for "--output <text>"; undefined for a switch. */
export function valueName(option: Option): string | undefined {
  return /[<[]([^>\]]+)[>\]]/.exec(option.flags)?.[1];
}

/** Whether an option's value with this name is a file. */
export function isFile(name: string): boolean {
  return /^(file|path|socket|ca)$/.test(name.replace(/\.\.\.$/, ''));
}
