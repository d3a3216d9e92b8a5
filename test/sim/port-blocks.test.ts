import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PORT_BLOCKS } from '../../src/election/ownership/port-blocks.ts';
import type { MemberName } from '../../src/election/types.ts';
import { egressStateOf } from '../../src/features/egress/facts.ts';
import {
  ackTexts,
  blockOwners,
  blocksPerHost,
  PortBlocks,
  QUARANTINE_MS,
  SPARE_BLOCKS,
} from '../../src/features/egress/port-blocks.ts';
import type { Ip } from '../../src/lib/ip.ts';
import { after, type Instant } from '../../src/lib/time.ts';
import type { SimHost } from './support/host.ts';
import type { SimProcess } from './support/process.ts';
import { byLevel, clusterAtRest, forSeeds, seeds, seedsOf, spread, vips } from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Hosts whose pods leave with the address of a Service: two of them must never use the same ports, whatever happens to the others. */

/** More than there are blocks. */
const HOSTS = 100;
const [ADDRESS = '' as Ip] = vips(1);
const LOOK_MS = 50;
const SLOW_LOOK_MS = 1_000;
const AGREED_WITHIN_MS = 10_000;
const COUNT_EVERY_MS = 10_000;
/** A host checks at this interval when nothing changes. */
const LOOK_ANYWAY_MS = 1_000;

/** What the daemon does with `PortBlocks`, on one host. */
class User {
  readonly host: SimHost;
  isWanted = true;
  /** The hosts to which the kernel passes answers, by block. It keeps them while lbd restarts, and loses them with its power. */
  kernel: ReadonlyMap<number, MemberName> = new Map();
  told: readonly string[] = [];
  /** How long connections of its pods last at most. */
  connectionMs = 0;
  /** The blocks of its connections, and when each ends. They go on without lbd. */
  #connections: readonly { readonly block: number; readonly until: Instant }[] = [];
  #countedAt: Instant | undefined;
  #counts: ReadonlyMap<number, { readonly total: number; readonly most: number }> = new Map();
  /** Since a boot, until the election has settled. */
  #isBooting = false;
  #process: SimProcess | undefined;
  #seen: { readonly news: number; readonly isWanted: boolean; readonly at: Instant } | undefined;
  #blocks: PortBlocks;

  constructor(host: SimHost) {
    this.host = host;
    this.#blocks = new PortBlocks(host.name as MemberName);
  }

  /** The blocks from which new connections leave. */
  get open(): readonly number[] {
    return this.host.isRunning
      ? this.#blocks.openBlocks.filter((block) => this.#blocks.isAcked(ADDRESS, block))
      : [];
  }

