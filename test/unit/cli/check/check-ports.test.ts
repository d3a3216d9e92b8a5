import assert from 'node:assert/strict';
import { mkdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkPorts, portConflicts } from '../../../../src/cli/check/check-ports.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import { buildConfig } from '../../builders/config.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';

const OWN_IP = '10.0.0.1' as Ip;

test('a socket conflicts only with the protocol, port and address that lbd would use', () => {
  const everywhere = { gossip: {} };
  const bound = { gossip: { bind: [prefixOf(OWN_IP, 24)] } };
  const metrics = (ip: string) => ({ metrics: { listen: { ip: ip as Ip, port: 7946 } } });
  for (const [changes, protocol, ip, count] of [
    [{}, 'TCP', '::', 0],
    [everywhere, 'TCP', '127.0.0.1', 1],
    [everywhere, 'UDP', 'fd00::1', 1],
    [{ gossip: { port: 7948 } }, 'UDP', '::', 0],
    [bound, 'UDP', OWN_IP, 1],
    [bound, 'UDP', '0.0.0.0', 1],
    [bound, 'UDP', '10.0.1.1', 0],
    [metrics(OWN_IP), 'TCP', '::', 1],
    [metrics(OWN_IP), 'UDP', OWN_IP, 0],
    [metrics(OWN_IP), 'TCP', '127.0.0.1', 0],
    [metrics('0.0.0.0'), 'TCP', OWN_IP, 1],
    [metrics('0.0.0.0'), 'TCP', 'fd00::1', 0],
  ] as const) {
    const sockets = [{ protocol, ip: ip as Ip, port: 7946, uid: 0, inode: '1' }];
    const countWith = (name: string) =>
      portConflicts(buildConfig(changes), sockets, () => ({ pid: 9, name, command: name })).length;
    assert.deepEqual(
      [countWith('speaker'), countWith('lbd')],
      [count, 0],
      JSON.stringify([changes, protocol, ip]),
    );
  }
});

test('a taken metrics port is only a warning, because lbd starts without it', (context) => {
  const proc = temporaryDirectory(context);
  mkdirSync(join(proc, 'self/net'), { recursive: true });
  writeFileSync(join(proc, 'self/net/tcp'), 'header\n 0: 0100000A:1D30 00000000:0000 0A 0:0 0:0 0 0 0 42\n');
  const config = buildConfig({
    metrics: { listen: { ip: OWN_IP, port: 7472 } },
    control: { socket: join(proc, 'lbd.sock') },
  });
  assert.deepEqual(
    checkPorts(config, proc).remarks.map(({ severity }) => severity),
    ['warning'],
  );
});

test("a user who cannot see a socket's process recognises lbd by the owner of its control socket", (context) => {
  const proc = temporaryDirectory(context);
  const socket = join(proc, 'lbd.sock');
  const { uid } = statSync(proc);
  mkdirSync(join(proc, 'self/net'), { recursive: true });
  const remarksWith = (socketUid: number) => {
    writeFileSync(
      join(proc, 'self/net/udp'),
      `header\n 0: 0100000A:1F0A 00000000:0000 07 0:0 0:0 0 ${socketUid} 0 42\n`,
    );
    return checkPorts(buildConfig({ gossip: { bind: [prefixOf(OWN_IP, 32)] }, control: { socket } }), proc)
      .remarks;
  };
  const text =
    'another program is using UDP port 7946: set [gossip] port to a free port, the same on all hosts.';
  assert.deepEqual(remarksWith(uid), [{ severity: 'error', text }]);
  writeFileSync(socket, '');
  assert.deepEqual(remarksWith(uid), []);
  assert.equal(remarksWith(uid + 1).length, 1);
});
