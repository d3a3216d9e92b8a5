import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Claims } from '../../../../src/election/ownership/claims.ts';
import { claimIpOf, PORT_BLOCKS } from '../../../../src/election/ownership/port-blocks.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import { assignTestPorts } from '../../../../src/features/common/connectivity-test-ports.ts';
import {
  ackTexts,
  blocksPerHost,
  MAX_OWN_BLOCKS,
  PortBlocks,
  QUARANTINE_MS,
  SPARE_BLOCKS,
} from '../../../../src/features/egress/port-blocks.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { after, instant } from '../../../../src/lib/time.ts';

const SELF = 'h1' as MemberName;
const OTHER = 'h2' as MemberName;
const ADDRESS = '10.0.0.200' as Ip;
const START = instant(1_000_000);

/** One host. Others own the blocks that it finds taken. */
class Bench {
  readonly claims = new Claims(SELF, () => true);
  readonly blocks = new PortBlocks(SELF);
  now = START;
  addresses: readonly Ip[] = [ADDRESS];
  /** What the other host knows. */
  known: readonly string[] = [];
  groups: readonly (readonly Ip[])[] = [];
  isWanted = true;
  gone: readonly string[] = [];
  leftOut: readonly number[] = [];
  /** How many connections each block has; undefined: lbd has not counted them. */
  connections: Readonly<Record<number, number>> | undefined = {};

  claim(block: number, owner: MemberName | undefined): void {
    const ip = claimIpOf(block);
    this.claims.merge({ ip, owner, epoch: (this.claims.get(ip)?.epoch ?? 0) + 1 }, this.now);
  }

  look(): ReturnType<PortBlocks['update']> {
    const counts = Object.entries(this.connections ?? {}).map(
      ([block, total]) => [Number(block), { total }] as const,
    );
    const total = counts.reduce((sum, [, each]) => sum + each.total, 0);
    const orders = this.blocks.update(
      {
        claims: this.claims,
        addresses: this.addresses,
        ipsByNamespace: this.groups,
        hosts: new Map([[OTHER, (text: string) => this.known.includes(text)]]),
        isOwnerDown: (name) => this.gone.includes(name),
        hasEgressPods: this.isWanted,
        excluded: new Set(this.leftOut),
        portUsage: { total, blocks: new Map(counts), countedAt: this.connections && this.now },
      },
      this.now,
    );
    for (const { command, block } of orders) this.claim(block, command === 'claim' ? SELF : undefined);
    return orders;
  }

  /** The first block that it claims. */
  first(): number {
    const [order, ...others] = this.look();
    assert.equal(order?.command, 'claim');
    assert.deepEqual(others, []);
    return order.block;
  }

  /** Takes the share of the host, and returns it. */
  share(): readonly number[] {
    this.first();
    this.look();
    this.wait(10_000);
    this.look();
    this.look();
    return this.blocks.own;
  }

  wait(ms: number): void {
    this.now = after(this.now, ms);
  }
}

test('no block contains well-known ports or NodePorts', () => {
  assert.equal(PORT_BLOCKS.length, 60);
  for (const block of PORT_BLOCKS) assert.ok(block >= 1_024 && (block + 1_023 < 30_000 || block > 32_767));
});

test('a host uses a block only once the others acknowledge it, and keeps it until long after its pods are gone', () => {
  const bench = new Bench();
  const block = bench.first();
  assert.deepEqual(bench.look(), []);
  assert.deepEqual(bench.blocks.own, [block]);
  assert.equal(bench.blocks.isAcked(ADDRESS, block), false);
  assert.deepEqual(bench.blocks.unackedBy(ADDRESS, block), [OTHER]);
  bench.known = ackTexts(bench.claims, [ADDRESS]);
  bench.look();
  assert.equal(bench.blocks.isAcked(ADDRESS, block), true);
  // Another host claims a block as well. Who knew this one's still does.
  bench.claim(PORT_BLOCKS.find((each) => each !== block) ?? 0, OTHER);
  bench.look();
  assert.equal(bench.blocks.isAcked(ADDRESS, block), true);

  // Another Service asks for it.
  const second = '10.0.0.201' as Ip;
  bench.addresses = [ADDRESS, second];
  bench.look();
  assert.deepEqual(
    bench.addresses.map((ip) => bench.blocks.isAcked(ip, block)),
    [true, false],
  );
  bench.known = ackTexts(bench.claims, bench.addresses);
  bench.look();
  assert.equal(bench.blocks.isAcked(second, block), true);

  bench.isWanted = false;
  bench.connections = { [block]: 1 };
  bench.wait(700_000);
  assert.deepEqual(bench.look(), [], 'connections use it');
  bench.connections = {};
  bench.wait(500_000);
  assert.deepEqual(bench.look(), []);
  bench.wait(200_000);
  assert.deepEqual(bench.look(), [{ command: 'release', block }]);
  bench.look();
  assert.deepEqual(bench.blocks.own, []);
});

