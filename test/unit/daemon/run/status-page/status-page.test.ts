import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { request } from 'node:http';
import { text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { MetricsServer } from '../../../../../src/daemon/run/metrics/metrics-server.ts';
import { MIN_CACHE_MS, StatusCache } from '../../../../../src/daemon/run/shared-status.ts';
import {
  isHostHeaderAllowed,
  MAX_FILTERS,
  StatusPage,
} from '../../../../../src/daemon/run/status-page/status-page.ts';
import type { PageDocument } from '../../../../../src/daemon/status/page-document.ts';
import type { StatusDocument } from '../../../../../src/daemon/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { statusDocument } from '../../../cli/support/status-document.ts';
import { largeStatus } from './large-status.ts';

/** A server with a page for `status`, on a clock that advances only in `wait()`. `made()` counts the documents. */
async function serving(t: TestContext, status: () => StatusDocument = () => statusDocument()) {
  let made = 0;
  let nowMs = 0;
  function* make() {
    made += 1;
    yield;
    return status();
  }
  const shared = new StatusCache(
    make,
    () => nowMs,
    () => nowMs,
  );
  const page = new StatusPage({
    status: () => shared.recent(),
    events: { latest: () => [] },
    names: ['Edge-1', 'node-1.example'],
    nowMs: () => nowMs,
  });
  const { paths } = page;
  const server = new MetricsServer({ ip: '127.0.0.1' as Ip, port: 0, paths, logger: SILENT_LOGGER });
  const port = await server.listen();
  t.after(() => server.close());
  const url = `http://127.0.0.1:${port}`;
  const get = async (query = ''): Promise<PageDocument> =>
    JSON.parse(await (await fetch(`${url}/status.json${query}`)).text());
  const wait = (ms: number) => {
    nowMs += ms;
  };
  return { url, port, get, made: () => made, wait };
}

test('the page is one file of at most 30 kB that names no other machine', async (t) => {
  const { url } = await serving(t);
  const answer = await fetch(url);
  const html = await answer.text();
  assert.equal(answer.headers.get('content-type'), 'text/html; charset=utf-8');
  assert.ok(Buffer.byteLength(html) <= 30_000, `${Buffer.byteLength(html)} bytes`);
  assert.equal(
    html,
    readFileSync(new URL('../../../../../src/daemon/run/status-page/page.html', import.meta.url), 'utf8'),
  );
  assert.deepEqual(html.match(/\bhttps?:\/\/[^'"\s]+/g), ['http://www.w3.org/2000/svg']);
  assert.doesNotMatch(html, /innerHTML|outerHTML|insertAdjacentHTML|document\.write|\bsrc=|@import|url\(/);
});

test('the policy of the page allows its own script and style, and nothing else', async (t) => {
  const { url } = await serving(t);
  const answer = await fetch(url);
  const html = await answer.text();
  const policy = answer.headers.get('content-security-policy') ?? '';
  for (const tag of ['script', 'style']) {
    const inside = html.split(`<${tag}>`)[1]?.split(`</${tag}>`)[0] ?? assert.fail();
    const hash = createHash('sha256').update(inside).digest('base64');
    assert.match(policy, new RegExp(`(^|; )${tag}-src 'sha256-${hash.replaceAll('+', '\\+')}'(;|$)`));
  }
  assert.match(policy, /^default-src 'none'; /);
  assert.doesNotMatch(policy, /unsafe|\*/);
});

test("a request with another site's name in its Host header is rejected", async (t) => {
  const { port } = await serving(t);
  const ask = (path: string, host: string) => {
    const { promise, resolve, reject } = Promise.withResolvers<[number | undefined, string]>();
    request({ port, host: '127.0.0.1', path, headers: { host } }, async (answer) => {
      resolve([answer.statusCode, await text(answer)]);
    })
      .on('error', reject)
      .end();
    return promise;
  };
  for (const path of ['/', '/status.json']) {
    const [status, body] = await ask(path, `attacker.example:${port}`);
    assert.deepEqual([status, body.includes('edge-1')], [421, false]);
    assert.equal((await ask(path, `edge-1:${port}`))[0], 200);
  }
});

test('isHostHeaderAllowed() accepts IP addresses, localhost and the names of this host', () => {
  const names = ['Edge-1', 'node-1.example'];
  const allowed = `192.0.2.1 192.0.2.1:7472 [2001:db8::1]:7472 [::1] localhost:7472 LOCALHOST edge-1 EDGE-1:7472 node-1.example:80`;
  for (const header of allowed.split(' ')) assert.equal(isHostHeaderAllowed(header, names), true, header);
  const refused = `:7472 attacker.example edge-1.attacker.example localhost.example 192.0.2.1.example [attacker.example] edge-1:80:80 []`;
  for (const header of [undefined, '', ...refused.split(' ')])
    assert.equal(isHostHeaderAllowed(header, names), false, String(header));
});

test('at most one document a second is built, however many clients read', async (t) => {
  const { url, get, made, wait } = await serving(t);
  await Promise.all(Array.from({ length: 10 }, () => get()));
  wait(MIN_CACHE_MS - 1);
  await get('?filter=web');
  assert.equal(made(), 1);
  assert.equal((await fetch(`${url}/status.json`)).headers.get('age'), '0');
  wait(1);
  await get();
  assert.equal(made(), 2);
});

test('a document that is slow to build is cached for up to 5 s, and reports its age', async (t) => {
  const slow = () => {
    page.wait(400);
    return statusDocument();
  };
  const page = await serving(t, slow);
  await page.get();
  page.wait(4_599);
  const answer = await fetch(`${page.url}/status.json`);
  assert.deepEqual([page.made(), answer.headers.get('age')], [1, '4']);
  page.wait(1);
  await page.get();
  assert.equal(page.made(), 2);
});

test('too many filters at a time get the document without a filter', async (t) => {
  const { get, wait } = await serving(t, () => largeStatus({ services: 20, hosts: 3 }));
  for (let index = 0; index < MAX_FILTERS; index++)
    assert.equal((await get(`?filter=10.77.0.${index}`)).filter, `10.77.0.${index}`);
  const beyond = await get('?filter=10.77.0.17');
  assert.deepEqual([beyond.filter, beyond.addresses.rows.length], [undefined, 20]);
  wait(MIN_CACHE_MS);
  const next = await get('?filter=%20EDGE-1%20%20LENGTH-3');
  assert.deepEqual([next.filter, next.addresses.rows.length], ['edge-1 length-3', 1]);
});

test('with 1,000 Services and 7 hosts, a response has at most 200 kB', async (t) => {
  const { url } = await serving(t, () => largeStatus({ services: 1_000, hosts: 7 }));
  const bytes = (await (await fetch(`${url}/status.json`)).arrayBuffer()).byteLength;
  assert.ok(bytes <= 200_000, `${bytes} bytes`);
  t.diagnostic(`${bytes} bytes`);
});

test('the strings of status.json have no control characters once they are parsed', async (t) => {
  const status = statusDocument();
  const { get } = await serving(t, () => ({ ...status, host: { ...status.host, name: 'a\u009b\u202e' } }));
  assert.equal((await get()).host, 'a\\u{9b}\\u{202e}');
});
