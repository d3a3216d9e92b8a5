/** Finds the line numbers of keys and values in YAML or JSON text, for error messages. */

import { EVENT_ID, type Event, getScalarValue, parseEvents, SCALAR_STYLE, type ScalarEvent } from 'js-yaml';
import { separateJsonDocuments } from '../import/read.ts';

export type YamlLocation = {
  /** The 1-based line of the value's key, or the value's first line if it has no key. */
  readonly line: number;
  /** The members of a mapping by key, or the elements of a sequence by index. */
  readonly children: ReadonlyMap<string | number, YamlLocation>;
  /** Set for a `|` block, whose lines map one to one to lines of the file. */
  readonly block?: { readonly linesBefore: number; readonly indent: number };
  /** Set for a scalar in which YAML replaced a line break with a space. */
  readonly isFolded?: true;
};

/** Returns the location tree of each YAML document. `parseDocuments()` must have accepted the text. */
export function yamlLocations(rawText: string): readonly YamlLocation[] {
  const text = separateJsonDocuments(rawText);
  const events = parseEvents(text, {}).values();
  const lineAt = lineCounter(text);
  /** Returns the next node of the current collection or document, or undefined at its end. */
  const nextNode = (): Event | undefined => {
    const { value } = events.next();
    return value?.type === EVENT_ID.POP ? undefined : value;
  };
  const locationOf = (event: Event): YamlLocation => {
    const children = new Map<string | number, YamlLocation>();
    const line = lineAt(startOf(event));
    if (event.type === EVENT_ID.SCALAR) return { line, children, ...layoutOf(event, text, line) };
    if (event.type === EVENT_ID.ALIAS) return { line, children };
    for (let member = nextNode(); member !== undefined; member = nextNode()) {
      const firstLocation = locationOf(member);
      const value = event.type === EVENT_ID.MAPPING ? nextNode() : undefined;
      if (value === undefined) children.set(children.size, firstLocation);
      else children.set(keyOf(member, text), { ...locationOf(value), line: firstLocation.line });
    }
    return { line, children };
  };
  const documents: YamlLocation[] = [];
  for (let document = nextNode(); document !== undefined; document = nextNode()) {
    const root = nextNode();
    if (root === undefined) continue;
    const location = locationOf(root);
    if (!isNull(root, text)) documents.push(location);
    nextNode();
  }
  return documents;
}

function layoutOf(scalar: ScalarEvent, text: string, line: number): Pick<YamlLocation, 'block' | 'isFolded'> {
  if (scalar.style === SCALAR_STYLE.LITERAL_BLOCK)
    return { block: { linesBefore: line - 1, indent: scalar.indent } };
  const source = text.slice(scalar.valueStart, scalar.valueEnd);
  // kubectl wraps long quoted strings over several lines. Their real line breaks are `\n` escapes, which YAML preserves.
  if (scalar.style === SCALAR_STYLE.DOUBLE_QUOTED && source.includes('\\n')) return {};
  return countLines(source) > countLines(getScalarValue(text, scalar)) ? { isFolded: true } : {};
}

function countLines(text: string): number {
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
