import { randomInt } from 'node:crypto';

/** The characters of the one-time code of `lbctl invite` (Crockford's base 32). A code has 16 of them, which makes 80 random bits. */
const CODE_ALPHABET = '0123456789ABCDEFGHJKMNPQRSTVWXYZ';
const CODE_LENGTH = 16;
const GROUP_LENGTH = 4;

export function newCode(): string {
  return Array.from({ length: CODE_LENGTH }, () => CODE_ALPHABET[randomInt(CODE_ALPHABET.length)]).join('');
}

/** Groups a code for display, as in `7K3M-9QXA-2B4C-D5EF`. */
export function formatCode(code: string): string {
  return (code.match(new RegExp(`.{${GROUP_LENGTH}}`, 'g')) ?? []).join('-');
}

/** Normalizes a typed code: ignores case and separators, and reads O, I and L as digits. Returns undefined if it is malformed. */
export function parseCode(typedCode: string): string | undefined {
  const code = typedCode
    .toUpperCase()
    .replaceAll(/[\s.,_\p{Pd}]/gu, '')
    .replaceAll('O', '0')
    .replaceAll(/[IL]/g, '1');
  return code.length === CODE_LENGTH && [...code].every((letter) => CODE_ALPHABET.includes(letter))
    ? code
    : undefined;
}
