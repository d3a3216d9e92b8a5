/** Parsing this many characters takes a few milliseconds. */
const AT_ONCE = 1_048_576;

/** `JSON.parse()` that yields between chunks of a long array of objects. Parses anything else in one step. Throws a SyntaxError. */
export function* parseInSteps(text: string, atOnce = AT_ONCE): Generator<undefined, unknown> {
  const start = /^\s*\[/.exec(text);
  if (text.length <= atOnce || start === null) return JSON.parse(text);
  const lists: unknown[][] = [];
  const between = /\}\s*,\s*\{/g;
  let [from, size] = [start[0].length, atOnce];
  for (;;) {
    between.lastIndex = from + size;
    const found = between.exec(text);
    // The last chunk includes the array's closing bracket.
    if (found === null) return [...lists, JSON.parse(`[${text.slice(from)}`)].flat();
    const list = parseList(text.slice(from, found.index + 1));
    if (list === undefined) {
      // The `},{` was inside a nested object or a string, so try a longer chunk.
      size *= 2;
    } else {
      lists.push(list);
      [from, size] = [between.lastIndex - 1, atOnce];
    }
    yield;
  }
}

function parseList(elements: string): unknown[] | undefined {
  try {
    return JSON.parse(`[${elements}]`);
  } catch {
    return undefined;
  }
}
