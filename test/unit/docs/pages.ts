import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

export const ROOT = join(import.meta.dirname, '../../..');

/** A page of the documentation. */
export type Page = {
  /** Relative to the root of the tree. */
  readonly path: string;
  readonly text: string;
};

export type Block = {
  /** The word after the opening fence, or nothing. */
  readonly language: string;
  readonly text: string;
  /** The first line of the text, from 1. */
  readonly line: number;
};

export const PAGES: readonly Page[] = globSync(['*.md', 'docs/**/*.md', 'packaging/**/*.md'], { cwd: ROOT })
  .sort()
  .map((path) => ({ path, text: readFileSync(join(ROOT, path), 'utf8') }));

/** What an operator reads from start to end, as opposed to the reference and the pages for contributors. */
export const USER_PAGES: readonly Page[] = PAGES.filter(({ path }) =>
  /^(?:README\.md|docs\/(?!architecture\.md)[^/]+)$/.test(path),
);

export function textOf(path: string): string {
  return PAGES.find((page) => page.path === path)?.text ?? assert.fail(`expected the page ${path}`);
}

/** The text under a second-level heading, with its subsections. */
export function sectionOf(path: string, heading: string): string {
  const sections = textOf(path).split(/^## /m);
  const section = sections.find((each) => each.startsWith(`${heading}\n`));
  return section ?? assert.fail(`expected the heading "${heading}" in ${path}`);
}

const FENCE = /^( *)```(\w*)\n([\s\S]*?)^\1```$/gm;

/** The fenced blocks of a page, without the indentation of a list. */
export function blocksOf(text: string): readonly Block[] {
  return [...text.matchAll(FENCE)].map(({ index, 1: indent = '', 2: language = '', 3: inner = '' }) => ({
    language,
    text: inner.replaceAll(new RegExp(`^${indent}`, 'gm'), ''),
    line: lineAt(text, index) + 1,
  }));
}

/** The page with its fenced blocks blanked, so that offsets and lines stay. */
export function proseOf(text: string): string {
  return text.replaceAll(FENCE, (block) => block.replaceAll(/[^\n]/g, ' '));
}

export function lineAt(text: string, offset: number): number {
  return text.slice(0, offset).split('\n').length;
}
