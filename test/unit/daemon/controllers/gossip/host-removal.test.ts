import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HostRemoval, REQUEST_TTL_MS } from '../../../../../src/daemon/controllers/gossip/host-removal.ts';
import { type AddressSource, HostAddresses } from '../../../../../src/daemon/state/hosts/host-addresses.ts';
import { WITHOUT_GOSSIP } from '../../../../../src/election/peers.ts';
import type { Member, MemberName, MemberState } from '../../../../../src/election/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { SETS } from '../../../../../src/placement/facts/facts.ts';
import { gossiped, metaWith } from '../../../../support/gossip-meta.ts';
import { peersOver } from '../../../builders/peers.ts';

type Machine = { state?: MemberState; node: string; hasNode: boolean; ips: string[] };

/** The member n3 has the Node `node-3` and two NICs. `plain` is a Node without lbd. */
function world() {
  const machines: Record<'n1' | 'n2' | 'n3' | 'plain', Machine> = {
    n1: { state: 'alive', node: 'n1', hasNode: true, ips: ['10.0.0.11'] },
    n2: { state: 'alive', node: 'n2', hasNode: true, ips: ['10.0.0.12'] },
    n3: { state: 'alive', node: 'node-3', hasNode: true, ips: ['10.0.0.13', '10.1.0.13'] },
    plain: { node: 'plain', hasNode: true, ips: ['10.0.0.14'] },
  };
  const clock = { now: instant(0) };
  const requests = new Map<string, readonly string[]>();
  const sourceOf = (
    kind: AddressSource['kind'],
    name: string,
    { node, ips, state }: Machine,
  ): AddressSource => ({
    kind,
    name,
    node,
    isReachable: kind === 'node' || state === 'alive' || state === 'suspect',
    addresses: ips
      .slice(0, kind === 'node' ? 1 : 9)
      .map((ip, nic) => ({ ip: ip as Ip, nic: `${nic}`, isMain: true })),
  });

  function start(self: 'n1' | 'n2', hasGossip = true) {
    const removed = new Set<string>();
    const addresses = new HostAddresses();
    const listed = () =>
      Object.entries(machines).filter(
        ([name, { state }]) => state === 'alive' || (state && !removed.has(name)),
      );
    const members = () =>
      new Map(
        listed().map(([name, { state, node }]) => {
          const meta = metaWith({ node, facts: gossiped({ forgetRequests: requests.get(name) }) });
          return [name as MemberName, { name, state, meta } as Member];
        }),
      );
    const removal: HostRemoval = new HostRemoval({
      host: { name: self, node: self },
      peers: () => (hasGossip ? peersOver(members, self) : WITHOUT_GOSSIP),
      removeMember: (name) => removed.add(name),
      addresses: {
        knownAddresses: () => addresses.savedAddresses(),
        forget: (matches) => addresses.forget(matches),
        whyInUse: (ip) => {
          const owner = addresses.ownerOf(ip);
          return owner && owner.goneAt === undefined ? `${owner.name} uses ${ip}` : undefined;
        },
      },
      whyProtected: (ip) => (ip === '10.9.9.9' ? 'a seed in [gossip]' : undefined),
      isDeleted: (node) => Object.values(machines).some((each) => each.node === node && !each.hasNode),
      now: () => clock.now,
      logger: SILENT_LOGGER,
      onChange: () => requests.set(self, removal.requests),
    });
    const view = () => {
      const nodes = Object.values(machines).flatMap((each) =>
        each.hasNode ? sourceOf('node', each.node, each) : [],
      );
      const sources = listed().map(([name, each]) => sourceOf('member', name, each));
      addresses.update({ nodes, members: sources, wasVip: () => false }, clock.now);
      removal.update();
      const reserved = Array.from(addresses.all(), ({ ip }) => ip).filter((ip) => !/\.1[12]$/.test(ip));
      return { members: [...members().keys()], reserved: reserved.sort() };
    };
    view();
    return { removal, view };
  }
  return { machines, clock, start, n1: start('n1'), n2: start('n2') };
}

const ALL_IPS = ['10.0.0.13', '10.0.0.14', '10.1.0.13'];
const UNCHANGED = { members: ['n1', 'n2', 'n3'], reserved: ALL_IPS };

for (const state of ['dead', 'left'] as const)
  test(`a ${state} host whose Node was deleted is no member, and its IPs stay reserved`, () => {
    const { machines, n1 } = world();
    machines.n3.state = state;
    assert.deepEqual(n1.view(), UNCHANGED);
    machines.n3.hasNode = false;
    assert.deepEqual(n1.view(), { members: ['n1', 'n2'], reserved: ALL_IPS });
  });

test('updates are needed only while a host is down, or a request or a removal has not expired', () => {
  const { machines, clock, n1, n2 } = world();
  const pending = () => [n1, n2].map(({ view, removal }) => view() && removal.isPending);
  assert.deepEqual(pending(), [false, false]);
  machines.n3.state = 'dead';
  assert.deepEqual(pending(), [true, true]);
  n1.removal.forget('n3');
  assert.deepEqual(pending(), [true, true]);
  clock.now = instant(25 * 3_600_000);
  assert.deepEqual(pending(), [false, false]);
});

