import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIGRATION_TABLE } from '../../../src/features/bgp-migration/migration-table.ts';
import { REDIRECT_TABLE } from '../../../src/features/dead-nodes/redirect-table.ts';
import type { Redirect } from '../../../src/features/dead-nodes/types.ts';
import { EGRESS_TABLE } from '../../../src/features/egress/egress-table.ts';
import { type NamedGroups, nameChains, RELAY_TABLE } from '../../../src/features/mtu-relay/relay-table.ts';
import { RING_TABLE } from '../../../src/features/routed-connections/ring-table.ts';
import { MAX_RING_PORTS } from '../../../src/features/routed-connections/service-ports.ts';
import { SERVER_TABLE } from '../../../src/features/spread/nft/server-table.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import { type Ip, prefixOf } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import * as k from '../../../src/nft/constants.ts';
import type { TableDefinition } from '../../../src/nft/definition.ts';
import { InstalledTables } from '../../../src/nft/io/installed-tables.ts';
import type { NetfilterRequest } from '../../../src/nft/message.ts';
import { NftModel } from '../../support/nft-model.ts';
import { fc } from '../fast-check.ts';

const NIC = 2 as IfIndex;
const v4 = (last: number) => `10.0.0.${last}` as Ip;
const some = fc.subarray([1, 2, 3, 4, 5]);

/** The tables on a model of the kernel. `apply()` returns the types of the requests that it has sent. */
function install<State>(definition: TableDefinition<State>, hasEarlierTables = false) {
  const kernel = { model: new NftModel(), error: undefined as string | undefined };
  let sent: readonly NetfilterRequest[] = [];
  const change = async (requests: Iterable<NetfilterRequest>) => {
    sent = [...requests];
    if (kernel.error === undefined) kernel.model.apply(sent);
    return kernel.error;
  };
  const tables = new InstalledTables(
    { hasEarlierTables, change, remove: async () => {}, close: async () => {} },
    definition,
  );
  const apply = async (state: State) => {
    sent = [];
    assert.equal(await tables.apply(state), kernel.error);
    return sent.map(({ type }) => type);
  };
  return { kernel, apply };
}

function endsAsReplaced<State>(
  definition: TableDefinition<State>,
  states: fc.Arbitrary<readonly State[]>,
): void {
  test(`after any changes, ${definition.name} is what a replacement would give`, () =>
    fc.assert(
      fc.property(states, async (sequence) => {
        const { kernel, apply } = install(definition);
        for (const state of sequence) {
          await apply(state);
          assert.deepEqual(kernel.model.list(), new NftModel().apply(definition.replace(state)).list());
        }
      }),
      { numRuns: 25 },
    ));
}

function ringOf(ports: readonly number[], peers: readonly number[]) {
  return {
    ports: new Map(ports.map((port) => [`${port}`, { ip: v4(200), port }])),
    rings: [
      {
        ifIndex: NIC,
        peers: peers.map((at) => ({ name: `h${at}`, ip: v4(at), mac: `02:00:00:00:00:0${at}` as Mac })),
      },
    ],
    joined: [v4(100)],
    delays: [],
  };
}

function egressOf([blocks = [], pods = [], networks = []]: readonly (readonly number[])[]) {
  const ownBlocks = blocks.slice(0, 1).map((at) => 1_024 * at);
  return {
    ownBlocks,
    activeBlocks: ownBlocks,
    inside: networks.map((at) => prefixOf(v4(4 * at), 30)),
    addresses: networks.map((at) => ({ ip: v4(200 + at), ifIndex: NIC })),
    replyHops: blocks.map((at, index) => ({ block: 10_240 * at, ifIndex: NIC, host: v4(1 + index) })),
    excludedBlocks: [],
    pods: pods.map((at) => ({ pod: v4(at), address: v4(200 + networks.length), ifIndex: NIC })),
    timeoutMs: 1_000,
  };
}

/** The Service on port 2 has the policy Local, and those on the ports above have session affinity. */
function redirectsOf([ports = [], pods = []]: readonly (readonly number[])[]): readonly Redirect[] {
  return ports.map((port) => ({
    ...{ vip: v4(200), protocol: 6, port, sources: undefined, deadPods: [[{ ip: v4(99), node: undefined }]] },
    targets: [{ ips: [v4(100), ...pods.map(v4)], port }],
    ...(port === 2 && { isLocal: true }),
    ...(port > 2 && { isSticky: true }),
  }));
}

