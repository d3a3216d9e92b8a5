/**
 * Converts the interface names and regular expressions of other projects to lbd's glob patterns (`*` and `?`).
 *
 * `^eth[12]$` becomes `eth1` and `eth2`. Where no exact patterns exist, the import says so and approximates: `^enp[0-9]+s[0-9]+`
 * becomes `enp?*s?*`.
 */

import { MAX_INTERFACES } from '../../config/schema/schema-text.ts';
import { type Atom, type Sequence, sequencesOf } from './name-expression.ts';
import type { FieldReader } from './warnings.ts';

/** An interface name of at most 15 characters (IFNAMSIZ), with wildcards. */
const GLOB_PATTERN = /^[\w.@*?-]{1,15}$/;
/** A literal interface name: no wildcards, and no characters that delimit names in the output of `ip`. */
const INTERFACE_NAME = /^[^\s/:,;@*?]{1,15}$/;
const MAX_NAME_LENGTH = 15;
const DIGITS = [...'0123456789'];

/** `isExact` is false if the globs match a different set of names than the regular expression. */
type Patterns = { readonly patterns: readonly string[]; readonly isExact: boolean };

/** Converts an interface regex to globs; undefined if impossible. To need fewer globs, it may approximate `[0-9]` with `?`. */
export function regexToGlobs(expression: string, allowsApproximation = false): Patterns | undefined {
  // Treat a plain name such as eth0 as exact, although as a regular expression it also matches veth0.
  if (/^[\w-]{0,14}\d$/.test(expression)) return { patterns: [expression], isExact: true };
  const parts = sequencesOf(expression)?.map((sequence) => sequenceToGlobs(sequence, allowsApproximation));
  if (parts === undefined || !parts.every((part) => part !== undefined)) return undefined;
  const patterns = [...new Set(parts.flatMap((part) => part.patterns))];
  if (patterns.length > MAX_INTERFACES)
    return allowsApproximation ? undefined : regexToGlobs(expression, true);
  const isValid = patterns.length > 0 && patterns.every((pattern) => GLOB_PATTERN.test(pattern));
  return isValid ? { patterns, isExact: parts.every((part) => part.isExact) } : undefined;
}

function sequenceToGlobs(sequence: Sequence, allowsApproximation: boolean): Patterns | undefined {
  const [start, end] = [
    sequence.findIndex((each) => each !== '^'),
    sequence.findLastIndex((each) => each !== '$'),
  ];
  const inner = sequence.slice(start < 0 ? sequence.length : start, end + 1);
  if (!inner.every((each) => typeof each === 'object')) return undefined;
  const [prefix, suffix] = [sequence[0] === '^' ? '' : '*', sequence.at(-1) === '$' ? '' : '*'];
  // Drop a repetition such as `x*` at an unanchored end of the regex, because the glob has a `*` there anyway.
  const firstFixed = inner.findIndex(({ repeats }) => !repeats);
  const lastFixed = inner.findLastIndex(({ repeats }) => !repeats);
  const atoms = inner.slice(prefix ? Math.max(0, firstFixed) : 0, suffix ? lastFixed + 1 : inner.length);
  const exact = atoms.map(({ characters, repeats }) =>
    characters === 'any' ? [repeats ? '*' : '?'] : characters,
  );
  const canBeExact = atoms.every(({ characters, repeats }) => !repeats || characters === 'any');
  const isExact =
    canBeExact && (!atoms.some(isWideClass) || (!allowsApproximation && countGlobs(exact) <= MAX_INTERFACES));
  const fullChoices = isExact
    ? exact
    : atoms.map((atom, index) => approximateAtom(atom, suffix === '' && index === atoms.length - 1));
  // If there are too many globs, limit the number at the end of the interface name to two digits instead of three.
  const isShortened = countGlobs(fullChoices) > MAX_INTERFACES && fullChoices.at(-1)?.includes('0?') === true;
  const choices = isShortened ? fullChoices.with(-1, ['', '?']) : fullChoices;
  if (countGlobs(choices) > MAX_INTERFACES) return undefined;
  const patterns = choices.reduce(
    (heads, tails) => heads.flatMap((head) => tails.map((tail) => head + tail)),
    [prefix],
  );
  return { patterns: patterns.flatMap((pattern) => fitToNameLength(pattern + suffix)), isExact };
}