  /** Those and the blocks of connections that began before. */
  get used(): ReadonlySet<number> {
    return new Set([...this.open, ...this.#connections.map(({ block }) => block)]);
  }

  #connect(): void {
    const { host, connectionMs } = this;
    const open = this.isWanted ? this.open : [];
    const now = host.clock();
    const { random } = host.world;
    const block = open[Math.floor(random() * open.length)];
    const until = after(now, random() * connectionMs);
    this.#connections = [...this.#connections, ...(block === undefined ? [] : [{ block, until }])].filter(
      (each) => each.until > now,
    );
    if (this.#countedAt !== undefined && now < after(this.#countedAt, COUNT_EVERY_MS)) return;
    this.#countedAt = now;
    const counts = Map.groupBy(this.#connections, (each) => each.block);
    this.#counts = new Map([...counts].map(([each, { length }]) => [each, { total: length, most: length }]));
  }

  look(): void {
    const { host } = this;
    if (!host.isUp) {
      this.kernel = new Map();
      this.told = [];
      this.#connections = [];
      this.#isBooting = true;
    }
    if (!host.isRunning || host.process === undefined) return;
    if (host.process !== this.#process) {
      this.#blocks = new PortBlocks(host.name as MemberName);
      this.#countedAt = undefined;
      this.#counts = new Map();
      this.#seen = undefined;
    }
    this.#process = host.process;
    if (this.#hasNews(host.process)) this.#update(host.process);
    this.#connect();
  }

  #hasNews({ news }: SimProcess): boolean {
    const { isWanted } = this;
    const at = this.host.clock();
    const seen = this.#seen;
    if (seen?.news === news && seen.isWanted === isWanted && at < after(seen.at, LOOK_ANYWAY_MS))
      return false;
    this.#seen = { news, isWanted, at };
    return true;
  }

  #update(process: SimProcess): void {
    const { host } = this;
    const { ownership, swim } = process.election;
    const claims = ownership.claims();
    if (!ownership.inspect().holdDown.isStartupOver) {
      if (this.#isBooting) this.kernel = blockOwners(claims);
      return;
    }
    this.#isBooting = false;
    const members = [...swim.members().values()].filter(({ name }) => name !== host.name);
    const living = members.filter(({ state }) => state === 'alive' || state === 'suspect');
    const names = new Set(living.map(({ name }) => name));
    const orders = this.#blocks.update(
      {
        claims,
        addresses: [ADDRESS],
        hosts: new Map(
          living.map(({ name, meta }) => [name, egressStateOf(meta.facts)?.hasAcked ?? (() => false)]),
        ),
        isOwnerDown: (name) =>
          name !== host.name && !names.has(name) && !host.world.hosts[indexOf(name)]?.isUp,
        hasEgressPods: this.isWanted,
        excluded: new Set(),
        portUsage: { total: this.#connections.length, blocks: this.#counts, countedAt: this.#countedAt },
      },
      host.clock(),
    );
    for (const { command, block } of orders) process.portBlock(command, block);
    const known = ackTexts(claims, [ADDRESS]);
    if (known.join() === this.told.join()) return;
    this.kernel = blockOwners(claims);
    this.told = known;
    process.hostChanged();
  }
}

function indexOf(name: string): number {
  return Number(name.slice(1));
}

class Users {
  readonly all: readonly User[];
  readonly #world: World;
  /** How long two hosts used one block, ms. */
  doubleMs = 0;
  /** How long a host had an address whose kernel would not have passed on the answers to a block in use, ms. */
  unknownMs = 0;

  constructor(world: World) {
    this.#world = world;
    this.all = world.hosts.map((host) => new User(host));
  }

  run(ms: number, lookMs = LOOK_MS): void {
    for (const end = this.#world.now + ms; this.#world.now < end;) {
      this.#world.run(lookMs);
      for (const user of this.all) user.look();
      this.#judge(lookMs);
    }
  }

  /** How long it takes until that many hosts use a block. */
  until(count: number): number {
    const start = this.#world.now;
    while (this.inUse < count && this.#world.now < start + AGREED_WITHIN_MS) this.run(LOOK_MS);
    assert.equal(this.inUse, count, 'hosts that use a block');
    return this.#world.now - start;
  }

  get inUse(): number {
    return this.all.filter(({ open }) => open.length > 0).length;
  }

  #judge(lookMs: number): void {
    const users = new Map<number, User>();
    for (const user of this.all)
      for (const block of user.used) {
        if (users.has(block)) this.doubleMs += lookMs;
        users.set(block, user);
      }
    const owners = this.all.filter(({ host }) => host.isUp && [...host.kernel.addresses()].length > 0);
    for (const { host, kernel } of owners)
      for (const [block, user] of users)
        if (user.host !== host && kernel.get(block) !== user.host.name) this.unknownMs += lookMs;
  }
}

function start(seed: number, hosts = HOSTS): { readonly world: World; readonly users: Users } {
  let users: Users | undefined;
  const { world } = clusterAtRest({
    seed,
    hosts,
    addresses: 5,
    host: {
      egress: ({ index }) => {
        const user = users?.all[index];
        return user && { ackedTexts: user.told, refused: [], hasEgressPods: true };
      },
    },
  });
  users = new Users(world);
  return { world, users };
}

/** A host with a block loses power. Its block rests, then another host gets it, and then the host returns. */
function outlastDeadHost(world: World, users: Users): void {
  const dead = users.all.find(({ open }) => open.length > 0) as User;
  const [left = 0] = dead.open;
  dead.host.powerOff();
  users.run(QUARANTINE_MS / 2, SLOW_LOOK_MS);
  assert.equal(users.inUse, PORT_BLOCKS.length - 1, 'the block of a dead host rests');
  users.run(QUARANTINE_MS, SLOW_LOOK_MS);
  assert.ok(
    users.all.some(({ open }) => open.includes(left)),
    'then another host gets it',
  );
  dead.host.powerOn();
  dead.host.start(seedsOf(world));
  users.run(10_000);
  assert.equal(users.inUse, PORT_BLOCKS.length);
}

test(`${HOSTS} hosts divide ${PORT_BLOCKS.length} blocks of ports while hosts restart, die and come`, (t) => {
  const times: number[] = [];
  forSeeds(seeds(50, 1), (seed) => {
    const { world, users } = start(seed);
    times.push(users.until(PORT_BLOCKS.length));
    const before = new Map(users.all.map(({ host, open }) => [host, open]));
    const any = () => world.hosts[Math.floor(world.random() * HOSTS)] as SimHost;
    for (let count = 0; count < 5; count += 1) {
      const host = any();
      if (host.process === undefined) continue;
      if (count % 2 === 0) host.kill();
      else host.stopForRestart();
      users.run(world.random() * 3_000);
      host.start(seedsOf(world));
      users.run(1_000);
    }
    users.until(PORT_BLOCKS.length);
    for (const { host, open } of users.all)
      assert.deepEqual(open, before.get(host), `${host.name} keeps its block`);
    // These minutes take 15 s of CPU time. Unit tests of `PortBlocks` have the same rule.
    if (byLevel(true, true, false)) outlastDeadHost(world, users);
    assert.equal(users.doubleMs, 0, 'two hosts use one block');
    assert.equal(users.unknownMs, 0, 'an owner does not know a block in use');
  });
  t.diagnostic(`agreed after ${spread(times)}`);
});

test('after a partition, hosts that took the same block soon have different ones', (t) => {
  const times: number[] = [];
  const hosts = byLevel(HOSTS, HOSTS, 20);
  forSeeds(seeds(50, 2, 1), (seed) => {
    const { world, users } = start(seed, hosts);
    // Some hosts have blocks before, and more want one while they do not hear each other. A few hosts take several.
    const every = seed % 2 === 0 ? 20 : 4;
    for (const user of users.all) user.isWanted = user.host.index % every === 0;
    users.until(hosts / every);
    users.run(15_000);
    const before = users.all.map(({ open }) => open);
    const cut = world.hosts.slice(hosts / 2);
    for (const { port } of cut) world.lan.setPort(port, { group: 1 });
    users.run(20_000);
    for (const user of users.all) user.isWanted = user.host.index % (every / 2) === 0;
    users.run(20_000);
    for (const { port } of cut) world.lan.setPort(port, { group: 0 });
    // Each half had its own owner of each address. It takes a moment until they know of each other.
    world.invariants.limits = { ...world.invariants.limits, doubleMs: 10_000 };
    users.run(5_000);
    users.doubleMs = 0;
    users.unknownMs = 0;
    times.push(users.until((hosts / every) * 2));
    users.run(10_000);
    for (const [index, blocks] of before.entries())
      if (blocks.length > 0)
        assert.ok(
          users.all[index]?.open.some((block) => blocks.includes(block)),
          `h${index} keeps a block`,
        );
    assert.equal(users.doubleMs, 0, 'two hosts use one block');
    assert.equal(users.unknownMs, 0, 'an owner does not know a block in use');
  });
  t.diagnostic(`agreed ${spread(times)} after the first 5 s`);
});

test('hosts have fair shares of the blocks while hosts with such pods come and go, and none uses a block of another', (t) => {
  const times: number[] = [];
  // At most 24 hosts have such pods. The others only gossip, and that is most of the cost of these simulated minutes.
  const hosts = byLevel(HOSTS, 30, 8);
  const counts = hosts >= 24 ? [6, 24, 10] : [6, 8, 7];
  forSeeds(seeds(50, 1), (seed) => {
    const { world, users } = start(seed, hosts);
    for (const user of users.all) {
      user.isWanted = false;
      user.connectionMs = world.random() * 120_000;
    }
    const restart = () => {
      const { host } = users.all[Math.floor(world.random() * hosts)] as User;
      if (host.process === undefined) return;
      if (world.random() < 0.5) host.kill();
      else host.stopForRestart();
      users.run(world.random() * 3_000);
      host.start(seedsOf(world));
    };
    for (const count of counts) {
      for (const user of users.all) user.isWanted = user.host.index < count;
      // So many blocks are free for hosts that come. The others have to wait.
      if (users.inUse < count) users.until(Math.min(count, users.inUse + SPARE_BLOCKS));
      restart();
      const share = blocksPerHost(count);
      const since = world.now;
      while (!users.all.every(({ open, isWanted }) => open.length === (isWanted ? share : 0))) {
        assert.ok(
          world.now < since + 1_200_000,
          `${count} hosts: ${users.all.map(({ open }) => open.length).join()}`,
        );
        users.run(10_000, SLOW_LOOK_MS);
      }
      times.push(world.now - since);
    }
    assert.equal(users.doubleMs, 0, 'two hosts use one block');
    assert.equal(users.unknownMs, 0, 'an owner does not know a block in use');
  });
  t.diagnostic(`shares are fair after ${spread(times)}`);
});
