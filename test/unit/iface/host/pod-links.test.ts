import assert from 'node:assert/strict';
import { test } from 'node:test';
import { buildHostView } from '../../../../src/iface/host/nic-selection.ts';
import { KernelStateCache } from '../../../../src/iface/host/observed.ts';
import type { IfIndex, KernelAddress, KernelRoute, Link } from '../../../../src/iface/types.ts';
import { familyOf, formatPrefix, type Ip, parsePrefix } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';

const HEADER = { sequence: 0, interrupted: false, portId: 7 };
const [UP, NO_CARRIER, DOWN] = [0x11043, 0x1003, 0x1002];
const NIC = veth(1, 'eth0');
const POD = veth(2, 'anything');

function veth(index: number, name: string): Link {
  const mac = `02:00:00:00:00:0${index}` as Mac;
  return { index: index as IfIndex, name, flags: UP, type: 1, mac, master: undefined, kind: 'veth' };
}

function address({ index }: Link, ip: string, prefixLength: number): KernelAddress {
  const lifetimes = { preferredSeconds: Number.POSITIVE_INFINITY, validSeconds: Number.POSITIVE_INFINITY };
  return {
    ifIndex: index,
    ip: ip as Ip,
    prefixLength,
    scope: 0,
    flags: 0x80,
    protocol: undefined,
    ...lifetimes,
  };
}

function route({ index }: Link, text: string, gateway?: string): KernelRoute {
  const parsed = parsePrefix(text);
  assert.ok(parsed.ok);
  const destination = parsed.value;
  const rest = { ifIndex: index, metric: 0, table: 254, protocol: 3, type: 1 };
  return { family: familyOf(destination.network), destination, gateway: gateway as Ip | undefined, ...rest };
}

/** A host in a container, whose own NIC is a veth. */
class Host {
  readonly needed = new Set<string>();
  readonly cache = new KernelStateCache(undefined, undefined, ({ name }) => this.needed.has(name));
  readonly dump = {
    links: [NIC],
    addresses: [address(NIC, '192.0.2.2', 24)],
    routes: [route(NIC, '192.0.2.0/24')],
  };

  constructor() {
    this.cache.replaceAll(this.dump);
    this.cache.takeChanges();
  }

  link(link: Link, event: 'new' | 'del' = 'new'): void {
    this.cache.apply({ ...HEADER, kind: 'link', event, link });
  }

  address(each: KernelAddress, event: 'new' | 'del' = 'new'): void {
    this.cache.apply({ ...HEADER, kind: 'address', event, address: each });
  }

  route(each: KernelRoute, event: 'new' | 'del' = 'new'): void {
    this.cache.apply({ ...HEADER, kind: 'route', event, routes: [each] });
  }

  startPod(link = POD): void {
    this.link({ ...link, flags: DOWN });
    this.link(link);
    this.route(route(link, 'fe80::/64'));
    this.address(address(link, 'fe80::1', 64));
    this.route(route(link, '10.244.0.5/32'));
    this.route(route(link, 'fd00::5/128'));
  }

  get destinations(): readonly string[] {
    return this.cache.routes.map(({ destination }) => formatPrefix(destination));
  }

  get view() {
    const { links, addresses, routes, podLinks } = this.cache;
    const kernel = { links: links.values(), addresses: addresses.values(), routes, podLinks };
    return buildHostView(kernel, { interfaces: [] }, () => false);
  }

  assertQuiet(): void {
    assert.equal(this.cache.takeChanges(), undefined);
    assert.equal(this.cache.routesStale, false);
  }

  assertOrdinary(link: Link): void {
    assert.deepEqual(this.cache.takeChanges()?.links.present, [link]);
    assert.ok(this.view.nics.some(({ name }) => name === link.name));
  }
}

