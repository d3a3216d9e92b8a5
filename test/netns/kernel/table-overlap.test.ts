import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { describe, type TestContext, test } from 'node:test';
import { BUCKETS } from '../../../src/features/spread/nft/bucket-chains.ts';
import { SPREAD_TABLE } from '../../../src/features/spread/nft/spread-table.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { th } from '../../../src/nft/fields.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import { NO_STORE, TableSocket } from '../../../src/nft/io/table-socket.ts';
import { TableRequests } from '../../../src/nft/requests.ts';
import { NftSet } from '../../../src/nft/sets.ts';
import { IPPROTO_UDP } from '../../../src/sys/constants.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { afterEachBatch } from '../../support/nft-batches.ts';
import { cutOut } from '../../support/nft-listing.ts';
import { sampleTables } from '../../support/nft-samples.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, indexOf, ip, run, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const VIP = '10.0.0.200' as Ip;
const NODE = '10.0.0.2' as Ip;
/** Without the overlap, about one replacement in ten lets a packet of this flood pass. */
const REPLACEMENTS = 100;
const FLOOD = `
import socket
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
while True: s.sendto(b'x', ('${VIP}', 53))
`;
const COUNTER = `table ip seen { chain in { type filter hook prerouting priority 0; ip daddr ${VIP} counter drop; }; }`;

const TABLE = new TableRequests('inet', 'lbd');
const withChain = (chain: string, table = TABLE) => [...table.replace({ chains: { [chain]: [] } })];

function open(t: TestContext, descriptor?: number): TableSocket {
  const socket = new TableSocket({ ...NO_STORE, descriptor });
  t.after(() => socket.close());
  return socket;
}

/** The names of the tables, each followed by those of its chains. */
function names(): string {
  return String(run('nft', 'list', 'chains', 'inet').match(/(?<=table inet |chain )\S+/g) ?? '');
}

describe('replacing a table', { skip: SKIP }, () => {
  test('lets no packet to an active-active VIP reach the owner instead of its node', async (t) => {
    const node = await startOtherHost();
    ip(`link add eth0 type veth peer eth0 netns ${node.pid}`);
    for (const [host, address] of [
      [{ ip, run }, VIP],
      [node, NODE],
    ] as const) {
      host.ip(`address add ${address}/24 dev eth0`);
      host.ip('link set eth0 up');
      host.run('nft', COUNTER);
    }
    t.after(() => run('nft', 'delete table ip seen'));
    const packetsOn = (host: { run: typeof run }) =>
      Number(/packets (\d+)/.exec(host.run('nft', 'list table ip seen'))?.[1]);
    const ifIndex = indexOf('eth0');
    const rules = {
      seed: 1,
      nics: [{ ifIndex, name: 'eth0' }],
      macs: [],
      bucketMappings: [{ family: 'v4', ifIndex, buckets: Array<Ip>(BUCKETS).fill(NODE) }],
      ports: [{ ip: VIP, protocol: IPPROTO_UDP, port: 53, hashBy: 'client', mappingIndex: 0 }],
      testPorts: [],
    } as const;
    const socket = open(t);
    const replace = () =>
      socket.change(SPREAD_TABLE.replace({ ...rules, addresses: [{ ip: VIP, timeoutMs: 600_000 }] }));
    assert.equal(await replace(), undefined);
    const flood = spawn('nsenter', ['-t', String(node.pid), '-n', 'python3', '-c', FLOOD], {
      stdio: 'inherit',
    });
    const exit = once(flood, 'exit');
    t.after(() => flood.kill() && exit);
    const before = await waitFor(() => packetsOn(node) || undefined, { describe: 'forwarded packets' });
    for (let count = 0; count < REPLACEMENTS; count++) assert.equal(await replace(), undefined);
    assert.ok(packetsOn(node) > before);
    assert.equal(packetsOn({ run }), 0);
  });

  test('uses a temporary table, unlike creating, changing and removing one', async (t) => {
    const socket = open(t);
    const states = afterEachBatch(t, names);
    await Promise.all(
      [withChain('old'), withChain('new'), [TABLE.createChain('more', [])]].map((batch) =>
        socket.change(batch),
      ),
    );
    assert.deepEqual(states, [
      'lbd,old',
      'lbd,old,lbd-next,new',
      'lbd-next,new,lbd,new',
      'lbd,new',
      'lbd,new,more',
    ]);
    const count = states.length;
    await socket.change(TABLE.remove());
    await socket.change(withChain('again'));
    assert.deepEqual(new Set(states.slice(count)), new Set(['', 'lbd,again']));
  });

  test('waits for the packets in the kernel between its batches, by closing a packet socket', async (t) => {
    const socket = open(t);
    await socket.change(withChain('old'));
    const closed = t.mock.method(RawSocket.prototype, 'release').mock;
    const barriers = afterEachBatch(t, () => String(closed.callCount()));
    await socket.change(withChain('new'));
    assert.deepEqual(barriers, ['0', '1', '2']);
  });

  test('copies each of lbd’s tables exactly', async (t) => {
    ip('link add sample type bridge');
    const samples = () => sampleTables([{ name: 'sample', ifIndex: indexOf('sample') }]);
    const socket = open(t);
    assert.equal(await socket.change(samples()), undefined);
    const tables = run('nft', 'list', 'tables').match(/^table \S+ \S+/gm) ?? assert.fail();
    const states = afterEachBatch(t, () => run('nft', '--stateless', 'list', 'ruleset'));
    assert.equal(await socket.change(samples()), undefined);
    // The order of a set's elements is random.
    const wordsOf = (table: string) =>
      cutOut(states[0] ?? '', table)
        .replace(table, '')
        .split(/[\s,]+/)
        .sort();
    for (const table of tables) assert.deepEqual(wordsOf(`${table}-next`), wordsOf(table), table);
    assert.doesNotMatch(run('nft', 'list', 'tables'), /-next/);
  });

  test('keeps the old rules alone if the kernel rejects the batch', async (t) => {
    const socket = open(t);
    await socket.change(withChain('old'));
    for (const table of [TABLE, new TableRequests('inet', 'other')]) {
      assert.equal(
        await socket.change([...withChain('new'), ...table.refill(new NftSet('missing', th.dport))]),
        'ENOENT',
      );
      assert.equal(names(), 'lbd,old');
    }
  });

  test('is finished before the socket closes', async (t) => {
    const socket = open(t);
    await socket.change(withChain('old'));
    const states = afterEachBatch(t, names);
    const change = socket.change(withChain('new'));
    await socket.close();
    assert.equal(states.at(-1), 'lbd,new');
    assert.equal(await change, undefined);
  });

  for (const [action, batch, expected] of [
    ['replaces', withChain('new'), 'lbd,new'],
    ['removes', TABLE.remove(), ''],
  ] as const)
    test(`leaves nothing behind if lbd is killed halfway, and the next process ${action} the table`, async (t) => {
      const killed = NetfilterSocket.open();
      await killed.change([
        ...withChain('old'),
        ...withChain('stale', new TableRequests('inet', 'lbd-next')),
      ]);
      assert.equal(await open(t, killed.fd).change(batch), undefined);
      assert.equal(names(), expected);
    });
});