test('a host that loses its block to another host claims the next', () => {
  const bench = new Bench();
  const first = bench.first();
  bench.look();
  bench.known = ackTexts(bench.claims, [ADDRESS]);
  bench.look();
  bench.claim(first, OTHER);
  const second = bench.first();
  assert.notEqual(second, first);
  bench.look();
  assert.equal(bench.blocks.isAcked(ADDRESS, second), false);
});

test("a released block is quarantined, and a dead host's block is claimed last", () => {
  const bench = new Bench();
  const [released, left, ...others] = PORT_BLOCKS;
  assert.ok(released !== undefined && left !== undefined);
  bench.claim(released, OTHER);
  bench.claim(released, undefined);
  bench.claim(left, 'dead' as MemberName);
  for (const block of others) bench.claim(block, OTHER);
  bench.gone = ['dead'];
  assert.deepEqual(bench.look(), []);
  bench.wait(QUARANTINE_MS - 1);
  assert.deepEqual(bench.look(), []);
  bench.wait(1);
  assert.equal(bench.first(), released);

  bench.claim(released, OTHER);
  assert.equal(bench.first(), left);
});

test('each host has the same share, and spare blocks stay free for new hosts', () => {
  assert.deepEqual([1, 6, 7, 10, 12, 16, 24, 25, 60, 100].map(blocksPerHost), [8, 8, 6, 4, 4, 3, 2, 1, 1, 1]);
  for (let hosts = 1; hosts <= PORT_BLOCKS.length - SPARE_BLOCKS; hosts += 1)
    assert.ok(hosts * blocksPerHost(hosts) <= PORT_BLOCKS.length - SPARE_BLOCKS, `${hosts} hosts`);
});

test('a host claims its share once the set of hosts is stable, and each block is acknowledged before it is used', () => {
  const bench = new Bench();
  const first = bench.first();
  bench.look();
  bench.known = ackTexts(bench.claims, [ADDRESS]);
  bench.wait(9_000);
  bench.look();
  bench.claim(PORT_BLOCKS.find((block) => block !== first) ?? 0, OTHER);
  assert.deepEqual(bench.look(), []);
  bench.wait(9_999);
  assert.deepEqual(bench.look(), []);
  bench.wait(1);
  const more = bench.look();
  assert.equal(more.length, MAX_OWN_BLOCKS - 1);
  assert.deepEqual(bench.look(), []);
  const agreed = () => bench.blocks.own.filter((block) => bench.blocks.isAcked(ADDRESS, block));
  assert.deepEqual(agreed(), [first]);
  bench.known = ackTexts(bench.claims, [ADDRESS]);
  bench.look();
  assert.equal(agreed().length, MAX_OWN_BLOCKS);
});

test('when more hosts join, a host first closes blocks to new connections, then releases the idle ones', () => {
  const bench = new Bench();
  const own = bench.share();
  assert.equal(own.length, MAX_OWN_BLOCKS);
  // All are in use, those at the end the least.
  const connections = (count: number) =>
    Object.fromEntries(own.map((block, index) => [block, Math.max(0, count - index)]));
  bench.connections = connections(20);
  const free = PORT_BLOCKS.filter((block) => !own.includes(block));
  const others = free.slice(0, 11).map((block, index) => ({ block, name: `other-${index}` as MemberName }));
  for (const { block, name } of others) bench.claim(block, name);
  assert.deepEqual(bench.look(), []);
  assert.deepEqual(bench.blocks.openBlocks, own.slice(0, 4), 'those with the fewest connections are closed');
  // Now the others have fewer. That changes nothing.
  bench.connections = { ...connections(20), [own[0] ?? 0]: 1 };
  bench.wait(10_000);
  assert.deepEqual(bench.look(), []);
  assert.deepEqual(bench.blocks.openBlocks, own.slice(0, 4));
  bench.connections = connections(6);
  bench.wait(10_000);
  assert.deepEqual(
    bench.look(),
    own.slice(6).map((block) => ({ command: 'release', block })),
  );

  // Some of the other hosts have no pods any more.
  for (const { block } of others.slice(0, 4)) bench.claim(block, undefined);
  bench.look();
  assert.deepEqual(bench.blocks.openBlocks, own.slice(0, 6), 'it needs some of them again');
});

test("a dead host's blocks are reassigned after an hour, which lets a partition heal first", () => {
  const bench = new Bench();
  const [free, ...others] = PORT_BLOCKS.toReversed();
  for (const block of others) bench.claim(block, (block % 2_048 === 0 ? 'dead' : OTHER) as MemberName);
  assert.equal(bench.first(), free);
  bench.gone = ['dead'];
  bench.look();
  bench.wait(3_599_999);
  assert.deepEqual(bench.look(), []);
  bench.wait(1);
  bench.look();
  bench.wait(10_000);
  assert.equal(bench.look().length, MAX_OWN_BLOCKS - 1);
});

