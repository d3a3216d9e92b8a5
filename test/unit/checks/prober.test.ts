import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type RequestListener, type Server } from 'node:http';
import { Agent, createServer as createHttpsServer } from 'node:https';
import { type AddressInfo, createServer as createTcpServer } from 'node:net';
import { describe, type TestContext, test } from 'node:test';
import { checkServerIdentity as checkIdentity, type PeerCertificate } from 'node:tls';
import type { CheckAnswer } from '../../../src/checks/check-state.ts';
import { Prober, type ProberOptions } from '../../../src/checks/io/prober.ts';
import { parseCheck } from '../../../src/config/check-url.ts';
import { CertificateAuthority } from '../../support/apiserver/certificates.ts';
import { TIMEOUT_MS } from '../../support/wait.ts';

/** Answers in their order; `next()` waits for one. */
class Answers {
  readonly #all: { readonly answer: CheckAnswer; readonly at: number }[] = [];
  #wake = Promise.withResolvers<void>();
  #read = 0;

  add(answer: CheckAnswer): void {
    this.#all.push({ answer, at: performance.now() });
    this.#wake.resolve();
  }

  async next(): Promise<CheckAnswer & { readonly at: number }> {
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
const WAITS = { timeout: TIMEOUT_MS };

function probe(t: TestContext, url: string, options: Partial<ProberOptions> = {}): Answers {
  const check = parseCheck(url);
  assert.ok(check.ok);
  const answers = new Answers();
  const onAnswer = (answer: CheckAnswer) => answers.add(answer);
  const prober = new Prober({ check: check.value, onAnswer, ...options });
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
  for (const [status, body, verdict] of [
    [200, 'ok', 'good'],
    [302, '', 'good'],
    [401, '{}', 'good'],
    [403, '{}', 'bad'],
    [500, '[+]ping ok\n[-]etcd failed: reason withheld\n', 'bad'],
    [500, '[+]ping ok\n[-]shutdown failed: reason withheld\n', 'ending'],
  ] as const) {
    test(`takes ${status} ${JSON.stringify(body)} as ${verdict}`, async (t) => {
      const { port } = await serving(t, (_request, response) => response.writeHead(status).end(body));
      const answers = probe(t, `http://:${port}/readyz`);
      assert.equal((await answers.next()).verdict, verdict);
    });
  }

  test('learns at once that a server has ended, by its closed connection', WAITS, async (t) => {
    const { server, port } = await serving(t, (_request, response) => response.end('ok'));
    const answers = probe(t, `http://:${port}/`, NO_INTERVAL);
    assert.equal((await answers.next()).verdict, 'good');
    server.close();
    server.closeAllConnections();
    const { verdict, reason } = await answers.next();
    assert.equal(verdict, 'ending');
    assert.equal(reason, `nothing listens on port ${port}`);
  });

  for (const scheme of ['http', 'https', 'tcp']) {
    test(`asks once a second by ${scheme} while nothing listens`, async (t) => {
      const { server, port } = await serving(t, () => {});
      server.close();
      const startedAt = performance.now();
      const answers = probe(t, `${scheme}://:${port}`);
      await answers.next();
      const { at } = await answers.next();
      assert.ok(at - startedAt > 950, `${at - startedAt} ms`);
    });
  }

  test('asks a server that closes each connection once a second, not without a pause', async (t) => {
    let asked = 0;
    const { port } = await serving(t, (_request, response) => {
      asked += 1;
      response.setHeader('connection', 'close').end('ok');
    });
    const startedAt = performance.now();
    const answers = probe(t, `http://:${port}/`);
    // Only the first end of a connection makes it ask again at once.
    for (let count = 0; count < 3; count++) await answers.next();
    const fourth = await answers.next();
    assert.ok(fourth.at - startedAt > 1_900, `${fourth.at - startedAt} ms`);
    assert.ok(asked <= 5, `${asked} requests`);
  });

  test('connects for a tcp check, and learns at once that nobody listens any more', WAITS, async (t) => {
    const sockets: { destroy(): void }[] = [];
    const server = createTcpServer((socket) => sockets.push(socket)).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const answers = probe(t, `tcp://:${(server.address() as AddressInfo).port}`, NO_INTERVAL);
    assert.equal((await answers.next()).verdict, 'good');
    server.close();
    for (const socket of sockets) socket.destroy();
    assert.equal((await answers.next()).verdict, 'ending');
  });
});

test('Prober tells of the certificate of each server that answers, once', async (t) => {
  const authority = CertificateAuthority.create('kubernetes');
  const pairOf = (name: string) => {
    const { certPem: cert, keyPem: key } = authority.server([name]);
    return { cert, key };
  };
  const server = createHttpsServer(pairOf('first'), (_request, response) => response.end('ok'));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const check = parseCheck(`https://:${(server.address() as AddressInfo).port}/`);
  assert.ok(check.ok);
  const names: string[] = [];
  const answers = new Answers();
  const prober = new Prober({
    check: check.value,
    everyMs: () => 10,
    onAnswer: (answer) => answers.add(answer),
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

test('Prober asks again as lbd after a 401, but only a server with the right certificate', async (t) => {
  const authority = CertificateAuthority.create('kubernetes');
  const { certPem: cert, keyPem: key } = authority.server(['10.0.0.100']);
  const seen = new Set<string | undefined>();
  const server = createHttpsServer({ cert, key }, (request, response) => {
    seen.add(request.headers.authorization);
    const isKnown = request.headers.authorization === 'Bearer token';
    response.writeHead(isKnown ? 500 : 401).end(isKnown ? '[-]shutdown failed: reason withheld' : '');
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  const { port } = server.address() as AddressInfo;
  const ask = async (ca: string, name: string) => {
    const checkServerIdentity = (_host: string, certificate: PeerCertificate) =>
      checkIdentity(name, certificate);
    const agent = new Agent({ ca, servername: '', checkServerIdentity });
    t.after(() => agent.destroy());
    const identity = { agent, headers: { authorization: 'Bearer token' } };
    seen.clear();
    return await probe(t, `https://:${port}/readyz`, { identify: async () => identity }).next();
  };
  const strange = CertificateAuthority.create('another');
  assert.equal((await ask(strange.certPem, '10.0.0.100')).verdict, 'good');
  assert.equal((await ask(authority.certPem, '10.0.0.101')).verdict, 'good');
  assert.deepEqual([...seen], [undefined]);
  assert.equal((await ask(authority.certPem, '10.0.0.100')).verdict, 'ending');
});
