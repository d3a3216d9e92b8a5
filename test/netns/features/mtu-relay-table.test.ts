import assert from 'node:assert/strict';
import { after, before, describe, mock, test } from 'node:test';
import { MAX_FORWARDED_TTL } from '../../../src/features/common/passing-rules.ts';
import type { RelayGroups } from '../../../src/features/mtu-relay/relay-groups.ts';
import {
  MAX_ERRORS,
  MAX_ERRORS_PER_VIP,
  type NamedGroups,
  nameChains,
  RELAY_TABLE,
} from '../../../src/features/mtu-relay/relay-table.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { InstalledTables } from '../../../src/nft/io/installed-tables.ts';
import { NO_STORE, TableSocket } from '../../../src/nft/io/table-socket.ts';
import { cutOut } from '../../support/nft-listing.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, indexOf, ip, ipBatch, run, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

/** Arguments: type, code, TTL, count, and the VIPs. Sends that many ICMP messages to each VIP. */
const SEND = `
import socket, struct, sys
kind, code, ttl, count = map(int, sys.argv[1:5])
if ':' in sys.argv[5]:
    s = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    s.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, ttl)
else:
    s = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    s.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, ttl)
message = struct.pack('!BBH', kind, code, ~(kind << 8 | code) & 0xffff) + bytes(52)
for vip in sys.argv[5:]:
    for _ in range(count): s.sendto(message, (vip, 0))
`;

const FAMILIES = [
  {
    family: 'v4',
    nft: 'ip',
    ttl: 'ttl',
    net: '10.0.0.',
    vips: '203.0.113.',
    length: 24,
    error: [3, 4],
    other: [3, 3],
  },
  {
    family: 'v6',
    nft: 'ip6',
    ttl: 'hoplimit',
    net: 'fd00::',
    vips: 'fd55::',
    length: 64,
    error: [2, 0],
    other: [1, 4],
  },
] as const;

// One other host is the router, and also has the addresses of the hosts that get the copies.
const peer = SKIP ? undefined : await startOtherHost();
const onPeer = (...command: string[]) => peer?.run(...command) ?? assert.fail();

before(() => {
  if (peer === undefined) return;
  ip(
    `link add eth0 address 02:00:00:00:00:01 type veth peer name eth0 address 02:00:00:00:00:02 netns ${peer.pid}`,
  );
  ipBatch(['link set eth0 up', 'link set lo up']);
  peer.ip('link set eth0 up');
});

