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

function remarks(addresses: string, more = ''): readonly string[] {
  const parsed = parseConfig(`[[pool]]\naddresses = ["${addresses}"]\n${more}`, '', { hostName: 'h1' });
  assert.ok(parsed.ok);
  return checkExposedPorts(parsed.value.config, sockets).remarks.map(
    ({ severity, text }) => `${severity}: ${text}`,
  );
}

test('without service_ports_only, a warning lists the wildcard listeners and names that key', () => {
  assert.match(
    remarks('192.0.2.0/28').join(),
    /^warning: .*: 22\/tcp \(SSH\), 10250\/tcp \(kubelet\), 8472\/udp \(VXLAN pod network\)\. .*service_ports_only = true.* refuse/,
  );
});

test('IPv4 sockets are not reachable on IPv6 VIPs', () => {
  assert.match(remarks('2001:db8::/120').join(), /: 22\/tcp \(SSH\), 10250\/tcp \(kubelet\)\. /);
});

test('service_ports_only = true clears the warning, and false turns it into a note', () => {
  const set = (value: boolean) => remarks('192.0.2.0/28', `[firewall]\nservice_ports_only = ${value}`).join();
  assert.equal(set(true), '');
  assert.match(set(false), /^note: .*22\/tcp/);
});

test('the "host" pool has no VIPs', () => {
  assert.deepEqual(remarks('host'), []);
});
