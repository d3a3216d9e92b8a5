import assert from 'node:assert/strict';
import { once } from 'node:events';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { createServer as createSecureServer, request } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { httpFailure } from '../../../../../src/kube/api-failure.ts';
import { ApiClient, ApiError } from '../../../../../src/kube/io/api-client.ts';
import { Credentials } from '../../../../../src/kube/io/credentials/credentials.ts';
import { checkKubeconfig } from '../../../../../src/kube/io/credentials/kubeconfig.ts';
import { recordOf } from '../../../../../src/kube/raw.ts';
import { LbdError } from '../../../../../src/lib/errors.ts';
import { CertificateAuthority } from '../../../../support/apiserver/certificates.ts';
import type { CredentialForm } from '../../../../support/apiserver/types.ts';
import { connectProxy } from '../../../../support/connect-proxy.ts';
import { Harness, now } from '../../harness.ts';

let harness: Harness;
beforeEach(async () => {
  harness = await Harness.start();
});
afterEach(() => harness.close());

function clientFor(kubeconfig: string): ApiClient {
  const credentials = new Credentials({ path: kubeconfig, context: undefined, logger: harness.logger, now });
  harness.closeWith(async () => credentials.close());
  return new ApiClient(credentials, now);
}

function list(client: ApiClient): Promise<unknown> {
  return client.request({ verb: 'list', resource: 'services', method: 'GET', path: '/api/v1/services' });
}

async function refusal(client: ApiClient): Promise<ApiError> {
  const error: unknown = await list(client).then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  assert.ok(error instanceof ApiError, String(error));
  return error;
}

describe('localServerConnection()', () => {
  async function statusOf(port: string | number): Promise<number | undefined> {
    const options = { path: harness.kubeconfig('lbd'), context: undefined, logger: harness.logger, now };
    const credentials = new Credentials(options);
    harness.closeWith(async () => credentials.close());
    const identity = await credentials.localServerConnection();
    assert.ok(identity.ok);
    const asked = request({ host: '127.0.0.1', port, path: '/api/v1/services', ...identity.value }).end();
    const [response] = (await once(asked, 'response')) as [IncomingMessage];
    response.resume();
    return response.statusCode;
  }

  it('gives the credentials of the kubeconfig for an API server of the same cluster', async () => {
    assert.equal(await statusOf(new URL(harness.api.url).port), 200);
  });

  it('sends nothing to a server with a certificate of another cluster', async () => {
    const { certPem: cert, keyPem: key } = CertificateAuthority.create('other').server(['127.0.0.1']);
    let requests = 0;
    const other = createSecureServer({ cert, key }, (_, response) => {
      requests += 1;
      response.end();
    });
    harness.closeWith(async () => void other.close());
    await once(other.listen(0, '127.0.0.1'), 'listening');
    await assert.rejects(statusOf((other.address() as AddressInfo).port), /certificate/);
    assert.equal(requests, 0);
  });
});

