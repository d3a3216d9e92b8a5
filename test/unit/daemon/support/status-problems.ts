import assert from 'node:assert/strict';
import { PROBLEM_KINDS, type ProblemCode } from '../../../../src/daemon/messages/problem-codes.ts';
import type { Problem } from '../../../../src/daemon/types.ts';

/** The lines of problems, `error: …`. Fails when the troubleshooting page shows another line for that kind of problem. */
export function toldProblems(problems: readonly Problem[]): readonly string[] {
  return problems.map(({ severity, text, code = '' }) => {
    assert.ok(Object.hasOwn(PROBLEM_KINDS, code), `${text}: code ${code}`);
    const { lines } = PROBLEM_KINDS[code as ProblemCode];
    const isShown = text.startsWith('… and ') || lines.some((line) => patternOf(line).test(text));
    assert.ok(isShown, `the lines of "${code}" should have this one:\n${text}`);
    return `${severity}: ${text}`;
  });
}

/** Matches what begins as a line of the table: `{name}` is any text. */
function patternOf(line: string): RegExp {
  const fixed = line.split(/\{\w+\}/).map((text) => RegExp.escape(text));
  return new RegExp(`^${fixed.join('.*')}`);
}