test('a deleted Node removes no host that runs or is only suspected, and none when all Nodes are deleted', () => {
  const { machines, n1 } = world();
  machines.n3.hasNode = false;
  assert.deepEqual(n1.view(), UNCHANGED);
  machines.n3.state = 'suspect';
  assert.deepEqual(n1.view(), UNCHANGED);
  for (const machine of Object.values(machines)) machine.hasNode = false;
  machines.n3.state = 'dead';
  assert.deepEqual(n1.view(), UNCHANGED);
});

for (const subject of ['n3', 'node-3', '10.0.0.13', '10.1.0.13'])
  test(`forgetting ${subject} on one host releases all IPs of that host on every host, and can be repeated`, () => {
    const { machines, n1, n2 } = world();
    Object.assign(machines.n3, { state: 'dead', hasNode: false });
    n1.view();
    for (const { host, released = [], reserved, repeatOn } of [subject, subject].map((each) =>
      n1.removal.forget(each),
    ))
      assert.deepEqual(
        [host, released.toSorted(), reserved, repeatOn],
        ['n3', ['10.0.0.13', '10.1.0.13'], [], []],
      );
    for (const { view } of [n1, n2])
      assert.deepEqual(view(), { members: ['n1', 'n2'], reserved: ['10.0.0.14'] });
  });

test('a dead host is forgotten by name while its Node exists, which keeps the IP that it lists until it is deleted', () => {
  const { machines, n1, n2 } = world();
  machines.n3.state = 'dead';
  n1.view();
  assert.throws(() => n1.removal.forget('10.0.0.13'), /node-3 uses 10\.0\.0\.13/);
  assert.deepEqual(n1.removal.forget('n3').reserved, ['node-3 uses 10.0.0.13']);
  assert.deepEqual(n2.view(), { members: ['n1', 'n2'], reserved: ['10.0.0.13', '10.0.0.14'] });
  machines.n3.hasNode = false;
  assert.deepEqual(n2.view().reserved, ['10.0.0.14']);
});

test('forget refuses a running host, a Node that exists and an unknown name, and changes nothing', () => {
  const { machines, n1, n2 } = world();
  for (const name of ['n1', 'n3', 'node-3'])
    assert.throws(() => n1.removal.forget(name), /still counts as running/);
  machines.n3.state = 'suspect';
  assert.throws(() => n1.removal.forget('n3'), /still counts as running/);
  assert.throws(() => n1.removal.forget('plain'), /kubectl delete node plain/);
  assert.throws(() => n1.removal.forget('n9'), /no host is named "n9"/);
  assert.deepEqual([n1.removal.requests, n2.view()], [[], UNCHANGED]);
});

test('a deleted Node without lbd is forgotten by name', () => {
  const { machines, n1, n2 } = world();
  machines.plain.hasNode = false;
  n1.view();
  assert.deepEqual(n1.removal.forget('plain').released, ['10.0.0.14']);
  assert.deepEqual(n2.view().reserved, ['10.0.0.13', '10.1.0.13']);
});

test('a former IP of a running host is released everywhere, and the host stays', () => {
  const { machines, n1, n2 } = world();
  machines.n3.ips = ['10.0.0.13'];
  assert.deepEqual(n1.view(), UNCHANGED);
  assert.equal(n1.removal.forget('10.1.0.13').host, undefined);
  assert.deepEqual(n2.view(), { ...UNCHANGED, reserved: ['10.0.0.13', '10.0.0.14'] });
});

test('a host that returns after it was forgotten keeps its IPs when it dies again', () => {
  const { machines, n1, n2 } = world();
  Object.assign(machines.n3, { state: 'dead', hasNode: false });
  n1.view();
  n1.removal.forget('10.0.0.13');
  n2.view();
  for (const change of [{ state: 'alive', hasNode: true }, { state: 'dead' }, { hasNode: false }]) {
    Object.assign(machines.n3, change);
    for (const { view } of [n1, n2]) assert.deepEqual(view().reserved, ALL_IPS);
  }
});

test('requests are repeated for a limited time and up to a limit', () => {
  const { clock, n1 } = world();
  for (let last = 0; last < 100; last++) n1.removal.forget(`10.9.0.${last}`);
  assert.equal(n1.removal.requests.length, SETS.forgetRequests.max);
  clock.now = instant(REQUEST_TTL_MS);
  n1.view();
  assert.deepEqual(n1.removal.requests, []);
});

test('forget does not call an IP free that the configuration protects', () => {
  const { released, reserved } = world().n1.removal.forget('10.9.9.9');
  assert.deepEqual([released, reserved], [[], ['10.9.9.9 is a seed in [gossip]']]);
});

test('forget must be repeated on all hosts only without gossip', () => {
  const { n1, start } = world();
  assert.deepEqual(n1.removal.forget('10.9.0.1').repeatOn, []);
  assert.equal(start('n1', false).removal.forget('10.9.0.1').repeatOn, 'all');
});
