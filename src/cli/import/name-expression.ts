/** Parses the subset of RE2 regular expressions that is commonly used for interface names. */

/** One element of a regex: it matches a character from a set (`any` for `.`), or with `repeats` any number of them. */
export type Atom = { readonly characters: readonly string[] | 'any'; readonly repeats: boolean };

/** A regular expression without alternation. */
export type Sequence = readonly (Atom | '^' | '$')[];

/** A regular expression that exceeds one of these limits is not converted. */
const MAX_EXPRESSION_LENGTH = 512;
const MAX_SEQUENCES = 256;
const MAX_SEQUENCE_LENGTH = 32;

const NAME_CHARACTERS = [...'0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_-.'];
const POSIX_CLASSES: Readonly<Record<string, string>> = {
  digit: '0-9',
  xdigit: '0-9a-fA-F',
  lower: 'a-z',
  alpha: 'a-zA-Z',
  alnum: '0-9a-zA-Z',
};

const ATOM = /\[(?:\[:\w+:\]|\\.|[^\]\\])+\]|\\[dDwS._-]|[\w.@-]/y;
const QUANTIFIER = /(?:[?*+]|\{(\d\d?)(,(\d\d?)?)?\})\??/y;

/** Expands a regular expression into its alternatives. Undefined if it is invalid, too large, or uses syntax such as flags. */
export function sequencesOf(expression: string): readonly Sequence[] | undefined {
  if (expression.length > MAX_EXPRESSION_LENGTH) return undefined;
  const reader = new Reader(expression);
  const sequences = parseAlternatives(reader);
  return reader.isAtEnd ? sequences : undefined;
}

class Reader {
  readonly #expression: string;
  #offset = 0;

  constructor(text: string) {
    this.#expression = text;
  }

  get isAtEnd(): boolean {
    return this.#offset === this.#expression.length;
  }

  /** Consumes the regex `token` if it matches at the current position. `token` must have the sticky flag (`y`). */
  consume(token: RegExp): RegExpExecArray | undefined {
    token.lastIndex = this.#offset;
    const match = token.exec(this.#expression) ?? undefined;
    this.#offset += match?.[0].length ?? 0;
    return match;
  }
}

function parseAlternatives(reader: Reader): readonly Sequence[] | undefined {
  const all: Sequence[] = [];
  do {
    let sequences: readonly Sequence[] | undefined = [[]];
    while (sequences !== undefined && reader.consume(/(?=[|)]|$)/y) === undefined)
      sequences = product(sequences, quantify(parseTerm(reader), reader));
    if (sequences === undefined) return undefined;
    all.push(...sequences);
  } while (reader.consume(/\|/y));
  return all;
}

function parseTerm(reader: Reader): readonly Sequence[] | undefined {
  if (reader.consume(/\^/y)) return [['^']];
  if (reader.consume(/\$/y)) return [['$']];
  if (reader.consume(/\((?:\?:)?/y)) {
    const inner = parseAlternatives(reader);
    return reader.consume(/\)/y) && inner;
  }
  const text = reader.consume(ATOM)?.[0];
  const characters = text === undefined ? undefined : charactersOf(text);
  return characters && [[{ characters, repeats: false }]];
}

function quantify(term: readonly Sequence[] | undefined, reader: Reader): readonly Sequence[] | undefined {
  const match = reader.consume(QUANTIFIER);
  if (match === undefined || term === undefined) return term;
  const [[sign], from, comma, to] = match;
  const min = Number(from ?? (sign === '+' ? 1 : 0));
  const max =
    sign === '?' ? 1 : Number(to ?? (comma === undefined ? from : undefined) ?? Number.POSITIVE_INFINITY);
  const repeat = (count: number) =>
    Array.from({ length: count }).reduce<readonly Sequence[] | undefined>((all) => product(all, term), [[]]);
  if (Number.isFinite(max)) {
    const counts = Array.from({ length: max - min + 1 }, (_, extra) => repeat(min + extra));
    return max >= min && counts.every((each) => each !== undefined) ? counts.flat() : undefined;
  }
  const [atom, ...others] = term.flat();
  if (typeof atom !== 'object' || others.length > 0) return undefined;
  return product(repeat(min), [[{ ...atom, repeats: true }]]);
}

function product(
  heads: readonly Sequence[] | undefined,
  tails: readonly Sequence[] | undefined,
): readonly Sequence[] | undefined {
  if (heads === undefined || tails === undefined || heads.length * tails.length > MAX_SEQUENCES)
    return undefined;
  const all = heads.flatMap((head) => tails.map((tail) => [...head, ...tail]));
  return all.every(({ length }) => length <= MAX_SEQUENCE_LENGTH) ? all : undefined;
}

/** Lists the characters that a regex element such as `[a-f]` or `\d` matches. Undefined for an invalid class, such as `[z-a]`. */
function charactersOf(atom: string): Atom['characters'] | undefined {
  if (atom === '.' || atom === '\\S') return 'any';
  if (atom.length === 1) return [atom];
  const unknownClass = 'z-a';
  try {
    const source = atom.replaceAll(/\[:(\w+):\]/g, (_, name: string) =>
      Object.hasOwn(POSIX_CLASSES, name) ? String(POSIX_CLASSES[name]) : unknownClass,
    );
    const expression = new RegExp(source);
    return NAME_CHARACTERS.filter((character) => expression.test(character));
  } catch {
    return undefined;
  }
}