describe('ApiClient', () => {
  for (const form of ['token', 'tokenFile', 'clientCertificate', 'exec'] satisfies CredentialForm[]) {
    it(`authenticates by ${form}`, async () => {
      const answer = recordOf(await list(clientFor(harness.kubeconfig('lbd', form))));
      assert.equal(answer['kind'], 'ServiceList');
    });
  }

  for (const form of ['tokenFile', 'exec'] satisfies CredentialForm[]) {
    it(`uses the next credentials at once when ${form} rotates`, async () => {
      const client = clientFor(harness.kubeconfig('lbd', form));
      await list(client);
      harness.api.rotateToken('lbd');
      await list(client);
    });
  }

  it('uses a kubeconfig that was rewritten', async () => {
    const path = harness.kubeconfig('lbd');
    const client = clientFor(path);
    await list(client);
    harness.api.rotateToken('lbd');
    assert.equal((await refusal(client)).failure.status, 401);
    writeFileSync(path, readFileSync(harness.kubeconfig('lbd')));
    await list(client);
  });

  it('reports a rewritten kubeconfig once, and uses it from then on', async () => {
    const path = harness.kubeconfig('lbd');
    const credentials = new Credentials({ path, context: undefined, logger: harness.logger, now });
    harness.closeWith(async () => credentials.close());
    const before = await credentials.current();
    assert.equal(credentials.noticeNewKubeconfig(), false);
    harness.api.rotateToken('lbd');
    writeFileSync(path, readFileSync(harness.kubeconfig('lbd')));
    assert.equal(credentials.noticeNewKubeconfig(), true);
    assert.equal(credentials.noticeNewKubeconfig(), false);
    assert.notEqual((await credentials.current()).headers['authorization'], before.headers['authorization']);
  });

  it('keeps the last good credentials when the kubeconfig becomes unusable, and reports this once', async () => {
    const path = harness.kubeconfig('lbd');
    let time = now();
    const options = { path, context: undefined, logger: harness.logger, now: () => time };
    const credentials = new Credentials(options);
    harness.closeWith(async () => credentials.close());
    const before = await credentials.current();
    writeFileSync(path, 'rubbish: [');
    for (let round = 0; round < 3; round++) {
      time = now();
      time = (time + 60_000 * (round + 1)) as typeof time;
      assert.equal(await credentials.current(), before);
    }
    assert.equal(harness.logged.filter((line) => line.includes('is not valid YAML')).length, 1);
  });

  it("rejects a response that exceeds the request's size limit", async () => {
    const client = clientFor(harness.kubeconfig('lbd'));
    const request = { verb: 'list', resource: 'services', method: 'GET', path: '/api/v1/services' } as const;
    const isRefused = ({ failure }: { failure: { kind: string } }) => failure.kind === 'too-large';
    await assert.rejects(client.request({ ...request, maxBytes: 10 }), isRefused);
  });

  it('redacts the token from a response that echoes the request', async () => {
    const path = harness.kubeconfig('lbd');
    const credentials = new Credentials({ path, context: undefined, logger: harness.logger, now });
    harness.closeWith(async () => credentials.close());
    const { authorization = '' } = (await credentials.current()).headers;
    const token = authorization.replace('Bearer ', '');
    assert.ok(token.length > 8);
    for (const repeated of [token, btoa(`got ${token}`), encodeURIComponent(JSON.stringify({ token }))]) {
      const { message } = httpFailure(502, `the proxy got ${repeated}`, undefined, credentials.filter);
      assert.match(message, /^the proxy got /);
      assert.ok(!message.includes(repeated.slice(-12)), message);
    }
  });

  it('names the verb, the resource and the remedy for 401 and 403', async () => {
    await harness.api.createUser('nobody');
    const forbidden = await refusal(clientFor(harness.kubeconfig('nobody')));
    assert.match(forbidden.message, /^cannot list services: 403 .*\(.* grant verb list on services\)$/);
    const path = harness.kubeconfig('lbd');
    harness.api.revokeTokens('lbd');
    assert.match(
      (await refusal(clientFor(path))).message,
      /^cannot list services: 401 .*credentials in the kubeconfig/,
    );
  });

  it('fails with a message instead of a crash when a request cannot carry the credentials', async () => {
    const rubbish = Buffer.from('rubbish').toString('base64');
    for (const [pattern, text, expected] of [
      [/token: .*/, 'token: "no\\u00fcnicode\\u20ac"', /cannot list services: .*character/],
      [
        /certificate-authority-data: .*/,
        `certificate-authority-data: ${rubbish}`,
        /cannot list services: .*/,
      ],
      [
        /token: .*/,
        `{client-certificate-data: ${rubbish}, client-key-data: ${rubbish}}`,
        /cannot list services: .*PEM/i,
      ],
    ] as const) {
      const path = harness.kubeconfig('lbd');
      writeFileSync(path, readFileSync(path, 'utf8').replace(pattern, text));
      assert.match((await refusal(clientFor(path))).message, expected);
    }
  });

  it('quotes the error message of an exec plugin that fails', async () => {
    const path = harness.kubeconfig('lbd');
    const text = readFileSync(path, 'utf8').replace(
      /token: .*/,
      'exec: {apiVersion: client.authentication.k8s.io/v1, command: sh, args: ["-c", "echo no ticket >&2; exit 3"]}',
    );
    writeFileSync(path, text);
    assert.match((await refusal(clientFor(path))).message, /cannot list services: .*no ticket/);
  });

  it('gives exec plugins the same information as kubectl', async () => {
    const path = harness.kubeconfig('lbd');
    const seen = join(harness.directory, 'info');
    const script = `echo "$KUBERNETES_EXEC_INFO" > ${seen}; echo '{"kind":"ExecCredential","status":{"token":"${harness.api.tokenOf('lbd')}"}}'`;
    const exec = { apiVersion: 'client.authentication.k8s.io/v1', command: 'sh', args: ['-c', script] };
    writeFileSync(path, readFileSync(path, 'utf8').replace(/token: .*/, `exec: ${JSON.stringify(exec)}`));
    await list(clientFor(path));
    const common = { kind: 'ExecCredential', apiVersion: 'client.authentication.k8s.io/v1' };
    const told = (): unknown => JSON.parse(readFileSync(seen, 'utf8'));
    assert.deepEqual(told(), { ...common, spec: { interactive: false } });
    const extension = { audience: 'edge' };
    const extensions = [{ name: 'client.authentication.k8s.io/exec', extension }];
    const text = readFileSync(path, 'utf8')
      .replace('exec: {', 'exec: {"provideClusterInfo": true, ')
      .replace(
        /(\n\s+)(server: )/,
        `$1extensions: ${JSON.stringify(extensions)}$1tls-server-name: localhost$1$2`,
      );
    writeFileSync(path, text);
    await list(clientFor(path));
    const cluster = {
      server: harness.api.url,
      'tls-server-name': 'localhost',
      'certificate-authority-data': /certificate-authority-data: (\S+)/.exec(text)?.[1],
      config: extension,
    };
    assert.deepEqual(told(), { ...common, spec: { interactive: false, cluster } });
  });

  it('uses the token of a user entry that also has an exec plugin, as kubectl does', async () => {
    const path = harness.kubeconfig('lbd');
    const text = readFileSync(path, 'utf8').replace(/( +)token: .*/, '$&\n$1exec: {command: "false"}');
    writeFileSync(path, text);
    await list(clientFor(path));
  });

  it('checks an IP address in tls-server-name against the certificate, with and without a proxy', async () => {
    const proxy = await connectProxy();
    harness.closeWith(() => proxy.close());
    const direct = harness.kubeconfig('lbd', 'token', harness.api.url.replace('127.0.0.1', 'localhost'));
    const text = readFileSync(direct, 'utf8');
    for (const through of ['', `proxy-url: http://127.0.0.1:${proxy.port}`]) {
      const path = harness.kubeconfig('lbd');
      const named = (name: string) =>
        text.replace(/(\n\s+)(server: )/, `$1tls-server-name: "${name}"${through && `$1${through}`}$1$2`);
      writeFileSync(path, named('127.0.0.1'));
      assert.equal(recordOf(await list(clientFor(path)))['kind'], 'ServiceList');
      writeFileSync(path, named('192.0.2.1'));
      assert.match((await refusal(clientFor(path))).message, /certificate.*IP: 192\.0\.2\.1 is not in/);
    }
    assert.equal(proxy.tunnels(), 2);
  });

  it('knows how long its client certificate is valid, unless it has a token', async () => {
    for (const form of ['clientCertificate', 'token', 'exec'] satisfies CredentialForm[]) {
      const path = harness.kubeconfig('lbd', form);
      const credentials = new Credentials({ path, context: undefined, logger: harness.logger, now });
      harness.closeWith(async () => credentials.close());
      await credentials.current();
      const { expiresInMs = 0, isLate } = credentials.certificate(Date.now()) ?? {};
      assert.deepEqual(
        [expiresInMs > 0, isLate],
        form === 'clientCertificate' ? [true, false] : [false, undefined],
      );
      if (form === 'clientCertificate')
        assert.equal(credentials.certificate(Date.now() + expiresInMs - 60_000)?.isLate, true);
    }
  });

  it('refuses a server whose certificate was not signed by the CA', async () => {
    const other = await Harness.start();
    harness.closeWith(() => other.close());
    const path = harness.kubeconfig('lbd', 'token', other.api.url);
    assert.match((await refusal(clientFor(path))).message, /certificate/);
  });

  it('connects through an HTTP proxy and keeps the connection', async () => {
    const proxy = await connectProxy();
    harness.closeWith(() => proxy.close());
    const path = harness.kubeconfig('lbd');
    writeFileSync(
      path,
      readFileSync(path, 'utf8').replace(
        /(\n\s+)(server: )/,
        `$1proxy-url: http://127.0.0.1:${proxy.port}$1$2`,
      ),
    );
    const client = clientFor(path);
    for (let round = 0; round < 3; round++) await list(client);
    assert.equal(proxy.tunnels(), 1);
  });

  it('loads a CA file that rotated, with and without a proxy', async () => {
    const proxy = await connectProxy();
    harness.closeWith(() => proxy.close());
    const other = await Harness.start();
    harness.closeWith(() => other.close());
    const [right, wrong] = [harness, other].map((each) => caOf(each.kubeconfig()));
    for (const through of ['', `proxy-url: http://127.0.0.1:${proxy.port}`]) {
      const file = join(harness.directory, 'ca.crt');
      writeFileSync(file, wrong ?? '');
      let time = now();
      const path = harness.kubeconfig();
      const lines = `certificate-authority: ca.crt\n    ${through}`;
      writeFileSync(path, readFileSync(path, 'utf8').replace(/certificate-authority-data: .*/, lines));
      const { logger } = harness;
      const credentials = new Credentials({ path, context: undefined, logger, now: () => time });
      harness.closeWith(async () => credentials.close());
      const client = new ApiClient(credentials, now);
      assert.match(
        (await refusal(client)).message,
        /certificate.*: the server's certificate is not signed by the CA of the kubeconfig/,
      );
      // A half-written file changes nothing.
      writeFileSync(file, right?.slice(0, 100) ?? '');
      time = (time + 60_000) as typeof time;
      assert.match((await refusal(client)).message, /is not signed by the CA/);
      writeFileSync(file, right ?? '');
      time = (time + 60_000) as typeof time;
      await list(client);
    }
    assert.match(
      harness.logged.join(),
      /ca\.crt, the certificate-authority of the kubeconfig, contains no certificate/,
    );
  });

  it('shows a client certificate that rotated, with and without a proxy', async () => {
    const proxy = await connectProxy();
    harness.closeWith(() => proxy.close());
    await harness.api.createUser('former');
    const rotate = (user: string) => {
      const kubeconfig = readFileSync(harness.kubeconfig(user, 'clientCertificate'), 'utf8');
      for (const name of ['client-certificate', 'client-key']) {
        const [, data = ''] = new RegExp(`${name}-data: (.*)`).exec(kubeconfig) ?? [];
        writeFileSync(join(harness.directory, name), Buffer.from(data, 'base64'), { mode: 0o600 });
      }
    };
    for (const through of ['', `proxy-url: http://127.0.0.1:${proxy.port}\n    `]) {
      rotate('former');
      let time = now();
      const path = harness.kubeconfig('lbd', 'clientCertificate');
      const text = readFileSync(path, 'utf8').replace('server: ', `${through}server: `);
      writeFileSync(path, text.replaceAll(/(client-\w+)-data: .*/g, '$1: $1'));
      const { logger } = harness;
      const credentials = new Credentials({ path, context: undefined, logger, now: () => time });
      harness.closeWith(async () => credentials.close());
      const client = new ApiClient(credentials, now);
      assert.match((await refusal(client)).message, /User "former" cannot list/);
      rotate('lbd');
      time = (time + 60_000) as typeof time;
      await list(client);
    }
    assert.equal(proxy.tunnels(), 2);
  });

  it('prefers data in the kubeconfig to a file, but a token file to the token', async () => {
    const withFiles = (kubeconfig: string, pattern: RegExp, lines: string) => {
      writeFileSync(kubeconfig, readFileSync(kubeconfig, 'utf8').replace(pattern, `${lines}\n    $&`));
      return clientFor(kubeconfig);
    };
    const path = harness.kubeconfig('lbd', 'clientCertificate');
    const files = 'client-certificate: none.crt\n    client-key: none.key';
    await list(withFiles(path, /client-certificate-data: /, files));
    await list(
      withFiles(harness.kubeconfig(), /certificate-authority-data: /, 'certificate-authority: none'),
    );
    const file = join(harness.directory, 'token');
    writeFileSync(file, `${harness.api.tokenOf('lbd')}\n`);
    const stale = harness.kubeconfig();
    writeFileSync(
      stale,
      readFileSync(stale, 'utf8').replace(/token: .*/, 'token: stale\n    tokenFile: token'),
    );
    await list(clientFor(stale));
    // Without the file, the client uses the token itself.
    await list(withFiles(harness.kubeconfig(), /token: /, 'tokenFile: none'));
  });

  it('accepts a kubeconfig as Windows saves it, and a URL scheme in capital letters', async () => {
    const path = harness.kubeconfig();
    const text = readFileSync(path, 'utf8').replace('https://', 'HTTPS://').replaceAll('\n', '\r\n');
    writeFileSync(path, Buffer.from(`\ufeff${text}`, 'utf16le'));
    await list(clientFor(path));
  });

  it('reports missing credentials instead of permissions to grant', async () => {
    for (const [token, expected] of [
      ['{}', /\(user "lbd" of the kubeconfig has no credentials\)$/],
      ['{token: REDACTED}', /\(the token of the kubeconfig contains no token: .* needs --raw\)$/],
      ['{token: $LBD_TOKEN}', /\(the token of the kubeconfig is a variable .*\)$/],
      ['{Token: abc}', /has no credentials: token may be misspelt\)$/],
      ['"token:abc"', /has no credentials: the space after a colon may be missing\)$/],
      ['{username: lbd, password: abc}', /\(the API server ignores the credentials in the kubeconfig: .*\)$/],
    ] as const) {
      const path = harness.kubeconfig();
      writeFileSync(path, readFileSync(path, 'utf8').replace(/user:\s+token: .*/, `user: ${token}`));
      assert.match((await refusal(clientFor(path))).message, expected);
    }
  });

  it('times out a request without a response, and opens a new connection when an idle one was closed', async () => {
    const client = clientFor(harness.kubeconfig());
    harness.api.faults.hang({ verbs: ['list'] });
    const request = { verb: 'list', resource: 'services', method: 'GET', path: '/api/v1/services' } as const;
    await assert.rejects(
      client.request({ ...request, timeoutMs: 50 }),
      /cannot list services: no response within 0.05 s/,
    );
    await harness.api.faults.clear();
    await list(client);
    harness.api.faults.dropConnections();
    await list(client);
  });
});

