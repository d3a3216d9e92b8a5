import assert from 'node:assert/strict';
import { test } from 'node:test';
import { testFirewall } from '../../../src/features/keep-connections/io/test-firewall.ts';
import { PACKET_TEST_TABLE } from '../../../src/features/keep-connections/test-packet.ts';
import { familyOf, type Ip } from '../../../src/lib/ip.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import { enterOwnNamespace, ip, ipBatch, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const ADDRESSES = [
  ['10.0.0.200', '10.0.0.3'],
  ['fd00::200', 'fd00::3'],
] as unknown as readonly (readonly [Ip, Ip])[];

async function outcomes(): Promise<readonly string[]> {
  const found = [];
  for (const [vip, host] of ADDRESSES) found.push(await testFirewall({ vip, host, nic: 'eth0', port: 9 }));
  return found;
}

test('the test packet shows what the firewall does with forwarded packets, and does not leave the host', {
  skip: SKIP,
}, async () => {
  ipBatch([
    'link add eth0 type veth peer name port',
    'link set eth0 up',
    'link set port up',
    'address add 10.0.0.2/24 dev eth0',
    'address add fd00::2/64 dev eth0 nodad',
  ]);
  const replies =
    'ct state established,related accept; tcp dport { 80, 7946 } accept; ip saddr 10.0.0.2 accept';
  for (const [hook, rules, expected] of [
    ['output', 'policy accept', 'passed'],
    ['output', 'policy accept; ct state invalid drop', 'passed'],
    ['output', `policy drop; ${replies}`, 'dropped'],
    ['output', 'policy drop; ct state new accept; meta skuid 0 accept', 'dropped'],
    ['output', 'policy accept; meta l4proto tcp reject with tcp reset', 'dropped'],
    ['output', 'policy drop; ct state untracked accept', 'passed'],
    ['output', 'policy drop; oifname "eth0" accept', 'passed'],
    ['postrouting', 'policy drop', 'dropped'],
  ] as const) {
    run('nft', `table inet filter { chain own { type filter hook ${hook} priority 0; ${rules}; }; }`);
    assert.deepEqual(await outcomes(), [expected, expected], rules);
    run('nft', 'delete table inet filter');
  }
  assert.equal(run('nft', 'list', 'tables'), '');
  assert.doesNotMatch(ip('neighbour show'), /10\.0\.0\.3|fd00::3/, 'no packet waited for the other host');

  ip('link set eth0 down');
  assert.deepEqual(await outcomes(), ['unknown', 'unknown']);
});

test('nft parses its own listing of the test tables', { skip: SKIP }, async () => {
  const socket = NetfilterSocket.open();
  for (const [vip, host] of ADDRESSES)
    assert.equal(
      await socket.change(PACKET_TEST_TABLE.only(familyOf(vip)).replace({ vip, host, nic: 'eth0', port: 9 })),
      undefined,
    );
  const saved = run('nft', 'list', 'ruleset');
  await socket.close();
  assert.match(saved, /dup to fd00::3 device oif drop/);
  run('nft', saved);
});
