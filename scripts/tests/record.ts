import { appendFileSync, mkdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Outcome } from './outcome.ts';
import { readsDocs } from './reads-docs.ts';
import { hashSourceTree, type SourceTree } from './source-tree.ts';
import { ROOT } from './suites.ts';

export const RECORD_FILE = 'build/test-results.jsonl';
const PATH = join(ROOT, RECORD_FILE);

/** One run of one test file. */
export type Entry = {
  readonly file: string;
  /** Identifies the part of the source tree that the file depends on. */
  readonly tree: string;
  /** `incomplete`: no test failed, but some were skipped. They may be able to run next time. */
  readonly result: 'passed' | 'failed' | 'incomplete';
  readonly tookMs: number;
  readonly at: string;
  /** The names of the tests that failed. */
  readonly failures: readonly string[];
};

/** The results from which `make test-all` resumes. Lines are only appended, so a killed run can damage at most its last one. */
export class TestRecord {
  readonly #tree: SourceTree;
  readonly #entries: Entry[];

  constructor(tree: SourceTree) {
    this.#tree = tree;
    mkdirSync(dirname(PATH), { recursive: true });
    const text = readFileSync(PATH, { encoding: 'utf8', flag: 'a+' });
    if (text !== '' && !text.endsWith('\n')) appendFileSync(PATH, '\n');
    this.#entries = text.split('\n').flatMap((line) => parseEntry(line) ?? []);
  }

  /** Whether the file's latest run on this source tree passed. */
  hasPassed(file: string): boolean {
    return this.#runsOf(file).at(-1)?.result === 'passed';
  }

  /** The file's failed runs on this source tree, if its latest run had no failure. */
  earlierFailures(file: string): readonly Entry[] {
    const runs = this.#runsOf(file);
    return runs.at(-1)?.result === 'failed' ? [] : runs.filter(({ result }) => result === 'failed');
  }

  add(outcomes: readonly Outcome[]): void {
    const treeNow = hashSourceTree();
    for (const { file, failures, skips, tookMs } of outcomes) {
      const tree = treeOf(file, this.#tree);
      if (treeNow === undefined || treeOf(file, treeNow) !== tree) {
        console.log(`${file}: not recorded, because the source tree has changed during this run`);
        continue;
      }
      const unlessFailed = skips.length > 0 ? 'incomplete' : 'passed';
      const entry: Entry = {
        file,
        tree,
        result: failures.length > 0 ? 'failed' : unlessFailed,
        tookMs: Math.round(tookMs),
        at: new Date().toISOString(),
        failures: failures.map(({ title }) => title),
      };
      this.#entries.push(entry);
      appendFileSync(PATH, `${JSON.stringify(entry)}\n`);
    }
  }

  #runsOf(file: string): readonly Entry[] {
    const tree = treeOf(file, this.#tree);
    return this.#entries.filter((entry) => entry.file === file && entry.tree === tree);
  }
}

function treeOf(file: string, { code, docs }: SourceTree): string {
  return readsDocs(file) ? `${code}+${docs}` : code;
}

/** Undefined for a damaged line. The other fields are only compared or printed, so a wrong type does no harm there. */
function parseEntry(line: string): Entry | undefined {
  try {
    const entry = JSON.parse(line) as Entry;
    return Array.isArray(entry.failures) ? entry : undefined;
  } catch {
    return undefined;
  }
}
