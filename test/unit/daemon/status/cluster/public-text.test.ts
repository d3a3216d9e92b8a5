import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { loadConfig } from '../../../../../src/config/io/load.ts';
import { formatProblem } from '../../../../../src/config/problem.ts';
import { publicConfigText, publicText } from '../../../../../src/daemon/status/cluster/public-text.ts';
import { temporaryDirectory } from '../../../cli/support/fake-daemon.ts';

const PEER = '[bgp]\nasn = 65000\n[[bgp.peer]]\naddress = "10.0.0.254"\nasn = 65001\n';

/** The parser's errors for a file, as they are published. */
function errorsOf(context: TestContext, toml: string): string {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  writeFileSync(file, toml, { mode: 0o600 });
  const loaded = loadConfig(file);
  assert.ok(!loaded.ok, toml);
  return loaded.error.map((error) => publicConfigText(formatProblem(error))).join('\n');
}

test("an error in a host's file keeps its key and its advice", (context) => {
  assert.match(
    errorsOf(context, `${PEER}password = "x"\n`),
    /password: expected a known key, got "password"; .* set "password_file"/,
  );
  assert.match(errorsOf(context, '[log]\nlevl = "info"\n'), /got "levl"; did you mean "level"\?/);
  assert.match(errorsOf(context, '[log]\nlevel = "inf"\n'), /got \(removed\); did you mean "info"\?/);
});

test('a secret that was pasted in the wrong place is not published', (context) => {
  for (const toml of [
    `${PEER}password = "Hunter2"\n`,
    `${PEER}password = Hunter2\n`,
    `${PEER}password_file = "Hunter2"\n`,
    `${PEER}hold_time = "Hunter2"\n`,
    '[gossip]\nlabel = Hunter2\n',
    '[gossip]\ninsecure = true\nseeds = ["Hunter2, Hunter2b"]\n',
    '[kubernetes]\nlease_namespace = "Hunter2"\n',
  ])
    assert.doesNotMatch(errorsOf(context, toml), /hunter2/i);
});

test('the query of a URL is not published', () => {
  assert.equal(
    publicText('http://:8080/health?key=S3cret&a="b"c: refused; https://ipam/?auth=S3cret'),
    'http://:8080/health?(removed): refused; https://ipam/?(removed)',
  );
});
