import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import { IFF_UP } from '../../../../src/iface/netlink/netlink-constants.ts';
import { isRoutedLink } from '../../../../src/iface/routed/routed-link.ts';
import type { DesiredRoutedVip, RoutedSettings } from '../../../../src/iface/routed/routed-types.ts';
import { RoutedVips } from '../../../../src/iface/routed/routed-vips.ts';
import type { IfIndex, KernelAddress, Link } from '../../../../src/iface/types.ts';
import { FAMILY_BITS, familyOf, formatPrefix, type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import type { Instant } from '../../../../src/lib/time.ts';
import { fc, runs } from '../../fast-check.ts';
import { foreignAddress, VirtualKernel } from '../routed-kernel.ts';

/**
 * Random plans and random changes by others. lbd always reaches the wanted state, then sends no more requests, and
 * never changes what it did not create.
 */

const IPS = [
  ...['203.0.113.1', '203.0.113.2', '203.0.113.77', '203.0.114.1', '198.51.100.9'],
  ...['2001:db8::1', '2001:db8::2', '2001:db8:0:1::1', '2001:db8:5::9'],
] as Ip[];

const SETTINGS: readonly RoutedSettings[] = [
  { interface: 'kube-lb0', type: 'auto', routes: undefined },
  { interface: 'kube-lb0', type: 'bridge', routes: undefined },
  { interface: 'kube-lb0', type: 'auto', routes: { table: 1000, protocol: 108 } },
  { interface: 'lb1', type: 'dummy', routes: { table: 254, protocol: 200 } },
];

type Action =
  | { readonly kind: 'want'; readonly wanted: readonly DesiredRoutedVip[] }
  | { readonly kind: 'restart'; readonly settings: RoutedSettings }
  /** Another program changes what lbd created. */
  | { readonly kind: 'lose'; readonly pick: number }
  | { readonly kind: 'alter'; readonly pick: number; readonly change: Partial<KernelAddress> }
  | { readonly kind: 'link-down' | 'link-gone' | 'routes-gone' }
  /** Conditions that lbd cannot change. */
  | { readonly kind: 'foreign-address'; readonly text: string }
  | { readonly kind: 'foreign-gone' }
  | { readonly kind: 'refuse'; readonly what: 'add' | 'create-link' | 'delete'; readonly errno: string }
  | { readonly kind: 'relent' };

const wanted: fc.Arbitrary<readonly DesiredRoutedVip[]> = fc
  .uniqueArray(
    fc.record({
      ip: fc.constantFrom(...IPS),
      aggregate: fc.constantFrom(undefined, 24, 16),
      standing: fc.constantFrom('here' as const, 'here' as const, 'unknown' as const, 'elsewhere' as const),
    }),
    { selector: ({ ip }) => ip },
  )
  .map((chosen) =>
    chosen.map(({ ip, aggregate, standing }) => {
      const bits = FAMILY_BITS[familyOf(ip)];
      const length = aggregate === undefined ? bits : familyOf(ip) === 'v4' ? aggregate : aggregate + 40;
      return { ip, services: ['a/b'], route: prefixOf(ip, length), placement: standing, reason: undefined };
    }),
  );

const action: fc.Arbitrary<Action> = fc.oneof(
  { weight: 5, arbitrary: wanted.map((list): Action => ({ kind: 'want', wanted: list })) },
  fc.constantFrom(...SETTINGS).map((settings): Action => ({ kind: 'restart', settings })),
  { weight: 3, arbitrary: fc.nat(20).map((pick): Action => ({ kind: 'lose', pick })) },
  fc
    .record({
      pick: fc.nat(20),
      // The tag is not changed here: `KernelStateCache` keeps it when another program removes it.
      change: fc.constantFrom<Partial<KernelAddress>>(
        { validSeconds: 10, preferredSeconds: 5 },
        { scope: 0 },
      ),
    })
    .map((drawn): Action => ({ kind: 'alter', ...drawn })),
  fc.constantFrom<Action>({ kind: 'link-down' }, { kind: 'link-gone' }, { kind: 'routes-gone' }),
  fc
    .constantFrom('192.0.2.1/32', '192.0.2.1/24', '2001:db8:ffff::1/64')
    .map((text): Action => ({ kind: 'foreign-address', text })),
  fc.constant<Action>({ kind: 'foreign-gone' }),
  fc
    .record({
      what: fc.constantFrom('add' as const, 'create-link' as const, 'delete' as const),
      errno: fc.constantFrom('EPERM', 'ENOBUFS', 'ENOMEM', 'EEXIST', 'EOPNOTSUPP', 'ENODEV', 'EADDRNOTAVAIL'),
    })
    .map((drawn): Action => ({ kind: 'refuse', ...drawn })),
  fc.constant<Action>({ kind: 'relent' }),
);

class World {
  readonly kernel = new VirtualKernel();
  settings: RoutedSettings = SETTINGS[0] as RoutedSettings;
  machine: RoutedVips;
  wanted: readonly DesiredRoutedVip[] = [];
  nowMs = 0;
  /** Objects of other programs: NICs, and addresses on those NICs and on lbd's link. */
  readonly strangers: Link;
  #foreign: KernelAddress[] = [];

  constructor() {
    this.machine = this.#machine();
    this.strangers = this.kernel.addLink('eth0', undefined, '02:00:00:00:00:01', { flags: IFF_UP });
    this.kernel.put(foreignAddress(this.strangers.index, '10.0.0.1/24'));
  }

  #machine(): RoutedVips {
    return new RoutedVips({ settings: this.settings, isOurs: hasLbdTag, hasProtocolTags: true });
  }

  get #own(): IfIndex | undefined {
    return [...this.kernel.links.values()].find(isRoutedLink)?.index;
  }

  do(what: Action): void {
    const own = this.#own;
    switch (what.kind) {
      case 'want':
        this.wanted = what.wanted;
        this.machine.setDesired(what.wanted, true);
        break;
      case 'restart':
        this.settings = what.settings;
        this.machine = this.#machine();
        this.machine.setDesired(this.wanted, true);
        break;
      case 'lose':
      case 'alter': {
        const ours = [...this.kernel.addresses.values()].filter(hasLbdTag);
        const victim = ours[what.pick % Math.max(1, ours.length)];
        if (victim === undefined) break;
        if (what.kind === 'alter') this.kernel.put({ ...victim, ...what.change });
        else this.kernel.apply([{ kind: 'delete', ...victim }]);
        break;
      }
      case 'link-down':
        if (own !== undefined) this.kernel.setFlags(own, 0);
        this.#forgetFlushed();
        break;
      case 'routes-gone':
        if (own !== undefined)
          for (const { destination } of this.kernel.connectedRoutes ?? [])
            this.kernel.lostRoutes.add(formatPrefix(destination));
        break;
      case 'link-gone':
        if (own !== undefined) this.kernel.deleteLink(own);
        this.#forgetFlushed();
        break;
      case 'foreign-address': {
        if (own === undefined) break;
        const address = foreignAddress(own, what.text);
        this.kernel.put(address);
        this.#foreign = [...this.#foreign.filter(({ ip }) => ip !== address.ip), address];
        break;
      }
      case 'foreign-gone':
        for (const { ifIndex, ip, prefixLength } of this.#foreign)
          this.kernel.apply([{ kind: 'delete', ifIndex, ip, prefixLength }]);
        for (const { ip } of this.#foreign)
          for (const [key, address] of this.kernel.addresses)
            if (address.ip === ip) this.kernel.addresses.delete(key);
        this.#foreign = [];
        break;
      case 'refuse':
        this.kernel.errors.set(what.what, what.errno);
        break;
      case 'relent':
        this.kernel.errors.clear();
        break;
      default:
        what satisfies never;
    }
  }

  /** Forgets others' addresses that the kernel removed with their link, or when the link went down. */
  #forgetFlushed(): void {
    const there = new Set([...this.kernel.addresses.values()].map(({ ip }) => ip));
    this.#foreign = this.#foreign.filter(({ ip }) => there.has(ip));
  }

  /** One run of the driver: sends the requests, and gives the answers to the machine. */
  turn(): void {
    const requests = this.machine.requests(this.kernel, this.nowMs as Instant);
    this.machine.onResponses(this.kernel.apply(requests), this.nowMs as Instant);
    this.checkStrangers();
  }

  checkStrangers(): void {
    assert.deepEqual(this.kernel.links.get(this.strangers.index), this.strangers);
    assert.equal(this.kernel.on(this.strangers.index).length, 1);
    for (const { ip } of this.#foreign) {
      const found = [...this.kernel.addresses.values()].find((address) => address.ip === ip);
      assert.ok(found !== undefined, `${ip}, which somebody else put there, is still there`);
      assert.equal(found.protocol, undefined);
    }
  }

  /** Runs without further interference, and with a kernel that grants every request. */
  converge(): void {
    this.do({ kind: 'relent' });
    this.do({ kind: 'foreign-gone' });
    for (let round = 0; round < 20; round++) {
      this.nowMs += 31_000;
      this.turn();
      this.turn();
    }
    assert.deepEqual(
      this.machine.requests(this.kernel, this.nowMs as Instant),
      [],
      'lbd requests nothing more',
    );
    this.#checkWanted();
  }

  #checkWanted(): void {
    const link = this.kernel.linkOf(this.settings.interface);
    const own = [...this.kernel.links.values()].filter(isRoutedLink);
    const isOwn = link !== undefined && isRoutedLink(link);
    assert.ok(own.length <= 1 && own.every(({ name }) => name === this.settings.interface));
    const here = this.wanted.filter(({ placement }) => placement === 'here');
    if (here.length > 0) assert.ok(isOwn && (link.flags & IFF_UP) !== 0);
    if (!isOwn) return;
    const shown = this.kernel.on(link.index);
    for (const { ip, route } of here) {
      const copies = shown.filter((address) => address.ip === ip);
      const length = this.settings.routes === undefined ? route.length : FAMILY_BITS[familyOf(ip)];
      assert.deepEqual(
        copies.map(({ prefixLength, validSeconds, protocol }) => [prefixLength, validSeconds, protocol]),
        [[length, Infinity, 108]],
        ip,
      );
    }
    const may = new Set(this.wanted.filter(({ placement }) => placement !== 'elsewhere').map(({ ip }) => ip));
    for (const { ip } of shown) assert.ok(may.has(ip), `${ip} is not wanted here`);
    const routes = this.settings.routes === undefined ? this.kernel.connected(link.index) : this.#ownRoutes();
    for (const { route } of here) assert.ok(routes.includes(formatPrefix(route)), formatPrefix(route));
    if (this.wanted.every(({ placement }) => placement !== 'unknown'))
      assert.deepEqual(routes, [...new Set(here.map(({ route }) => formatPrefix(route)))].sort());
  }

  #ownRoutes(): readonly string[] {
    return this.kernel.ownRoutes.map(({ destination }) => formatPrefix(destination)).sort();
  }
}

