import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { describeAccess } from '../../../../src/cli/check/describe-access.ts';
import { loadConfig } from '../../../../src/config/io/load.ts';
import { formatProblem } from '../../../../src/config/problem.ts';
import { checkAccess } from '../../../../src/kube/io/credentials/access-check.ts';
import { allocationOf, pool, run, service } from '../../ipam/fixtures.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';

/** Files as people write them, and what lbd says about them. */

const POOL = '[[pool]]\nname = "default"\naddresses = ["192.0.2.10-192.0.2.50"]\n';
const GOOD = /^$/;

const CONFIGURATIONS: Readonly<Record<string, readonly [text: string, said: RegExp]>> = {
  'an IPv6 seed with a port but no brackets': [
    `[gossip]\ninsecure = true\nseeds = ["2001:db8::1:7946"]\n${POOL}`,
    /for port 7946 write "\[2001:db8::1\]:7946"$/,
  ],
  'a pool whose first line is still a comment': [
    `[kubernetes]\n#${POOL}`,
    /"name" and "addresses", which belong in \[\[pool\]\], whose line 2 is still a comment$/,
  ],
  'a range with an en dash': [POOL.replace('10-', '10\u2013'), GOOD],
  'a no-break space after a key': [
    POOL.replace('name ', 'name\u00a0'),
    /has the non-ASCII character U\+00A0$/,
  ],
  'a zero-width space before an address': [
    POOL.replace('["', '["\u200b'),
    /it has the non-ASCII character U\+200B$/,
  ],
  'an aggregate before its pool': [
    `[pool.aggregate]\nv4 = 24\n${POOL}`,
    /expected \[pool\.aggregate\] after the \[\[pool\]\] that it is for, got it before, on line 1$/,
  ],
  'interfaces outside of their table': [
    `interfaces = ["eth0"]\n${POOL}`,
    /"interfaces", which belongs in \[local\]/,
  ],
  'two interfaces in one text': [
    `[local]\ninterfaces = ["eth0,eth1"]\n${POOL}`,
    /write them as separate elements: \["eth0", "eth1"\]$/,
  ],
  'a prefix with a space behind it': [POOL.replace('10-192.0.2.50', '0/24 '), GOOD],
  'a single address': [POOL.replace('-192.0.2.50', ''), GOOD],
};

for (const [what, [text, said]] of Object.entries(CONFIGURATIONS)) {
  test(`the configuration has ${what}`, (context) => {
    const file = join(temporaryDirectory(context), 'lbd.toml');
    writeFileSync(file, text);
    const loaded = loadConfig(file);
    const problems = loaded.ok ? loaded.value.warnings : loaded.error;
    assert.match(problems.map(formatProblem).join('\n'), said);
  });
}

const KUBECONFIG = `apiVersion: v1
kind: Config
clusters:
- name: kubernetes
  cluster:
    server: https://192.0.2.1:6443
users:
- name: lbd
  user:
    token: tok8en.0123456789abcdef
contexts:
- name: lbd
  context: {cluster: kubernetes, user: lbd}
current-context: lbd
`;

const KUBECONFIGS: Readonly<Record<string, readonly [text: string, said: RegExp]>> = {
  'a tab below its token': [KUBECONFIG.replace('\ncontexts', '\n\tcontexts'), /line 11, column 1: got a tab/],
  'a user without credentials': [
    KUBECONFIG.replace(/user:\n {4}token.*/, 'user: {}'),
    /user "lbd" of the kubeconfig has no credentials/,
  ],
  'the loopback address of another host, as on k3s': [
    KUBECONFIG.replace('192.0.2.1', '127.0.0.1'),
    /127\.0\.0\.1 is this host; if the API server is on another host, put its address in the kubeconfig/,
  ],
  'DATA+OMITTED in place of the CA': [
    KUBECONFIG.replace('server:', 'certificate-authority-data: DATA+OMITTED\n    server:'),
    /certificate-authority-data .* contains no certificate.* "kubectl config view" needs --raw/,
  ],
  'HTTPS in capital letters': [
    KUBECONFIG.replace('https', 'HTTPS'),
    /^[^\n]*\n[^\n]* points to https:\/\/192\.0\.2\.1:6443\.$/,
  ],
};

for (const [what, [text, said]] of Object.entries(KUBECONFIGS)) {
  test(`the kubeconfig has ${what}`, async (context) => {
    const directory = temporaryDirectory(context);
    const file = join(directory, 'lbd.toml');
    const kubeconfig = join(directory, 'kubeconfig');
    writeFileSync(file, `kubernetes.kubeconfig = "${kubeconfig}"\n${POOL}`);
    writeFileSync(kubeconfig, text, { mode: 0o600 });
    const loaded = loadConfig(file);
    assert.ok(loaded.ok);
    const { config } = loaded.value;
    const report = await checkAccess({
      config: config.kubernetes,
      stateDirectory: directory,
      isOffline: true,
      timeoutMs: 1_000,
    });
    const lines = describeAccess(config, report).remarks.map((remark) => remark.text);
    assert.match(lines.join('\n'), said);
    assert.doesNotMatch(lines.join('\n'), /tok8en/);
  });
}

test('a Service has an annotation whose name is nearly right', () => {
  for (const [name, meant] of [
    ['lbd.io/address', 'lbd.io/addresses'],
    ['lbd.io/adresses', 'lbd.io/addresses'],
    ['lbd.io/Pool', 'lbd.io/pool'],
  ] as const) {
    const written = service('a', { annotations: { [name]: '192.0.2.11' } });
    const allocation = allocationOf(run([pool('default', ['192.0.2.10-192.0.2.50'])], [written]), 'a');
    assert.ok(allocation.kind === 'refused');
    assert.equal(allocation.reason, `unknown annotation "${name}": did you mean ${meant}?`);
  }
});
