import { type Cell, type Column, type Paint, renderTable, wrap } from '../../lib/text/table.ts';
import { plural } from './text.ts';

export type StatusTable = {
  readonly header: readonly Column[];
  /** The table's rows, in groups of one Service, pool or sysctl each. */
  readonly groups: readonly RowGroup[];
  readonly notes?: readonly string[];
  /** What one group of rows describes, such as `Service`, for the footer "Healthy and not shown: 38 Services". */
  readonly groupNoun: string;
};

type RowGroup = { readonly rows: readonly (readonly Cell[])[]; readonly isHealthy: boolean };

type Page = {
  readonly top: readonly (readonly string[])[];
  readonly tables: readonly StatusTable[];
  readonly bottom: readonly string[];
};

/** Renders blocks of lines and tables. With `height`, healthy rows that do not fit are left out. */
export function renderPage(
  { top, tables, bottom }: Page,
  paint: Paint,
  width?: number,
  height?: number,
): string {
  const textOf = (shown: readonly StatusTable[]): string =>
    joinBlocks([...top, ...shown.map((table) => renderStatusTable(table, paint, width)), bottom]);
  if (height === undefined) return textOf(tables);
  const shown = fitHeight(tables, (some) => textOf(some).split('\n').length - 1, height);
  const footer = omittedText(tables, shown);
  return footer === undefined ? textOf(shown) : `${textOf(shown)}\n${paint('dim', footer)}\n`;
}

function joinBlocks(blocks: readonly (readonly string[])[]): string {
  const lines = blocks.filter((block) => block.length > 0).flatMap((block) => [...block, '']);
  return lines.join('\n');
}

function renderStatusTable(
  { header, groups, notes = [] }: StatusTable,
  paint: Paint,
  width: number | undefined,
): readonly string[] {
  const rows = groups.flatMap((group) => group.rows);
  const table = rows.length === 0 ? [] : renderTable(header, rows, paint, width);
  return [...table, ...(width === undefined ? notes : notes.flatMap((note) => wrap(note, width)))];
}

/**
 * Fits the tables of `lbctl status` and a footer into `height` lines, by dropping healthy Services, pools and sysctls from the bottom
 * up. Unhealthy ones always stay. `lineCountOf` returns the height of the rendered tables.
 */
function fitHeight(
  tables: readonly StatusTable[],
  lineCountOf: (tables: readonly StatusTable[]) => number,
  height: number,
): readonly StatusTable[] {
  // First cut each table to at most `height` rows, because rendering thousands of Services just to measure them is slow.
  let shown = tables.map((table) => dropHealthyGroups(table, rowCountOf(table) - Math.max(0, height)));
  for (let index = shown.length - 1; index >= 0; index--) {
    for (;;) {
      const hasOmitted = shown.some((table, at) => table.groups.length < (tables[at]?.groups.length ?? 0));
      const excess = lineCountOf(shown) + (hasOmitted ? FOOTER_LINES : 0) - height;
      const table = shown[index];
      if (excess <= 0) return shown;
      if (table?.groups.some(({ isHealthy }) => isHealthy) !== true) break;
      shown = shown.with(index, dropHealthyGroups(table, excess));
    }
  }
  return shown;
}

/** The height of the footer "Healthy and not shown: …", including the empty line before it. */
const FOOTER_LINES = 2;

/** Returns the footer `Healthy and not shown: 38 Services, 1 pool`; undefined if no rows were omitted. */
function omittedText(tables: readonly StatusTable[], shown: readonly StatusTable[]): string | undefined {
  const counts = tables.flatMap(({ groups, groupNoun }, index) => {
    const count = groups.length - (shown[index]?.groups.length ?? 0);
    return count === 0 ? [] : [plural(count, groupNoun)];
  });
  return counts.length === 0 ? undefined : `Healthy and not shown: ${counts.join(', ')} (--all shows them)`;
}

function rowCountOf({ groups }: StatusTable): number {
  return groups.reduce((sum, { rows }) => sum + rows.length, 0);
}

/** Drops healthy Services, pools or sysctls from the end of the table, until `rows` rows are gone or none is left. */
function dropHealthyGroups(table: StatusTable, rows: number): StatusTable {
  if (rows <= 0) return table;
  let rowsToDrop = rows;
  const kept = table.groups.toReversed().filter((group) => {
    if (!group.isHealthy || rowsToDrop <= 0) return true;
    rowsToDrop -= group.rows.length;
    return false;
  });
  return { ...table, groups: kept.reverse() };
}