for (const kind of ['veth', 'netkit']) {
  test(`a pod with a ${kind} link starts and stops without a change to report, a route dump or a new host view`, () => {
    const host = new Host();
    const { signature } = host.view;
    const link = { ...POD, kind };
    host.startPod(link);
    host.assertQuiet();
    assert.equal(host.view.signature, signature);
    host.link({ ...link, flags: DOWN });
    host.address(address(link, 'fe80::1', 64), 'del');
    host.route(route(link, 'fe80::/64'), 'del');
    host.link(link, 'del');
    host.assertQuiet();
    assert.deepEqual([...host.cache.links.values()], [NIC]);
  });
}

test("a pod's link and routes are in the cache, and its MAC is the host's even in an older host view", () => {
  const host = new Host();
  const { view } = host;
  host.startPod();
  assert.equal(host.cache.links.get(POD.index), POD);
  assert.deepEqual(host.destinations, ['192.0.2.0/24', '10.244.0.5/32', 'fd00::5/128']);
  assert.deepEqual([host.cache.takePodRoutesChanged(), host.cache.takePodRoutesChanged()], [true, false]);
  assert.ok(view.macs.has(POD.mac as Mac));
  host.link(POD, 'del');
  assert.ok(!view.macs.has(POD.mac as Mac));
  assert.deepEqual(host.destinations, ['192.0.2.0/24']);
  assert.ok(host.cache.takePodRoutesChanged());
});

test('the routes to a pod outlast a lost carrier and a route dump, but not a deletion or a link that is set down', () => {
  const host = new Host();
  host.startPod();
  host.link({ ...POD, flags: NO_CARRIER });
  assert.equal(host.cache.replaceRoutes([...host.dump.routes, route(POD, '10.244.0.5/32')]), false);
  host.route(route(POD, 'fd00::5/128'), 'del');
  assert.deepEqual(host.destinations, ['192.0.2.0/24', '10.244.0.5/32']);
  host.link({ ...POD, flags: DOWN });
  assert.deepEqual(host.destinations, ['192.0.2.0/24']);
});

test('a full dump finds the pods that have started and stopped, and does not count them as missed notifications', () => {
  const host = new Host();
  host.startPod();
  const other = veth(3, 'other');
  const differences = host.cache.replaceAll({
    links: [NIC, other],
    addresses: [...host.dump.addresses, address(other, 'fe80::2', 64)],
    routes: [...host.dump.routes, route(other, '10.244.0.6/32'), route(other, 'fe80::/64')],
  });
  assert.deepEqual([...differences], []);
  host.assertQuiet();
  assert.deepEqual(host.destinations, ['192.0.2.0/24', '10.244.0.6/32']);
});

const WAYS_TO_BECOME_ORDINARY: Record<string, (host: Host) => void> = {
  'gets an address': (host) => host.address(address(POD, '198.51.100.2', 32)),
  'gets a subnet route': (host) => host.route(route(POD, '2001:db8::/64')),
  'gets a default route': (host) => host.route(route(POD, '::/0', 'fe80::9')),
  'has a default route in a full dump': ({ cache, dump }) =>
    void cache.replaceAll({
      ...dump,
      links: [NIC, POD],
      routes: [route(POD, '::/0', 'fe80::9'), route(POD, '10.244.0.5/32')],
    }),
  'is named in a new configuration': ({ needed, cache }) => {
    needed.add(POD.name);
    cache.recheckPodLinks();
  },
};

for (const [what, change] of Object.entries(WAYS_TO_BECOME_ORDINARY)) {
  test(`a veth that ${what} is reported as a new NIC, and keeps its routes`, () => {
    const host = new Host();
    host.startPod();
    change(host);
    host.assertOrdinary(POD);
    assert.ok(host.destinations.includes('10.244.0.5/32'));
  });
}

test('a veth that is renamed to a name that lbd needs is reported as a new NIC', () => {
  const host = new Host();
  host.needed.add('eth1');
  host.link(POD);
  host.link({ ...POD, name: 'eth1' });
  host.assertOrdinary({ ...POD, name: 'eth1' });
});

