import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { loadConfig } from '../../../../../src/config/io/load.ts';
import type { ConfigProblem } from '../../../../../src/config/types.ts';
import { ConfigOrigin } from '../../../../../src/daemon/run/config-origin.ts';
import { hostReportOf } from '../../../../../src/daemon/status/cluster/host-report.ts';
import { publicConfigText, publicText } from '../../../../../src/daemon/status/cluster/public-text.ts';
import { temporaryDirectory } from '../../../cli/support/fake-daemon.ts';
import { statusDocument } from '../../../cli/support/status-document.ts';

const PEER = '[bgp]\nasn = 65000\n[[bgp.peer]]\naddress = "10.0.0.254"\nasn = 65001\n';

function problemsOf(context: TestContext, toml: string): readonly ConfigProblem[] {
  const file = join(temporaryDirectory(context), 'lbd.toml');
  writeFileSync(file, toml, { mode: 0o600 });
  const loaded = loadConfig(file);
  assert.ok(!loaded.ok, toml);
  return loaded.error;
}

/** The parser's errors for a file, as they are published. */
function errorsOf(context: TestContext, toml: string, reword = (message: string) => message): string {
  return problemsOf(context, toml)
    .map((error) => publicConfigText({ ...error, message: reword(error.message) }))
    .join('\n');
}

const REWORDINGS: readonly ((message: string) => string)[] = [
  (message) => message,
  (message) => message.replace('expected', 'wanted').replace(', got', ' but found'),
  (message) => message.split(', got ').reverse().join(' is not what was '),
  (message) => `ConfigMap a/b: expected a known key: ${message}`,
];

test("an error in a host's file keeps its key and its advice", (context) => {
  assert.match(
    errorsOf(context, `${PEER}password = "x"\n`),
    /password: expected a known key, got "password"; .* set "password_file"/,
  );
  assert.match(errorsOf(context, '[log]\nlevl = "info"\n'), /got "levl"; did you mean "level"\?/);
  assert.match(errorsOf(context, '[log]\nlevel = "inf"\n'), /got \(removed\); did you mean "info"\?/);
});

test('a secret that was pasted in the wrong place is not published, however the message is worded', (context) => {
  for (const toml of [
    `${PEER}password = "Hunter2"\n`,
    `${PEER}password = Hunter2\n`,
    `${PEER}password_file = "Hunter2"\n`,
    `${PEER}hold_time = "Hunter2"\n`,
    '[gossip]\nlabel = Hunter2\n',
    '[gossip]\ninsecure = true\nseeds = ["Hunter2, Hunter2b"]\n',
    '[kubernetes]\nlease_namespace = "Hunter2"\n',
    '[kubernetes]\nconfig_map = "hunter2"\n',
    `[log]\nlevel = "\\t\\"Hunter2\\u200b${' x'.repeat(80)}"\n`,
    '[[pool]]\naddresses = ["10.0.0.0/28"]\nipam = "hunter2"\n',
  ])
    for (const reword of REWORDINGS) assert.doesNotMatch(errorsOf(context, toml, reword), /hunter2/i);
});

test("a host's report has the advice of errors and warnings, and the value only if it is from the ConfigMap", (context) => {
  const published = (file: string) => {
    const warnings = problemsOf(context, '[log]\nlevel = "Hunter2"\n').map((each) => ({ ...each, file }));
    const origin = new ConfigOrigin(file, { digest: '', warnings, listing: () => assert.fail() });
    origin.recordRejection(warnings);
    const report = hostReportOf(statusDocument({ config: origin.status([]), problems: origin.warnings }));
    return [report.problems[0]?.text ?? '', report.rejectedConfigs[0]?.errors[0] ?? ''];
  };
  for (const text of published('/etc/lbd.conf')) assert.match(text, /"info".* \(removed\)$/);
  for (const text of published('ConfigMap kube-system/lbd')) assert.match(text, /"info".* "Hunter2"$/);
});

test('the query of a URL is not published', () => {
  assert.equal(
    publicText('http://:8080/health?key=S3cret&a="b"c: refused; https://ipam/?auth=S3cret'),
    'http://:8080/health?(removed): refused; https://ipam/?(removed)',
  );
});
