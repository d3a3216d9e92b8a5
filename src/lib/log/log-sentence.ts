import { PLAIN, UNPRINTABLE } from '../text/printable.ts';
import { type EventName, LOG_EVENTS, type LogEvent } from './log-events.ts';

type Fields = Readonly<Record<string, unknown>>;

/** A piece of a sentence: text, or the first of these fields that the line has. */
type Piece = string | readonly string[];
type Part = { readonly pieces: readonly Piece[]; readonly isOptional: boolean };

/** A list longer than this ends with the count of the rest. */
const LISTED_MAX = 10;
/** Longer values are cut: a sentence is for reading, and the log line has all of it. */
const VALUE_MAX = 500;

const NO_WORDS: NonNullable<LogEvent['words']> = {};
const compiled = new Map<string, readonly Part[]>();

/** The event as one sentence, from the fields of its log line. An unknown event, of another version of lbd, is its name. */
export function sentenceOf(event: string, fields: Fields): string {
  if (!isEventName(event)) return event;
  const { text, words = NO_WORDS }: LogEvent = LOG_EVENTS[event];
  let parts = compiled.get(text);
  if (parts === undefined) {
    parts = compile(text);
    compiled.set(text, parts);
  }
  return parts.reduce((sentence, part) => sentence + partText(part, fields, words), '') + remarksOf(fields);
}

/** What the fields say that the logger adds to lines of any event. */
function remarksOf({ repeats, repeatsWithinMs, pausedMs }: Fields): string {
  const cause =
    typeof pausedMs === 'number' ? `; possible cause: this host was paused for ${pausedMs} ms` : '';
  if (typeof repeats !== 'number') return cause;
  const seconds = Math.ceil(Number(repeatsWithinMs) / 1_000);
  return `${cause} (${repeats} more ${repeats === 1 ? 'time' : 'times'} in ${seconds} s)`;
}

export function isEventName(event: string): event is EventName {
  return Object.hasOwn(LOG_EVENTS, event);
}

function compile(text: string): readonly Part[] {
  return [...text.matchAll(/\[([^\]]*)\]|[^[]+/g)].map(([whole, optional]) => ({
    isOptional: optional !== undefined,
    pieces: [...(optional ?? whole).matchAll(/\{([^}]*)\}|[^{]+/g)].map(
      ([piece, names]) => names?.split('|') ?? piece,
    ),
  }));
}

function partText(
  { pieces, isOptional }: Part,
  fields: Fields,
  words: NonNullable<LogEvent['words']>,
): string {
  let isComplete = true;
  const text = pieces.reduce((before: string, piece) => {
    if (typeof piece === 'string') return before + piece;
    const value = firstValue(piece, fields, words);
    isComplete &&= value !== '';
    return before + (value === '' ? 'unknown' : value);
  }, '');
  return isComplete || !isOptional ? text : '';
}

/** The first of these fields that the line has, or an empty text. */
function firstValue(names: readonly string[], fields: Fields, words: NonNullable<LogEvent['words']>): string {
  for (const written of names) {
    const [name = '', one, many] = written.split(':');
    const text = valueText(valueAt(fields, name));
    if (one !== undefined && text !== '') return `${text} ${text === '1' ? one : (many ?? `${one}s`)}`;
    const value = words[name]?.[text] ?? text;
    if (value !== '') return value;
  }
  return '';
}

/** `claim.ip` is the field `ip` of the field `claim`. */
function valueAt(fields: Fields, name: string): unknown {
  if (!name.includes('.')) return fields[name];
  let value: unknown = fields;
  for (const key of name.split('.')) {
    if (typeof value !== 'object' || value === null) return undefined;
    value = (value as Fields)[key];
  }
  return value;
}

function valueText(value: unknown): string {
  if (value === undefined || value === null) return '';
  if (Array.isArray(value)) return listText(value);
  if (typeof value === 'number') return String(Number(value.toFixed(Math.abs(value) < 10 ? 1 : 0)));
  const text = typeof value === 'object' ? objectText(value) : String(value);
  // One event is one line, whatever another machine or program put into a field.
  const line = PLAIN.test(text) ? text : text.replaceAll(UNPRINTABLE, ' ');
  return line.length > VALUE_MAX ? `${line.slice(0, VALUE_MAX)}…` : line;
}

function listText(values: readonly unknown[]): string {
  const shown = values.slice(0, LISTED_MAX).map(valueText).join(', ');
  return values.length > LISTED_MAX ? `${shown} and ${values.length - LISTED_MAX} more` : shown;
}

/** `{ ip: '192.0.2.1', port: 7946 }` is `ip 192.0.2.1, port 7946`. */
function objectText(value: object): string {
  return Object.entries(value)
    .slice(0, LISTED_MAX)
    .map(([key, inner]) => `${key} ${typeof inner === 'object' ? '…' : String(inner)}`)
    .join(', ');
}
