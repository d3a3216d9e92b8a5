import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IpamSnapshot } from '../../../../src/ipam/external/external-view.ts';
import {
  type IpamChanges,
  KEEP_UNUSED_MS,
  reconcile,
  withoutChanged,
} from '../../../../src/ipam/external/reconcile.ts';
import { type IpamContent, type IpamRecord, NO_CONTENT } from '../../../../src/ipam/external/types.ts';
import { wantedRecords } from '../../../../src/ipam/external/wanted.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { after, type Instant, instant } from '../../../../src/lib/time.ts';
import { finished } from '../../../support/finished.ts';
import { fc, runs } from '../../fast-check.ts';
import { ip, pool, run, service, withWritten } from '../fixtures.ts';

/** lbd and another client at one register, in any order of their steps, with lbd killed between any two. */

const RESERVED = ip('192.0.2.3');
const POOLS = [
  pool('web', ['192.0.2.0-192.0.2.5'], true, {
    externalIpam: 'r',
    reserve: { 'default/promised': [RESERVED] },
  }),
];
const ADDRESSES = [0, 1, 2, 3, 4, 5].map((last) => ip(`192.0.2.${last}`));

class World {
  services: readonly Service[] = [];
  records: readonly IpamRecord[] = [];
  isDoubted = false;
  now: Instant = instant(0);
  #nextId = 1;
  /** What lbd knows, until it is killed. */
  #content: IpamContent | undefined;
  #leftSince: ReadonlyMap<string, Instant> = new Map();
  #writes: (() => void)[] = [];

  kill(): void {
    this.#content = undefined;
    this.#leftSince = new Map();
    this.#writes = [];
  }

