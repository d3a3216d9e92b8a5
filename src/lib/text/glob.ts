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

/** Whether `name` matches any of the glob patterns. An empty list matches every name. */
export function appliesTo(patterns: readonly string[], name: string): boolean {
  return patterns.length === 0 || matchesAny(patterns, name);
}

/** Compiles glob patterns into a fast test for many names. Literal names are looked up in a set. */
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
