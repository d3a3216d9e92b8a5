import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { parseAccountToken } from '../../../../src/kube/account-token.ts';
import { checkAccess } from '../../../../src/kube/io/credentials/access-check.ts';
import { type ApiServer, startApiServer } from '../../../support/apiserver/server.ts';
import { type TestIo, testIo } from '../support/test-io.ts';

let api: ApiServer;
let directory: string;
let admin: string;
before(async () => {
  api = await startApiServer();
  directory = mkdtempSync(join(tmpdir(), 'lbd-kubeconfig-'));
  admin = join(directory, 'admin');
  // Many administrators’ own files are as readable as this one.
  writeFileSync(admin, api.kubeconfigFor('admin'), { mode: 0o644 });
  writeFileSync(join(directory, 'ca.crt'), api.caPem);
});
after(async () => {
  await api.close();
  rmSync(directory, { recursive: true });
});

async function run(args: readonly string[], env: TestIo['env'] = {}): Promise<TestIo & { status: number }> {
  const io = testIo({ env });
  const status = await lbctl(['kubeconfig', ...args], io);
  return { ...io, status };
}

function tokenIn(text: string): string {
  return /token: "(.+)"/.exec(text)?.[1] ?? '';
}

test('lbctl kubeconfig creates the account and roles, and writes a kubeconfig that works for lbd', async () => {
  const output = join(directory, 'new/kubeconfig');
  const args = [
    '--admin-kubeconfig',
    admin,
    '--server',
    api.url,
    '--ca',
    join(directory, 'ca.crt'),
    '-o',
    output,
  ];
  const made = await run(args);
  assert.equal(made.status, 0, made.stderr());
  assert.deepEqual(made.stdout().split('\n').slice(0, 5), [
    'ServiceAccount kube-system/lbd applied',
    'ClusterRole lbd applied',
    'ClusterRoleBinding lbd applied',
    'Role kube-system/lbd applied',
    'RoleBinding kube-system/lbd applied',
  ]);
  assert.match(made.stdout(), /\nthe token is valid for 30d; lbd renews it halfway through/);
  assert.equal((statSync(output).mode & 0o777 & ~0o040).toString(8), '600');
  assert.deepEqual(readdirSync(join(directory, 'new')), ['kubeconfig']);
  const { kubeconfig, api: asked } = await checkAccess({
    config: { kubeconfig: output, context: undefined, leaseNamespace: 'kube-system' },
    stateDirectory: directory,
    isOffline: false,
    timeoutMs: 60_000,
  });
  assert.ok(kubeconfig.kind === 'usable' && asked?.kind === 'answers', JSON.stringify({ kubeconfig, asked }));
  assert.equal(kubeconfig.token?.account, 'kube-system/lbd');
  assert.deepEqual(asked.missing, []);

  const before = readFileSync(output, 'utf8');
  const again = await run(args);
  assert.equal(again.status, 0, again.stderr());
  assert.equal(again.stdout(), made.stdout());
  const now = readFileSync(output, 'utf8');
  assert.notEqual(tokenIn(now), tokenIn(before));
  assert.equal(
    now.replace(tokenIn(now), ''),
    before.replace(tokenIn(before), ''),
    'only the token is another one',
  );
});

test('lbctl kubeconfig finds the administrator’s kubeconfig as kubectl does, and uses its server and CA', async () => {
  const other = join(directory, 'other');
  writeFileSync(
    other,
    api.kubeconfigFor('admin').replace(api.url, 'https://192.0.2.1:6443').replaceAll('test', 'old'),
  );
  const args = ['--output', '-', '--token-lifetime', '2h', '--admin-context', 'test'];
  const made = await run(args, { KUBECONFIG: `/nowhere:${other}:${admin}` });
  assert.equal(made.status, 0, made.stderr());
  assert.match(made.stdout(), new RegExp(`server: "${api.url}"`));
  const token = parseAccountToken(tokenIn(made.stdout()));
  assert.ok(token);
  assert.equal(token.expiresAtMs - token.issuedAtMs, 2 * 3_600_000);
  assert.match(made.stderr(), /RoleBinding kube-system\/lbd applied\nthe token is valid for 2h;/);
});

