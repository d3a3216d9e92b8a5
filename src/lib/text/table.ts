import { styleText } from 'node:util';
import { PRINTABLE_ASCII, printable, printableLines } from './printable.ts';

export type Style = 'bold' | 'red' | 'yellow' | 'green' | 'dim';

/** Adds colours to a text, or returns it unchanged where colours are off. */
export type Paint = (style: Style, text: string) => string;

export type Cell = string | { readonly text: string; readonly style: Style };

type Rows<Item = Cell> = readonly (readonly Item[])[];

/** Colours text with ANSI escape sequences. The caller has decided that the output takes them. */
export const colourPaint: Paint = (style, text) =>
  text === '' ? text : styleText(style, text, { validateStream: false });

/** The SGR codes (ECMA-48) that start and end the styles. */
const STYLE_CODES = [1, 2, 22, 31, 32, 33, 39];
/** Matches the sequences of `colourPaint`. It captures them, so that `split()` returns them at the odd indexes. */
const OWN_COLOURS = new RegExp(`(\u001b\\[(?:${STYLE_CODES.join('|')})m)`);

/** Like `printableLines()`, but keeps the colours of `colourPaint`. */
export function printableWithColours(text: string): string {
  const parts = text.split(OWN_COLOURS);
  return parts.map((part, index) => (index % 2 === 1 ? part : printableLines(part))).join('');
}

export const plainPaint: Paint = (_style, text) => text;

const GAP = '  ';

/** A column's title. Dispensable columns are dropped if the terminal is too narrow. */
export type Column = string | { readonly title: string; readonly isDispensable: true };

export function dispensable(title: string): Column {
  return { title, isDispensable: true };
}

/** Renders a table with aligned, terminal-safe cells. To fit `width`, drops optional columns from the right and wraps the last column. */
export function renderTable(
  header: readonly Column[],
  rows: Rows,
  paint: Paint,
  width?: number,
): readonly string[] {
  const titles = header.map((column): Cell => {
    return { text: typeof column === 'string' ? column : column.title, style: 'bold' };
  });
  const cells = [titles, ...rows].map((row) => row.map(normalize));
  const shown = width === undefined ? undefined : fittingColumns(header, widthsOf(cells), width);
  const shownCells = shown === undefined ? cells : cells.map((row) => row.filter((_, at) => shown.has(at)));
  return layOut(shownCells, paint, width);
}

/** Renders aligned columns without a header, for lists of names and values. */
export function renderColumns(rows: Rows, paint: Paint, width?: number): readonly string[] {
  const cells = rows.map((row) => row.map(normalize));
  return layOut(cells, paint, width);
}

/** The narrowest that a table's last column may be wrapped. With less room, its text is printed below the row instead. */
const MIN_WRAPPED_WIDTH = 30;
/** The indent of a last column's text that is printed below its row, because the terminal is too narrow. */
const BELOW_INDENT = '    ';

function fittingColumns(
  header: readonly Column[],
  widths: readonly number[],
  width: number,
): ReadonlySet<number> {
  const shown = new Set(widths.keys());
  const last = widths.length - 1;
  const requiredWidth = (): number =>
    [...shown].reduce((sum, at) => {
      const naturalWidth = widths[at] ?? 0;
      return sum + (at === last ? Math.min(naturalWidth, MIN_WRAPPED_WIDTH) : naturalWidth + GAP.length);
    }, 0);
  for (const [at, column] of [...header.entries()].reverse()) {
    if (requiredWidth() <= width) break;
    if (typeof column !== 'string') shown.delete(at);
  }
  return shown;
}

function widthsOf(cells: readonly (readonly NormalizedCell[])[]): readonly number[] {
  const widths: number[] = [];
  for (const row of cells) {
    row.forEach(({ width }, column) => {
      if (width > (widths[column] ?? -1)) widths[column] = width;
    });
  }
  return widths;
}

function layOut(cells: Rows<NormalizedCell>, paint: Paint, width?: number): readonly string[] {
  const widths = widthsOf(cells);
  if (width === undefined) return cells.map((row) => lineOf(row, widths, paint));
  const last = widths.length - 1;
  const offset = widths.slice(0, last).reduce((sum, each) => sum + each + GAP.length, 0);
  const isBelow = width - offset < Math.min(widths[last] ?? 0, MIN_WRAPPED_WIDTH);
  return cells.flatMap((row) => {
    const cell = row[last];
    if (cell === undefined || cell.width === 0 || (!isBelow && offset + cell.width <= width))
      return [lineOf(row, widths, paint)];
    const indent = isBelow ? BELOW_INDENT : ' '.repeat(offset);
    const texts = wrap(cell.text, width - indent.length).map((text) => painted({ ...cell, text }, paint));
    const leadingCells = row.slice(0, last).map((each, at) => {
      return `${painted(each, paint)}${' '.repeat((widths[at] ?? 0) - each.width)}${GAP}`;
    });
    const start = leadingCells.join('');
    if (isBelow) return [start.trimEnd(), ...texts.map((text) => `${indent}${text}`)];
    return texts.map((text, at) => `${at === 0 ? start : indent}${text}`);
  });
}

function lineOf(row: readonly NormalizedCell[], widths: readonly number[], paint: Paint): string {
  let line = '';
  // The screen column at which the line's text ends so far.
  let textEnd = 0;
  let cellStart = 0;
  row.forEach((cell, column) => {
    if (cell.width > 0) {
      line += `${' '.repeat(cellStart - textEnd)}${painted(cell, paint)}`;
      textEnd = cellStart + cell.width;
    }
    cellStart += (widths[column] ?? 0) + GAP.length;
  });
  return line;
}

function painted({ text, style }: NormalizedCell, paint: Paint): string {
  return style === undefined ? text : paint(style, text);
}

/** Breaks a text between words into lines of at most `width` characters. A longer word is broken, too. */
export function wrap(text: string, width: number): readonly string[] {
  const maxLength = Math.max(1, width);
  const lines: string[] = [];
  let line = '';
  for (const word of text.split(' ')) {
    const extendedLine = line === '' ? word : `${line} ${word}`;
    if (lengthOf(extendedLine) <= maxLength) {
      line = extendedLine;
      continue;
    }
    if (line !== '') lines.push(line);
    let rest = [...word];
    for (; rest.length > maxLength; rest = rest.slice(maxLength))
      lines.push(rest.slice(0, maxLength).join(''));
    line = rest.join('');
  }
  return [...lines, line];
}

/** The number of code points. JavaScript's `length` counts some as two. */
function lengthOf(text: string): number {
  return PRINTABLE_ASCII.test(text) ? text.length : [...text].length;
}

type NormalizedCell = { readonly text: string; readonly style: Style | undefined; readonly width: number };

function normalize(cell: Cell): NormalizedCell {
  const raw = typeof cell === 'string' ? cell : cell.text;
  const style = typeof cell === 'string' ? undefined : cell.style;
  // Fast path: a table has thousands of cells, and most need no escaping.
  if (PRINTABLE_ASCII.test(raw)) return { text: raw, style, width: raw.length };
  const text = printable(raw);
  return { text, style, width: lengthOf(text) };
}
