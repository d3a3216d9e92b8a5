import type { Advice, StatusDocument } from '../../daemon/types.ts';
import { type Paint, wrap } from './table.ts';
import { plural, printable } from './text.ts';

/** How many unmanaged Services are shown if the status must fit the screen. Otherwise `MAX_SHOWN` applies. */
const MAX_ON_SCREEN = 2;
const MAX_SHOWN = 20;

type Layout = {
  readonly width: number | undefined;
  readonly mustFitScreen: boolean;
  readonly isVerbose: boolean;
};

/** Renders the block of `lbctl status` about unmanaged Services. Only `--verbose` adds the commands that move them to lbd. */
export function renderUnmanaged(
  { leftAlone }: StatusDocument,
  paint: Paint,
  { width, mustFitScreen, isVerbose }: Layout,
): readonly string[] {
  if (leftAlone === undefined) return [];
  const shown = leftAlone.services.slice(0, mustFitScreen ? MAX_ON_SCREEN : MAX_SHOWN);
  const more = leftAlone.count - shown.length;
  const title = paint('bold', `LEFT ALONE: ${plural(leftAlone.count, 'Service')}`);
  return [
    isVerbose ? title : `${title} (--verbose shows what to do)`,
    ...shown.flatMap((each) => {
      const text = `${each.name}: ${each.reason}`;
      return isVerbose ? adviceLines(`${text}. `, each, width) : indented(text, width);
    }),
    ...(more > 0 ? [`  and ${more} more: see ${mustFitScreen ? '--all' : '--json'}, or lbctl explain`] : []),
  ];
}

function indented(raw: string, width: number | undefined): readonly string[] {
  const text = printable(raw);
  return (width === undefined ? [text] : wrap(text, width - 2)).map((line) => `  ${line}`);
}

/** Renders `prefix` and the advice, then the command. The command is never wrapped, so that it can be copied. */
export function adviceLines(
  prefix: string,
  { advice, command }: Omit<Advice, 'reason'>,
  width: number | undefined,
): readonly string[] {
  const lines = indented(`${prefix}${advice}${command === undefined ? '' : ':'}`, width);
  return command === undefined ? lines : [...lines, `    ${printable(command)}`];
}
