/**
 * Treats a commented-out `[[pool]]` header as present if the keys below it are uncommented. lbd 0.7 ships the header that way,
 * and an upgrade never changes an edited lbd.toml.
 */

import type { ConfigProblem } from '../types.ts';

const SHIPPED_HEADER = /^(# The addresses for Services\..*\r?\n)#(?=\[\[pool\]\]\r?\n)/m;
const KEY_OR_HEADER = /^[ \t]*(?:#?\[|[^\s#])/m;

export function withShippedPool(text: string): string {
  return commentedHeaderLine(text) === undefined ? text : text.replace(SHIPPED_HEADER, '$1');
}

export function shippedPoolWarnings(file: string, text: string): readonly ConfigProblem[] {
  const line = commentedHeaderLine(text);
  const message = 'expected [[pool]] before its keys, got #[[pool]]: remove the "#"';
  return line === undefined ? [] : [{ severity: 'warning', file, line, key: '', message }];
}

/** Returns the line of the packaged `[[pool]]` header if it is commented out but has keys below it. */
function commentedHeaderLine(text: string): number | undefined {
  const match = SHIPPED_HEADER.exec(text);
  if (match === null) return undefined;
  const end = text.indexOf('\n', match.index + match[0].length);
  const next = KEY_OR_HEADER.exec(text.slice(end))?.[0] ?? '[';
  return next.endsWith('[') ? undefined : text.slice(0, end).split('\n').length;
}
