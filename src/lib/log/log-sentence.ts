import { listNames } from '../text/list-names.ts';
import { PRINTABLE_ASCII, UNPRINTABLE } from '../text/printable.ts';
import { type EventName, LOG_EVENTS, type LogEvent } from './log-events.ts';

type Fields = Readonly<Record<string, unknown>>;

/** A piece of a log sentence template: literal text, or the field names in `{a|b}`. The first field that is present is inserted. */
type TemplatePiece = string | readonly string[];
type TemplatePart = { readonly pieces: readonly TemplatePiece[]; readonly isOptional: boolean };

/** The most list items that a log sentence shows. A longer list ends with "and N more". */
const MAX_LIST_ITEMS = 10;
/** Longer values are truncated in the sentence. The log line's field has the full value. */
const MAX_VALUE_LENGTH = 500;

const NO_VALUE_TEXTS: NonNullable<LogEvent['valueTexts']> = {};
const templateCache = new Map<string, readonly TemplatePart[]>();

/** Formats an event as one sentence from its log fields. For an unknown event, from another lbd version, returns the event name. */
export function sentenceOf(event: string, fields: Fields): string {
  if (!isEventName(event)) return event;
  const { text, valueTexts = NO_VALUE_TEXTS }: LogEvent = LOG_EVENTS[event];
  let parts = templateCache.get(text);
  if (parts === undefined) {
    parts = compileTemplate(text);
    templateCache.set(text, parts);
  }
  const sentence = parts.reduce((textSoFar, part) => textSoFar + partText(part, fields, valueTexts), '');
  return prefixOf(fields) + sentence + suffixOf(fields);
}

/** Marks a line about the past, before the reader gets to a sentence that may no longer be true. */
function prefixOf({ repeats, repeatsWithinMs, isDelayed }: Fields): string {
  if (typeof repeats !== 'number') return isDelayed === true ? 'earlier: ' : '';
  const seconds = Math.ceil(Number(repeatsWithinMs) / 1_000);
  return `earlier (${repeats} more ${repeats === 1 ? 'time' : 'times'} in ${seconds} s): `;
}

function suffixOf({ pausedMs }: Fields): string {
  return typeof pausedMs === 'number' ? `; possible cause: this host was paused for ${pausedMs} ms` : '';
}

export function isEventName(event: string): event is EventName {
  return Object.hasOwn(LOG_EVENTS, event);
}

function compileTemplate(text: string): readonly TemplatePart[] {
  return [...text.matchAll(/\[([^\]]*)\]|[^[]+/g)].map(([whole, optional]) => ({
    isOptional: optional !== undefined,
    pieces: [...(optional ?? whole).matchAll(/\{([^}]*)\}|[^{]+/g)].map(
      ([piece, names]) => names?.split('|') ?? piece,
    ),
  }));
}

function partText(
  { pieces, isOptional }: TemplatePart,
  fields: Fields,
  valueTexts: NonNullable<LogEvent['valueTexts']>,
): string {
  let isComplete = true;
  const text = pieces.reduce((textSoFar: string, piece) => {
    if (typeof piece === 'string') return textSoFar + piece;
    const value = firstValue(piece, fields, valueTexts);
    isComplete &&= value !== '';
    return textSoFar + (value === '' ? 'unknown' : value);
  }, '');
  return isComplete || !isOptional ? text : '';
}

/** Formats the first of the named fields that the log line has; empty if it has none. */
function firstValue(
  names: readonly string[],
  fields: Fields,
  valueTexts: NonNullable<LogEvent['valueTexts']>,
): string {
  for (const fieldSpec of names) {
    const [name = '', singular, plural] = fieldSpec.split(':');
    const text = valueText(valueAt(fields, name));
    if (singular !== undefined && text !== '')
      return `${text} ${text === '1' ? singular : (plural ?? `${singular}s`)}`;
    const value = valueTexts[name]?.[text] ?? text;
    if (value !== '') return value;
  }
  return '';
}

/** Looks up a field by a dotted path such as `claim.ip`. */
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
  // Keep each event on one line, even if a field has control characters from another machine or program.
  const line = PRINTABLE_ASCII.test(text) ? text : text.replaceAll(UNPRINTABLE, ' ');
  return line.length > MAX_VALUE_LENGTH ? `${line.slice(0, MAX_VALUE_LENGTH)}…` : line;
}

function listText(values: readonly unknown[]): string {
  return listNames(values.slice(0, MAX_LIST_ITEMS).map(valueText), MAX_LIST_ITEMS, { count: values.length });
}

/** Formats `{ ip: '192.0.2.1', port: 7946 }` as `ip 192.0.2.1, port 7946`. */
function objectText(value: object): string {
  return Object.entries(value)
    .slice(0, MAX_LIST_ITEMS)
    .map(([key, inner]) => `${key} ${typeof inner === 'object' ? '…' : String(inner)}`)
    .join(', ');
}