endsAsReplaced(REDIRECT_TABLE, fc.array(fc.tuple(some, some).map(redirectsOf)));
endsAsReplaced(RING_TABLE.only('v4'), fc.array(fc.tuple(some, some).map((each) => ringOf(...each))));
endsAsReplaced(EGRESS_TABLE, fc.array(fc.tuple(some, some, some).map(egressOf)));
endsAsReplaced(
  MIGRATION_TABLE,
  fc.array(fc.record({ vips: some.map((each) => each.map(v4)), replacements: fc.nat(1) })),
);
endsAsReplaced(
  RELAY_TABLE.only('v4'),
  // For each VIP, the number of its hosts.
  fc.array(fc.array(fc.integer({ min: 1, max: 4 }), { maxLength: 6 })).map((sequence) => {
    let named: NamedGroups = new Map();
    return sequence.map((counts) => {
      const byCount = Map.groupBy(counts.keys(), (vip) => counts[vip] ?? 0);
      const groups = [...byCount].map(([count, vips]) => {
        const hosts = Array.from({ length: count }, (_, at) => v4(100 + at));
        return [`${count}`, { ifIndex: NIC, hosts, vips: new Set(vips.map(v4)) }] as const;
      });
      named = nameChains(new Map(groups), named);
      return named;
    });
  }),
);

test('a new peer of the ring rewrites only its three chains, so the counters and rates stay', async () => {
  const { apply } = install(RING_TABLE.only('v4'));
  await apply(ringOf([80], [1]));
  assert.deepEqual(await apply(ringOf([80], [1])), []);
  const sent = await apply(ringOf([80], [2, 1]));
  assert.deepEqual(
    sent.filter((type) => type !== k.NFT_MSG_NEWRULE),
    [...Array(3).fill(k.NFT_MSG_DELRULE), k.NFT_MSG_NEWSETELEM],
  );
});

test('one more of the most ports converts only that port to an element', async () => {
  const { apply } = install(RING_TABLE.only('v4'));
  let reads = 0;
  const counting = (count: number) => ({
    ...ringOf([], [1]),
    ports: new Map(
      Array.from({ length: count }, (_, port) => [
        `${port}`,
        {
          port,
          get ip() {
            reads++;
            return v4(200);
          },
        },
      ]),
    ),
  });
  await apply(counting(MAX_RING_PORTS - 1));
  reads = 0;
  assert.deepEqual(await apply(counting(MAX_RING_PORTS)), [k.NFT_MSG_NEWSETELEM, k.NFT_MSG_NEWSETELEM]);
  assert.equal(reads, 2);
});

test('elements with a timeout are sent again with each update, and nothing else is', async () => {
  const { apply } = install(EGRESS_TABLE);
  await apply(egressOf([[1], [1], [1]]));
  assert.deepEqual(await apply(egressOf([[1], [1], [1]])), [k.NFT_MSG_DELSETELEM, k.NFT_MSG_NEWSETELEM]);
});

const SERVED = [{ ip: v4(200), port: 6_443, localIp: v4(1), server: v4(1) }];

test("an earlier process's tables are removed if they are not wanted, and only once", async () => {
  const { kernel, apply } = install(SERVER_TABLE, true);
  kernel.model.apply(SERVER_TABLE.replace(SERVED));
  await apply([]);
  assert.deepEqual([kernel.model.list().size, await apply([])], [0, []]);
  assert.deepEqual(await install(SERVER_TABLE).apply([]), []);
});

test('a NAT table stays when its last element goes, and is replaced after a rejection', async () => {
  const { kernel, apply } = install(SERVER_TABLE);
  await apply(SERVED);
  assert.deepEqual(new Set(await apply([])), new Set([k.NFT_MSG_DELSETELEM]));
  kernel.error = 'ENOMEM';
  await apply(SERVED);
  kernel.error = undefined;
  assert.ok((await apply(SERVED)).includes(k.NFT_MSG_DELTABLE));
});

test("a change of one Service's pods leaves the chains and the noted clients of another alone", async () => {
  const { apply } = install(REDIRECT_TABLE);
  const sticky = redirectsOf([[3], [1]]);
  await apply([...redirectsOf([[1], [1]]), ...sticky]);
  const sent = await apply([...redirectsOf([[1], [1, 2]]), ...sticky]);
  const others = sent.filter((type) => type !== k.NFT_MSG_NEWSETELEM && type !== k.NFT_MSG_DELSETELEM);
  assert.deepEqual(others, [k.NFT_MSG_NEWCHAIN, k.NFT_MSG_NEWRULE, k.NFT_MSG_DELRULE, k.NFT_MSG_DELCHAIN]);
});
