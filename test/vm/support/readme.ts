import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { LbdError } from '../../../src/lib/errors.ts';
import type { RunResult } from '../../support/lab/lab-process.ts';
import { manualCommands } from '../../support/quick-start.ts';

/** Reads the commands of docs/quick-start.md, from a host with the package to the first VIP. */

const PAGE = fileURLToPath(new URL('../../../docs/quick-start.md', import.meta.url));
const SET_UP = 'Set up the first node';

/** Where a command is typed: the node of a lab has no kubectl, and `curl` is for another machine. */
export type Place = 'host' | 'kubectl' | 'client';

export type Command = { readonly place: Place; readonly text: string };

/** The page's example values. Each comes before those that are a part of it. */
const PLACEHOLDERS = {
  apiServer: 'https://10.0.0.11:6443',
  pool: '10.0.0.200-10.0.0.220',
  subnet: '10.0.0.0/24',
  host: '10.0.0.11',
  address: '10.0.0.200',
} as const;

export type Substitutions = Readonly<Partial<Record<keyof typeof PLACEHOLDERS, string>>>;

/** The commands for one node in order, unchanged except for the placeholders. */
export function readmeCommands(substitutions: Substitutions): readonly Command[] {
  return [SET_UP, 'Create a Service']
    .flatMap((heading) => manualCommands('quick-start.md', heading).flat())
    .map((text) => ({ place: placeOf(text), text: substituted(text, substitutions) }));
}

function placeOf(command: string): Place {
  if (command.startsWith('kubectl ')) return 'kubectl';
  return command.startsWith('curl ') ? 'client' : 'host';
}

/** The output that the page shows for the command that ends a block with the line `marker`. */
export function readmeTranscript(marker: string, substitutions: Substitutions): string {
  const [, rest] = readFileSync(PAGE, 'utf8').split(`\n${marker}\n\`\`\`\n`);
  const [, transcript] = /^\n```\n([\s\S]*?)^```$/m.exec(rest ?? '') ?? [];
  if (transcript === undefined || !rest?.startsWith('\n```\n'))
    throw new LbdError('vm.readme', `docs/quick-start.md: expected what "${marker}" prints right after it`);
  return substituted(transcript, substitutions);
}

/** What the page shows as typed at the questions of `marker`, a line for each question. */
export function readmeAnswers(marker: string, substitutions: Substitutions): readonly string[] {
  const questions = readmeTranscript(marker, substitutions).matchAll(/ \[[^\]]+\]:(.*)$/gm);
  return [...questions].map(([, answer = '']) => answer.trim());
}

/** The commands by which two more hosts join: on the first host, and on each other one. */
export function moreHostsCommands(substitutions: Substitutions): {
  readonly invite: string;
  readonly join: string;
} {
  const [invite, join, ...others] = manualCommands('quick-start.md', 'Add more nodes')
    .flat()
    .filter((command) => command.startsWith('lbctl '))
    .map((command) => substituted(command, substitutions));
  if (invite === undefined || join === undefined || others.length > 0)
    throw new LbdError('vm.readme', 'docs/quick-start.md: expected two commands below "Add more nodes"');
  return { invite, join };
}

function substituted(block: string, substitutions: Substitutions): string {
  let result = block;
  for (const [name, placeholder] of Object.entries(PLACEHOLDERS)) {
    const value = substitutions[name as keyof typeof PLACEHOLDERS];
    if (value !== undefined) result = result.replaceAll(placeholder, value);
  }
  return result;
}

/** Types the page's commands one after the other, without skipping any. */
export class Reader {
  readonly #waiting: Command[];
  readonly #type: (command: Command) => Promise<RunResult>;

  /** `type` runs a command in its place, and throws when the command fails. */
  constructor(substitutions: Substitutions, type: (command: Command) => Promise<RunResult>) {
    this.#waiting = [...readmeCommands(substitutions)];
    this.#type = type;
  }

  /** Types commands up to the one that begins with `beginning`; resolves with the output of that one. */
  async typeUntil(beginning: string): Promise<string> {
    for (let command = this.#waiting.shift(); command !== undefined; command = this.#waiting.shift()) {
      const { stdout } = await this.#type(command);
      if (command.text.startsWith(beginning)) return stdout;
    }
    throw new LbdError(
      'vm.readme',
      `docs/quick-start.md: expected a command "${beginning}…" where none is left`,
    );
  }

  /** The commands that are not typed yet. */
  get left(): readonly Command[] {
    return this.#waiting;
  }
}
