/** The part of JSON Schema (draft 7) that the chart uses, and patterns that Helm can compile. */

/** A rule for a string. The pattern must be valid in JavaScript and in Go, which has no lookahead. */
export type Format = {
  /** The message for a string that breaks the rule. */
  readonly expected: string;
  readonly pattern: string;
  /** The string must not match. */
  readonly isForbidden?: true;
};

export type Schema = {
  readonly type?: string | readonly string[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | false;
  readonly propertyNames?: Schema;
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  /** Not a keyword of JSON Schema: `splitSchema()` passes these to a template. */
  readonly formats?: readonly Format[];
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

export function text(expected: string, source: string, ...more: readonly Format[]): Schema {
  return { type: 'string', formats: [{ expected, pattern: `^${source}$` }, ...more] };
}

/** Matches a whole string. lbd trims strings, and a YAML block scalar ends with a newline. */
export function whole(source: string): string {
  return String.raw`^\s*(?:${source})\s*$`;
}

/** A regular expression for the decimal numbers from `min` to `max`, without leading zeros. */
export function numbersFrom(min: number, max: number): string {
  const parts: string[] = [];
  for (let next = min; next <= max;) {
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
