import assert from 'node:assert/strict';
import { test } from 'node:test';
import { jsonText } from '../../../../src/cli/render/text.ts';
import { SecretFilter } from '../../../../src/lib/text/secret-filter.ts';

const base64 = (text: string): string => Buffer.from(text).toString('base64');

function filtered(text: string, secrets: readonly string[] = []): string {
  return new SecretFilter(secrets.map((secret) => Buffer.from(secret))).apply(text).text;
}

test('the filter does not change messages of lbd and the kernel', () => {
  const lines = [
    '{"level":"info","time":1797825600000,"event":"address.held","ip":"2001:db8::10","interface":"eth0"}',
    '{"event":"kube.token.renewed","account":"kube-system/lbd","expires":"2027-01-20T03:12:07.000Z"}',
    '"token":{"expiresInMs":2592000000},"encrypted":true,"configDigest":"d0f3a7c1b2e4"',
    'password_file = "/etc/lbd/tor1.password"  # /etc/lbd.d/10-network-operations.toml:14',
    '2: eth0: <BROADCAST,MULTICAST,UP,LOWER_UP> mtu 1500 qdisc mq state UP mode DEFAULT group default qlen 1000',
    'link/ether 02:1b:d0:00:00:0e brd ff:ff:ff:ff:ff:ff promiscuity 0 allmulti 0 minmtu 68 maxmtu 65535',
    'default/a-service-with-quite-a-long-name-in-a-namespace-called/infrastructure-team-production-2 has no pool',
    'sha256 e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855 of /var/lib/kubelet/pods/volumes',
    'GET https://10.0.0.10:6443/api/v1/namespaces/kube-system/services?watch=true&resourceVersion=123 HTTP 200',
    'node1 lbd[812]: the API server says: Unauthorized; its token has expired',
  ].join('\n');
  assert.equal(filtered(lines, ['a-secret-of-this-host']), lines);
});

test('the filter removes what looks like a secret, and keeps what is around it', () => {
  const cases: readonly (readonly [string, string])[] = [
    ['proxy http://anna:pa@ss@proxy:3128/x failed', 'proxy http://(removed)@proxy:3128/x failed'],
    ['{"url":"https://token@host"}', '{"url":"https://(removed)@host"}'],
    ['Authorization: Basic dXNlcjpwYXNz', 'Authorization: (removed)'],
    ['{"authorization":"Token 0123abcd"}', '{"authorization":"(removed)"}'],
    ['curl -H "bearer abc.def" x', 'curl -H "bearer (removed)" x'],
    [
      '{"a":"{\\"password\\":\\"correct horse\\",\\"b\\":1}"}',
      '{"a":"{\\"password\\":\\"(removed)\\",\\"b\\":1}"}',
    ],
    ['db_password=hunter2&x=1', 'db_password=(removed)&x=1'],
    [`key/${base64('http://a:b@c/')} is`, '(removed) is'],
    [`x ${Buffer.from('-----BEGIN KEY').toString('hex')}`, 'x (removed)'],
    ['"-----BEGIN KEY-----\\nMIIE\\n-----END KEY-----\\n"', '"(removed)\\n"'],
    ['"-----BEGIN KEY-----\\nMIIEcut" and more', '"(removed)" and more'],
    [
      '12:00 lbd: QmFzZTY0\n12:01 lbd: -----END KEY-----',
      '12:00 lbd: (removed)\n12:01 lbd: -----END KEY-----',
    ],
  ];
  for (const [text, expected] of cases) assert.equal(filtered(text), expected);
});

test('the filter finds a known secret in JSON, in URLs, and at any offset in base64', () => {
  const secret = 'p"a\\ss wörd/+';
  const quoted = JSON.stringify(secret).slice(1, -1);
  for (const form of [secret, quoted, JSON.stringify(quoted).slice(1, -1), encodeURIComponent(secret)])
    assert.equal(filtered(`<${form}>`, [secret]), '<(removed)>');
  for (const before of ['', 'x', 'xy', 'xyz'])
    assert.ok(
      !filtered(base64(`${before}${secret}${before}`), [secret]).includes(base64(secret).slice(4, 12)),
    );
});

test('the filter finds a given secret as lbd and lbctl write it in JSON', () => {
  const secret = 'pass\u200bword\u007f';
  const written = jsonText(secret).slice(1, -2);
  assert.ok(written.includes('\\u200b'));
  for (const form of [secret, written, jsonText(written).slice(1, -2)])
    assert.equal(filtered(`<${form}>`, [secret]), '<(removed)>');
});

test('a short secret is removed only where it is a whole word', () => {
  assert.equal(filtered('lbd1 lbd12 "lbd1"', ['lbd1']), '(removed) lbd12 "(removed)"');
  assert.equal(filtered('the lbd', ['lbd']), 'the lbd');
});

test('the longer of two secrets is removed whole', () => {
  assert.equal(filtered('password1234 password', ['password', 'password1234']), '(removed) (removed)');
});

test('the filter takes linear time, whatever the text', () => {
  const secrets = Array.from({ length: 60 }, (_, index) => Buffer.from(`secret number ${index}`));
  const filter = new SecretFilter(secrets);
  const parts = [
    '{"event":"address.held","ip":"192.0.2.10"}\n',
    '-----BEGIN A-----a ',
    'ab',
    '://a',
    'password="',
    'eyJ',
  ];
  // If a pattern began anew at each character, this would take 10^12 steps and not finish.
  for (const part of parts) filter.apply(part.repeat(2_000_000 / part.length));
});

test('excerpt() contains no part of a secret, even where the text is truncated', () => {
  const secret = 'Kq7vN2xTz9wLmB4r'.repeat(8);
  const filter = new SecretFilter([Buffer.from(secret)]);
  assert.equal(filter.excerpt(`${'x'.repeat(290)} ${secret}`, 300), `${'x'.repeat(290)} (removed)`);
  for (const form of [secret, base64(secret), encodeURIComponent(secret)]) {
    for (let before = 0; before < 200; before++) {
      const said = filter.excerpt('. '.repeat(8_000) + 'y'.repeat(before) + form.repeat(20), 20_000);
      assert.ok(!said.includes(form.slice(0, 8)), `${form} after ${before} characters`);
    }
  }
});