test('a block that was idle before it was closed is released only if it is still idle', () => {
  const bench = new Bench();
  bench.share();
  for (const [index, block] of PORT_BLOCKS.entries())
    if (!bench.blocks.own.includes(block) && bench.claims.get(claimIpOf(block)) === undefined)
      bench.claim(block, `other-${index}` as MemberName);
  assert.deepEqual(bench.look(), [], 'a connection may have begun since lbd counted');
  assert.equal(bench.blocks.openBlocks.length, 1);
  bench.wait(10_000);
  assert.equal(bench.look().length, MAX_OWN_BLOCKS - 1);
});

test('a host claims a block with a Service port only when no other is free', () => {
  const favourite = new Bench().first();
  const bench = new Bench();
  bench.leftOut = [favourite];
  const own = bench.share();
  assert.equal(own.length, MAX_OWN_BLOCKS);
  assert.ok(!own.includes(favourite));

  const last = new Bench();
  last.leftOut = PORT_BLOCKS;
  assert.equal(last.share().length, MAX_OWN_BLOCKS, 'pods of other Services can use it');
});

test('a host claims the blocks with ports of connectivity tests last', () => {
  const names = Array.from({ length: 1_000 }, (_, index) => `h${index}` as MemberName);
  const ports = [...assignTestPorts(names).values()].flat();
  const testBlocks = new Set(ports.map((port) => port - (port % 1_024)));
  const bench = new Bench();
  const order = PORT_BLOCKS.map(() => {
    const block = bench.first();
    bench.claim(block, OTHER);
    return block;
  });
  assert.deepEqual(new Set(order.slice(-testBlocks.size)), testBlocks);
});

test('a host replaces its only block when a Service has a port in it', () => {
  const bench = new Bench();
  const old = bench.first();
  for (const [index, block] of PORT_BLOCKS.filter((each) => each !== old)
    .slice(0, 50)
    .entries())
    bench.claim(block, `other-${index}` as MemberName);
  bench.known = ackTexts(bench.claims, [ADDRESS]);
  assert.deepEqual(bench.look(), []);
  bench.leftOut = [old];
  bench.connections = { [old]: 1 };
  const next = bench.first();
  bench.wait(10_000);
  assert.deepEqual(bench.look(), []);
  assert.deepEqual(
    bench.blocks.openBlocks,
    [old, next],
    'pods of other Services use it until all hosts know the next',
  );
  bench.known = ackTexts(bench.claims, [ADDRESS]);
  assert.deepEqual(bench.look(), []);
  assert.deepEqual(bench.blocks.openBlocks, [next]);
  bench.connections = {};
  bench.wait(10_000);
  assert.deepEqual(bench.look(), [{ command: 'release', block: old }]);
  assert.deepEqual(bench.look(), []);
  assert.deepEqual(bench.blocks.own, [next]);
});

test('Service ports make a host claim at most one extra block, and never one of the last spare blocks', () => {
  for (const [others, expected] of [
    [30, 2],
    [PORT_BLOCKS.length - 1 - SPARE_BLOCKS / 2, 1],
  ] as const) {
    const bench = new Bench();
    const old = bench.first();
    for (const [index, block] of PORT_BLOCKS.filter((each) => each !== old)
      .slice(0, others)
      .entries())
      bench.claim(block, `other-${index}` as MemberName);
    for (let round = 0; round < MAX_OWN_BLOCKS; round++) {
      bench.leftOut = bench.blocks.own;
      bench.look();
      bench.wait(10_000);
    }
    assert.equal(bench.blocks.own.length, expected);
  }
});

test('hosts agree on the egress IPs of one namespace while they disagree on those of another', () => {
  const bench = new Bench();
  const block = bench.first();
  const ips = (...hosts: readonly number[]) => hosts.map((host) => `10.0.0.${host}` as Ip);
  const [shop, here, there] = [ips(200, 201), ips(10, 11, 12, 13), ips(10, 11, 12, 14)];
  bench.groups = [here, shop];
  bench.addresses = [...here, ...shop];
  bench.known = ackTexts(bench.claims, [...there, ...shop], [there, shop]);
  bench.look();
  assert.deepEqual(
    bench.addresses.filter((ip) => bench.blocks.isAcked(ip, block)),
    shop,
  );
});

test('a host that does not know one egress IP does not prevent pods from using others', () => {
  const bench = new Bench();
  const block = bench.first();
  const ips = ['10.0.0.201', '10.0.0.202', '10.0.0.203', '10.0.0.204'] as Ip[];
  bench.addresses = [ADDRESS, ...ips];
  bench.known = ackTexts(bench.claims, [ADDRESS]);
  bench.look();
  assert.deepEqual(
    bench.addresses.filter((ip) => bench.blocks.isAcked(ip, block)),
    [ADDRESS],
  );
  // Too many to tell each.
  bench.known = ackTexts(bench.claims, bench.addresses);
  assert.equal(bench.known.length, 2);
  bench.look();
  assert.ok(bench.addresses.every((ip) => bench.blocks.isAcked(ip, block)));
});
