import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { parseCheckUrl } from '../../../src/config/check-url.ts';
import { parseConfig } from '../../../src/config/parse.ts';

function parsed(text: string) {
  return parseConfig(text, 'lbd.toml', { hostName: 'cp-1' });
}

/** The problems of a configuration with [gossip], as `line: key: message`. */
function problems(tables: string): readonly string[] {
  const result = parsed(`${tables}\n[gossip]\nseeds = ["10.0.0.2"]\ninsecure = true\n`);
  const found = result.ok ? result.value.warnings : result.error;
  return found
    .filter(({ key }) => key.startsWith('address') || key === '')
    .map(({ line, key, message }) => `${line}: ${key}: ${message}`);
}

const CONTROL_PLANE = '[[address]]\nname = "control-plane"\nv4 = "10.0.0.100"\n';

describe('[[address]]', () => {
  test('defines a VIP with its health check, and needs no pool', () => {
    const text = `${CONTROL_PLANE}v6 = "2001:DB8::100"\ncheck = "https://:6443/readyz"\nhosts = ["cp-*"]\n`;
    assert.deepEqual(problems(text), []);
    const result = parsed(text);
    assert.ok(result.ok);
    assert.deepEqual(result.value.config.addresses, [
      {
        name: 'control-plane',
        ips: ['10.0.0.100', '2001:db8::100'],
        hosts: ['cp-*'],
        check: {
          text: 'https://:6443/readyz',
          scheme: 'https',
          host: undefined,
          port: 6443,
          path: '/readyz',
        },
        timeoutMs: 5_000,
      },
    ]);
  });

  test('without [gossip] gives a warning, because every host would add the VIP', () => {
    const result = parsed(CONTROL_PLANE);
    assert.ok(result.ok);
    assert.deepEqual(
      result.value.warnings.map(({ line, key }) => `${line}: ${key}`),
      ['1: address[0]'],
    );
  });

  for (const [tables, expected] of [
    ['[[address]]\nname = "dns"\n', '1: address[0]: expected an address in v4 or v6, got none'],
    [
      '[[address]]\nname = "dns"\nv4 = "192.0.2.1"\nspread = true\n',
      '4: address[0].spread: expected "check" in the same table, got none: active-active applies to the port of the health check',
    ],
    [
      `${CONTROL_PLANE}[[address]]\nname = "dns"\nv4 = "10.0.0.100"\n`,
      '6: address[1].v4: expected a unique address, got "10.0.0.100", which is address[0].v4 on line 3 too',
    ],
    [
      `${CONTROL_PLANE}[[address]]\nname = "control-plane"\nv4 = "10.0.0.101"\n`,
      '5: address[1].name: expected a unique name, got "control-plane", which is address[0].name on line 2 too',
    ],
    [
      '[[address]]\nname = "dns"\nv4 = "10.0.0.100/24"\n',
      '3: address[0].v4: expected an IPv4 address without a prefix length, got "10.0.0.100/24"; did you mean "10.0.0.100"?',
    ],
    [
      '[[address]]\nname = "dns"\nv4 = "2001:db8::1"\n',
      '3: address[0].v4: expected an IPv4 address, got "2001:db8::1"',
    ],
    [`${CONTROL_PLANE}timeout = "10m"\n`, '4: address[0].timeout: expected 1s to 5m, got "10m"'],
  ] as const) {
    test(`refuses ${expected}`, () => assert.deepEqual(problems(tables), [expected]));
  }
});

describe('a health check URL', () => {
  for (const [text, expected] of [
    ['https://:6443/readyz', ['https', undefined, 6443, '/readyz']],
    ['HTTPS://localhost:6443/readyz?verbose', ['https', undefined, 6443, '/readyz?verbose']],
    ['https://[::1]/readyz', ['https', '::1', 443, '/readyz']],
    ['http://127.0.0.1', ['http', '127.0.0.1', 80, '/']],
    [' tcp://:53 ', ['tcp', undefined, 53, '']],
  ] as const) {
    test(`can be ${JSON.stringify(text)}`, () => {
      const check = parseCheckUrl(text);
      assert.ok(check.ok, JSON.stringify(check));
      const { scheme, host, port, path } = check.value;
      assert.deepEqual([scheme, host, port, path], expected);
    });
  }

  for (const [text, expected] of [
    ['https://10.0.0.11:6443/readyz', /health checks always connect to the local host/],
    [':6443', /a URL without a host/],
    ['tcp://:0', /a port from 1 to 65535/],
    ['tcp://localhost', /a port from 1 to 65535/],
    ['tcp://:53/x', /no path/],
    ['udp://:53', /a URL without a host/],
    ['https://user:secret@localhost/', /a URL without a host/],
  ] as const) {
    test(`cannot be ${JSON.stringify(text)}`, () => {
      const check = parseCheckUrl(text);
      assert.match(check.ok ? '' : check.error, expected);
    });
  }
});
