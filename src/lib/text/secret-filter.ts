/**
 * Redacts known secrets, and anything that looks like a secret, from support bundles and from the output of other machines and
 * programs (an HTTP response may echo lbd's token). It errs towards redacting, because a leak means a new key on every host.
 */

import { printableJson } from './printable.ts';

/** The placeholder for a redacted secret. */
export const REDACTED = '(removed)';

/** Known secrets shorter than this are not redacted: they occur inside so many ordinary words that the redactions would reveal them. */
export const MIN_SECRET_BYTES = 4;
/** A known secret shorter than this is redacted only as a whole word, because a text like "lbd1" is part of many other words. */
const MIN_SUBSTRING_LENGTH = 8;

/** How far to search for the end of a PEM block: enough for the longest private key with a journal prefix on each line. */
const MAX_PEM_LENGTH = 16_384;

type RedactionRule = readonly [RegExp, string];

/** Matches a PEM block. Stops at a closing quote, so that JSON stays valid, and before the next block, to stay fast. */
const PEM_RULE: RedactionRule = [
  new RegExp(
    `-----BEGIN [^-"']{1,60}-----(?:(?:(?!-----BEGIN )[^"']){0,${MAX_PEM_LENGTH}}?-----END [^-"']{1,60}-----|(?:\\\\+[nr]|[A-Za-z0-9+/= ])*)`,
    'g',
  ),
  REDACTED,
];

