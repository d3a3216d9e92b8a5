import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { type AccessReport, checkAccess } from '../../../../../src/kube/io/credentials/access-check.ts';
import {
  accessRules,
  DEFAULT_ACCESS,
  PERMISSIONS,
  STATUS_PERMISSIONS,
} from '../../../../../src/kube/permissions.ts';
import { reservePort } from '../../../../support/reserve-port.ts';
import { Harness } from '../../harness.ts';

/** The token never expires, so lbd does not ask for the permission to renew it. */
const ASKED =
  PERMISSIONS.filter(({ scope }) => scope !== 'self' && scope !== 'config-map').length -
  STATUS_PERMISSIONS.length;

let harness: Harness;
beforeEach(async () => {
  harness = await Harness.start();
});
afterEach(() => harness.close());

function checked(
  kubeconfig: string,
  options: {
    readonly isOffline?: boolean;
    readonly timeoutMs?: number;
    readonly leaseNamespace?: string;
    readonly configMap?: string;
    readonly node?: string;
    readonly selectsNamespaces?: boolean;
    readonly hasEgress?: boolean;
  } = {},
): Promise<AccessReport> {
  const {
    isOffline = false,
    timeoutMs = 60_000,
    leaseNamespace = 'kube-system',
    configMap,
    ...rest
  } = options;
  return checkAccess({
    config: { kubeconfig, context: undefined, leaseNamespace, ...(configMap && { configMap }) },
    stateDirectory: harness.directory,
    isOffline,
    timeoutMs,
    ...rest,
  });
}

function missing({ api }: AccessReport): readonly string[] {
  assert.ok(api?.kind === 'answers', JSON.stringify(api));
  return api.missing.map(({ verb, resource }) => `${verb} ${resource}`);
}

type Pair = { readonly cert: string; readonly key: string };

