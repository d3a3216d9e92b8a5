import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  HostPorts,
  PROBE_TTL_MS,
  SSH_GRACE_MS,
} from '../../../../../src/daemon/controllers/allocation/host-ports.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { after, instant } from '../../../../../src/lib/time.ts';
import type { SocketQuery, SocketRow } from '../../../../../src/sys/sockets/socket-table.ts';

const OWN = '192.0.2.7' as Ip;

/** `sockets`: `TCP 0.0.0.0:80`, or `UDP 192.0.2.7:5353 192.0.2.1:53` for a client. `answering`: ports of pods, `TCP/9000`. */
function started(sockets: readonly string[], answering: string[] = []) {
  const asked: string[] = [];
  let changed = Promise.withResolvers<void>();
  let now = instant(0);
  const end = (text = '0.0.0.0:0') => {
    const [, ip = '', port = ''] = /^(.*):(\d+)$/.exec(text) ?? [];
    return { ip: ip as Ip, port: Number(port) };
  };
  const ports = new HostPorts({
    sockets: (query: SocketQuery) =>
      sockets.flatMap((text) => {
        const [protocol = '', local, remote] = text.split(' ');
        const isAsked =
          query.protocol === protocol.toLowerCase() && 'family' in query && query.family === 'v4';
        return isAsked ? [{ local: end(local), remote: end(remote) } as SocketRow] : [];
      }),
    isPortOpen: async (_, protocol, port) => {
      asked.push(`${protocol}/${port}`);
      return answering.includes(`${protocol}/${port}`);
    },
    now: () => now,
    onChange: () => changed.resolve(),
  });
  const judge = (protocol: string, port: number, namespace = 'default') => {
    const verdict = ports.availabilityOf({ protocol, port }, OWN, namespace);
    return verdict.kind === 'blocked' ? verdict.reason : verdict.kind;
  };
  const pass = (ms: number) => {
    now = after(now, ms);
    ports.refresh();
  };
  const next = async () => {
    await changed.promise;
    changed = Promise.withResolvers<void>();
  };
  return { judge, asked, changed: next, pass };
}

test('a port is refused if it is reserved for the host or has an external listener', () => {
  const { judge, asked } = started([
    'TCP 0.0.0.0:81',
    `TCP ${OWN}:82`,
    'TCP 127.0.0.1:83',
    'UDP 0.0.0.0:84',
    `UDP ${OWN}:85 192.0.2.1:53`,
  ]);
  const inUse = 'is in use by a program on the host';
  assert.equal(judge('TCP', 6443), 'is reserved for the API server');
  assert.equal(judge('TCP', 10250), 'is reserved for kubelet');
  assert.equal(judge('UDP', 30_000), 'is in the NodePort range, 30000 to 32767');
  assert.deepEqual([judge('TCP', 81), judge('TCP', 82), judge('UDP', 84)], [inUse, inUse, inUse]);
  assert.deepEqual(asked, []);
  // A program for the host itself, another protocol, and a client.
  assert.deepEqual([judge('TCP', 83), judge('TCP', 84), judge('UDP', 85)], ['unknown', 'unknown', 'unknown']);
  assert.equal(judge('SCTP', 81), 'usable');
});

test('lbd probes the other ports, and again when the result has expired', async () => {
  const answering = ['TCP/9000'];
  const { judge, asked, changed, pass } = started([], answering);
  const both = () => [judge('TCP', 9_000), judge('UDP', 9_000)];
  const taken = 'already accepts connections, for example as the hostPort of a pod';
  assert.deepEqual([both(), both()].flat(), ['unknown', 'unknown', 'unknown', 'unknown']);
  await changed();
  assert.deepEqual(asked, ['TCP/9000', 'UDP/9000']);
  pass(PROBE_TTL_MS - 1);
  assert.deepEqual(both(), [taken, 'usable']);
  assert.equal(asked.length, 2);
  answering.pop();
  pass(1);
  // No new Event while lbd asks again.
  assert.deepEqual(both(), [taken, 'unknown']);
  await changed();
  assert.deepEqual(both(), ['usable', 'usable']);
  assert.equal(asked.length, 4);
});

test('port 22 is free once nothing has listened there for a minute since the boot', async () => {
  const sockets: string[] = [];
  const { judge, changed, pass } = started(sockets);
  const waits = 'is reserved for SSH until nothing has listened on it for a minute';
  assert.equal(judge('TCP', 22), waits);
  sockets.push('TCP 0.0.0.0:22');
  pass(SSH_GRACE_MS);
  assert.equal(judge('TCP', 22), 'is reserved for SSH');
  sockets[0] = 'TCP 0.0.0.0:2222';
  pass(SSH_GRACE_MS - 1);
  assert.equal(judge('TCP', 22), waits);
  pass(1);
  assert.equal(judge('TCP', 22), 'unknown');
  await changed();
  assert.equal(judge('TCP', 22), 'usable');
});

test("a namespace that waits for many ports does not delay another namespace's probe", async () => {
  const { judge, asked, changed } = started([]);
  for (let port = 1_000; port < 2_000; port++) judge('UDP', port, 'tenant');
  judge('TCP', 443, 'shop');
  await changed();
  assert.equal(judge('TCP', 443, 'shop'), 'usable');
  assert.equal(asked.indexOf('TCP/443'), 1);
  assert(asked.length < 1_000, 'the plan does not wait for the other namespace');
});
