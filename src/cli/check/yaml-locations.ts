import { EVENT_ID, type Event, getScalarValue, parseEvents, SCALAR_STYLE, type ScalarEvent } from 'js-yaml';
import { separated } from '../import/read.ts';

/** Finds the line numbers of keys and values in YAML or JSON text, for error messages. */

export type YamlPlace = {
  /** The 1-based line of the value's key, or the value's first line if it has no key. */
  readonly line: number;
  /** The members of a mapping by key, or the elements of a sequence by index. */
  readonly inner: ReadonlyMap<string | number, YamlPlace>;
  /** Set for a `|` block, whose lines map one to one to lines of the file. */
  readonly block?: { readonly linesBefore: number; readonly indent: number };
  /** Set for a scalar in which YAML replaced a line break with a space. */
  readonly isFolded?: true;
};

/** Returns the location tree of each YAML document. `parseDocuments()` must have accepted the text. */
export function yamlPlaces(written: string): readonly YamlPlace[] {
  const text = separated(written);
  const events = parseEvents(text, {}).values();
  const lineAt = lineCounter(text);
  /** Returns the next node of the current collection or document, or undefined at its end. */
  const next = (): Event | undefined => {
    const { value } = events.next();
    return value?.type === EVENT_ID.POP ? undefined : value;
  };
  const placeOf = (event: Event): YamlPlace => {
    const inner = new Map<string | number, YamlPlace>();
    const line = lineAt(startOf(event));
    if (event.type === EVENT_ID.SCALAR) return { line, inner, ...layoutOf(event, text, line) };
    if (event.type === EVENT_ID.ALIAS) return { line, inner };
    for (let member = next(); member !== undefined; member = next()) {
      const first = placeOf(member);
      const value = event.type === EVENT_ID.MAPPING ? next() : undefined;
      if (value === undefined) inner.set(inner.size, first);
      else inner.set(keyOf(member, text), { ...placeOf(value), line: first.line });
    }
    return { line, inner };
  };
  const documents: YamlPlace[] = [];
  for (let document = next(); document !== undefined; document = next()) {
    const root = next();
    if (root === undefined) continue;
    const place = placeOf(root);
    if (!isNull(root, text)) documents.push(place);
    next();
  }
  return documents;
}

function layoutOf(scalar: ScalarEvent, text: string, line: number): Pick<YamlPlace, 'block' | 'isFolded'> {
  if (scalar.style === SCALAR_STYLE.LITERAL_BLOCK)
    return { block: { linesBefore: line - 1, indent: scalar.indent } };
  const source = text.slice(scalar.valueStart, scalar.valueEnd);
  // kubectl wraps a long string at spaces, and writes its line breaks as escapes.
  if (scalar.style === SCALAR_STYLE.DOUBLE_QUOTED && source.includes('\\n')) return {};
  return filledLines(source) > filledLines(getScalarValue(text, scalar)) ? { isFolded: true } : {};
}

function filledLines(text: string): number {
  return text.split('\n').filter((line) => line.trim() !== '').length;
}

function keyOf(event: Event, text: string): string {
  return event.type === EVENT_ID.SCALAR ? getScalarValue(text, event) : '';
}

function isNull(event: Event, text: string): boolean {
  const isPlain = event.type === EVENT_ID.SCALAR && event.style === SCALAR_STYLE.PLAIN;
  return isPlain && /^(?:|~|null|Null|NULL)$/.test(getScalarValue(text, event));
}

function startOf(event: Event): number {
  if ('valueStart' in event) return event.valueStart;
  return 'start' in event ? event.start : 0;
}

/** Returns a function that maps an offset to its line. It scans only forward, since parser events arrive in text order. */
function lineCounter(text: string): (offset: number) => number {
  let [position, line] = [0, 1];
  return (offset) => {
    for (; position < offset; position++) if (text[position] === '\n') line++;
    return line;
  };
}
