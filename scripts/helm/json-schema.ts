/** The part of JSON Schema (draft 7) that the chart uses, and patterns that Helm can compile and explain. */

export type Schema = {
  readonly type?: string | readonly string[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | false;
  readonly propertyNames?: Schema;
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  readonly allOf?: readonly Schema[];
  readonly pattern?: string;
  readonly [keyword: string]: unknown;
};

/** A map that allows only these keys. */
export function strict(properties: Record<string, Schema>, required: readonly string[] = []): Schema {
  return {
    type: 'object',
    properties,
    additionalProperties: false,
    ...(required.length > 0 && { required }),
  };
}

export function listOf(items: Schema): Schema {
  return { type: 'array', items };
}

/**
 * Helm's only message for a string that does not match is the pattern itself. So the pattern begins with what was expected, in a group
 * that is repeated zero times. `source` must be valid in JavaScript and in Go, which has no lookahead.
 */
export function explained(expected: string, source: string): Schema {
  const text = expected.replaceAll('"', '').replaceAll(/[\\^$*+?()[\]{}|]/g, '\\$&');
  return { pattern: `(${text}){0}${source}` };
}

export function text(expected: string, source: string): Schema {
  return { type: 'string', ...explained(expected, `^${source}$`) };
}

/** Matches a whole string. lbd trims strings, and a YAML block scalar ends with a newline. */
export function whole(source: string): string {
  return String.raw`^\s*(?:${source})\s*$`;
}

/** A regular expression for the decimal numbers from `min` to `max`, without leading zeros. */
export function numbersFrom(min: number, max: number): string {
  const parts: string[] = [];
  for (let next = min; next <= max; ) {
    let size = 1;
    while (next > 0 && next % (size * 10) === 0 && next + size * 10 - 1 <= max) size *= 10;
    const digit = (next / size) % 10;
    const count = Math.min(10 - digit, Math.floor((max - next + 1) / size));
    const head = String(next / size).slice(0, -1);
    const middle = count === 1 ? digit : `[${digit}-${digit + count - 1}]`;
    parts.push(`${head}${middle}${String.raw`\d`.repeat(String(size).length - 1)}`);
    next += count * size;
  }
  return `(?:${parts.join('|')})`;
}
