import type { Remark } from '../../../../src/cli/check/check-report.ts';

/** A line for each remark, and one for each piece of its advice. */
export function remarkLines(remarks: readonly Remark[]): readonly string[] {
  return remarks.flatMap(({ severity, text, advice = [] }) => [
    `${severity}: ${text}`,
    ...advice.map((each) => `advice: ${each}`),
  ]);
}
