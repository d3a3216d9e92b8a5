import assert from 'node:assert/strict';
import { test } from 'node:test';
import { REDIRECT_TABLE } from '../../../src/features/dead-nodes/redirect-table.ts';
import { testFirewall } from '../../../src/features/keep-connections/io/test-firewall.ts';
import { type Ip, ipFromNumber } from '../../../src/lib/ip.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import { encodeBatch } from '../../../src/nft/message.ts';
import { IPPROTO_TCP, SO_SNDBUF, SOL_SOCKET } from '../../../src/sys/constants.ts';
import { setSocketOptionOnFd } from '../../../src/sys/sockets/socket.ts';
import { enterOwnNamespace, ipBatch, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename, ['--map-root-user']);

const STOCK_WMEM_MAX = 212_992;

/** Dead node avoidance has the largest table of the default features. Each Service has two ports and three live pods. */
function redirectTables(services: number) {
  const vips = Array.from({ length: services }, (_, at) => ipFromNumber('v4', 0x0a000000n + BigInt(at)));
  const targets = [{ ips: vips.slice(0, 3), port: 8_080 }];
  const common = { protocol: IPPROTO_TCP, sources: undefined, targets, deadPods: [] };
  return [
    ...REDIRECT_TABLE.replace(vips.flatMap((vip) => [80, 443].map((port) => ({ ...common, vip, port })))),
  ];
}

test('the rules for 1,000 Services fit the stock send buffer, also on a socket that had a smaller one', {
  skip: SKIP,
}, async (context) => {
  const socket = NetfilterSocket.open();
  context.after(() => socket.close());
  const requests = redirectTables(1_000);
  // The kernel doubles the size. The sysctl is machine-wide, so the test cannot set it.
  assert.ok(Buffer.concat([...encodeBatch(requests, 0)]).length < 2 * STOCK_WMEM_MAX);
  setSocketOptionOnFd(socket.fd, SOL_SOCKET, SO_SNDBUF, 4_096);
  assert.equal(await socket.change(requests), undefined);
});

test('a batch that exceeds the send buffer names the sysctl, and the socket stays usable', {
  skip: SKIP,
}, async (context) => {
  const socket = NetfilterSocket.open();
  context.after(() => socket.close());
  const [request = assert.fail()] = redirectTables(3);
  const large = { ...request, attributes: [[1, new Uint8Array(60_000)] as const] };
  await assert.rejects(socket.change(Array(600).fill(large)), /EMSGSIZE: .* net\.core\.wmem_max to 16777216/);
  assert.equal(await socket.change(redirectTables(3)), undefined);
});

test('the firewall test works without rewriting its packet', { skip: SKIP }, async () => {
  ipBatch([
    'link add nic0 type veth peer name peer0',
    'link set peer0 up',
    'link set nic0 up',
    'addr add 192.0.2.2/24 dev nic0',
  ]);
  const packet = { vip: '192.0.2.200' as Ip, host: '192.0.2.3' as Ip, nic: 'nic0', port: 9 };
  assert.equal(await testFirewall(packet), 'passed');
  run('nft', 'add table ip wall; add chain ip wall out { type filter hook output priority 0; policy drop; }');
  assert.equal(await testFirewall(packet), 'dropped');
});
