import { Command, CommanderError, InvalidArgumentError, Option } from 'commander';
import { printable } from '../lib/text/printable.ts';
import { type CliIo, EXIT_USAGE } from './cli-io.ts';

/** A valid Kubernetes namespace name (an RFC 1123 label). */
const NAMESPACE_PATTERN = /^[a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?$/;

/** A command of lbd or lbctl. `--help`, the man pages, shell completions and docs/reference/cli.md are generated from these. */
export class CliCommand extends Command {
  /** Example command lines. The command list in `--help` shows the first. */
  readonly examples: string[] = [];

  override createCommand(name?: string): CliCommand {
    return new CliCommand(name);
  }

  /** Sets the help text. `summary` appears in the command list; `details` follow it in the command's own help. */
  about(summary: string, ...details: readonly string[]): this {
    const sentence = `${summary.charAt(0).toUpperCase()}${summary.slice(1)}.`;
    return this.summary(summary).description([sentence, ...details].join(' '));
  }

  example(...lines: readonly string[]): this {
    this.examples.push(...lines);
    return this.addHelpText('after', `\nExamples:\n${lines.map((line) => `  ${line}`).join('\n')}`);
  }

  /** Adds `--json`, and `-o json` as in kubectl. Both set the option `json`. */
  withJson(): this {
    const output = new Option('-o, --output <format>', 'the same as --json')
      .choices(['json'])
      .argParser(parseFormat)
      .implies({ json: true });
    return this.option('--json', 'print JSON', false).addOption(output);
  }

  /** Adds an option whose value is a comma-separated list. Repeating the option adds the values that the list lacks. */
  withList(flags: string, description: string): this {
    const extend = (text: string, earlier?: string) =>
      earlier === undefined ? text : [...new Set(`${earlier},${text}`.split(','))].join();
    return this.option(flags, `${description}; for several, use commas or repeat the option`, extend);
  }

  withNamespace(description: string): this {
    return this.option('-n, --namespace <namespace>', description, parseNamespace);
  }
}

export type JsonOption = { readonly json: boolean };
export type ListOptions = JsonOption & { readonly namespace?: string };

/** Creates a single-value option that could be mistaken for a list. A second value is a usage error. */
export function singleValueOption(flags: string, description: string, io: Pick<CliIo, 'err'>): Option {
  const option = new Option(flags, description);
  return option.argParser((text: string, earlier: string | undefined) => {
    if (earlier === undefined || earlier === text) return text;
    const message = `error: expected one ${option.long}, got "${printable(earlier)}" and "${printable(text)}"`;
    io.err(`${message}\n`);
    throw new CommanderError(EXIT_USAGE, 'lbd.repeatedOption', message);
  });
}

function parseFormat(text: string): string {
  if (stripEqualsSign(text) === 'json') return 'json';
  throw new InvalidArgumentError('The only output format is json. Omit the option for text.');
}

function parseNamespace(text: string): string {
  const namespace = stripEqualsSign(text);
  if (NAMESPACE_PATTERN.test(namespace)) return namespace;
  throw new InvalidArgumentError('Expected the name of a namespace, such as default.');
}

/** Accepts `-o=json` as kubectl does: commander parses the value as `=json`, so remove the `=`. */
function stripEqualsSign(text: string): string {
  return text.replace(/^=/, '');
}
