/** How much JSON to parse between two yields. It takes a few milliseconds. */
const CHARS_PER_STEP = 1_048_576;

/** `JSON.parse()` that yields between chunks of a long array of objects. Parses anything else in one step. Throws a SyntaxError. */
export function* parseInSteps(text: string, charsPerStep = CHARS_PER_STEP): Generator<undefined, unknown> {
  const start = /^\s*\[/.exec(text);
  if (text.length <= charsPerStep || start === null) return JSON.parse(text);
  const lists: unknown[][] = [];
  const objectBoundary = /\}\s*,\s*\{/g;
  let [from, size] = [start[0].length, charsPerStep];
  for (;;) {
    objectBoundary.lastIndex = from + size;
    const boundary = objectBoundary.exec(text);
    // No further `},{` follows, so parse the rest, which already ends with the array's closing bracket.
    if (boundary === null) return [...lists, JSON.parse(`[${text.slice(from)}`)].flat();
    const list = parseList(text.slice(from, boundary.index + 1));
    if (list === undefined) {
      // The chunk is not valid JSON, as when it was cut at a `},{` inside a nested object or a string. Try a longer one.
      size *= 2;
    } else {
      lists.push(list);
      [from, size] = [objectBoundary.lastIndex - 1, charsPerStep];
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
