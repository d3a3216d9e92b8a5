import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, type RequestListener, type Server } from 'node:http';
import { createServer as createHttpsServer } from 'node:https';
import { type AddressInfo, createServer as createTcpServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { parseCheckUrl } from '../../../src/config/check-url.ts';
import type { CheckResult } from '../../../src/health-checks/check-state.ts';
import { Prober, type ProberOptions } from '../../../src/health-checks/io/prober.ts';
import { Credentials } from '../../../src/kube/io/credentials/credentials.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { fail } from '../../../src/lib/result.ts';
import { bootTimeMs } from '../../../src/sys/clock.ts';
import { CertificateAuthority } from '../../support/apiserver/certificates.ts';
import { TIMEOUT_MS } from '../../support/wait.ts';
import { temporaryDirectory } from '../cli/support/fake-daemon.ts';

/** Answers in their order; `next()` waits for one. */
class Answers {
  readonly #all: { readonly answer: CheckResult; readonly at: number }[] = [];
  #wake = Promise.withResolvers<void>();
  #read = 0;

  add(answer: CheckResult): void {
    this.#all.push({ answer, at: performance.now() });
    this.#wake.resolve();
  }

  async next(): Promise<CheckResult & { readonly at: number }> {
    while (this.#all[this.#read] === undefined) {
      this.#wake = Promise.withResolvers();
      await this.#wake.promise;
    }
    const found = this.#all[this.#read++];
    assert.ok(found);
    return { ...found.answer, at: found.at };
  }
}

/** After the first request, only an event makes the prober send another one. */
const NO_INTERVAL = { everyMs: () => 3_600_000 };
const noCredentials = async () => fail('there is no kubeconfig');
const WAITS = { timeout: TIMEOUT_MS };

function probe(t: TestContext, url: string, options: Partial<ProberOptions> = {}): Answers {
  const check = parseCheckUrl(url);
  assert.ok(check.ok);
  const answers = new Answers();
  const onResult = (answer: CheckResult) => answers.add(answer);
  const prober = new Prober({ check: check.value, onResult, getCredentials: noCredentials, ...options });
  t.after(() => prober.close());
  return answers;
}

async function serving(t: TestContext, listener: RequestListener): Promise<{ server: Server; port: number }> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  return { server, port: (server.address() as AddressInfo).port };
}

describe('Prober', () => {
  for (const [status, body, verdict, returned] of [
    [200, 'ok', 'good', undefined],
    [302, '', 'good', undefined],
    [401, '{}', 'good', undefined],
    [403, '{}', 'bad', '403'],
    [500, '[+]ping ok\n[-]etcd failed: reason withheld\n', 'bad', '500 with [-]etcd'],
    [500, '[-]a\n'.repeat(6), 'bad', '500 with [-]a, [-]a, [-]a, [-]a, [-]a, …'],
    [500, '[+]ping ok\n[-]shutdown failed: reason withheld\n', 'ending', '500 with [-]shutdown'],
  ] as const) {
    test(`treats ${status} ${JSON.stringify(body)} as ${verdict}`, async (t) => {
      const { port } = await serving(t, (_request, response) => response.writeHead(status).end(body));
      const answer = await probe(t, `http://:${port}/readyz`).next();
      assert.equal(answer.outcome, verdict);
      assert.equal(answer.reason, returned && `GET /readyz at 127.0.0.1:${port} returned ${returned}`);
      assert.equal(answer.weakness !== undefined, status === 401);
    });
  }

  test('learns at once that a server has exited, by its closed connection', WAITS, async (t) => {
    const { server, port } = await serving(t, (_request, response) => response.end('ok'));
    const answers = probe(t, `http://:${port}/`, NO_INTERVAL);
    assert.equal((await answers.next()).outcome, 'good');
    server.close();
    server.closeAllConnections();
    const { outcome, reason } = await answers.next();
    assert.equal(outcome, 'ending');
    assert.ok(
      reason?.startsWith(`connection to 127.0.0.1:${port} was refused, connection to [::1]:${port} `),
      String(reason),
    );
  });

  for (const scheme of ['http', 'https', 'tcp']) {
    test(`checks once a second by ${scheme} while nothing listens`, async (t) => {
      const { server, port } = await serving(t, () => {});
      server.close();
      const startedAt = performance.now();
      const answers = probe(t, `${scheme}://:${port}`);
      await answers.next();
      const { at } = await answers.next();
      assert.ok(at - startedAt > 950, `${at - startedAt} ms`);
    });
  }

  for (const status of [200, 500])
    test(`pauses between attempts when a server closes each connection after a ${status}`, async (t) => {
      const { port } = await serving(t, (_request, response) => {
        response.writeHead(status, { connection: 'close' }).end('ok');
      });
      const startedAt = performance.now();
      const answers = probe(t, `http://:${port}/`);
      // Only the first end of a connection makes it ask again at once.
      for (let count = 0; count < 3; count++) await answers.next();
      const fourth = await answers.next();
      assert.ok(fourth.at - startedAt > 1_900, `${fourth.at - startedAt} ms`);
    });

  test('connects for a tcp check, and learns at once that the port is closed', WAITS, async (t) => {
    const sockets: { destroy(): void }[] = [];
    const server = createTcpServer((socket) => sockets.push(socket)).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const answers = probe(t, `tcp://:${(server.address() as AddressInfo).port}`, NO_INTERVAL);
    assert.equal((await answers.next()).outcome, 'good');
    server.close();
    for (const socket of sockets) socket.destroy();
    assert.equal((await answers.next()).outcome, 'ending');
  });
});

