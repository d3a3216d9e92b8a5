import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type AddressSource,
  FORGET_ADDRESS_AFTER_MS,
  HostAddresses,
  MAX_HOST_ADDRESSES,
  type ReportedAddress,
} from '../../../../../src/daemon/state/hosts/host-addresses.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { type Instant, instant } from '../../../../../src/lib/time.ts';
import { fc } from '../../../fast-check.ts';

const [A, B, C] = ['10.0.0.11', '10.0.0.12', '10.0.0.200'] as Ip[] as [Ip, Ip, Ip];

function node(name: string, ...ips: readonly Ip[]): AddressSource {
  const addresses = ips.map((ip): ReportedAddress => ({ ip, nic: '', isMain: true }));
  return { kind: 'node', name, node: name, isReachable: true, addresses };
}

function member(
  name: string,
  ips: readonly Ip[],
  more: Partial<AddressSource & ReportedAddress> = {},
): AddressSource {
  const { isReachable = true, nic = 'eth0', isMain = true } = more;
  const addresses = ips.map((ip): ReportedAddress => ({ ip, nic, isMain }));
  return { kind: 'member', name, node: name, isReachable, addresses };
}

/** One host’s view of Nodes and members. Each `hear()` is one second later. */
class View {
  hosts = new HostAddresses();
  now: Instant = instant(0);
  readonly services = new Set<Ip>();

  hear(
    nodes: readonly AddressSource[] | undefined,
    members: readonly AddressSource[] = [],
    afterMs = 1_000,
  ): void {
    this.now = instant(this.now + afterMs);
    this.hosts.update({ nodes, members, wasVip: (ip) => this.services.has(ip) }, this.now);
  }

  restart(): void {
    this.hosts = new HostAddresses(this.hosts.savedAddresses());
  }

  owner(ip: Ip): string | undefined {
    const owner = this.hosts.ownerOf(ip);
    return owner && `${owner.name}${owner.isCertain ? '' : '?'}`;
  }
}

test('an address belongs to its host for a week after the last Node or member listed it, also over restarts', () => {
  for (const source of [node('n1', A), member('n1', [A])]) {
    const view = new View();
    view.hear(source.kind === 'node' ? [source] : [], source.kind === 'member' ? [source] : []);
    assert.equal(view.owner(A), 'n1');
    view.hear([]);
    view.restart();
    view.hear(undefined, [], FORGET_ADDRESS_AFTER_MS - 1);
    assert.equal(view.owner(A), 'n1');
    // lbd checks for expired addresses once a minute.
    view.hear(undefined, [], 60_000);
    assert.equal(view.owner(A), undefined);
  }
});

test('an address becomes free when another address replaces it on the same NIC of its host', () => {
  const view = new View();
  view.hear([node('n1', A)], [member('n1', [A])]);
  view.hear([node('n1')], [member('n1', [])]);
  assert.equal(view.owner(A), 'n1', 'its lease was lost');
  view.hear([node('n1')], [member('n1', [C], { nic: 'docker0' })]);
  assert.equal(view.owner(A), 'n1', 'another NIC says nothing');
  view.hear([node('n1', B)], [member('n1', [B])]);
  assert.equal(view.owner(A), undefined);
  assert.equal(view.owner(B), 'n1');
});

test('an address that the host already had does not replace another one: VLANs and second subnets share a MAC', () => {
  const view = new View();
  view.hear([node('n1', A, B)], [member('n1', [A, B])]);
  view.hear([node('n1', A)], [member('n1', [A])]);
  assert.equal(view.owner(B), 'n1', 'its VLAN link is down');
  view.hear([], []);
  view.restart();
  view.hear([node('n1', A)], [member('n1', [A])]);
  assert.equal(view.owner(B), 'n1', 'its VLAN link comes up later than the NIC');
});

