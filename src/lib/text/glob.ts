/** Compiles a glob pattern (`*` for any characters, `?` for one) into an anchored regular expression. */
export function patternToRegExp(pattern: string): RegExp {
  return new RegExp(`^${regExpSourceOf(pattern)}$`);
}

function regExpSourceOf(pattern: string): string {
  const escaped = pattern.replace(/[.+^${}()|[\]\\]/g, '\\$&');
  return escaped.replaceAll(/\*+/g, '.*').replaceAll('?', '.');
}

export function matchesAny(patterns: readonly string[], name: string): boolean {
  return patterns.some((pattern) => patternToRegExp(pattern).test(name));
}

/** Like `matchesAny()`, but an empty list of patterns matches every name. */
export function appliesTo(patterns: readonly string[], name: string): boolean {
  return patterns.length === 0 || matchesAny(patterns, name);
}

/** A faster `matchesAny()` for many names: compiles the patterns once, and keeps literal names in a set. */
export function nameMatcher(patterns: readonly string[]): (name: string) => boolean {
  const names = new Set(patterns);
  const sources = patterns.filter(isPattern).map(regExpSourceOf);
  if (sources.length === 0) return (name) => names.has(name);
  const expression = new RegExp(`^(?:${sources.join('|')})$`);
  return (name) => names.has(name) || expression.test(name);
}

export function isPattern(name: string): boolean {
  return /[*?]/.test(name);
}