test('Prober reports the certificate of each server that responds, once', async (t) => {
  const authority = CertificateAuthority.create('kubernetes');
  const pairOf = (name: string) => {
    const { certPem: cert, keyPem: key } = authority.server([name]);
    return { cert, key };
  };
  const server = createHttpsServer(pairOf('first'), (_request, response) => response.end('ok'));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const check = parseCheckUrl(`https://:${(server.address() as AddressInfo).port}/`);
  assert.ok(check.ok);
  const names: string[] = [];
  const answers = new Answers();
  const prober = new Prober({
    check: check.value,
    everyMs: () => 10,
    getCredentials: noCredentials,
    onResult: (answer) => answers.add(answer),
    onCertificate: (certificate) => names.push(certificate.names),
  });
  t.after(() => {
    prober.close();
    server.close();
    server.closeAllConnections();
  });
  await answers.next();
  await answers.next();
  assert.deepEqual(names, ['DNS:first']);
  server.setSecureContext(pairOf('second'));
  server.closeAllConnections();
  while (names.length === 1) await answers.next();
  assert.deepEqual(names, ['DNS:first', 'DNS:second']);
});

describe('Prober returns one result for an odd response, and continues', { concurrency: true }, () => {
  const OK = 'HTTP/1.1 200 OK\r\n';
  const repeat = (socket: Socket, text: string) => {
    const timer = setInterval(() => socket.write(text), 50);
    socket.on('close', () => clearInterval(timer));
  };
  const ODD: readonly (readonly [string, (socket: Socket) => void, RegExp])[] = [
    [
      'an upgrade',
      (socket) => socket.write('HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n'),
      /returned 101$/,
    ],
    [
      'an endless body',
      (socket) => {
        socket.write(`${OK}transfer-encoding: chunked\r\n\r\n`);
        repeat(socket, '1\r\n.\r\n');
      },
      /returned 200, but its body did not end within 3 s$/,
    ],
    [
      'endless interim responses',
      (socket) => repeat(socket, 'HTTP/1.1 102 Processing\r\n\r\n'),
      /returned 102, but no final response within 3 s$/,
    ],
    ['silence', () => {}, /got no response within 3 s$/],
    ['garbage', (socket) => socket.write('\0\r\n\r\n'), /failed: Parse Error/],
    [
      'a truncated body',
      (socket) => socket.end(`${OK}content-length: 20\r\n\r\nok`),
      /failed: the body of the 200 response was truncated/,
    ],
  ];
  for (const [what, respond, reason] of ODD)
    test(what, WAITS, async (t) => {
      let requests = 0;
      const server = createTcpServer((socket) =>
        socket
          .on('error', () => {})
          .on('data', () =>
            ++requests === 1 ? respond(socket) : socket.write(`${OK}content-length: 0\r\n\r\n`),
          ),
      );
      await once(server.listen(0, '127.0.0.1'), 'listening');
      t.after(() => server.close());
      const { port } = server.address() as AddressInfo;
      const answers = probe(t, `http://127.0.0.1:${port}/`, { deadlineMs: 3_000, everyMs: () => 10 });
      const first = await answers.next();
      assert.equal(first.outcome, 'bad');
      assert.ok(first.reason?.startsWith(`GET / at 127.0.0.1:${port} `), String(first.reason));
      assert.match(first.reason ?? '', reason);
      assert.equal((await answers.next()).outcome, 'good');
    });
});

