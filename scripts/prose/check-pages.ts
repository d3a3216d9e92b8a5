import { type Page, proseOf } from '../../test/unit/docs/pages.ts';

const MONTHS = 'January|February|March|April|May|June|July|August|September|October|November|December';
const DATE = new RegExp(String.raw`\b20\d\d-\d\d-\d\d\b|\b(?:${MONTHS}) 20\d\d\b`);

/** Checks that a page describes the present. Returns a message for each violation. */
export function checkPage({ path, text }: Page): readonly string[] {
  const date = /^docs\/(?!adr\/)/.test(path) ? DATE.exec(proseOf(text)) : null;
  return date === null ? [] : [`${path}: "${date[0]}": describe the present, without dates`];
}

/** The size of these pages, so that a writer sees them grow. Words are counted as `wc -w` does. */
export function totalsOf(pages: readonly Page[]): string {
  const words = pages.flatMap(({ text }) => text.match(/\S+/g) ?? []).length;
  const lines = pages.flatMap(({ text }) => text.trimEnd().split('\n')).length;
  return `${pages.length} pages, ${lines} lines, ${words} words`;
}