function countGlobs(choices: readonly (readonly string[])[]): number {
  return choices.reduce((count, { length }) => count * length, 1);
}

/** True for a regex class with all digits or all letters. The glob `?` may replace it, but not a narrow class such as `[12]`. */
function isWideClass({ characters }: Atom): boolean {
  if (characters === 'any') return false;
  const has = (each: string) => characters.includes(each);
  return DIGITS.every(has) || (!DIGITS.some(has) && [...'abcdefghijklmnopqrstuvwxyz'].every(has));
}

function approximateAtom(atom: Atom, endsName: boolean): readonly string[] {
  const { characters, repeats } = atom;
  if (characters === 'any') return [repeats ? '*' : '?'];
  if (!repeats) return isWideClass(atom) ? ['?'] : characters;
  if (!isWideClass(atom)) return ['', ...characters];
  // Spell out a trailing number, up to two more digits. For `^eth[0-9]+$`, the glob `*` would wrongly match VLANs such as eth0.2.
  const isNumber = endsName && characters.length === DIGITS.length;
  return isNumber ? ['', '?', ...DIGITS.map((digit) => `${digit}?`)] : ['*'];
}

/** Adapts a glob to the 15-character limit of interface names. Returns no glob if it can match only longer names. */
function fitToNameLength(pattern: string): readonly string[] {
  const literalPart = pattern.replaceAll('*', '');
  if (literalPart.length > MAX_NAME_LENGTH) return [];
  return [literalPart.length === MAX_NAME_LENGTH ? literalPart : pattern.replaceAll(/\*+/g, '*')];
}

/** Converts the regular expressions from `fields[key]` to globs, and warns if the result is inexact. */
export function interfacePatterns(
  fields: FieldReader,
  key: string,
  expressions: readonly string[],
): readonly string[] {
  const uniquePatterns = (results: readonly (Patterns | undefined)[]) => [
    ...new Set(results.flatMap((each) => each?.patterns ?? [])),
  ];
  const exactResults = expressions.map((expression) => regexToGlobs(expression));
  const results =
    uniquePatterns(exactResults).length <= MAX_INTERFACES
      ? exactResults
      : expressions.map((expression) => regexToGlobs(expression, true));
  const patterns = uniquePatterns(results);
  if (patterns.length > MAX_INTERFACES || results.includes(undefined))
    fields.warn(
      key,
      'matches more names than the patterns in "interfaces", which have only * and ?: add the missing ones',
    );
  else if (!results.every((each) => each?.isExact))
    fields.warn(
      key,
      'the patterns in "interfaces" have only * and ?, so they are an approximation: check that they select the right NICs',
    );
  return patterns.slice(0, MAX_INTERFACES);
}

export function interfaceName(fields: FieldReader, key: string): string | undefined {
  const name = fields.text(key);
  if (name === undefined || INTERFACE_NAME.test(name)) return name;
  fields.rejectInvalid(key, 'expected the name of a network interface, at most 15 characters');
  return undefined;
}

/** Reads the distinct, valid interface names in `fields[key]`. Returns undefined if the field is absent. */
export function interfaceNames(fields: FieldReader, key: string): readonly string[] | undefined {
  const names = [...new Set(fields.texts(key))];
  const valid = names.filter((name) => INTERFACE_NAME.test(name));
  if (valid.length < names.length)
    fields.error(key, 'expected names of network interfaces, at most 15 characters each');
  if (valid.length > MAX_INTERFACES)
    fields.warn(key, `lbd accepts at most ${MAX_INTERFACES} network interfaces; the others are left out`);
  return fields.has(key) ? valid.slice(0, MAX_INTERFACES) : undefined;
}
