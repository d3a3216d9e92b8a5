import { existsSync } from 'node:fs';
import { configMapTitle } from '../../config/config-map.ts';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import {
  type ConfigMapText,
  type LoadedFiles,
  loadConfig,
  type ParsedFiles,
  revisionOf,
  withConfigMap,
} from '../../config/io/load.ts';
import { misreadingsOf } from '../../config/misreadings.ts';
import { formatProblem } from '../../config/problem.ts';
import type { Config, ConfigProblem } from '../../config/types.ts';
import { fail, type Result } from '../../lib/result.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { inputName } from '../read-input.ts';
import { plural } from '../render/text.ts';
import { describeConfig } from './describe-config.ts';

type LoadResult = Result<ParsedFiles, readonly ConfigProblem[]>;

/**
 * Implements `lbctl config check`: validates a configuration file merged with its ConfigMap (the saved copy, or the file `proposed`).
 * It judges only the text. What depends on the host belongs in `lbctl check`.
 */
export async function checkFile(file: string, proposed: string | undefined, io: CliIo): Promise<number> {
  const loaded = await loadAndReport(
    { file, proposed, command: 'lbctl config check' },
    io,
    async (config) => {
      const name = config.kubernetes.configMap;
      if (name === undefined) return undefined;
      const { savedConfigMapOf } = await import('../../daemon/run/config-map/config-source.ts');
      const savedConfigMap = savedConfigMapOf(config);
      if (savedConfigMap === undefined)
        io.err(`${configMapTitle(name)}: not checked: this host has no saved copy that this user can read\n`);
      return savedConfigMap;
    },
  );
  if (loaded === undefined) return EXIT_FAILURE;
  io.out(describeConfig(loaded));
  io.out('Run "lbctl check" to also check this host, its secrets and the API server.\n');
  return EXIT_OK;
}

/**
 * Loads a configuration file, merges its ConfigMap and prints the problems. Resolves with undefined if the result is invalid.
 * `proposed` is a ConfigMap file to use instead of calling `findConfigMap`. `command` is the CLI command that hints quote.
 * A misreading makes the result invalid, unless `asStart` asks whether lbd would start.
 */
export async function loadAndReport(
  {
    file,
    proposed,
    command,
    asStart = false,
  }: {
    readonly file: string;
    readonly proposed: string | undefined;
    readonly command: string;
    readonly asStart?: boolean | undefined;
  },
  io: CliIo,
  findConfigMap: (config: Config) => Promise<ConfigMapText | undefined>,
): Promise<LoadedFiles | undefined> {
  const report = (subject: string, loaded: LoadResult) =>
    reportResult(subject, asStart ? loaded : refusingMisreadings(loaded), io);
  const isConfigMapOnly = proposed !== undefined && file === DEFAULT_CONFIG_FILE && !existsSync(file);
  const files = isConfigMapOnly ? undefined : loadConfig(file);
  if (files?.ok === false) {
    const { explainManifest } = await import('./proposed-config-map.ts');
    return report(file, fail(explainManifest(file, files.error, command)));
  }
  const fileSuffix = isConfigMapOnly ? '' : ` with ${file}`;
  if (proposed !== undefined) {
    const { loadProposedConfigMap } = await import('./proposed-config-map.ts');
    const loaded = await loadProposedConfigMap(proposed, files?.value, command);
    const text = loaded.ok ? loaded.value.configMap : undefined;
    return report(text === undefined ? inputName(proposed) : `${titleOf(text)}${fileSuffix}`, loaded);
  }
  const text = files && (await findConfigMap(files.value.config));
  if (files === undefined || text === undefined) return files && report(file, files);
  return report(`${titleOf(text)}${fileSuffix}`, withConfigMap(files.value, text));
}

function refusingMisreadings(loaded: LoadResult): LoadResult {
  return loaded.ok && misreadingsOf(loaded.value).length > 0 ? fail(loaded.value.warnings) : loaded;
}

function titleOf(text: ConfigMapText): string {
  return `${configMapTitle(text.name)} (revision ${revisionOf(text)})`;
}

function reportResult(subject: string, loaded: LoadResult, io: CliIo): ParsedFiles | undefined {
  const problems = loaded.ok ? loaded.value.warnings : loaded.error;
  for (const problem of problems) io.err(`${formatProblem(problem)}\n`);
  if (!loaded.ok) {
    io.err(`${subject}: refused: ${countProblems(problems)}\n`);
    return undefined;
  }
  const countSuffix = problems.length === 0 ? '' : `, ${countProblems(problems)}`;
  const { digest, files } = loaded.value;
  const [, ...dropIns] = files;
  const dropInSuffix = dropIns.length === 0 ? '' : ` with ${dropIns.join(', ')}`;
  const digestSuffix = files.length === 0 ? '' : ` (digest ${digest})`;
  const verdict = misreadingsOf(loaded.value).length === 0 ? 'valid' : 'lbd can start';
  io.out(`${subject}${dropInSuffix}: ${verdict}${countSuffix}${digestSuffix}\n`);
  return loaded.value;
}

function countProblems(problems: readonly ConfigProblem[]): string {
  const errors = problems.filter((problem) => problem.severity === 'error').length;
  const warnings = problems.length - errors;
  const parts = [errors > 0 ? plural(errors, 'error') : '', warnings > 0 ? plural(warnings, 'warning') : ''];
  return parts.filter((part) => part !== '').join(', ');
}
