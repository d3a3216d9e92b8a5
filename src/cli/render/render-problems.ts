import type { CauseCounts } from '../../daemon/messages/problems/cause-counts.ts';
import type { Problem } from '../../daemon/types.ts';
import { type Cell, type Paint, renderColumns } from '../../lib/text/table.ts';
import { plural } from './text.ts';

/** Returns a text such as `1 error, 2 warnings`; undefined if there are no problems. */
export function problemCountText({ errors, warnings }: CauseCounts, paint: Paint): string | undefined {
  if (errors === 0) return warnings === 0 ? undefined : paint('yellow', plural(warnings, 'warning'));
  return `${paint('red', plural(errors, 'error'))}${warnings > 0 ? `, ${plural(warnings, 'warning')}` : ''}`;
}

export function renderProblems(
  problems: readonly Problem[],
  paint: Paint,
  width?: number,
): readonly string[] {
  if (problems.length === 0) return [];
  const rows = problems.flatMap(({ severity, text, code, remedy, omitted }, index): (readonly Cell[])[] => {
    const mark: Cell = { text: severity.toUpperCase(), style: severity === 'error' ? 'red' : 'yellow' };
    if (code === undefined || omitted !== undefined) return [[mark, text]];
    const row = [mark, `${text} [${code}]`];
    // Problems of one kind often have the same command, such as the errors in one file. It then follows the last of them.
    const next = problems[index + 1];
    return remedy === undefined || (next?.code === code && next.remedy === remedy)
      ? [row]
      : [row, ['', { text: remedy, style: 'bold' }]];
  });
  return renderColumns(rows, paint, width);
}
