import { type Page, proseOf } from '../../test/unit/docs/pages.ts';

const README_MAX_LINES = 100;
const PAGE_MAX_LINES = 200;
const VERSION_MAX_LINES = 35;
const MAX_USER_WORDS = 25_000;
const MAX_CAVEATS = 5;

/** Pages to look things up in, which are as long as what they list. */
const REFERENCE = /^(?:CHANGELOG\.md$|docs\/reference\/)/;

const MONTHS = 'January|February|March|April|May|June|July|August|September|October|November|December';
const DATE = new RegExp(String.raw`\b20\d\d-\d\d-\d\d\b|\b(?:${MONTHS}) 20\d\d\b`);

function lines(text: string): number {
  return text.trimEnd().split('\n').length;
}

/** Checks that a page is short and describes the present. Returns a message for each violation. */
export function checkPage({ path, text }: Page): readonly string[] {
  const found: string[] = [];
  const maxLines = path === 'README.md' ? README_MAX_LINES : PAGE_MAX_LINES;
  if (!REFERENCE.test(path) && lines(text) > maxLines)
    found.push(`${path}: expected at most ${maxLines} lines, got ${lines(text)}`);
  const versions = path === 'CHANGELOG.md' ? text.split(/^## /m).slice(1) : [];
  for (const version of versions.filter((section) => lines(section) > VERSION_MAX_LINES))
    found.push(
      `${path}: expected at most ${VERSION_MAX_LINES} lines for "${version.split('\n')[0]}", got ${lines(version)}`,
    );
  const date = /^docs\/(?!adr\/)/.test(path) ? DATE.exec(proseOf(text)) : null;
  if (date !== null) found.push(`${path}: "${date[0]}": describe the present, without dates`);
  return found;
}

/** Checks the word budget, and that each page lists few limits, so that none is overlooked. */
export function checkUserPages(pages: readonly Page[]): readonly string[] {
  const isCrowded = (section: string): boolean =>
    section.startsWith('Limits') && (section.match(/^ *- /gm)?.length ?? 0) > MAX_CAVEATS;
  const found = pages
    .filter(({ text }) => text.split(/^#+ /m).some(isCrowded))
    .map(
      ({ path }) =>
        `${path}: more than ${MAX_CAVEATS} limits: keep what can cause an outage, and move the rest to docs/reference/limits.md`,
    );
  // As `wc -w` counts.
  const words = pages.flatMap(({ text }) => text.match(/\S+/g) ?? []).length;
  if (words > MAX_USER_WORDS)
    found.push(
      `the user pages have ${words} words, and a budget of ${MAX_USER_WORDS}: say a thing once, or move it to docs/reference`,
    );
  return found;
}