  /** The external IPAM does not enforce uniqueness, which is the harder case. */
  add(address: Ip, owner?: ServiceKey): void {
    const record = { ip: address, id: this.#nextId++, service: owner, text: 'other', hostName: '' };
    this.records = [...this.records, record];
  }

  /** lbd reads the external IPAM after all its writes have finished, and then computes the next writes. */
  read(): void {
    if (this.#writes.length > 0) return;
    const content = { ...NO_CONTENT, records: this.records };
    const changes = finished(
      reconcile({
        wanted: this.wanted(),
        records: content.records,
        unusedSince: this.#leftSince,
        now: this.now,
        mayDeleteRecords: !this.isDoubted,
        isRefused: () => false,
        isDeletionRefused: () => false,
        keepMs: () => undefined,
        exists: (service) => this.services.some(({ key }) => key === service),
      }),
    );
    this.#leftSince = changes.unusedSince;
    this.#content = withoutChanged(content, changes);
    this.#writes = this.#writesOf(changes);
  }

  write(): void {
    this.#writes.shift()?.();
  }

  #writesOf({ create, update, remove }: IpamChanges): (() => void)[] {
    return [
      ...create.map((wanted) => () => this.add(wanted.ip, wanted.service)),
      ...update.map(({ record, wanted }) => () => {
        this.records = this.records.map((each) =>
          each.id === record.id ? { ...each, service: wanted.service } : each,
        );
      }),
      ...remove.map((record) => () => {
        assert.notEqual(record.service, undefined, 'deletes only records of ours');
        this.records = this.records.filter(({ id }) => id !== record.id);
      }),
    ];
  }

  allocate() {
    const keys = new Set(this.services.map(({ key }) => key));
    const exists = (key: ServiceKey) => keys.has(key);
    const content = this.#content ?? NO_CONTENT;
    const view = finished(IpamSnapshot.of({ name: 'r', content, refusalOf: () => undefined, exists }));
    const availabilityOf = (address: Ip) =>
      view.isRecorded(address) ? { kind: 'usable' as const } : { kind: 'unknown' as const };
    return run(POOLS, this.services, { externalIpam: view, availabilityOf });
  }

  wanted() {
    const { allocations } = this.allocate();
    const services = new Map(this.services.map((each) => [each.key, each]));
    return wantedRecords({ ipamName: 'r', pools: POOLS, allocations, services, isFree: () => true });
  }

  /** Writes the status of each Service that can have an address. */
  assign(): void {
    for (const allocation of this.allocate().allocations) {
      const before = this.services.find(({ key }) => key === allocation.service);
      assert.ok(before !== undefined);
      if (allocation.kind !== 'assign') continue;
      for (const address of allocation.addresses) {
        const [first] = this.records.filter((each) => each.ip === address).toSorted((a, b) => a.id - b.id);
        assert.equal(
          first?.service,
          before.key,
          `${address} is recorded for ${before.key} before its status`,
        );
        const others = this.services.filter(({ ingress }) => ingress.some((entry) => entry.ip === address));
        assert.deepEqual(others, [], `${address} is given once`);
      }
      this.services = this.services.map((each) => (each === before ? withWritten(before, allocation) : each));
    }
  }
}

const steps = fc.array(
  fc.oneof(
    {
      weight: 4,
      arbitrary: fc.constantFrom('read', 'assign', 'kill', 'doubt', 'wait').map((kind) => ({ kind, at: 0 })),
    },
    { weight: 3, arbitrary: fc.record({ kind: fc.constant('write'), at: fc.constant(0) }) },
    { weight: 3, arbitrary: fc.record({ kind: fc.constantFrom('create', 'delete'), at: fc.nat(3) }) },
    { weight: 1, arbitrary: fc.record({ kind: fc.constantFrom('other', 'other-ends'), at: fc.nat(5) }) },
  ),
  { maxLength: 60 },
);

const NAMES = ['a', 'b', 'c', 'promised'];

function step(world: World, { kind, at }: { readonly kind: string; readonly at: number }): void {
  const name = NAMES[at] ?? '';
  const address = ADDRESSES[at] ?? RESERVED;
  const others = world.records.filter((each) => each.service === undefined);
  if (kind === 'read') world.read();
  else if (kind === 'write') world.write();
  else if (kind === 'assign') world.assign();
  else if (kind === 'kill') world.kill();
  else if (kind === 'doubt') world.isDoubted = !world.isDoubted;
  else if (kind === 'wait') world.now = after(world.now, KEEP_UNUSED_MS / 2);
  else if (kind === 'delete') world.services = world.services.filter((each) => each.name !== name);
  else if (kind === 'create' && !world.services.some((each) => each.name === name))
    world.services = [...world.services, service(name, { createdAt: Number(world.now) })];
  else if (kind === 'other') world.add(address);
  else if (kind === 'other-ends') world.records = world.records.filter((each) => each !== others[0]);
  const left = world.records.filter((each) => each.service === undefined).length;
  const change = kind === 'other' ? 1 : kind === 'other-ends' && others.length > 0 ? -1 : 0;
  assert.equal(left, others.length + change, 'no record of others is changed');
}

test("a VIP is recorded before the status write and assigned once, and the records converge on the Services' VIPs", async () => {
  await fc.assert(
    fc.property(steps, (all) => {
      const world = new World();
      for (const each of all) {
        const before = world.services;
        step(world, each);
        for (const { key, ingress } of before) {
          const now = world.services.find((one) => one.key === key);
          if (now !== undefined && ingress.length > 0)
            assert.deepEqual(now.ingress, ingress, 'keeps its address');
        }
      }
      world.isDoubted = false;
      for (let cycle = 0; cycle < 12; cycle++) {
        for (let write = 0; write < 20; write++) world.write();
        world.read();
        world.assign();
        world.now = after(world.now, KEEP_UNUSED_MS / 2);
      }
      const theirs = new Set(world.records.flatMap((each) => (each.service === undefined ? each.ip : [])));
      const wanted = [...world.wanted().values()].filter((each) => !theirs.has(each.ip));
      const ours = world.records.filter((each) => each.service !== undefined && !theirs.has(each.ip));
      const texts = (list: readonly { readonly ip: Ip; readonly service: unknown }[]) =>
        list.map((each) => `${each.ip} ${each.service}`).sort();
      assert.deepEqual(texts(ours), texts(wanted));
      const isFull = ADDRESSES.every((each) => theirs.has(each) || ours.some((one) => one.ip === each));
      for (const { name, ingress } of world.services)
        assert.ok(
          ingress.length > 0 || isFull || (name === 'promised' && theirs.has(RESERVED)),
          `${name} has one`,
        );
    }),
    { numRuns: runs(1_000) },
  );
});

test('a Service that returns while its unused record is being deleted waits for a new record', () => {
  const world = new World();
  const cycle = () => {
    world.read();
    for (let write = 0; write < 5; write++) world.write();
    world.assign();
  };
  world.services = [service('a')];
  for (let count = 0; count < 3; count++) cycle();
  assert.deepEqual(world.services[0]?.ingress.length, 1);
  world.services = [];
  cycle();
  world.now = after(world.now, KEEP_UNUSED_MS);
  world.read();
  world.services = [service('a')];
  world.write();
  world.assign();
  assert.deepEqual(world.services[0]?.ingress, []);
  for (let count = 0; count < 3; count++) cycle();
  assert.deepEqual(world.services[0]?.ingress.length, 1);
});

test('no record is deleted while the list of Services is unconfirmed', () => {
  const world = new World();
  world.services = [service('a'), service('b')];
  for (let cycle = 0; cycle < 4; cycle++) {
    world.read();
    for (let write = 0; write < 5; write++) world.write();
    world.assign();
  }
  const before = world.records;
  assert.equal(before.length, 3);
  world.services = [];
  world.isDoubted = true;
  for (let cycle = 0; cycle < 4; cycle++) {
    world.now = after(world.now, KEEP_UNUSED_MS);
    world.read();
    for (let write = 0; write < 5; write++) world.write();
  }
  assert.deepEqual(world.records, before);
});