describe('checkKubeconfig()', () => {
  const refused = (path: string, context?: string): LbdError => {
    try {
      checkKubeconfig(path, context);
    } catch (error) {
      assert.ok(error instanceof LbdError);
      assert.ok(error.message.includes(path));
      return error;
    }
    return assert.fail('it was accepted');
  };
  const write = (text: string): string => {
    const path = join(harness.directory, 'candidate');
    writeFileSync(path, text, { mode: 0o640 });
    return path;
  };

  it('accepts the kubeconfig that the server hands out', () => {
    checkKubeconfig(harness.kubeconfig(), undefined);
    checkKubeconfig(harness.kubeconfig(), 'test');
  });

  it('names a missing file', () => {
    assert.match(refused(join(harness.directory, 'absent')).message, /ENOENT/);
  });

  it('refuses a file that every user can read, and names the command to fix it', () => {
    const path = harness.kubeconfig();
    chmodSync(path, 0o644);
    const error = refused(path);
    assert.equal(error.code, 'kube.kubeconfig-exposed');
    assert.match(error.message, /mode 0644\): run chmod 640 /);
  });

  it('refuses a file that is not a kubeconfig', () => {
    assert.match(refused(write('a: [')).message, /not valid YAML/);
    assert.match(refused(write('')).message, /not valid YAML: .*empty/);
    assert.match(refused(write('- 1')).message, /expected a YAML mapping/);
    assert.match(refused(write('{}')).message, /no current-context/);
  });

  it('refuses a half-made entry only if it is in use', () => {
    const text = readFileSync(harness.kubeconfig(), 'utf8')
      .replace('clusters:\n', '$&- name: bare\n- cluster: {}\n')
      .replace('contexts:\n', '$&- name: typo\n- {name: bare, context: {cluster: bare}}\n');
    checkKubeconfig(write(text), undefined);
    assert.match(refused(write(text), 'typo').message, /names no cluster in context "typo"/);
    assert.match(refused(write(text), 'bare').message, /server that is not a URL/);
  });

  it('refuses a context that does not exist, and lists those that do', () => {
    assert.match(refused(harness.kubeconfig(), 'other').message, /has no context "other": it has test/);
  });

  it('names an auth-provider that Kubernetes no longer supports, and its replacement', () => {
    const withUser = (user: string) =>
      write(readFileSync(harness.kubeconfig(), 'utf8').replace(/^( +)token: .*$/m, `$1${user}`));
    for (const [name, successor] of [
      ['gcp', 'gke-gcloud-auth-plugin'],
      ['azure', 'kubelogin'],
      ['openstack', 'an exec plugin'],
      ['constructor', 'an exec plugin'],
    ] as const) {
      const { message } = refused(
        withUser(`auth-provider: {name: ${name}, config: {cmd-path: /bin/false, access-token: secret}}`),
      );
      assert.match(
        message,
        new RegExp(`the auth-provider "${name}".*: use .*${successor}.*lbctl kubeconfig`),
      );
      assert.doesNotMatch(message, /secret/);
    }
    for (const provider of [
      '{name: oidc, config: {id-token: x}}',
      '{name: any, config: {tokenFile: /t}}',
      'null',
    ])
      checkKubeconfig(withUser(`auth-provider: ${provider}`), undefined);
  });

  it('refuses a server that is not a URL or not encrypted', () => {
    const text = (server: string) =>
      write(
        `current-context: c\nclusters: [{name: k, cluster: {server: "${server}"}}]\nusers: [{name: u, user: {}}]\ncontexts: [{name: c, context: {cluster: k, user: u}}]\n`,
      );
    assert.match(refused(text('nonsense')).message, /expected https:\/\/HOST:PORT/);
    assert.match(refused(text('http://192.0.2.1:8080')).message, /not encrypted/);
    checkKubeconfig(text('https://192.0.2.1:6443'), undefined);
  });
});

function caOf(kubeconfig: string): string {
  const data = /certificate-authority-data: (.*)/.exec(readFileSync(kubeconfig, 'utf8'))?.[1] ?? '';
  return Buffer.from(data, 'base64').toString();
}

describe('Credentials that may be missing', () => {
  it('loads a kubeconfig as soon as it is usable, even if only its file mode changed', () => {
    const path = harness.kubeconfig('lbd');
    chmodSync(path, 0o644);
    const options = { path, context: undefined, logger: harness.logger, now };
    assert.throws(() => new Credentials(options), LbdError);
    const credentials = new Credentials({ ...options, mayBeMissing: true });
    harness.closeWith(async () => credentials.close());
    assert.equal(credentials.isLoaded, false);
    assert.match(credentials.problem ?? '', /chmod 640/);
    chmodSync(path, 0o640);
    assert.equal(credentials.pollKubeconfig(), true);
    assert.equal(credentials.problem, undefined);
  });
});
