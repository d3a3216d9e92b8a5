/**
 * The shipped file has its [[pool]] commented out, because the first release refuses a pool without keys. People and their scripts
 * uncomment only its keys, as other releases allow. So this one header counts once a key below it is set.
 */

const SHIPPED_HEADER = /^(# The addresses for Services\..*\r?\n)#(?=\[\[pool\]\]\r?\n)/m;
const KEY_OR_HEADER = /^[ \t]*(?:#?\[|[^\s#])/m;

export function withShippedPool(text: string): string {
  const found = SHIPPED_HEADER.exec(text);
  if (found === null) return text;
  const below = text.slice(text.indexOf('\n', found.index + found[0].length));
  const next = KEY_OR_HEADER.exec(below)?.[0] ?? '[';
  return next.endsWith('[') ? text : text.replace(SHIPPED_HEADER, '$1');
}
