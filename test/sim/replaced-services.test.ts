import assert from 'node:assert/strict';
import { after, before, mock, test } from 'node:test';
import { pool } from '../unit/ipam/fixtures.ts';
import { SimApi } from './support/api.ts';
import { STRICT } from './support/invariants.ts';
import { byLevel, failureOf, seeds, seedsOf } from './support/scenario.ts';
import { ServiceHost } from './support/service-host.ts';
import { World } from './support/world.ts';

/** The way of many Services from the API server to the wire: reflectors, allocation, the plan and the failover of each host. */

const HOSTS = 3;
const COUNT = byLevel(1_000, 25, 25);
const REPLACED_WITHIN_MS = 2_000;
const DISTURBED_MS = 3_000;
/** When most Services are missing from a list, lbd keeps their addresses for 30 s before it frees them. */
const ASSIGNED_WITHIN_MS = 45_000;
const ANNOUNCED_WITHIN_MS = 10_000;
/** By then no host knows a Service that is gone. */
const SETTLED_MS = 40_000;

/** The server answers each write much sooner. */
const LAST_WRITES_MS = 50;

class ServiceCluster {
  readonly world: World;
  readonly api: SimApi;
  readonly #hosts: readonly ServiceHost[];
  #holder: ServiceHost | undefined;

  constructor(seed: number) {
    this.world = new World({ seed, hosts: HOSTS });
    // A kernel takes some time to remove all addresses of a host.
    this.world.invariants.limits = { ...STRICT, dropMs: STRICT.dropMs + COUNT / 10 };
    const { queue, random } = this.world;
    this.api = new SimApi(queue, random);
    // In half of the runs the new Services need the addresses of the old ones.
    const last = (random() < 0.5 ? 1 : 3) * COUNT - 1;
    const pools = [pool('default', [`10.200.1.0-10.200.${1 + (last >> 8)}.${last & 255}`])];
    this.#hosts = this.world.hosts.map((host) => new ServiceHost(host, this.api, pools));
    this.#holder = this.#hosts[0];
    this.world.onPlan = (host) => this.#hosts[host.index]?.schedule.soon();
  }

  start(): void {
    for (const host of this.world.hosts) host.start(seedsOf(this.world));
    for (const { reflector } of this.#hosts) reflector.start();
    this.#holder?.setHolder(true);
  }

  /** The allocator gives its Lease to another host, once its last writes have ended. */
  passLease(): void {
    const { random, queue } = this.world;
    this.#holder?.setHolder(false);
    this.#holder = this.#hosts[Math.floor(HOSTS * random())];
    queue.in(LAST_WRITES_MS, () => this.#holder?.setHolder(true));
  }

  /** Lists at random moments, and what makes lists and watches fail. */
  disturb(): void {
    const { api } = this;
    const { random } = this.world;
    const reader = Math.floor(HOSTS * random());
    const faults: readonly (() => void)[] = [
      () => this.#hosts[reader]?.reflector.relist(),
      () => this.passLease(),
      () => api.expire(),
      () => api.endWatches(random() < 0.5),
      () => api.stall(reader, 1_000 * random()),
      () => api.slowLists(500 * random()),
      () => api.failRequests(Math.ceil(3 * random())),
    ];
    faults[Math.floor(faults.length * random())]?.();
  }

  async run(ms: number, stepMs = 1): Promise<void> {
    for (const endAt = this.world.now + ms; this.world.now < endAt;) {
      this.world.run(stepMs);
      mock.timers.tick(stepMs);
      // Everything that waits for a settled promise comes before this.
      await new Promise<void>((resolve) => process.nextTick(resolve));
    }
  }

  async until(isDone: () => boolean, limitMs: number, otherwise: () => string): Promise<void> {
    for (const endAt = this.world.now + limitMs; !isDone(); await this.run(50, 5))
      if (this.world.now >= endAt) throw new Error(`after ${limitMs} ms ${otherwise()}`);
  }

  /** Waits until each Service has an address, and then until one host answers for each address. */
  async served(): Promise<void> {
    const { api, world } = this;
    const assigned = () => api.addresses().length;
    const silent = () => api.addresses().filter((ip) => world.client.judge.holder(ip) === undefined);
    await this.until(
      () => assigned() === COUNT,
      ASSIGNED_WITHIN_MS,
      () => `${assigned()} of ${COUNT} Services have an address`,
    );
    await this.until(
      () => silent().length === 0,
      ANNOUNCED_WITHIN_MS,
      () => `no host, or more than one, answers for ${silent().join(', ')}`,
    );
  }
}

async function replaceAll(seed: number): Promise<void> {
  const cluster = new ServiceCluster(seed);
  const { api, world } = cluster;
  const names = (generation: number) =>
    Array.from({ length: COUNT }, (_, index) => `s${generation}-${index}`);
  for (const name of names(1)) api.create(name);
  cluster.start();
  await cluster.served();
  const soon = (task: () => void) => world.queue.in(REPLACED_WITHIN_MS * world.random(), task);
  for (const name of names(1)) soon(() => api.delete(name));
  for (const name of names(2)) soon(() => api.create(name));
  // Few faults in some runs, so that none repairs what another one broke.
  const pauseMs = 2_000 * world.random();
  for (const endAt = world.now + DISTURBED_MS; world.now < endAt; cluster.disturb())
    await cluster.run(Math.ceil(pauseMs * world.random()));
  api.recover();
  await cluster.served();
  await cluster.run(SETTLED_MS, 20);
  await cluster.served();
  assert.deepEqual(api.taken, []);
}

before(() => mock.timers.enable({ apis: ['setTimeout', 'setImmediate'] }));
after(() => mock.timers.reset());

test('all Services are replaced while lists and watches fail: each keeps its address, and ten seconds later all are announced', async () => {
  for (const seed of seeds(1_000, 1)) {
    try {
      await replaceAll(seed);
    } catch (error) {
      throw failureOf(seed, error);
    }
  }
});
