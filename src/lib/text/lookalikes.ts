/** A Unicode character that looks like an ASCII one or is invisible. Text pasted from documents has them, so error messages name them. */

type Lookalike = {
  readonly name: string;
  /** The ASCII character to use instead; empty if the lookalike should be deleted. */
  readonly replacement: string;
};

/** Maps each ASCII character to the code points that look like it, with their Unicode names. */
const LOOKALIKES_BY_ASCII: Readonly<Record<string, Readonly<Record<number, string>>>> = {
  '-': {
    8208: 'HYPHEN',
    8209: 'NON-BREAKING HYPHEN',
    8210: 'FIGURE DASH',
    8211: 'EN DASH',
    8212: 'EM DASH',
    8213: 'HORIZONTAL BAR',
    8722: 'MINUS SIGN',
    65293: 'FULLWIDTH HYPHEN-MINUS',
  },
  '"': {
    171: 'LEFT-POINTING DOUBLE ANGLE QUOTATION MARK',
    187: 'RIGHT-POINTING DOUBLE ANGLE QUOTATION MARK',
    8220: 'LEFT DOUBLE QUOTATION MARK',
    8221: 'RIGHT DOUBLE QUOTATION MARK',
    8222: 'DOUBLE LOW-9 QUOTATION MARK',
    8243: 'DOUBLE PRIME',
    65282: 'FULLWIDTH QUOTATION MARK',
  },
  "'": {
    180: 'ACUTE ACCENT',
    8216: 'LEFT SINGLE QUOTATION MARK',
    8217: 'RIGHT SINGLE QUOTATION MARK',
    8218: 'SINGLE LOW-9 QUOTATION MARK',
    8242: 'PRIME',
    65287: 'FULLWIDTH APOSTROPHE',
  },
  ' ': {
    160: 'NO-BREAK SPACE',
    8194: 'EN SPACE',
    8195: 'EM SPACE',
    8199: 'FIGURE SPACE',
    8201: 'THIN SPACE',
    8239: 'NARROW NO-BREAK SPACE',
    12288: 'IDEOGRAPHIC SPACE',
  },
  '': {
    173: 'SOFT HYPHEN',
    8203: 'ZERO WIDTH SPACE',
    8204: 'ZERO WIDTH NON-JOINER',
    8205: 'ZERO WIDTH JOINER',
    8206: 'LEFT-TO-RIGHT MARK',
    8207: 'RIGHT-TO-LEFT MARK',
    8234: 'LEFT-TO-RIGHT EMBEDDING',
    8236: 'POP DIRECTIONAL FORMATTING',
    8237: 'LEFT-TO-RIGHT OVERRIDE',
    8238: 'RIGHT-TO-LEFT OVERRIDE',
    8288: 'WORD JOINER',
    65279: 'ZERO WIDTH NO-BREAK SPACE',
  },
  ',': { 12289: 'IDEOGRAPHIC COMMA', 65292: 'FULLWIDTH COMMA' },
  '.': { 12290: 'IDEOGRAPHIC FULL STOP', 65294: 'FULLWIDTH FULL STOP' },
  ':': { 8758: 'RATIO', 65306: 'FULLWIDTH COLON' },
  '/': { 8260: 'FRACTION SLASH', 8725: 'DIVISION SLASH', 65295: 'FULLWIDTH SOLIDUS' },
  '=': { 65309: 'FULLWIDTH EQUALS SIGN' },
  '[': { 65339: 'FULLWIDTH LEFT SQUARE BRACKET' },
  ']': { 65341: 'FULLWIDTH RIGHT SQUARE BRACKET' },
  _: { 65343: 'FULLWIDTH LOW LINE' },
  a: { 1072: 'CYRILLIC SMALL LETTER A' },
  c: { 1089: 'CYRILLIC SMALL LETTER ES' },
  e: { 1077: 'CYRILLIC SMALL LETTER IE' },
  i: { 1110: 'CYRILLIC SMALL LETTER BYELORUSSIAN-UKRAINIAN I' },
  j: { 1112: 'CYRILLIC SMALL LETTER JE' },
  o: { 959: 'GREEK SMALL LETTER OMICRON', 1086: 'CYRILLIC SMALL LETTER O' },
  p: { 1088: 'CYRILLIC SMALL LETTER ER' },
  s: { 1109: 'CYRILLIC SMALL LETTER DZE' },
  x: { 1093: 'CYRILLIC SMALL LETTER HA' },
  y: { 1091: 'CYRILLIC SMALL LETTER U' },
};

const LOOKALIKES: ReadonlyMap<number, Lookalike> = new Map(
  Object.entries(LOOKALIKES_BY_ASCII).flatMap(([replacement, names]) =>
    Object.entries(names).map(([code, name]) => [Number(code), { name, replacement }] as const),
  ),
);

/** Returns the characters of words that mix Greek or Cyrillic with Latin letters or digits. Only in such words are they likely typos. */
function mixedScriptCharacters(text: string): ReadonlySet<string> {
  const words = text.match(/[\p{L}\d]+/gu) ?? [];
  return new Set(words.filter((word) => /[a-z\d]/i.test(word) && /[\u0370-\u04ff]/.test(word)).join(''));
}

const DASHES = new RegExp(
  `[${String.fromCodePoint(...Object.keys(LOOKALIKES_BY_ASCII['-'] ?? {}).map(Number))}]`,
  'g',
);

/** Replaces every Unicode dash with `-`. Safe for address ranges, where a dash has no other meaning. */
export function withPlainDashes(text: string): string {
  return text.replaceAll(DASHES, '-');
}

/** Describes the first lookalike character in `text`, as in `it has U+2013 EN DASH in place of "-"`; undefined if there is none. */
export function lookalikeIn(text: string): string | undefined {
  // Fast path: nearly every text is ASCII.
  if (!/[^\0-\x7f]/.test(text)) return undefined;
  const mixed = mixedScriptCharacters(text);
  for (const character of text) {
    const code = character.codePointAt(0) ?? 0;
    const lookalike = LOOKALIKES.get(code);
    if (lookalike === undefined || (/\p{L}/u.test(character) && !mixed.has(character))) continue;
    const description = `U+${code.toString(16).toUpperCase().padStart(4, '0')} ${lookalike.name}`;
    if (lookalike.replacement === '') return `it has ${description}, which is invisible: delete it`;
    return `it has ${description} in place of ${lookalike.replacement === '"' ? `'"'` : `"${lookalike.replacement}"`}`;
  }
  return undefined;
}
