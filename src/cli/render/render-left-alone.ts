import type { Advice, StatusDocument } from '../../daemon/types.ts';
import { type Paint, wrap } from '../../lib/text/table.ts';
import { plural, printable } from './text.ts';

/** The most unmanaged Services that `lbctl status` lists when its output must fit the screen. */
const MAX_UNMANAGED_ON_SCREEN = 2;
const MAX_UNMANAGED_SHOWN = 20;

type Layout = {
  readonly width: number | undefined;
  readonly mustFitScreen: boolean;
  readonly isVerbose: boolean;
};

/** Lists the Services that lbd does not manage, for `lbctl status`. `--verbose` adds the commands that move them to lbd. */
export function renderUnmanaged(
  { leftAlone }: StatusDocument,
  paint: Paint,
  { width, mustFitScreen, isVerbose }: Layout,
): readonly string[] {
  if (leftAlone === undefined) return [];
  const shown = leftAlone.services.slice(0, mustFitScreen ? MAX_UNMANAGED_ON_SCREEN : MAX_UNMANAGED_SHOWN);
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

/** Renders advice for the operator after `prefix`, with its command below. The command is never wrapped, so that it can be copied. */
export function adviceLines(
  prefix: string,
  { advice, command }: Omit<Advice, 'reason'>,
  width: number | undefined,
): readonly string[] {
  const lines = indented(`${prefix}${advice}${command === undefined ? '' : ':'}`, width);
  return command === undefined ? lines : [...lines, `    ${printable(command)}`];
}
