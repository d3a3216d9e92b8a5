import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import { blocksOf, PAGES } from './pages.ts';

/**
 * A snippet shows what it is about. This adds it to a file, with the tables without which it would mean nothing, and the names that
 * it uses.
 */
function complete(snippet: string, file = ''): string {
  const pool = /^\[\[pool\]\]/m.test(snippet)
    ? ''
    : '[[pool]]\nname = "internal"\naddresses = ["198.51.100.0/24"]\n';
  const bgp = /^\[\[bgp\./m.test(snippet) && !/^\[bgp\]/m.test(snippet) ? '[bgp]\nasn = 64512\n' : '';
  const peer = bgp === '' || /^\[\[bgp\.peer\]\]/m.test(snippet) ? '' : '[[bgp.peer]]\nname = "core"\n';
  const isShared =
    /^(spread = true|prefer_nodes|keep_connections|\[egress\]|\[ebpf\])/m.test(snippet) &&
    !/^\[gossip\]/m.test(file + snippet);
  const gossip = isShared ? '[gossip]\ndiscover = "kubernetes"\n' : '';
  return `${file}${snippet}\n${pool}${bgp}${peer}${gossip}`;
}

const SHIPPED = readFileSync(new URL('../../../etc/lbd.toml.example', import.meta.url), 'utf8');

/** What `lbctl setup` writes, as the quick start shows. */
const [, SET_UP = ''] =
  /^cat >\/etc\/lbd\.toml <<'END'\n([\s\S]*?)^END$/m.exec(
    readFileSync(new URL('../../../docs/quick-start.md', import.meta.url), 'utf8'),
  ) ?? [];

/** That file after a reader has added the snippet, and has done what its comments say. */
function addedToSetUp(snippet: string): string {
  const added = snippet.replace(/^\[gossip\] +# unless it is there already.*\n(?:.+\n)*/m, '');
  const isReplacement = /^\[\[pool\]\] +# (?:edit|delete) the existing pool/m.test(snippet);
  return complete(added, isReplacement ? SET_UP.replace(/^\[\[pool\]\]\n(?:.+\n)*/m, '') : SET_UP);
}

test('lbd accepts every snippet of TOML in the documentation without a warning, also appended to the shipped file and to that of the quick start', () => {
  assert.match(SET_UP, /^\[gossip\]\n[\s\S]*^\[\[pool\]\]\n/m);
  const snippets = PAGES.flatMap(({ path, text }) =>
    blocksOf(text)
      .filter(({ language }) => language === 'toml')
      .map((block) => ({ where: `${path}:${block.line}`, text: block.text })),
  );
  assert.ok(snippets.length > 20, `${snippets.length} snippets found`);
  const problems = snippets.flatMap(({ where, text }) => {
    const files = [complete(text), complete(text, SHIPPED), addedToSetUp(text)];
    return files.flatMap((whole) => {
      const parsed = parseConfig(whole, where, { hostName: 'edge' });
      return (parsed.ok ? parsed.value.warnings : parsed.error).map(formatProblem);
    });
  });
  assert.deepEqual(problems, []);
});
