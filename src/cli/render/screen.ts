import { printableWithColours } from '../../lib/text/table.ts';
import type { TerminalSize } from '../cli-io.ts';

/** Terminal control sequences: DEC's switch between truncating and wrapping long lines, and ECMA-48's erase functions. */
const DISABLE_WRAP = '\u001b[?7l';
const ENABLE_WRAP = '\u001b[?7h';
const CLEAR_ALL = '\u001b[H\u001b[2J';
const CLEAR_LINE_END = '\u001b[K';
const CLEAR_BELOW = '\u001b[J';

/** Redraws the output of `lbctl status --watch` in place, below the terminal's earlier output. On exit, nothing needs restoring. */
export class Screen {
  #lastHeight = 0;
  #lastSize: TerminalSize | undefined;

  /** Returns the output that draws `lines`. Lines beyond the terminal's height are dropped. */
  draw(lines: readonly string[], size: TerminalSize): string {
    const isSameSize = this.#lastSize?.columns === size.columns && this.#lastSize.rows === size.rows;
    // After a resize, the position of the previous frame is unknown, so clear the screen.
    const start = this.#lastSize === undefined ? '' : isSameSize ? cursorUp(this.#lastHeight) : CLEAR_ALL;
    // Leave one line below the frame for the cursor.
    const shown = lines.slice(0, Math.max(1, size.rows - 1));
    this.#lastHeight = shown.length;
    this.#lastSize = size;
    const text = shown.map((line) => `${CLEAR_LINE_END}${printableWithColours(line)}\n`).join('');
    return `${start}${DISABLE_WRAP}${text}${ENABLE_WRAP}${CLEAR_BELOW}`;
  }
}

function cursorUp(lines: number): string {
  return `\r\u001b[${lines}A`;
}