describe('Prober after a 401', () => {
  const authority = CertificateAuthority.create('kubernetes');
  const trusting = ({ certPem }: CertificateAuthority) => ({
    'certificate-authority-data': Buffer.from(certPem).toString('base64'),
  });
  const NAMED = ['192.0.2.11'];
  const SECOND = ['192.0.2.12', 'kubernetes.default.svc'];
  const notReady: RequestListener = (_request, response) => response.writeHead(500).end('[-]etcd failed');

  type Situation = {
    /** In the certificate of the server. */
    readonly names?: readonly string[];
    /** Its entry in the kubeconfig, which names 192.0.2.11. Nothing connects there. */
    readonly cluster?: object;
    readonly withToken?: RequestListener;
    readonly options?: Partial<ProberOptions>;
  };

  async function ask(t: TestContext, situation: Situation) {
    const { names = NAMED, cluster = trusting(authority), withToken = notReady, options } = situation;
    const { certPem: cert, keyPem: key } = authority.server(names);
    let hasToken = false;
    const server = createHttpsServer({ cert, key }, (request, response) => {
      if (request.headers.authorization === undefined) return void response.writeHead(401).end();
      hasToken = true;
      withToken(request, response);
    });
    // Not 127.0.0.1: the second request has to go where the first one went.
    await once(server.listen(0, '127.0.0.2'), 'listening');
    t.after(() => server.close().closeAllConnections());
    const path = join(temporaryDirectory(t), 'kubeconfig');
    const kubeconfig = {
      clusters: [{ name: 'c', cluster: { server: 'https://192.0.2.11:6443', ...cluster } }],
      users: [{ name: 'u', user: { token: 'token' } }],
      contexts: [{ name: 'c', context: { cluster: 'c', user: 'u' } }],
    };
    writeFileSync(path, JSON.stringify(kubeconfig), { mode: 0o600 });
    const credentials = new Credentials({ path, context: 'c', logger: SILENT_LOGGER, now: bootTimeMs });
    t.after(() => credentials.close());
    await credentials.localServerConnection();
    const url = `https://127.0.0.2:${(server.address() as AddressInfo).port}/readyz`;
    const answer = await probe(t, url, {
      getCredentials: () => credentials.localServerConnection(),
      ...options,
    }).next();
    return { ...answer, hasToken };
  }

  for (const [what, situation] of [
    ['the API server that the kubeconfig names', {}],
    ['another API server of the cluster', { names: SECOND }],
    [
      'an API server that lbd otherwise reaches through a proxy',
      { cluster: { ...trusting(authority), 'proxy-url': 'http://127.0.0.1:1' } },
    ],
  ] as const)
    test(`sends credentials to ${what}`, WAITS, async (t) => {
      const { outcome, reason = '' } = await ask(t, situation);
      assert.equal(outcome, 'bad');
      assert.match(reason, /with lbd's credentials returned 500 with \[-\]etcd$/);
    });

  for (const [what, situation, why] of [
    [
      'another CA',
      { names: SECOND, cluster: trusting(CertificateAuthority.create('other')) },
      /failed verification/,
    ],
    ['a certificate of a kubelet', { names: ['192.0.2.12'] }, /failed verification: .*192\.0\.2\.12/],
    [
      'a kubeconfig that verifies nothing',
      { cluster: { 'insecure-skip-tls-verify': true } },
      /does not verify/,
    ],
    ['no kubeconfig', { options: { getCredentials: noCredentials } }, /there is no kubeconfig$/],
    [
      'a plugin that hangs',
      { options: { getCredentials: () => new Promise<never>(() => {}) } },
      /none within 1 s$/,
    ],
  ] as const)
    test(`sends no credentials with ${what}, and says that the check is weak`, WAITS, async (t) => {
      const { outcome, weakness = '', hasToken } = await ask(t, situation);
      assert.deepEqual([outcome, hasToken], ['good', false]);
      assert.match(weakness, why);
    });

  test('says that the check is weak when the server refuses the credentials', WAITS, async (t) => {
    const { outcome, weakness = '' } = await ask(t, {
      withToken: (_, response) => response.writeHead(401).end(),
    });
    assert.equal(outcome, 'good');
    assert.match(weakness, /returned 401, and did so again with lbd's credentials$/);
  });

  for (const [what, withToken] of [
    ['is no HTTP', ({ socket }) => socket.write('\0\r\n\r\n')],
    ['never ends', (_, response) => response.write('.')],
  ] satisfies [string, RequestListener][])
    test(`fails when the second response ${what}`, WAITS, async (t) => {
      assert.equal((await ask(t, { withToken, options: { deadlineMs: 2_000 } })).outcome, 'bad');
    });
});