test('a veth stays a NIC when it loses its address', () => {
  const host = new Host();
  host.address(address(NIC, '192.0.2.2', 24), 'del');
  host.link({ ...NIC, flags: DOWN });
  host.assertOrdinary({ ...NIC, flags: DOWN });
});

test('a link of another kind is a NIC even without an address', () => {
  const host = new Host();
  host.link({ ...POD, kind: 'vlan' });
  host.assertOrdinary({ ...POD, kind: 'vlan' });
});

for (const [gateway, prefixLength] of [
  ['10.244.0.1', 32],
  ['fd00::1', 128],
] as const) {
  const [second, third] = [veth(3, 'second'), veth(4, 'third')];
  const gatewayOn = (link: Link) => address(link, gateway, prefixLength);

  /** A host with two pods of the CNI plugin `ptp`. */
  const ptpHost = (): Host => {
    const host = new Host();
    for (const link of [POD, second]) {
      host.link(link);
      host.address(gatewayOn(link));
    }
    host.assertOrdinary(POD);
    host.cache.beginRouteDump();
    return host;
  };

  test(`a pod whose link has the gateway ${gateway} like another starts and stops without a change to report`, () => {
    const host = ptpHost();
    const { signature } = host.view;
    host.startPod(third);
    host.address(gatewayOn(third));
    assert.equal(host.view.signature, signature);
    host.address(gatewayOn(third), 'del');
    host.link(third, 'del');
    host.assertQuiet();
  });

  test(`the gateway ${gateway} is the host's own IP for as long as any pod's link has it`, () => {
    const host = ptpHost();
    host.link(POD, 'del');
    host.assertOrdinary(second);
    assert.equal(host.view.ownAddresses.get(gateway as Ip), second.name);
    host.link(second, 'del');
    assert.ok(!host.view.ownAddresses.has(gateway as Ip));
  });

  test(`the gateway ${gateway} is still the host's own IP after a full dump in which all pods are new`, () => {
    const { cache, dump } = ptpHost();
    const addresses = [...dump.addresses, gatewayOn(third)];
    cache.replaceAll({ ...dump, links: [NIC, third], addresses });
    assert.deepEqual(cache.takeChanges()?.links.present, [third]);
  });
}

test('a veth is a NIC if it shares an address with a subnet, or with a link of another kind', () => {
  const loopback = { ...veth(3, 'lo'), kind: undefined };
  for (const [other, prefixLength] of [
    [NIC, 24],
    [loopback, 32],
  ] as const) {
    const host = new Host();
    host.link(other);
    host.address(address(other, '198.51.100.2', prefixLength));
    host.cache.takeChanges();
    host.link(POD);
    host.address(address(POD, '198.51.100.2', prefixLength));
    host.assertOrdinary(POD);
  }
});

test("the route to a pod that stops during a route dump does not become one of the host's", () => {
  const host = new Host();
  host.startPod();
  host.cache.beginRouteDump();
  host.link(POD, 'del');
  host.cache.replaceRoutes([...host.dump.routes, route(POD, '10.244.0.5/32')]);
  host.assertQuiet();
  assert.deepEqual(host.cache.replaceAll(host.dump), new Set());
});

test("the route to a pod that starts during a full dump does not become one of the host's", () => {
  const host = new Host();
  const routes = [...host.dump.routes, route(POD, '10.244.0.5/32')];
  host.cache.replaceAll({ ...host.dump, routes });
  host.startPod();
  host.assertQuiet();
  assert.deepEqual(host.cache.replaceAll({ ...host.dump, links: [NIC, POD], routes }), new Set());
});

test("a pod's link-local route causes no route dump, although the host's NIC has the same", () => {
  const host = new Host();
  host.cache.replaceRoutes([...host.dump.routes, route(NIC, 'fe80::/64')]);
  host.cache.takeChanges();
  host.startPod();
  host.assertQuiet();
});
