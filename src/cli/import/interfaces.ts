import { MAX_INTERFACES } from '../../config/schema/schema-text.ts';
import type { Fields } from './leftovers.ts';

/** Other projects choose network interfaces by names or regular expressions, lbd by patterns with `*` and `?`. */

/** Names that the kernel accepts, at most 15 characters (IFNAMSIZ), with wildcards. */
const PATTERN = /^[\w.@*?-]{1,15}$/;
/** Without wildcards, and without characters that separate or follow names in the output of `ip`. */
const NAME = /^[^\s/:,;@*?]{1,15}$/;
/** One character or a class of them, and how often. */
const TOKEN = /(\[[\w-]+\]|\\[d.]|[\w.@-])([*+]?)/gy;
const NAME_CHARACTERS = [...'0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_-.'];

/** `isExact` is false when the expression matches more names. */
type Patterns = { readonly patterns: readonly string[]; readonly isExact: boolean };

/** Patterns that match only names that a regular expression matches. Undefined when it has parts that no pattern can express. */
export function patternsOf(expression: string): Patterns | undefined {
  // Somebody who writes eth0 means that one, although the expression matches veth0, too.
  if (/^[\w-]{0,14}\d$/.test(expression)) return { patterns: [expression], isExact: true };
  const match = /^(\^?)(?:\(([^()]*)\)|([^()|]*?))(\$?)$/.exec(expression);
  if (match === null) return undefined;
  const [, start, group, plain = '', end] = match;
  const parts = (group ?? plain).split('|').map((part) => expanded(part, start === '', end === ''));
  if (!parts.every((part) => part !== undefined)) return undefined;
  const patterns = [...new Set(parts.flatMap((part) => part.patterns))];
  const isValid = patterns.length <= MAX_INTERFACES && patterns.every((pattern) => PATTERN.test(pattern));
  return isValid ? { patterns, isExact: parts.every((part) => part.isExact) } : undefined;
}

function expanded(part: string, isOpenAtStart: boolean, isOpenAtEnd: boolean): Patterns | undefined {
  const tokens = [...part.matchAll(TOKEN)];
  if (tokens.map(([text]) => text).join('') !== part) return undefined;
  let patterns = [isOpenAtStart ? '*' : ''];
  let isExact = true;
  for (const [index, [, atom = '', repeat]] of tokens.entries()) {
    const any = repeat === '' ? '?' : repeat === '+' ? '?*' : '*';
    const choices = atom === '.' ? [any] : charactersOf(atom);
    if (choices === undefined || patterns.length * choices.length > MAX_INTERFACES) return undefined;
    // At an open end, it makes no difference how often something is repeated.
    const isLast = isOpenAtEnd && index === tokens.length - 1;
    if (atom !== '.' && repeat === '*' && isLast) continue;
    if (atom !== '.' && repeat !== '' && !isLast) isExact = false;
    patterns = patterns.flatMap((before) => choices.map((choice) => `${before}${choice}`));
  }
  return {
    patterns: patterns.map((each) => `${each}${isOpenAtEnd ? '*' : ''}`.replaceAll(/\*+/g, '*')),
    isExact,
  };
}

/** Undefined for a class with a range that runs backwards. */
function charactersOf(atom: string): readonly string[] | undefined {
  if (atom.length === 1) return [atom];
  try {
    const expression = new RegExp(atom);
    return NAME_CHARACTERS.filter((character) => expression.test(character));
  } catch {
    return undefined;
  }
}

/** The patterns for the regular expressions in `fields[key]`. What they lack is reported. */
export function interfacePatterns(
  fields: Fields,
  key: string,
  expressions: readonly string[],
): readonly string[] {
  const converted = expressions.map(patternsOf);
  const patterns = [...new Set(converted.flatMap((each) => each?.patterns ?? []))];
  if (patterns.length > MAX_INTERFACES || !converted.every((each) => each?.isExact))
    fields.leave(
      key,
      'matches more names than the patterns in "interfaces", which have only * and ?: add the missing ones',
    );
  return patterns.slice(0, MAX_INTERFACES);
}

/** The name in `fields[key]`. */
export function interfaceName(fields: Fields, key: string): string | undefined {
  const name = fields.text(key);
  if (name === undefined || NAME.test(name)) return name;
  fields.doubt(key, 'expected the name of a network interface, at most 15 characters');
  return undefined;
}

/** The valid names in `fields[key]`, each once. Undefined when there is no list. */
export function interfaceNames(fields: Fields, key: string): readonly string[] | undefined {
  const names = [...new Set(fields.texts(key))];
  const valid = names.filter((name) => NAME.test(name)).slice(0, MAX_INTERFACES);
  if (valid.length < names.length)
    fields.leave(
      key,
      `expected up to ${MAX_INTERFACES} names of network interfaces, at most 15 characters each; the others are left out`,
    );
  return fields.has(key) ? valid : undefined;
}
