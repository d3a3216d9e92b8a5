import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { after, test } from 'node:test';
import {
  FilterDriver,
  MAX_BATCH_ELEMENTS,
} from '../../../src/features/service-ports-only/io/filter-driver.ts';
import { MAX_PORTS, type VipPorts } from '../../../src/features/service-ports-only/vip-ports.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { SocketStore } from '../../../src/nft/io/table-socket.ts';
import { countCalls } from '../../support/count-calls.ts';
import { enterOwnNamespace, ipBatch, type OtherHost, run, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const NO_STORE: SocketStore = { descriptor: undefined, keep: () => {}, drop: () => {} };
const [OWN, VIP, VIP6, MANY] = ['10.0.0.2', '10.0.0.200', 'fd00::200', '10.0.0.201'] as [Ip, Ip, Ip, Ip];
const NODE_PORT = 30_080;

/** Like kube-proxy: port 80 of the VIPs, and a NodePort on every IP of the host, go to a backend. */
const PROXY = `table ip proxy { chain nat { type nat hook prerouting priority dstnat;
  ip daddr { ${VIP}, ${MANY} } tcp dport 80 dnat to ${OWN}:8080; fib daddr type local tcp dport ${NODE_PORT} dnat to ${OWN}:8080; }; }`;

/** Connects to all at once. Waits for those that are to answer, and then a little for the others. */
const CONNECT = `
import select, socket, sys
sockets = {}
for target in sys.argv[1:]:
    ip, port = target.lstrip('!').split(' ')
    sockets[target] = each = socket.socket(socket.AF_INET6 if ':' in ip else socket.AF_INET)
    each.setblocking(False); each.connect_ex((ip, int(port)))
for target, each in sockets.items():
    if target[0] != '!': select.select([], [each], [], 20)
select.select([], [each for target, each in sockets.items() if target[0] == '!'], [], 0.2)
for target, each in sockets.items():
    if select.select([], [each], [], 0)[1]: print('refused' if each.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) else target.lstrip('!'))
`;

/** Sends on a connection that the host does not know, as a client does after a failover. */
const STRAY_ACK = `
import socket
TCP_REPAIR = 19
tcp = socket.socket(); tcp.settimeout(20)
tcp.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1); tcp.connect(('${VIP}', 443)); tcp.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 0)
try: tcp.send(b'x'); tcp.recv(1)
except (ConnectionResetError, BrokenPipeError): print('reset')
`;

function assertPorts(client: OtherHost, open: readonly string[], dropped: readonly string[]): void {
  const answered = client.run('python3', '-c', CONNECT, ...open, ...dropped.map((target) => `!${target}`));
  assert.deepEqual(answered.split('\n').slice(0, -1), open);
}

function tcp(...ports: readonly number[]): { readonly ports: VipPorts } {
  return { ports: ports.map((port) => ({ protocol: 6, port })) };
}

test('a filtered VIP accepts only its ports, and the firewall still decides', { skip: SKIP }, async () => {
  const client = await startOtherHost();
  ipBatch([
    'link set lo up',
    `link add eth0 type veth peer name eth0 netns ${client.pid}`,
    'link set eth0 up',
    ...[OWN, VIP, MANY].map((address) => `address add ${address}/24 dev eth0`),
    `address add ${VIP6}/64 dev eth0 nodad`,
  ]);
  for (const line of [
    'link set eth0 up',
    'address add 10.0.0.9/24 dev eth0',
    'address add fd00::9/64 dev eth0 nodad',
  ])
    client.ip(line);
  for (const port of [22, 443, 8080]) {
    const server = createServer((socket) => socket.destroy());
    after(() => server.close());
    await once(server.listen(port, '::'), 'listening');
  }
  run('nft', PROXY);
  const driver = new FilterDriver(NO_STORE);
  const wanted = new Map([
    [VIP, tcp(80, 443)],
    [VIP6, tcp(443)],
    [MANY, { ports: 'unlisted' } as const],
  ]);
  assert.equal(await driver.update(wanted), undefined);
  assertPorts(
    client,
    [`${VIP} 80`, `${VIP} 443`, `${VIP6} 443`, `${MANY} 80`, `${OWN} 22`, `${OWN} ${NODE_PORT}`],
    [`${VIP} 22`, `${VIP} 23`, `${VIP} ${NODE_PORT}`, `${VIP6} 22`, `${MANY} 22`],
  );
  for (const vip of [VIP, VIP6, MANY]) client.run('ping', '-c1', '-W20', vip);
  const connect = (to: string, from: string) =>
    `import socket; socket.create_connection((${to}), 20, ('${from}', 0))`;
  run('python3', '-c', connect(`'${VIP}', 22`, OWN));
  // The reply to a connection from the VIP, as with egress and connectivity tests, is established traffic. Here it is a reset.
  assert.throws(() => run('python3', '-c', connect("'10.0.0.9', 81", VIP)), /ConnectionRefusedError/);

  // kube-proxy has no rule for port 443, as if it was removed from the Service.
  assert.equal(await driver.update(wanted, true), undefined);
  assertPorts(client, [`${VIP} 80`, `${OWN} 443`], [`${VIP} 443`, `${VIP6} 443`, `${VIP} ${NODE_PORT}`]);
  run('python3', '-c', connect(`'${VIP}', 443`, OWN));
  assert.equal(client.run('python3', '-c', STRAY_ACK), 'reset\n');
  // As Cilium does for its Envoy proxy.
  run('nft', 'add chain ip proxy raw { type filter hook prerouting priority raw; tcp dport 443 notrack; }');
  assertPorts(client, [`${VIP} 443`], []);
  run('nft', 'flush chain ip proxy raw');

  wanted.set(VIP, tcp(22, 80)).set(MANY, tcp(80, 22)).delete(VIP6);
  assert.equal(await driver.update(wanted), undefined);
  assertPorts(client, [`${VIP} 22`, `${VIP} 80`, `${MANY} 22`, `${VIP6} 22`], [`${VIP} 443`]);
  assert.doesNotMatch(run('nft', 'list', 'tables'), /ip6/);

  run('nft', 'table inet filter { chain input { type filter hook input priority 0; tcp dport 22 drop; }; }');
  assertPorts(client, [`${VIP} 80`], [`${VIP} 22`]);
  run('nft', 'delete table inet filter; delete table ip proxy');
  await driver.remove();
  assert.equal(run('nft', 'list', 'tables'), '');
});

test('elements that exceed one batch are all programmed', { skip: SKIP }, async () => {
  const { ports } = tcp(...Array.from({ length: MAX_PORTS }, (_, index) => index + 1));
  const count = Math.ceil(MAX_BATCH_ELEMENTS / MAX_PORTS) + 1;
  const vips = Array.from({ length: count }, (_, index) => `fd00::1:${(index + 1).toString(16)}` as Ip);
  const driver = new FilterDriver(NO_STORE);
  assert.equal(await driver.update(new Map(vips.map((vip) => [vip, { ports }]))), undefined);
  // The kernel refuses to delete an element that it does not have.
  assert.equal(await driver.update(new Map([[VIP6, tcp(80)]])), undefined);
  assert.match(run('nft', 'list ruleset'), /elements = \{ fd00::200 \. tcp \. 80 \}/);
  await driver.close();
});

test('nft reads its own listing of the tables', { skip: SKIP }, async () => {
  const driver = new FilterDriver(NO_STORE);
  const wanted = new Map([
    [VIP, tcp(80)],
    [VIP6, tcp(443)],
    [MANY, { ports: 'unlisted' } as const],
  ]);
  assert.equal(await driver.update(wanted), undefined);
  const saved = run('nft', 'list', 'ruleset');
  assert.match(saved, /ip daddr @vips fib daddr type local goto to-vip/);
  await driver.close();
  run('nft', saved);
  assert.equal(run('nft', 'list', 'tables'), '', 'a saved copy does not outlive nft');
});

test('a rejected update leaves outdated rules only if the table exists', { skip: SKIP }, async () => {
  const driver = new FilterDriver(NO_STORE);
  // Without a closed NIC, the table lacks the set for this element.
  const rejected = new Map([[VIP, { ...tcp(80), closedNic: 1 as IfIndex }]]);
  const outcomes = [];
  for (const wanted of [rejected, new Map([[VIP, tcp(80)]]), rejected])
    outcomes.push([(await driver.update(wanted)) !== undefined, driver.hasOutdatedRules]);
  assert.deepEqual(outcomes, [
    [true, false],
    [false, false],
    [true, true],
  ]);
  await driver.remove();
});

test('an update for one new VIP does no work on the others but to compare them', { skip: SKIP }, async () => {
  const driver = new FilterDriver(NO_STORE);
  const wanted = new Map(
    Array.from({ length: 1_000 }, (_, at) => [`10.1.${at >> 8}.${at & 255}` as Ip, tcp(80)]),
  );
  assert.equal(await driver.update(wanted), undefined);
  wanted.set(VIP, tcp(80));
  const update = async () => assert.equal(await driver.update(wanted), undefined);
  const calls = await countCalls(update, '/filter-driver.ts');
  await driver.remove();
  assert.ok(calls < 100, `${calls} calls`);
});