for (const { family, nft, ttl, net, vips, length, error, other } of FAMILIES)
  describe(`the relay's table for ${family}`, { skip: SKIP }, () => {
    const socket = new TableSocket(NO_STORE);
    const table = new InstalledTables(socket, RELAY_TABLE.only(family));
    let named: NamedGroups = new Map();
    const vip = (last: number) => `${vips}${last}` as Ip;
    /** Errors for this VIP show that the earlier ones have been processed. */
    const LAST = 99;
    const listing = () => cutOut(run('nft', 'list', 'ruleset'), `table ${nft} lbd-mtu`);

    /** Each group is the last numbers of its hosts and of its VIPs. */
    async function install(
      ...groups: readonly (readonly [readonly number[], readonly number[]])[]
    ): Promise<void> {
      const ifIndex = indexOf('eth0');
      const wanted: RelayGroups = new Map(
        groups.map(([hosts, lasts]) => [
          `${hosts}`,
          { ifIndex, hosts: hosts.map((last) => `${net}${last}` as Ip), vips: new Set(lasts.map(vip)) },
        ]),
      );
      named = nameChains(wanted, named);
      assert.equal(await table.apply(named), undefined);
      const batches = mock.method(socket, 'change');
      await table.apply(named);
      assert.equal(batches.mock.callCount(), 0);
      batches.mock.restore();
    }

    function send(
      [type, code]: readonly [number, number],
      lasts: readonly number[],
      count = 1,
      hops = 64,
    ): void {
      onPeer('python3', '-c', SEND, ...[type, code, hops, count].map(String), ...lasts.map(vip));
    }

    /** The number of copies that have arrived for these VIPs, with a TTL that stops a further relay. */
    function copies(...lasts: readonly number[]): number {
      const set = onPeer('nft', `list set ${nft} test copies`);
      const countOf = (last: number) => new RegExp(`${vip(last)} counter packets (\\d+)`).exec(set)?.[1] ?? 0;
      return lasts.reduce((sum, last) => sum + Number(countOf(last)), 0);
    }

    async function settle(): Promise<void> {
      const earlier = copies(LAST);
      const hasArrived = () => {
        send(error, [LAST]);
        return copies(LAST) > earlier;
      };
      await waitFor(hasArrived, { describe: 'the last copy' });
    }

    before(() => {
      ipBatch([
        `addr add ${net}1/${length} dev eth0 nodad`,
        `route add local ${vip(0)}/${length} dev lo`,
        ...[2, 3].map((last) => `neighbour add ${net}${last} lladdr 02:00:00:00:00:02 dev eth0`),
      ]);
      peer?.ip(`addr add ${net}2/${length} dev eth0 nodad`);
      peer?.ip(`neighbour add ${net}1 lladdr 02:00:00:00:00:01 dev eth0`);
      peer?.ip(`route add ${vip(0)}/${length} via ${net}1`);
      onPeer(
        'nft',
        `table ${nft} test { set copies { typeof ${nft} daddr; flags dynamic; };
          chain prerouting { type filter hook prerouting priority 0;
            ${nft} ${ttl} ${MAX_FORWARDED_TTL - 1} add @copies { ${nft} daddr counter } drop; }; }`,
      );
    });
    after(() => socket.close());

    test('copies an error to each host of its VIP, but no other error, and none that a host has relayed', async () => {
      await install(
        [
          [2, 3],
          [1, 2, 3],
        ],
        [[2], [4, LAST]],
      );
      send(error, [1, 4, 5]);
      send(other, [2]);
      send(error, [3], 1, MAX_FORWARDED_TTL - 1);
      await settle();
      assert.deepEqual(
        [1, 2, 3, 4, 5].map((last) => copies(last)),
        [2, 0, 0, 1, 0],
      );
    });

    test('follows changes, deletes unused chains, and survives a flush of the ruleset', async () => {
      await install([[2, 3], [21]], [[2], [22, LAST]]);
      await install([[3], [21, 23]], [[2], [LAST]]);
      run('nft', 'flush ruleset');
      send(error, [21, 22, 23]);
      await settle();
      assert.deepEqual(
        [21, 22, 23].map((last) => copies(last)),
        [1, 0, 1],
      );
      assert.equal(listing().match(/chain hosts-/g)?.length, 2);
    });

    test('leaves an error to the DNAT of a connection that this host has', async () => {
      await install([[2], [6, LAST]]);
      // As conntrack does for a related error, this changes the destination before the relay's hook.
      run(
        'nft',
        `table ${nft} dnat-test { chain prerouting { type filter hook prerouting priority dstnat;
        ${nft} daddr ${vip(6)} ${nft} daddr set ${net}1; }; }`,
      );
      send(error, [6]);
      await settle();
      assert.equal(copies(6), 0);
    });

    test('limits a flood on one VIP, and still relays for the others', async () => {
      await install([[2], [10, 11, LAST]]);
      const startedAt = performance.now();
      send(error, [10], 2 * MAX_ERRORS);
      send(error, [11], 10);
      await settle();
      const allowed = MAX_ERRORS_PER_VIP * (1 + (performance.now() - startedAt) / 1_000);
      assert.ok(copies(10) >= MAX_ERRORS_PER_VIP && copies(10) <= allowed, `${copies(10)} copies`);
      assert.equal(copies(11), 10);
    });

    test('limits a flood on many VIPs', async () => {
      const flooded = Array.from({ length: 150 }, (_, index) => 100 + index);
      await install([[2], [...flooded, LAST]]);
      const startedAt = performance.now();
      send(error, flooded, MAX_ERRORS_PER_VIP);
      await settle();
      const allowed = MAX_ERRORS * (1 + (performance.now() - startedAt) / 1_000);
      const count = copies(...flooded);
      assert.ok(count >= MAX_ERRORS && count <= allowed, `${count} copies`);
    });

    test('does not turn on conntrack', async () => {
      await install([[2], [LAST]]);
      assert.doesNotMatch(listing(), /\bct /);
    });
  });
