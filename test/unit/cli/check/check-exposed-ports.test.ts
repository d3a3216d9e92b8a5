import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkExposedPorts } from '../../../../src/cli/check/check-exposed-ports.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { socketsOf } from '../../../../src/sys/sockets/socket-queries.ts';

const SOCKETS = [
  ['tcp', '::', 10_250, 0],
  ['tcp', '0.0.0.0', 22, 0],
  ['tcp', '::', 22, 0],
  ['tcp', '127.0.0.1', 10_248, 0],
  ['tcp', '192.0.2.3', 2379, 0],
  ['udp', '0.0.0.0', 8472, 0],
  ['udp', '0.0.0.0', 40_000, 53],
] as const;

const sockets = ((query) =>
  SOCKETS.filter(
    ([protocol, ip]) => protocol === query.protocol && ip.includes(':') === (query.family === 'v6'),
  ).map(
    ([, ip, port, remote]) => ({ local: { ip, port }, remote: { port: remote } }) as unknown,
  )) as typeof socketsOf;

function remarks(addresses: string, more = '', filterError?: string): readonly string[] {
  const parsed = parseConfig(`[[pool]]\naddresses = ["${addresses}"]\n${more}`, '', { hostName: 'h1' });
  assert.ok(parsed.ok);
  return checkExposedPorts(parsed.value.config, filterError, sockets).remarks.map(
    ({ severity, text }) => `${severity}: ${text}`,
  );
}

const OFF = '[firewall]\nservice_ports_only = false';

test('with the port filter off, a note lists the wildcard listeners', () => {
  assert.match(
    remarks('192.0.2.0/28', OFF).join(),
    /^note: .*: 22\/tcp \(SSH\), 10250\/tcp \(kubelet\), 8472\/udp \(VXLAN pod network\)\. .*service_ports_only = false/,
  );
});

test('IPv4 sockets are not reachable on IPv6 VIPs', () => {
  assert.match(remarks('2001:db8::/120', OFF).join(), /: 22\/tcp \(SSH\), 10250\/tcp \(kubelet\)\. /);
});

test('by default, ports are exposed only if the kernel rejects the filter', () => {
  assert.deepEqual(remarks('192.0.2.0/28'), []);
  assert.match(remarks('192.0.2.0/28', '', 'ENOENT').join(), /^warning: .*22\/tcp.*rejected.*ENOENT/);
});

test('the "host" pool has no VIPs', () => {
  assert.deepEqual(remarks('host', OFF), []);
});