test('a Node that lists a Service’s address does not get it, and keeps its own address', () => {
  const view = new View();
  view.hear([node('n1', A)]);
  view.services.add(C);
  view.hear([node('n1', C)]);
  view.services.clear();
  view.restart();
  view.hear([node('n1', C)]);
  assert.equal(view.owner(C), undefined);
  assert.deepEqual(
    view.hosts.vipsListedByNodes().map(({ name, ip }) => [name, ip]),
    [['n1', C]],
  );
  assert.equal(view.owner(A), 'n1');
  view.hear([node('n1', C)], [member('n4', [C])]);
  assert.equal(view.owner(C), 'n1', 'a member has it as its own');
  assert.deepEqual(view.hosts.vipsListedByNodes(), []);
});

test('an address that a Node listed before any Service had it stays the host’s', () => {
  const view = new View();
  view.hear([node('n1', A)]);
  view.services.add(A);
  view.hear([node('n1', A)]);
  assert.equal(view.owner(A), 'n1');
  view.hear([]);
  assert.equal(view.owner(A), 'n1');
});

test('a host that starts after a Node listed a Service’s address learns the mistake from the member on that Node', () => {
  const view = new View();
  view.hear([node('n1', C)]);
  assert.equal(view.owner(C), 'n1');
  view.services.add(C);
  view.hear([node('n1', C)], [member('n1', [A])]);
  assert.equal(view.owner(C), undefined);
});

test('a secondary address on a NIC may belong to a Service until a Node lists it', () => {
  const view = new View();
  view.hear([], [member('n1', [C], { isMain: false })]);
  assert.equal(view.owner(C), 'n1?');
  view.hear([node('n1', C)], [member('n1', [C], { isMain: false })]);
  assert.equal(view.owner(C), 'n1');
});

test('a VIP that another program added to a NIC is free as soon as it is removed there', () => {
  const withOwn = (...ips: readonly Ip[]): AddressSource => {
    const { addresses } = member('n1', ips, { isMain: false });
    return { ...member('n1', []), addresses: [...member('n1', [A]).addresses, ...addresses] };
  };
  const view = new View();
  view.services.add(C);
  view.hear([node('n1', A)], [withOwn(B, C)]);
  assert.deepEqual([view.owner(B), view.owner(C)], ['n1?', 'n1?']);
  view.hear([node('n1', A)], [member('n1', [])]);
  assert.deepEqual([view.owner(B), view.owner(C)], ['n1?', 'n1?'], 'the NIC lost all addresses');
  view.hear([node('n1', A)], [withOwn(B, C)]);
  view.hear([node('n1', A)], [withOwn()]);
  assert.deepEqual([view.owner(B), view.owner(C)], ['n1?', undefined]);
});

test('a VIP that an operator added to a NIC by hand is free as soon as it is removed there', () => {
  const view = new View();
  const own = member('n1', [A]);
  // With a prefix length of its own, it is the main address of another subnet.
  const typed = { ...own, addresses: [...own.addresses, ...member('n1', [C]).addresses] };
  view.hear([node('n1', A)], [own]);
  view.services.add(C);
  view.hear([node('n1', A)], [typed]);
  assert.equal(view.owner(C), 'n1?');
  // Meanwhile lbd does not hold it, so nothing shows any more that a Service had it.
  view.services.clear();
  view.restart();
  view.hear([node('n1', A)], [{ ...typed, addresses: [...typed.addresses] }]);
  view.hear([node('n1', A)], [member('n1', [])]);
  assert.equal(view.owner(C), 'n1?', 'the NIC lost all addresses');
  view.hear([node('n1', A)], [{ ...own, addresses: [...own.addresses] }]);
  assert.equal(view.owner(C), undefined);
});

test('forget() frees an address that no host has now, even if other members still report it for a dead member', () => {
  const view = new View();
  view.hear([], [member('n1', [A])]);
  assert.equal(
    view.hosts.forget(({ ip }) => ip === A),
    false,
    'it is there',
  );
  view.hear([], [member('n1', [A], { isReachable: false })]);
  assert.equal(view.owner(A), 'n1');
  assert.equal(
    view.hosts.forget(({ ip }) => ip === A),
    true,
  );
  view.restart();
  view.hear([], [member('n1', [A], { isReachable: false })]);
  assert.equal(view.owner(A), undefined);
  view.hear([], [member('n1', [A])]);
  assert.equal(view.owner(A), 'n1', 'it came back');
});