test('lbctl kubeconfig refuses to write a kubeconfig that would not work for lbd, except with --no-verify', async (context) => {
  const output = join(directory, 'unreachable');
  const server = createServer((socket) => void socket.destroy());
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  context.after(() => server.close());
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const args = ['--admin-kubeconfig', admin, '--server', url, '-o', output];
  const refused = await run(args);
  assert.equal(refused.status, 1);
  assert.match(
    refused.stderr(),
    new RegExp(
      `^lbctl: the kubeconfig was not written, because it does not work with ${url}: cannot get /version: `,
    ),
  );
  assert.throws(() => statSync(output), /ENOENT/);
  const made = await run([...args, '--no-verify']);
  assert.equal(made.status, 0, made.stderr());
  assert.ok(readFileSync(output, 'utf8').includes(`server: "${url}"`));
  assert.match(
    made.stderr(),
    /^warning: 127\.0\.0\.1 is a loopback address: .* --server https:\/\/ADDRESS:PORT\n$/,
  );
  const elsewhere = ['--admin-kubeconfig', admin, '--server', 'https://192.0.2.1:6443', '-o', output];
  assert.equal((await run([...elsewhere, '--no-verify'])).stderr(), '');
});

test('lbctl kubeconfig reports what prevents it from working', async () => {
  await api.createUser('nobody');
  const nobody = join(directory, 'nobody');
  writeFileSync(nobody, api.kubeconfigFor('nobody'), { mode: 0o600 });
  const output = join(directory, 'none');
  const base = ['--admin-kubeconfig', admin, '--output', output];
  const empty = join(directory, 'empty');
  writeFileSync(empty, '');
  const cases: readonly (readonly [readonly string[], RegExp])[] = [
    [
      ['--admin-kubeconfig', nobody],
      /^lbctl: cannot patch serviceaccounts: 403 .* \(.* grant verb patch on serviceaccounts\)\n$/,
    ],
    [['--admin-kubeconfig', '/nowhere'], /^lbctl: kubeconfig \/nowhere cannot be read: ENOENT/],
    [
      [...base, '--server', 'http://a:1'],
      /^lbctl: expected https:\/\/HOST:PORT as the server, got "http:\/\/a:1"\n$/,
    ],
    [[...base, '--ca', '/nowhere'], /^lbctl: cannot read the CA: ENOENT/],
    [[...base, '--ca', '/dev/zero'], /^lbctl: expected at most 4194304 bytes in \/dev\/zero, got more\n$/],
    [[...base, '--ca', empty], /^lbctl: expected certificates in PEM in .*\/empty, got none\n$/],
    [[...base, '--token-lifetime', '0d'], /^lbctl: --token-lifetime: expected at least 10m, got "0d"\n$/],
    [[...base, '--token-lifetime', '5m'], /^lbctl: --token-lifetime: expected at least 10m, got "5m"\n$/],
    [
      [...base, '--token-lifetime', 'long'],
      /^lbctl: --token-lifetime: expected a duration such as "30s" or "1m30s", got/,
    ],
    [
      [...base, '--lease-namespace', 'missing'],
      /^lbctl: cannot patch roles: 404 namespaces "missing" not found\n$/,
    ],
    [
      ['--admin-kubeconfig', admin, '--output', `${empty}/x`],
      /^lbctl: cannot write .*\/empty\/x: .*(ENOTDIR|EEXIST)/,
    ],
  ];
  for (const [args, message] of cases) {
    const { status, stderr } = await run(args, { HOME: directory });
    assert.equal(status, 1, args.join(' '));
    assert.match(stderr(), message);
  }
  assert.throws(() => statSync(output), /ENOENT/);
  const lost = await run([], { HOME: directory });
  assert.match(
    lost.stderr(),
    /^lbctl: no admin kubeconfig found in \$KUBECONFIG, .*\/etc\/rancher\/rke2\/rke2\.yaml, .*k0s.*microk8s.*;/,
  );
});

test('lbctl kubeconfig grants the permission for Pods only with --egress, and a later run keeps it', async () => {
  const output = join(directory, 'egress/kubeconfig');
  const missingAfter = async (...flags: readonly string[]) => {
    const made = await run(['--admin-kubeconfig', admin, '-o', output, ...flags]);
    assert.equal(made.status, 0, made.stderr());
    const config = { kubeconfig: output, context: undefined, leaseNamespace: 'kube-system' };
    const options = { config, stateDirectory: directory, isOffline: false, timeoutMs: 60_000 };
    const { api: asked } = await checkAccess({ ...options, hasEgress: true });
    return asked?.kind === 'answers' ? asked.missing.length : assert.fail();
  };
  assert.deepEqual([await missingAfter(), await missingAfter('--egress'), await missingAfter()], [2, 0, 0]);
});
