import { accessSync, constants } from 'node:fs';
import { filesDigestOf, type LoadedFiles } from '../../config/io/load.ts';
import { formatProblem } from '../../config/problem.ts';
import type { ConfigListing, ConfigProblem } from '../../config/types.ts';
import type { Problem } from '../../daemon/types.ts';
import type { Result } from '../../lib/result.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding, statusFindings } from './findings.ts';

/** `lbctl doctor` prints at most this many configuration errors, and the number of the others. `lbd check` prints all. */
const MAX_ERRORS_SHOWN = 3;
/** The daemon's problems that describe the files. After an edit, doctor's own findings replace them. */
const FILE_CODES = new Set<Problem['code']>([
  'reload-refused',
  'config-misread',
  'config-warning',
  'restart-needed',
]);

/** Builds doctor's Configuration section: compares the file on disk with the running configuration, and adds the daemon's problems. */
export function diagnoseConfiguration(
  file: string,
  loaded: Result<LoadedFiles, readonly ConfigProblem[]>,
  runningConfig: ConfigListing | undefined,
  problems: readonly Problem[],
  liveHostCount: number,
): Diagnosis {
  const isFileUnchanged =
    loaded.ok && runningConfig !== undefined && filesDigestOf(loaded.value) === filesDigestOf(runningConfig);
  const refusal = problems.find(({ code }) => code === 'reload-refused');
  const findings = isFileUnchanged
    ? []
    : loaded.ok
      ? changeFindings(loaded.value, runningConfig)
      : isUnreadable(loaded.error)
        ? [finding('unseen', `cannot validate ${file}: no permission to read it`)]
        : errorFindings(file, loaded.error, runningConfig, refusal);
  const statusProblems = statusFindings(
    isFileUnchanged ? problems : problems.filter(({ code }) => !FILE_CODES.has(code)),
    'Configuration',
  );
  const summary = liveHostCount > 1 ? `valid, identical on ${plural(liveHostCount, 'host')}` : 'valid';
  return { title: 'Configuration', summary, findings: [...findings, ...statusProblems] };
}

/** True if this user may not read a configuration file. The daemon may still be able to. */
function isUnreadable(problems: readonly ConfigProblem[]): boolean {
  return problems.some(({ file }) => {
    try {
      accessSync(file, constants.R_OK);
      return false;
    } catch (error) {
      return error instanceof Error && 'code' in error && error.code === 'EACCES';
    }
  });
}

/** The configuration error that would keep lbd from starting; undefined if there is none. */
export function configError(loaded: Result<LoadedFiles, readonly ConfigProblem[]>): Finding | undefined {
  const errors =
    loaded.ok || isUnreadable(loaded.error)
      ? []
      : loaded.error.filter(({ severity }) => severity === 'error');
  const [first] = errors;
  if (first === undefined) return undefined;
  const more = errors.length > 1 ? `; and ${errors.length - 1} more` : '';
  return finding('error', `${formatProblem({ ...first, severity: 'error' })}${more}`, 'lbctl check');
}

function errorFindings(
  file: string,
  problems: readonly ConfigProblem[],
  runningConfig: ConfigListing | undefined,
  refusal: Problem | undefined,
): readonly Finding[] {
  const errors = problems.filter(({ severity }) => severity === 'error');
  const shown = errors.slice(0, MAX_ERRORS_SHOWN).map((problem, index, { length }) => {
    const remedy = index === length - 1 ? 'lbctl check' : undefined;
    const text = formatProblem({ ...problem, severity: 'error' });
    return { ...finding('error', text, remedy), ...(refusal?.code && { code: refusal.code }) };
  });
  const rest = errors.length - shown.length;
  const more = rest > 0 ? [finding('error', `${file} has ${plural(rest, 'more error')}`)] : [];
  const staleWarning =
    runningConfig === undefined
      ? []
      : [finding('warning', 'lbd is still using its last valid configuration, and would fail to restart')];
  return [...shown, ...more, ...staleWarning];
}

function changeFindings(loaded: LoadedFiles, runningConfig: ConfigListing | undefined): readonly Finding[] {
  const warnings = loaded.warnings.map((problem) =>
    finding(problem.severity, formatProblem({ ...problem, severity: 'error' })),
  );
  if (runningConfig === undefined) return warnings;
  const text = `${loaded.files.join(', ')} changed since lbd loaded it`;
  return [finding('warning', text, 'systemctl reload lbd'), ...warnings];
}