test('property: the kernel reaches the wanted state whatever others change, and what others created stays', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(action, fc.nat(2), fc.nat(40_000)), { maxLength: 40 }), (story) => {
      const world = new World();
      for (const [what, turns, pauseMs] of story) {
        world.do(what);
        for (let turn = 0; turn < turns; turn++) world.turn();
        world.nowMs += pauseMs;
      }
      world.converge();
    }),
    { numRuns: runs(2_000) },
  );
});

test('property: lbd itself never causes a gap for an address that stays wanted', async () => {
  await fc.assert(
    fc.property(fc.array(wanted, { minLength: 2, maxLength: 20 }), (wishes) => {
      const world = new World();
      let before: readonly DesiredRoutedVip[] = [];
      for (const wish of wishes) {
        world.do({ kind: 'want', wanted: wish });
        const stays = wish.filter(({ ip, placement, route }) => {
          const was = before.find((other) => other.ip === ip);
          const isKept = was?.placement === 'here' && placement === 'here';
          return isKept && (familyOf(ip) === 'v4' || was.route.length === route.length);
        });
        const requests = world.machine.requests(world.kernel, world.nowMs as Instant);
        for (const request of requests) {
          world.machine.onResponses(world.kernel.apply([request]), world.nowMs as Instant);
          const there = new Set([...world.kernel.addresses.values()].map(({ ip }) => ip));
          for (const { ip } of stays) assert.ok(there.has(ip), `${ip} after ${JSON.stringify(request)}`);
        }
        world.nowMs += 2_000;
        while (world.machine.requests(world.kernel, world.nowMs as Instant).length > 0) world.turn();
        before = wish;
      }
    }),
    { numRuns: runs(500) },
  );
});
