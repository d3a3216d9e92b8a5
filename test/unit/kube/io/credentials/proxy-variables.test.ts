import assert from 'node:assert/strict';
import { test } from 'node:test';
import { proxyFromEnvironment } from '../../../../../src/kube/io/credentials/proxy-variables.ts';

const PROXY = 'http://proxy.example.test:3128';

test('NO_PROXY exempts a server by the rules of kubectl', () => {
  for (const [server, exempting, others] of [
    [
      'https://api.example.test:6443',
      ['*', 'a, *', 'example.test', '.example.test', '*.example.test', 'API.example.test:6443'],
      ['', ',', 'ample.test', '.api.example.test', 'example.test:443', 'a example.test', '0.0.0.0/0'],
    ],
    [
      'https://192.0.2.1',
      ['192.0.2.1', '192.0.2.1:443', '192.0.2.7/24'],
      ['192.0.2.1:6443', '192.0.3.0/24', '192.0.2.1/33', '192.0.*', '.2.1', '::/0'],
    ],
    [
      'https://[2001:db8::1]:6443',
      ['2001:db8:0::1', '[2001:db8::1]:6443', '2001:db8::/32'],
      ['2001:db8::2', '[2001:db8::1]:443', '0.0.0.0/0'],
    ],
  ] as const) {
    const isExempt = (no_proxy: string) =>
      proxyFromEnvironment(new URL(server), { HTTPS_PROXY: PROXY, no_proxy }) === undefined;
    assert.deepEqual([...exempting, ...others].filter(isExempt), exempting);
  }
});

test("the variable of the server's protocol applies, and upper case wins unless it is empty", () => {
  const env = { HTTPS_PROXY: 'socks5://a:1', https_proxy: 'b:2', HTTP_PROXY: '', http_proxy: 'c:3' };
  assert.equal(proxyFromEnvironment(new URL('https://api.example.test'), env), 'socks5://a:1');
  assert.equal(proxyFromEnvironment(new URL('http://api.example.test'), env), 'http://c:3');
});

test('an invalid proxy is named by its variable, without its password', () => {
  assert.throws(
    () => proxyFromEnvironment(new URL('https://api.example.test'), { HTTPS_PROXY: 'ftp://me:secret@a' }),
    { message: /^HTTPS_PROXY is not a proxy URL(?!.*secret)/ },
  );
});