/** A self-signed certificate and its key, in PEM. */
function mintPair(kind: string): Pair {
  const [cert, key] = ['crt', 'key'].map((name) => join(harness.directory, `pair.${name}`));
  assert.ok(cert !== undefined && key !== undefined);
  const request = ['req', '-x509', '-nodes', '-subj', '/CN=lbd', '-newkey', kind];
  execFileSync('openssl', [...request, '-keyout', key, '-out', cert], { stdio: 'ignore' });
  return { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') };
}

async function closedPort(): Promise<string> {
  return `https://127.0.0.1:${await reservePort('127.0.0.1')}`;
}

describe('checkAccess()', () => {
  it('asks for the permission to read Pods only with egress', async () => {
    await harness.api.createUser('old', { rules: accessRules(DEFAULT_ACCESS) });
    const path = harness.kubeconfig('old');
    assert.deepEqual(missing(await checked(path)), []);
    assert.deepEqual(missing(await checked(path, { hasEgress: true })), ['list pods', 'watch pods']);
  });

  it('reports roles without the status ConfigMap apart from missing permissions', async () => {
    const older = PERMISSIONS.filter((permission) => !STATUS_PERMISSIONS.includes(permission));
    await harness.api.createUser('old', { rules: accessRules(DEFAULT_ACCESS, older) });
    const { api } = await checked(harness.kubeconfig('old'));
    assert.ok(api?.kind === 'answers');
    assert.deepEqual([api.missing, api.isStatusForbidden], [[], true]);
    assert.ok(!('isStatusForbidden' in ((await checked(harness.kubeconfig())).api ?? {})));
  });

  it('reports no missing permission for lbd itself', async () => {
    const report = await checked(harness.kubeconfig());
    assert.deepEqual(report.kubeconfig, {
      kind: 'usable',
      server: harness.api.url,
      proxyUrl: undefined,
      token: undefined,
      certificate: undefined,
    });
    assert.deepEqual(missing(report), []);
    assert.ok(report.api?.kind === 'answers');
    assert.equal(report.api.checkedCount, ASKED);
    assert.match(report.api.version ?? '', /^v1\./);
  });

  it('reports the clock skew and the validity of certificates', async () => {
    const { api } = await checked(harness.kubeconfig());
    assert.ok(api?.kind === 'answers');
    const { clockAheadMs, serverCertificateMs } = api.responseInfo ?? {};
    // Both have the clock of this machine. The answer may wait for its turn.
    assert.ok(
      clockAheadMs !== undefined && clockAheadMs > -1_000 && clockAheadMs < 60_000,
      `${clockAheadMs}`,
    );
    assert.ok((serverCertificateMs ?? 0) > 0, `${serverCertificateMs}`);
  });

  it('lists the other Nodes when this host has none', async () => {
    for (const name of ['h1', 'h2'])
      await harness.admin('POST', '/api/v1/nodes', { apiVersion: 'v1', kind: 'Node', metadata: { name } });
    const others = async (node: string) => {
      const { api } = await checked(harness.kubeconfig(), { node });
      assert.ok(api?.kind === 'answers', JSON.stringify(api));
      return api.nodesIfHostUnknown?.map(({ name }) => name);
    };
    assert.equal(await others('h1'), undefined);
    assert.deepEqual(await others('h1.example.com'), ['h1', 'h2']);
  });

  it("reports the API servers' endpoints, which the kubeconfig may not name", async () => {
    const endpoints = async () => {
      const { api } = await checked(harness.kubeconfig());
      assert.ok(api?.kind === 'answers', JSON.stringify(api));
      return api.serverEndpoints?.addresses;
    };
    assert.equal(await endpoints(), undefined);
    const path = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';
    for (const [name, ip] of [
      ['another', '192.0.2.1'],
      ['kubernetes', '192.0.2.2'],
    ])
      await harness.admin('POST', path, {
        apiVersion: 'discovery.k8s.io/v1',
        kind: 'EndpointSlice',
        metadata: { name },
        addressType: 'IPv4',
        endpoints: [{ addresses: [ip] }],
      });
    assert.deepEqual(await endpoints(), ['192.0.2.2']);
  });

  it('reports each missing verb', async () => {
    const rules = accessRules(DEFAULT_ACCESS).filter(
      ({ resources }) => !resources.includes('services/status'),
    );
    const less = rules.map((rule) => ({ ...rule, verbs: rule.verbs.filter((verb) => verb !== 'watch') }));
    await harness.api.createUser('less', { rules: less });
    assert.deepEqual(missing(await checked(harness.kubeconfig('less'))), [
      'watch services',
      'patch services/status',
      'watch endpointslices',
      'watch nodes',
      'watch namespaces',
    ]);
    const without = await checked(harness.kubeconfig('less'), { selectsNamespaces: false });
    assert.ok(!missing(without).includes('watch namespaces'), 'lbd does not need it then');
    await harness.api.createUser('nobody');
    assert.equal(missing(await checked(harness.kubeconfig('nobody'))).length, ASKED);
  });

  it('asks for the ConfigMap that the configuration names, and for no other', async () => {
    const named = (configMap: string) => checked(harness.kubeconfig(), { configMap });
    assert.deepEqual(missing(await named('kube-system/lbd')), []);
    const verbs = ['get configmaps', 'list configmaps', 'watch configmaps'];
    assert.deepEqual(missing(await named('kube-system/other')), verbs);
    assert.deepEqual(missing(await named('default/lbd')), verbs);
  });

  it('lists all Nodes, however many pages they fill', async () => {
    const names = Array.from({ length: 300 }, (_, index) => `n${index}`);
    for (const name of names)
      harness.api.load([{ apiVersion: 'v1', kind: 'Node', metadata: { name } }], { checked: false });
    const { api } = await checked(harness.kubeconfig());
    assert.ok(api?.kind === 'answers');
    assert.deepEqual(api.nodes?.map(({ name }) => name).toSorted(), names.toSorted());
  });

  it('asks about the Lease in its own namespace', async () => {
    const report = await checked(harness.kubeconfig(), { leaseNamespace: 'elsewhere' });
    assert.deepEqual(missing(report), ['create leases', 'get leases', 'patch leases']);
  });

  it('reports why a kubeconfig cannot be used', async () => {
    const path = harness.kubeconfig();
    chmodSync(path, 0o644);
    const report = await checked(path);
    assert.equal(report.api, undefined);
    assert.ok(report.kubeconfig.kind === 'unusable');
    assert.match(report.kubeconfig.problem, /is accessible to every user of this host \(mode 0644\)/);
  });

  it('distinguishes a file that this user may not read from a missing one', async () => {
    const path = harness.kubeconfig();
    chmodSync(harness.directory, 0o755);
    chmodSync(path, 0);
    const isRoot = process.geteuid?.() === 0;
    if (isRoot) process.seteuid?.(65_534);
    try {
      assert.deepEqual(await checked(path), { kubeconfig: { kind: 'unseen' }, api: undefined });
      assert.equal((await checked(`${path}-none`)).kubeconfig.kind, 'missing');
    } finally {
      if (isRoot) process.seteuid?.(0);
    }
  });

  it('reports refused credentials', async () => {
    const path = harness.kubeconfig();
    harness.api.rotateToken('lbd');
    const { api } = await checked(path);
    assert.ok(api?.kind === 'failed');
    assert.match(
      api.problem,
      /401 Unauthorized \(the API server rejected the credentials in the kubeconfig\)/,
    );
  });

  it('waits no longer than its time limit for a server that hangs or is unreachable', async () => {
    const path = harness.kubeconfig();
    harness.api.faults.stall();
    const hanging = await checked(path, { timeoutMs: 300 });
    harness.api.faults.resume();
    assert.deepEqual(hanging.api, {
      kind: 'failed',
      problem: 'cannot get /version: no response within 0.3 s',
    });
    // A port that no process listens on any more.
    const away = harness.kubeconfig('lbd', 'token', await closedPort());
    const { api } = await checked(away);
    assert.ok(api?.kind === 'failed');
    assert.match(api.problem, /^cannot get \/version: .*ECONNREFUSED.*: 127\.0\.0\.1 is this host; /);
  });

  it('gives each request the whole time limit, however long the earlier ones took', async (context) => {
    const path = harness.kubeconfig();
    harness.api.faults.delay(20);
    // By this clock, every step takes longer than the limit. The requests' timers are real.
    let nowMs = performance.now();
    context.mock.method(performance, 'now', () => (nowMs += 61_000));
    const { api } = await checked(path, { timeoutMs: 60_000 });
    assert.ok(api?.kind === 'answers', JSON.stringify(api));
    assert.deepEqual([api.missing, api.nodes], [[], []]);
  });

  it('reports a client certificate that has no key or has expired', async (context) => {
    const path = harness.kubeconfig('lbd', 'clientCertificate');
    const problem = async () => {
      const { kubeconfig } = await checked(path, { isOffline: true });
      return kubeconfig.kind === 'unusable' ? kubeconfig.problem : kubeconfig.kind;
    };
    assert.equal(await problem(), 'usable');
    context.mock.timers.enable({ apis: ['Date'], now: Date.now() + 11 * 365 * 86_400_000 });
    assert.match(await problem(), /^the client-certificate of the kubeconfig expired on \d{4}-\d\d-\d\d$/);
    context.mock.timers.reset();
    writeFileSync(path, readFileSync(path, 'utf8').replace(/client-key-data: .*/, ''));
    assert.equal(await problem(), 'the kubeconfig has a client-certificate without its client-key');
  });

  it('reports a client certificate with the wrong key, or one that OpenSSL refuses', async () => {
    const path = harness.kubeconfig('lbd', 'clientCertificate');
    const text = readFileSync(path, 'utf8');
    const problem = async ({ cert, key }: Pair) => {
      const withPair = text
        .replace(/client-certificate-data: .*/, `client-certificate-data: ${btoa(cert)}`)
        .replace(/client-key-data: .*/, `client-key-data: ${btoa(key)}`);
      writeFileSync(path, withPair);
      const { kubeconfig } = await checked(path, { isOffline: true });
      return kubeconfig.kind === 'unusable' ? kubeconfig.problem : kubeconfig.kind;
    };
    const [rsa, other, small] = [mintPair('rsa:2048'), mintPair('rsa:2048'), mintPair('rsa:1024')];
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'prime256v1' });
    const ecKey = privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();
    assert.equal(await problem(rsa), 'usable');
    for (const key of [other.key, ecKey]) {
      assert.match(await problem({ cert: rsa.cert, key }), /^the client-certificate .* do not match$/);
    }
    assert.match(await problem(small), /^OpenSSL rejects the client certificate .*: ee key too small$/);
  });

  it('accepts a token next to a client certificate that has expired', async (context) => {
    const path = harness.kubeconfig('lbd', 'clientCertificate');
    const text = readFileSync(path, 'utf8');
    writeFileSync(join(harness.directory, 'token'), harness.api.tokenOf('lbd'));
    context.mock.timers.enable({ apis: ['Date'], now: Date.now() + 11 * 365 * 86_400_000 });
    for (const token of [`token: ${harness.api.tokenOf('lbd')}`, 'tokenFile: token']) {
      writeFileSync(path, text.replace(/client-certificate-data: /, `${token}\n    $&`));
      const { kubeconfig } = await checked(path, { isOffline: true });
      assert.equal(kubeconfig.kind, 'usable', JSON.stringify(kubeconfig));
    }
  });

  it('finds a plugin that cannot run without running it, and reads its settings whole', async () => {
    const path = harness.kubeconfig();
    const text = readFileSync(path, 'utf8');
    for (const [exec, expected] of [
      ['{command: lbd-test-no-such-plugin}', /the command was not found on this host$/],
      ['{command: sh, args: get-token}', /has args in the kubeconfig that are not a list/],
      ['{command: sh, env: {PROFILE: edge}}', /has env in the kubeconfig that are not a list/],
    ] as const) {
      writeFileSync(path, text.replace(/ {4}token: .*/, `    exec: ${exec}`));
      const { kubeconfig } = await checked(path, { isOffline: true });
      assert.match(kubeconfig.kind === 'unusable' ? kubeconfig.problem : '', expected);
    }
  });

  it('sends no request when it is offline', async () => {
    const away = harness.kubeconfig('lbd', 'token', await closedPort());
    const report = await checked(away, { isOffline: true });
    assert.equal(report.api, undefined);
    assert.equal(report.kubeconfig.kind, 'usable');
  });

  it('checks the credentials and files of the kubeconfig, also when it is offline', async () => {
    const token = /token: .*/;
    for (const [pattern, text, expected] of [
      [token, '{}', /^user "lbd" of the kubeconfig has no credentials$/],
      [
        token,
        `token: Bearer ${harness.api.tokenOf('lbd')}`,
        /^the token of the kubeconfig contains white space: use /,
      ],
      [token, 'token: REDACTED', /^the token of the kubeconfig contains no token: .*--raw$/],
      [
        token,
        'tokenFile: none',
        /^the tokenFile of the kubeconfig names a file that does not exist \(ENOENT\)/,
      ],
      [
        token,
        'tokenFile: /nonexistent/lbd.token',
        /^cannot read \/nonexistent\/lbd\.token, the tokenFile of the kubeconfig: ENOENT$/,
      ],
      [
        token,
        'client-certificate: /nonexistent/lbd.crt',
        /^cannot read \/nonexistent\/lbd\.crt, the client-certificate of the kubeconfig: ENOENT$/,
      ],
      [token, 'tokenFile: .', /^expected a file at .*, the tokenFile of the kubeconfig$/],
      [
        token,
        'client-certificate: none',
        /^the client-certificate of the kubeconfig names a file that does not exist/,
      ],
      [
        /certificate-authority-data: .*/,
        'certificate-authority: none',
        /^the certificate-authority of .*ENOENT/,
      ],
      [
        /certificate-authority-data: .*/,
        'certificate-authority-data: DATA+OMITTED',
        /"kubectl config view" needs --raw$/,
      ],
      [
        /certificate-authority-data: .*/,
        'certificate-authority-data: eA==',
        /contains no certificate in PEM, encoded in base64$/,
      ],
    ] as const) {
      const path = harness.kubeconfig();
      writeFileSync(path, readFileSync(path, 'utf8').replace(pattern, text));
      for (const isOffline of [true, false]) {
        const { kubeconfig, api } = await checked(path, { isOffline });
        assert.equal(api, undefined);
        assert.ok(kubeconfig.kind === 'unusable', `${text}: ${JSON.stringify(kubeconfig)}`);
        assert.match(kubeconfig.problem, expected);
        assert.equal(kubeconfig.server, harness.api.url);
      }
    }
  });
});
