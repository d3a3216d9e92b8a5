import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bucketChains } from '../../../src/features/spread/nft/bucket-chains.ts';
import { bucketOfClient } from '../../../src/features/spread/nft/client-bucket.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { meta } from '../../../src/nft/fields.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import { TableRequests } from '../../../src/nft/requests.ts';
import { counter } from '../../../src/nft/statements.ts';
import { rule } from '../../../src/nft/table.ts';
import { enterOwnNamespace, ip, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

/** Hosts of different versions must find the same bucket, for a packet and for an ICMP error that quotes the reply to it. */

const SEED = 0xfedc_ba98;
const MARK = 0x1234_5678;
const CLIENT_PORT = 40_123;

/** Sends a SYN from the client, or an ICMP error that quotes a packet to the client, with a mark. */
const SEND = `
import socket, struct, sys
client, what = sys.argv[1:]
v6 = ':' in client
family, here = (socket.AF_INET6, '::1') if v6 else (socket.AF_INET, '127.0.0.1')
if what == 'header':
    s = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP)
    data = struct.pack('!HHIIBBHHH', ${CLIENT_PORT}, 80, 1, 0, 0x50, 2, 1000, 0, 0)
    s.bind((client, 0))
else:
    s = socket.socket(family, socket.SOCK_RAW, 58 if v6 else 1)
    header = bytes(8 if v6 else 12) + socket.inet_pton(family, here) + socket.inet_pton(family, client)
    data = bytes([2, 0] if v6 else [3, 4]) + bytes(6) + header + struct.pack('!HHI', 80, ${CLIENT_PORT}, 1)
s.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, ${MARK})
s.sendto(data, (here, 0))
`;

for (const [family, client] of [
  ['v4', '10.1.2.3' as Ip],
  ['v6', 'fd01::1:2:3' as Ip],
] as const)
  test(`${family}: each chain finds the bucket of the client, and leaves the packet's mark as it was`, {
    skip: SKIP,
  }, async (t) => {
    ip('link set lo up');
    ip(`address add ${client} dev lo nodad`);
    const socket = NetfilterSocket.open();
    t.after(() => socket.close());
    for (const { chain, bucket } of bucketChains(family, 0, SEED)) {
      const expected = bucketOfClient(client, chain.startsWith('connection') ? CLIENT_PORT : undefined, SEED);
      const count = rule(bucket.is(expected), meta.mark.is(MARK), counter);
      const requests = new TableRequests(family, 'test').replace({
        chains: { output: [{ hook: 'output', priority: 0 }, count] },
      });
      assert.equal(await socket.change(requests), undefined);
      run('python3', '-c', SEND, client, chain.includes('errors') ? 'quoted' : 'header');
      assert.match(run('nft', 'list', 'ruleset'), /counter packets 1 /, chain);
    }
  });
