const ELEMENTS_PER_CHUNK = 100;

/** Yields `JSON.stringify(value)` in chunks, so that thousands of VIPs do not block the event loop. `value` must be plain data. */
export function* jsonParts(value: unknown): Generator<string> {
  if (Array.isArray(value) && value.length > ELEMENTS_PER_CHUNK) {
    for (let at = 0; at < value.length; at += ELEMENTS_PER_CHUNK)
      yield `${at === 0 ? '[' : ','}${JSON.stringify(value.slice(at, at + ELEMENTS_PER_CHUNK)).slice(1, -1)}`;
    yield ']';
  } else if (typeof value === 'object' && value !== null && !Array.isArray(value)) {
    let separator = '{';
    for (const [key, each] of Object.entries(value)) {
      if (each === undefined) continue;
      yield `${separator}${JSON.stringify(key)}:`;
      yield* jsonParts(each);
      separator = ',';
    }
    yield separator === '{' ? '{}' : '}';
  } else yield JSON.stringify(value);
}
