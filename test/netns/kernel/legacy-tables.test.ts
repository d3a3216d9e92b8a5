import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FormerHostDriver } from '../../../src/daemon/features/connection-forwarding/io/former-host-driver.ts';
import { EgressDriver } from '../../../src/daemon/features/egress/io/egress-driver.ts';
import { SpreadDriver } from '../../../src/daemon/features/spread/io/spread-driver.ts';
import { NetfilterSocket } from '../../../src/iface/io/netfilter/netfilter-socket.ts';
import type { SocketStore } from '../../../src/iface/io/netfilter/table-socket.ts';
import { NFPROTO_NETDEV, NFT_SET_TIMEOUT } from '../../../src/iface/netfilter/netfilter-constants.ts';
import type { NetfilterRequest } from '../../../src/iface/netfilter/netfilter-message.ts';
import { u32Host } from '../../../src/iface/netfilter/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../src/iface/netfilter/nft-table.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import { type Ip, ipToBytes } from '../../../src/lib/ip.ts';
import { AF_INET } from '../../../src/sys/constants.ts';
import { enterOwnNamespace, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const [VIP, HOST, POD] = ['10.0.0.200', '10.0.0.2', '10.244.0.5'] as [Ip, Ip, Ip];
const ifIndex = 1 as IfIndex;
const TO_ADDRESS = { keyBytes: 8, value: { type: [NFT_TYPE.ipv4], bytes: 4 } };

/** The socket that an older version leaves in the store, with these tables under their plain names. */
async function leftByOlderVersion(...requests: readonly NetfilterRequest[]): Promise<SocketStore> {
  const socket = NetfilterSocket.open();
  const plain = requests.map((request): NetfilterRequest => {
    const [[type, name] = assert.fail(), ...rest] = request.attributes;
    return { ...request, attributes: [[type, String(name).trim()], ...rest] };
  });
  assert.equal(await socket.change(plain), undefined);
  return { descriptor: socket.fd, keep: () => {}, drop: () => {} };
}

function tables(): readonly string[] {
  return run('nft', 'list', 'tables').split('\n').filter(Boolean).sort();
}

test('an upgrade reads the former hosts of the older version, and replaces its table', {
  skip: SKIP,
}, async () => {
  const table = new NftTable(AF_INET, 'lbd');
  const driver = new FormerHostDriver(
    await leftByOlderVersion(
      ...table.replace(),
      table.set('last-host', { id: 1, key: [NFT_TYPE.ipv4, NFT_TYPE.nic], ...TO_ADDRESS }),
      ...table.add('last-host', [
        { key: Uint8Array.of(...ipToBytes(VIP), ...u32Host(ifIndex)), value: ipToBytes(HOST) },
      ]),
    ),
  );
  const element = { map: 'last-host', ip: VIP, ifIndex, host: HOST } as const;
  assert.deepEqual(await driver.elements(), [{ ...element, packets: 0 }]);
  assert.ok(await driver.change([], [element, { ...element, host: POD }]), 'one key with two values');
  assert.deepEqual(await driver.elements(), [{ ...element, packets: 0 }], 'a refused change leaves it');
  assert.equal(await driver.change([], [element]), undefined);
  assert.deepEqual(tables(), ['table ip lbd ']);
  assert.deepEqual(await driver.elements(), [{ ...element, packets: 0 }]);
  await driver.close();
});

test('an upgrade reads the pods and hosts of egress', { skip: SKIP }, async () => {
  const table = new NftTable(AF_INET, 'lbd-egress');
  const driver = new EgressDriver(
    await leftByOlderVersion(
      ...table.replace(),
      table.set('pods', { id: 1, key: [NFT_TYPE.ipv4, NFT_TYPE.nic], ...TO_ADDRESS }),
      table.set('hosts', { id: 2, key: [NFT_TYPE.port, NFT_TYPE.nic], ...TO_ADDRESS }),
      ...table.add('pods', [
        { key: Uint8Array.of(...ipToBytes(POD), ...u32Host(ifIndex)), value: ipToBytes(VIP) },
      ]),
      ...table.add('hosts', [
        { key: Uint8Array.of(0xa0, 0, 0, 0, ...u32Host(ifIndex)), value: ipToBytes(HOST) },
      ]),
    ),
  );
  assert.deepEqual(await driver.readInherited(), {
    pods: [{ pod: POD, address: VIP, ifIndex }],
    replyHops: [{ block: 0xa000, ifIndex, host: HOST }],
    inside: [],
  });
  await driver.remove();
  assert.deepEqual(tables(), []);
});

test('an upgrade renews the VIPs in the older table of spread, and leaves no older table behind', {
  skip: SKIP,
}, async () => {
  const table = new NftTable(NFPROTO_NETDEV, 'lbd');
  run('nft', 'add table ip lbd-spread');
  const driver = new SpreadDriver(
    await leftByOlderVersion(
      ...table.replace(),
      table.set('addresses-v4', { id: 1, key: [NFT_TYPE.ipv4], keyBytes: 4, flags: NFT_SET_TIMEOUT }),
      table.set('addresses-v6', { id: 2, key: [NFT_TYPE.ipv6], keyBytes: 16, flags: NFT_SET_TIMEOUT }),
      ...new NftTable(AF_INET, 'lbd-servers').replace(),
      ...new NftTable(AF_INET, 'lbd-node-ports').replace(),
    ),
  );
  await driver.renew([{ ip: VIP, timeoutMs: 600_000 }]);
  assert.match(run('nft', 'list set netdev lbd addresses-v4'), /10\.0\.0\.200 timeout 10m/);

  const rules = { seed: 1, nics: [], macs: [], bucketMappings: [], ports: [], testPorts: [] };
  assert.equal(await driver.update(rules, { orders: [], addresses: [] }, []), undefined);
  assert.deepEqual(
    [await driver.updateServers([]), await driver.updateNodePorts([])],
    [undefined, undefined],
  );
  assert.deepEqual(tables(), ['table ip lbd-spread', 'table netdev lbd '], 'the first is not of this socket');
  assert.equal(
    await driver.updateServers([{ ip: VIP, port: 6_443, localIp: HOST, server: HOST }]),
    undefined,
  );
  await driver.remove();
  assert.deepEqual(tables(), ['table ip lbd-spread']);
});
