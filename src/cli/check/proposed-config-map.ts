/** Implements `-f FILE` of the check commands: validates a ConfigMap before it is applied, with line numbers of that file. */

import { readFileSync, statSync } from 'node:fs';
import { CONFIG_MAP_TABLES } from '../../config/config-map.ts';
import { type ParsedFiles, withConfigMap } from '../../config/io/load.ts';
import { sortProblems } from '../../config/problem.ts';
import { configTables } from '../../config/schema/tables.ts';
import { createLocator } from '../../config/toml/locate.ts';
import { parseToml } from '../../config/toml/syntax.ts';
import type { ConfigProblem } from '../../config/types.ts';
import { CONFIG_KEY } from '../../kube/objects.ts';
import { DEFAULT_CONFIG_MAP } from '../../kube/permissions.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { decodeText } from '../../lib/text/decode-text.ts';
import { inputName, readInputText } from '../read-input.ts';
import { isManifest, readManifest } from './config-map-manifest.ts';
import type { YamlLocation } from './yaml-locations.ts';

/** The size limit of the file. A ConfigMap holds at most 1 MiB, and its YAML is a little longer. */
const MAX_MANIFEST_BYTES = 4 << 20;
const NO_HOST_FILES = { digest: '', files: [], texts: [] };

type LoadResult = Result<ParsedFiles, readonly ConfigProblem[]>;

/** Loads a ConfigMap manifest or its bare TOML, merged with the host's configuration if any. Rejects if the file is unreadable. */
export async function loadProposedConfigMap(
  path: string,
  host: ParsedFiles | undefined,
  command: string,
): Promise<LoadResult> {
  const text = await readInputText(path, MAX_MANIFEST_BYTES, 'cli.bad-config-map');
  const file = inputName(path);
  const wantedName = host?.config.kubernetes.configMap;
  if (!isManifest(text)) {
    const wrongFileProblem = hostFileProblem(path, text, host, command);
    if (wrongFileProblem !== undefined) return fail([wrongFileProblem]);
    const name = wantedName ?? DEFAULT_CONFIG_MAP;
    const loaded = withConfigMap(host ?? NO_HOST_FILES, { name, text, source: { file, linesBefore: 0 } });
    return withProblems(loaded, (loadProblems) => [...loadProblems, ...unusedConfigMapWarning(host, name)]);
  }
  const { entry, problems } = readManifest(text, file, wantedName);
  if (entry === undefined) return fail(sortProblems(problems));
  const { name, location } = entry;
  const source = errorSourceOf(file, location);
  const indent = location.block?.indent ?? 0;
  const withFileColumn = (problem: ConfigProblem): ConfigProblem =>
    problem.file === file && problem.column !== undefined
      ? { ...problem, column: problem.column + indent }
      : problem;
  const loaded = withConfigMap(host ?? NO_HOST_FILES, { name, text: entry.text, source });
  return withProblems(loaded, (loadProblems) => [
    ...sortProblems(problems),
    ...loadProblems.map(withFileColumn),
    ...unusedConfigMapWarning(host, name),
  ]);
}

/** Returns the file name and line offset for errors in a ConfigMap's TOML. Only the lines of a `|` block map to lines of the file. */
function errorSourceOf(file: string, { line, block }: YamlLocation) {
  return block === undefined
    ? { file: `${file}:${line}: ${CONFIG_KEY}`, linesBefore: 0 }
    : { file, linesBefore: block.linesBefore };
}

function withProblems(
  loaded: LoadResult,
  transform: (loadProblems: readonly ConfigProblem[]) => readonly ConfigProblem[],
): LoadResult {
  const problems = transform(loaded.ok ? loaded.value.warnings : loaded.error);
  const isValid = loaded.ok && problems.every(({ severity }) => severity === 'warning');
  return isValid ? ok({ ...loaded.value, warnings: problems }) : fail(problems);
}

function unusedConfigMapWarning(host: ParsedFiles | undefined, name: string): readonly ConfigProblem[] {
  const [file] = host?.files ?? [];
  if (file === undefined || host?.config.kubernetes.configMap !== undefined) return [];
  const message = `the ConfigMap has no effect on this host; set config_map = "${name}" in [kubernetes]`;
  return [{ severity: 'warning', file, line: undefined, key: '', message }];
}

/** Detects a host's configuration file passed to `-f`, which expects a ConfigMap. kubectl users make this mistake. */
function hostFileProblem(
  path: string,
  text: string,
  host: ParsedFiles | undefined,
  command: string,
): ConfigProblem | undefined {
  const problem = { severity: 'error', file: inputName(path), line: undefined, key: '' } as const;
  const expected = "expected a ConfigMap after -f, got a host's configuration file";
  if (path !== '-' && host?.files.some((hostFile) => isSameFile(hostFile, path)) === true)
    return { ...problem, message: `${expected}; to check it, run "${command} ${host.files[0]}"` };
  const parsed = parseToml(text);
  const table = Object.keys(parsed.ok ? parsed.value : {}).find(isHostTable);
  if (table === undefined) return undefined;
  const remedy = `to check it, run "${command} ${path === '-' ? 'FILE' : path}"`;
  const message = `${expected} (a ConfigMap cannot have [${table}]); ${remedy}`;
  return { ...problem, line: createLocator(text)([table]), message };
}

function isHostTable(name: string): boolean {
  return (
    !CONFIG_MAP_TABLES.some((table) => table === name) && configTables().some(({ path }) => path[0] === name)
  );
}

function isSameFile(...paths: readonly [string, string]): boolean {
  const [left, right] = paths.map((path) => statSync(path, { throwIfNoEntry: false }));
  return left !== undefined && left.dev === right?.dev && left.ino === right.ino;
}

/** Replaces TOML syntax errors with a hint if `file` is a Kubernetes manifest that was passed without `-f`. */
export function explainManifest(
  file: string,
  problems: readonly ConfigProblem[],
  command: string,
): readonly ConfigProblem[] {
  // Detect a TOML syntax error: only those have a column. Such an error also proves that the file is readable.
  const hasSyntaxError = problems.some((problem) => problem.file === file && problem.column !== undefined);
  const text = hasSyntaxError ? decodeText(readFileSync(file)) : '';
  if (!isManifest(text) || !text.includes('ConfigMap')) return problems;
  const message = `expected TOML, got a Kubernetes manifest; to check a ConfigMap, run "${command} -f ${file}"`;
  return [{ severity: 'error', file, line: undefined, key: '', message }];
}
