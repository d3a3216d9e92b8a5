import type { Problem } from '../../../../src/daemon/types.ts';

/** The lines of problems, `error: …`. */
export function toldProblems(problems: readonly Problem[]): readonly string[] {
  return problems.map(({ severity, text }) => `${severity}: ${text}`);
}
