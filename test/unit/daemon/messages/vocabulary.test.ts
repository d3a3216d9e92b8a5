import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const SRC = fileURLToPath(new URL('../../../../src/', import.meta.url));

/** The sources of the texts in status, doctor, the status page, the status ConfigMap, conditions and Events. */
const SOURCES = [
  'cli/{commands,doctor,render}/**/*.ts',
  'daemon/**/*.{ts,html}',
  'election/{explain,ownership/*-messages,wire/failure}.ts',
  '{bgp,health-checks,iface,ipam,kube,layer2-coordinator}/**/*.ts',
  'lib/text/*.ts',
];
/** `lbctl explain` and the help texts of metrics are for those who want the details. The ledger has only assertions. */
const EXEMPT_FILES = ['cli/render/render-explain.ts', 'daemon/status/metrics.ts', 'ipam/ledger.ts'];
const EXPLAIN_ONLY = ["'it has the newest claim'"];

const ELECTION_TERMS = /\b(?:epoch|(?:un)?claim|segment|incarnation)(?:s|ed|ing)?\b/i;
const COMMENT_OR_STRING =
  /\/\*[\s\S]*?\*\/|\/\/.*|'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"|`(?:[^`\\]|\\.)*`|>[\w ,.]+</g;

/** The sentences, table headings and HTML texts of a source file that use a term of the election. */
function textsWithElectionTerms(source: string): readonly string[] {
  return (source.match(COMMENT_OR_STRING) ?? []).filter((literal) => {
    const text = literal.replaceAll(/\$?\{[^}]*\}?/g, '_');
    const isForPeople = !text.startsWith('/') && / |^.[A-Z]/.test(text);
    return isForPeople && ELECTION_TERMS.test(text) && !EXPLAIN_ONLY.includes(literal);
  });
}

test('status, conditions and Events do not use the terms of the election', () => {
  const files = globSync(SOURCES, { cwd: SRC }).filter((file) => !EXEMPT_FILES.includes(file));
  assert.ok(files.includes('daemon/controllers/event-reporter.ts') && files.includes('election/explain.ts'));
  const found = files.flatMap((file) =>
    textsWithElectionTerms(readFileSync(SRC + file, 'utf8')).map((text) => `${file}: ${text}`),
  );
  assert.deepEqual(found, []);
});

test('the search finds sentences and headings, but no comments, keys or placeholders', () => {
  const texts = ["'h1 claims it'", "'EPOCH'", '>Segment<'];
  const others = ["'claims'", "'in {segment}'", '// the epoch of a claim'];
  assert.deepEqual(textsWithElectionTerms([...texts, ...others].join('\n')), texts);
});