const REDACTION_RULES: readonly RedactionRule[] = [
  // Matches the last line of a PEM block whose BEGIN line is missing. Its full-length lines are redacted as long base64 words.
  [
    /(?<![A-Za-z0-9+/=])[A-Za-z0-9+/=]{1,76}(?=(?:\\+[nr])+-----END |\r?\n[^\n"']{0,200}-----END )/g,
    REDACTED,
  ],
  // A JSON Web Token (RFC 7519) begins with {" in base64.
  [/\beyJ[\w-]{8,}\.[\w-]{4,}(?:\.[\w-]*)*/g, REDACTED],
  [/\b(authorization\\*["']?\s*[:=]\s*\\*["']?)(?:[a-z]+\s+)?[^\s"'\\]+/gi, `$1${REDACTED}`],
  [/\b(bearer\s+)[^\s"'\\,;)]+/gi, `$1${REDACTED}`],
  // Credentials in a URL, including the user name, which many services use for a token.
  [/(?<=:\/\/)[^\s/"'<>\\]+@/g, `${REDACTED}@`],
  // Matches the values in password=… and "token": "…", also in escaped JSON, but not in settings such as password_file.
  [
    /((?:passw(?:or)?d|passphrase|secret|token|(?:api|access|private)[_-]?key)(?:\\*["'])?\s*[:=]\s*)(\\*["'])(?:(?!\2)[^\n])+/gi,
    `$1$2${REDACTED}`,
  ],
  [
    /((?:passw(?:or)?d|passphrase|secret|token|(?:api|access|private)[_-]?key)\s*[:=]\s*)(?!null\b|true\b|false\b|\d+\b)[^\s"'\\,;&()[\]{}]+/gi,
    `$1${REDACTED}`,
  ],
];

/** Words that may be base64 or hex data. */
const ENCODED_WORD = /[A-Za-z0-9+/_-]{16,}={0,2}/g;
/** A mixed-case word of this length is assumed to be base64, such as a line of a PEM key, and is redacted. */
const MIN_OPAQUE_LENGTH = 60;
const LONG_WORD = new RegExp(`[A-Za-z0-9+/_-]{${MIN_OPAQUE_LENGTH},}`, 'g');
/** Detects secrets in text that was decoded from base64 or hex. */
const SECRET_MARKERS =
  /-----BEGIN |eyJ[\w-]{8,}\.|bearer\s+\S|authorization\W|:\/\/[^\s/]+@|passw(?:or)?d\W/i;

export type RedactedText = {
  readonly text: string;
  /** The number of redactions. */
  readonly removed: number;
};

/** `excerpt()` redacts only this many characters of its input, and drops the rest. */
const MAX_SCAN_LENGTH = 16_384;

export class SecretFilter {
  readonly #patterns: readonly RedactionRule[];
  /** An upper bound on the length of any encoding of a known secret. */
  readonly #maxEncodedLength: number;

  /** `secrets` are known values to redact wherever they occur. Those shorter than `MIN_SECRET_BYTES` are ignored. */
  constructor(secrets: readonly Uint8Array[]) {
    const forms = new Set(
      secrets.filter(({ length }) => length >= MIN_SECRET_BYTES).flatMap(encodingPatternsOf),
    );
    // Try the longest encoding of a secret first. Matching a shorter one inside it would leave the rest unredacted.
    const longestFirst = [...forms].sort((left, right) => right.length - left.length);
    this.#maxEncodedLength = longestFirst[0]?.length ?? 0;
    const knownSecrets: readonly RedactionRule[] =
      longestFirst.length === 0 ? [] : [[new RegExp(longestFirst.join('|'), 'g'), REDACTED]];
    this.#patterns = [PEM_RULE, ...knownSecrets, ...REDACTION_RULES];
  }

  /** Redacts the text and returns at most its first `length` characters. */
  excerpt(text: string, length: number): string {
    const { text: filtered } = this.apply(text.slice(0, MAX_SCAN_LENGTH));
    // If the input was truncated, drop the end of the result too. It may hold part of a secret, which the patterns would not match.
    const end =
      text.length > MAX_SCAN_LENGTH ? Math.max(0, filtered.length - this.#maxEncodedLength) : length;
    return filtered.slice(0, Math.min(end, length));
  }

  apply(original: string): RedactedText {
    let removed = 0;
    let text = original;
    for (const [pattern, replacement] of this.#patterns) {
      text = text.replace(pattern, (match, ...groups: readonly unknown[]) => {
        if (match.includes(REDACTED)) return match;
        removed += 1;
        return replacement.replaceAll(/\$(\d)/g, (_, index) => String(groups[Number(index) - 1]));
      });
    }
    text = text.replace(ENCODED_WORD, (word) => {
      if (!mayHideSecret(word)) return word;
      removed += 1;
      return REDACTED;
    });
    return { text, removed };
  }
}

/** Returns regular expressions that match the secret as plain text, hex, base64, JSON or URL encoding. */
function encodingPatternsOf(secret: Uint8Array): readonly string[] {
  const bytes = Buffer.from(secret);
  const hex = bytes.toString('hex');
  const encoded = [hex, hex.toUpperCase(), ...[0, 1, 2].map((offset) => base64Form(bytes, offset))];
  const text = bytes.toString('utf8');
  if (!Buffer.from(text, 'utf8').equals(bytes)) return encoded;
  // The secret may appear verbatim, in JSON, in JSON within JSON, or in a URL.
  const quoted = jsonForm(text);
  // Also match the JSON that lbd and lbctl print, which escapes more characters than JSON requires.
  const printableForm = printableJson(quoted);
  const url = encodeURIComponent(text.toWellFormed());
  const plain = [text, quoted, jsonForm(quoted), printableForm, jsonForm(printableForm), url].map((form) =>
    RegExp.escape(form),
  );
  if (text.length >= MIN_SUBSTRING_LENGTH) return [...plain, ...encoded];
  return [...plain.map((form) => `(?<![A-Za-z0-9])${form}(?![A-Za-z0-9])`), ...encoded];
}

function jsonForm(text: string): string {
  return JSON.stringify(text).slice(1, -1);
}

/**
 * A regular expression for the secret inside longer base64 data, where it starts at a byte position of `offset` modulo 3. Its first
 * and last characters may share bits with the surrounding data, so they match anything.
 */
function base64Form(secret: Buffer, offset: number): string {
  const text = Buffer.concat([Buffer.alloc(offset), secret]).toString('base64');
  const [from, to] = [offset * 8, (offset + secret.length) * 8];
  const anyCharacter = '[A-Za-z0-9+/_-]';
  const whole = text.slice(Math.ceil(from / 6), Math.floor(to / 6));
  const form = whole.replaceAll('+', '[+-]').replaceAll('/', '[/_]');
  return `${from % 6 === 0 ? '' : anyCharacter}${form}${to % 6 === 0 ? '' : anyCharacter}`;
}

function mayHideSecret(word: string): boolean {
  if (looksLikeBase64(word)) return true;
  const encoding = /^[0-9a-f]+$/i.test(word) ? 'hex' : 'base64';
  // Decode from each of the first four characters, because the base64 may follow a prefix, as in key/c2VjcmV0.
  return [0, 1, 2, 3].some((offset) => {
    const text = Buffer.from(word.slice(offset), encoding).toString('latin1');
    return SECRET_MARKERS.test(text) || (text.match(LONG_WORD) ?? []).some(looksLikeBase64);
  });
}

/** Whether the word looks like base64. Names and paths are rarely this long, and have few capital letters. */
function looksLikeBase64(word: string): boolean {
  if (word.length < MIN_OPAQUE_LENGTH) return false;
  return [/[A-Z]/g, /[a-z]/g].every((kind) => (word.match(kind) ?? []).length >= 8);
}
