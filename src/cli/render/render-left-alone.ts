import type { LeftAloneWords, StatusDocument } from '../../daemon/types.ts';
import { type Paint, wrap } from './table.ts';
import { plural, printable } from './text.ts';

/** So many are shown when the status has to fit a screen, and otherwise. */
const ON_SCREEN_MAX = 2;
const SHOWN_MAX = 20;

/** The block of `lbctl status` about Services that lbd leaves alone. */
export function renderLeftAlone(
  { leftAlone }: StatusDocument,
  paint: Paint,
  room: { readonly columns: number; readonly rows?: number } | undefined,
): readonly string[] {
  if (leftAlone === undefined) return [];
  const isOnScreen = room?.rows !== undefined;
  const shown = leftAlone.services.slice(0, isOnScreen ? ON_SCREEN_MAX : SHOWN_MAX);
  const more = leftAlone.count - shown.length;
  return [
    paint('bold', `LEFT ALONE: ${plural(leftAlone.count, 'Service')}`),
    ...shown.flatMap((each) => adviceLines(`${each.name}: ${each.reason}. `, each, room?.columns)),
    ...(more > 0 ? [`  and ${more} more: see ${isOnScreen ? '--all' : '--json'}, or lbctl explain`] : []),
  ];
}

/** `before` and the advice, then the command. That is never wrapped, so that it can be copied. */
export function adviceLines(
  before: string,
  { advice, command }: Omit<LeftAloneWords, 'reason'>,
  width: number | undefined,
): readonly string[] {
  const text = printable(`${before}${advice}${command === undefined ? '' : ':'}`);
  const lines = (width === undefined ? [text] : wrap(text, width - 2)).map((line) => `  ${line}`);
  return command === undefined ? lines : [...lines, `    ${printable(command)}`];
}
