/** Reads this host's configuration for `lbctl setup` and appends tables to it. It replaces only the unedited example. */

import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs';
import { hostname } from 'node:os';
import { dirname } from 'node:path';
import { loadConfig } from '../../config/io/load.ts';
import { parseConfigFiles } from '../../config/parse.ts';
import { formatProblem } from '../../config/problem.ts';
import type { Config, ConfigProblem } from '../../config/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { makeDirectory } from '../../sys/files/directory.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { replaceFile } from '../../sys/files/replace-file.ts';
import type { CliIo } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { EXAMPLE_FILE, HEADER, withTables } from './new-host.ts';
import type { Step } from './steps.ts';

const NEW_FILE_MODE = 0o644;
export const RETRY_HINT = 'run the same command again';

export type ExistingConfig = {
  readonly file: string;
  readonly config: Config;
  readonly dropIns: readonly string[];
  /** The hash of the configuration, to compare with that of the running lbd. Undefined if the file does not exist. */
  readonly digest: string | undefined;
};

/** Loads the existing configuration. On errors, prints them with the advice `nextStep` and returns undefined. */
export function readConfig(file: string, io: CliIo, nextStep = RETRY_HINT): ExistingConfig | undefined {
  if (!existsSync(file)) {
    const parsed = parse(file, '', []);
    return parsed.ok
      ? { file, config: parsed.value.config, dropIns: [], digest: undefined }
      : reportErrors(parsed.error, io, nextStep);
  }
  const loaded = loadConfig(file);
  if (!loaded.ok) return reportErrors(loaded.error, io, nextStep);
  const { config, files, digest } = loaded.value;
  return { file, config, dropIns: files.slice(1), digest };
}

function reportErrors(problems: readonly ConfigProblem[], io: CliIo, nextStep: string): undefined {
  for (const problem of problems)
    if (problem.severity === 'error') io.err(`${printable(formatProblem(problem))}\n`);
  io.err(`fix this, then ${nextStep}\n`);
  return undefined;
}

function parse(file: string, text: string, dropIns: readonly string[]) {
  const texts = [
    { file, text },
    ...dropIns.map((name) => ({ file: name, text: readFileSync(name, 'utf8') })),
  ];
  return parseConfigFiles(texts, { hostName: hostname() });
}

/** The step that adds tables to the main file. Tests set `exampleFile`. */
export function addTablesStep(
  { file, dropIns }: Pick<ExistingConfig, 'file' | 'dropIns'>,
  tables: string,
  io: CliIo,
  exampleFile = EXAMPLE_FILE,
): Step {
  const readEditedText = (): string | undefined => {
    const text = existsSync(file) ? readFileSync(file, 'utf8') : '';
    return text === '' || text === readOrEmpty(exampleFile) ? undefined : text;
  };
  return {
    command:
      readEditedText() === undefined
        ? `cat >${file} <<'END'\n${withTables(HEADER, tables)}END`
        : `cat >>${file} <<'END'\n${tables}END`,
    run: async () => {
      // Read the file again, since it may have been edited during the prompts.
      const newText = withTables(readEditedText() ?? HEADER, tables);
      const parsed = parse(file, newText, dropIns);
      if (!parsed.ok) return reportErrors(parsed.error, io, RETRY_HINT);
      await writeConfig(file, newText);
      return `updated ${file}`;
    },
  };
}

/** The step that creates a drop-in. `lbctl check` follows it, and reports any clash with the other files. */
export function dropInStep(file: string, text: string): Step {
  if (existsSync(file))
    throw new LbdError('cli.write-failed', `${file} already exists: move it away, then ${RETRY_HINT}`);
  return {
    command: `mkdir -p ${dirname(file)}\ncat >${file} <<'END'\n${text}END`,
    run: async () => {
      await writeConfig(file, text);
      return `wrote ${file}`;
    },
  };
}

/** Replaces a configuration file, following symlinks and keeping its mode and owner. Throws `LbdError`. */
export async function writeConfig(file: string, text: string): Promise<void> {
  try {
    if (!existsSync(file)) {
      makeDirectory(dirname(file));
      return await replaceFile(file, text, NEW_FILE_MODE);
    }
    const { mode, uid, gid } = statSync(file);
    await replaceFile(realpathSync(file), text, mode & 0o777, { uid, gid });
  } catch (error) {
    throw new LbdError('cli.write-failed', `cannot write ${file}: ${errorText(error)}`, { cause: error });
  }
}