test('a full HostAddresses drops the address that disappeared first, and adds a new one once there is room', () => {
  const view = new View();
  const ips = (from: number, count: number) =>
    Array.from({ length: count }, (_, index) => {
      const value = from + index;
      return `10.${value >> 16}.${(value >> 8) & 255}.${value & 255}` as Ip;
    });
  view.hear([node('gone', A)]);
  view.hear([node('full', ...ips(1 << 20, MAX_HOST_ADDRESSES))]);
  assert.equal(view.owner(A), undefined);
  assert.equal(view.hosts.isFull, false);
  const full = node('full', ...ips(1 << 20, MAX_HOST_ADDRESSES));
  const late = node('late', B);
  view.hear([full, late]);
  assert.equal(view.owner(B), undefined);
  assert.equal(view.hosts.isFull, true);
  view.hear([node('full', C), late]);
  view.hear([node('full', C), late]);
  assert.equal(view.owner(B), 'late');
  assert.equal(view.hosts.isFull, false);
});

test('an address stays its first host’s for a week unless another address replaces it', async () => {
  const names = ['n1', 'n2', 'n3'];
  const ips = [A, B, C];
  const step = fc.record({
    host: fc.integer({ min: 0, max: 2 }),
    what: fc.constantFrom('off', 'on', 'node-deleted', 'restart', 'service', 'api-away'),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 30 }), (steps) => {
      const view = new View();
      const off = new Set<number>();
      const deleted = new Set<number>();
      const hear = (isAway = false): void => {
        const nodes = names.flatMap((name, at) => (deleted.has(at) ? [] : [node(name, ips[at] as Ip)]));
        const members = names.flatMap((name, at) => (off.has(at) ? [] : [member(name, [ips[at] as Ip])]));
        view.hear(isAway ? undefined : nodes, members);
      };
      hear();
      for (const { host, what } of steps) {
        if (what === 'off') off.add(host);
        if (what === 'on') off.delete(host);
        if (what === 'node-deleted') deleted.add(host);
        if (what === 'restart') view.restart();
        if (what === 'service') view.services.add(ips[host] as Ip);
        hear(what === 'api-away');
        assert.deepEqual(
          ips.map((ip) => view.owner(ip)),
          names,
        );
      }
    }),
  );
});

for (const { what, isMain, ofNode, after } of [
  { what: 'is free', isMain: false, ofNode: [A], after: undefined },
  { what: 'stays with the host if it was its own in a subnet', isMain: true, ofNode: [A], after: 'n1' },
  { what: 'stays with the host if its Node lists it', isMain: false, ofNode: [A, C], after: 'n1' },
]) {
  test(`a VIP is removed from a NIC that has no other address, and ${what}`, () => {
    const view = new View();
    const own = member('n1', [A]);
    const nodes = [node('n1', ...ofNode)];
    view.services.add(C);
    view.hear(nodes, [{ ...own, addresses: [...own.addresses, { ip: C, nic: 'a second NIC', isMain }] }]);
    assert.notEqual(view.owner(C), undefined);
    view.hear(nodes, [{ ...own, addresses: [...own.addresses] }]);
    assert.equal(view.owner(C)?.replace('?', ''), after);
  });
}

test('an IPv6 address that a Service had first is free when it is removed from a NIC that keeps its IPv4 address', () => {
  const view = new View();
  const typed = 'fd00::200' as Ip;
  view.services.add(typed);
  view.hear([node('n1', A)], [member('n1', [A, typed])]);
  assert.equal(view.owner(typed), 'n1?');
  view.hear([node('n1', A)], [member('n1', [A])]);
  assert.equal(view.owner(typed), undefined);
});
