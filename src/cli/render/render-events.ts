import type { EventsDocument } from '../../daemon/types.ts';
import type { Paint, Style } from '../../lib/text/table.ts';
import { formatAge, formatClock, formatDay, plural, printable, twoDigits } from './text.ts';

/** An event from the daemon's buffer or from the journal, with its wall-clock time. */
export type ShownEvent = Omit<EventsDocument['events'][number], 'id' | 'agoMs'> & { readonly atMs: number };

const SEVERITY_LABELS: Readonly<Record<ShownEvent['severity'], readonly [string, Style | undefined]>> = {
  error: ['ERROR', 'red'],
  warning: ['WARNING', 'yellow'],
  info: ['', undefined],
  debug: ['', 'dim'],
};
const LABEL_WIDTH = 7;

/** Renders events as lines in local time, with a date line whenever the day changes. Consecutive equal events share one line. */
export class EventLines {
  readonly #paint: Paint;
  #lastPrintedDay: string;
  /** The formatted date and time of the last event's second. Cached because most events come in bursts. */
  #lastSecond = { at: Number.NaN, day: '', clock: '' };

  constructor(paint: Paint, nowMs: number) {
    this.#paint = paint;
    this.#lastPrintedDay = formatDay(nowMs);
  }

  render(events: readonly ShownEvent[]): string {
    const runs: { readonly first: ShownEvent; last: ShownEvent; repeats: number }[] = [];
    for (const event of events) {
      const run = runs.at(-1);
      if (run !== undefined && isRepeat(event, run.first)) {
        run.last = event;
        run.repeats += 1;
      } else runs.push({ first: event, last: event, repeats: 0 });
    }
    const lines = runs.map(({ first, last, repeats }) => {
      if (repeats === 0) return this.#renderLine(first);
      const repeatText = `${plural(repeats, 'more time')} in ${formatAge(last.atMs - first.atMs)}`;
      return this.#renderLine({ ...first, text: `${first.text} (${repeatText})` });
    });
    return lines.join('');
  }

  #renderLine({ atMs, severity, text }: ShownEvent): string {
    const { day, clock } = this.#dayAndClockOf(atMs);
    const date = day === this.#lastPrintedDay ? '' : `${this.#paint('bold', day)}\n`;
    this.#lastPrintedDay = day;
    const [label, style] = SEVERITY_LABELS[severity];
    const columns = [label.padEnd(LABEL_WIDTH), printable(text)].map((part) =>
      style === undefined ? part : this.#paint(style, part),
    );
    const hundredths = twoDigits(Math.floor((atMs - Math.floor(atMs / 1_000) * 1_000) / 10));
    return `${date}${clock}.${hundredths}  ${columns.join('  ')}\n`;
  }

  #dayAndClockOf(ms: number): { readonly day: string; readonly clock: string } {
    const at = Math.floor(ms / 1_000);
    if (this.#lastSecond.at !== at) this.#lastSecond = { at, day: formatDay(ms), clock: formatClock(ms) };
    return this.#lastSecond;
  }
}

function isRepeat({ text, severity, atMs }: ShownEvent, first: ShownEvent): boolean {
  return text === first.text && severity === first.severity && formatDay(atMs) === formatDay(first.atMs);
}
