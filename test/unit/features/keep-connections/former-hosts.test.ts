import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Claim, Member, MemberName } from '../../../../src/election/types.ts';
import type { MapElement } from '../../../../src/features/keep-connections/former-host-table.ts';
import { type ElectionState, FormerHosts } from '../../../../src/features/keep-connections/former-hosts.ts';
import { MAX_OWNERS, OWNER_EXPIRY_MS } from '../../../../src/features/keep-connections/owner-history.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { type Ip, parsePrefix } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { instant } from '../../../../src/lib/time.ts';
import { type Facts, factsOf } from '../../../../src/placement/facts/facts.ts';
import { peersOver } from '../../builders/peers.ts';

const VIP = '10.0.0.200' as Ip;
const NIC = 2 as IfIndex;
const HOSTS = Array.from({ length: 12 }, (_, index) => `h${index + 1}` as MemberName);
const [H1, H2, H3, H4] = HOSTS as [MemberName, MemberName, MemberName, MemberName];
const NOWHERE = 'nowhere' as MemberName;

function ipOf(name: MemberName): Ip {
  return `10.0.0.${name.slice(1)}` as Ip;
}

function member(name: MemberName, ip = ipOf(name)): Member {
  const subnet = parsePrefix('10.0.0.0/24');
  assert.ok(subnet.ok);
  const mac = `02:00:00:00:00:${name.slice(1).padStart(2, '0')}` as Mac;
  const meta = { segments: [{ subnet: subnet.value, ip, mac }], facts: {} };
  return { name, incarnation: 1, state: 'alive', since: instant(0), meta } as unknown as Member;
}

/** What each host would have in its kernel, while an address moves among them. */
class Cluster {
  readonly hosts = new Map(HOSTS.map((name) => [name, new FormerHosts(name, () => NIC)]));
  readonly elements = new Map(HOSTS.map((name) => [name, new Map<string, MapElement>()]));
  readonly #members = new Map(HOSTS.map((name) => [name, member(name)]));
  #claims: readonly Claim[] = [];
  #now = instant(0);

  get now() {
    return this.#now;
  }

  /** `missed`: hosts that learn only of the present owner. */
  own(owner: MemberName, missed: readonly MemberName[] = []): void {
    const [last] = this.#claims;
    this.#claims = [{ ip: VIP, owner, epoch: (last?.epoch ?? 0) + 1 }];
    const from = last?.owner;
    for (const [name, host] of this.hosts) {
      if (from === undefined || missed.includes(name)) continue;
      const moves = [{ ip: VIP, from, to: owner }];
      host.recordMoves(moves);
    }
    for (const name of HOSTS) if (!missed.includes(name)) this.look(name);
  }

  look(name: MemberName): void {
    const host = this.hosts.get(name);
    const sources: ElectionState = {
      peers: peersOver(() => this.#members, name),
      claims: this.#claims,
    };
    host?.update(sources);
    this.take(name);
  }

  take(name: MemberName): void {
    const elements = this.elements.get(name);
    const changes = this.hosts.get(name)?.takeChanges(this.#now);
    for (const { map } of changes?.removed ?? []) elements?.delete(map);
    for (const element of changes?.added ?? []) elements?.set(element.map, element);
  }

  /** Gives a host another IP. In between it has none, as when a network manager removes the old one first. */
  renumber(name: MemberName, ip: Ip): void {
    const renumbered = member(name, ip);
    for (const segments of [[], renumbered.meta.segments]) {
      this.#members.set(name, { ...renumbered, meta: { ...renumbered.meta, segments } });
      for (const each of HOSTS) this.look(each);
    }
  }

  /** Changes what a host gossips. `missed`: hosts that have not learned of it yet. */
  gossip(
    name: MemberName,
    previousOwnerRules: Facts['previousOwnerRules'],
    { state = 'alive', missed = [] }: { state?: Member['state']; missed?: readonly MemberName[] } = {},
  ): void {
    const before = member(name);
    const isStopping = previousOwnerRules === 'leaving' || previousOwnerRules === 'ended';
    const passesOnTo = isStopping ? this.hosts.get(name)?.passesOnTo : undefined;
    const facts = factsOf({ previousOwnerRules, passesOnTo });
    this.#members.set(name, { ...before, state, meta: { ...before.meta, facts } });
    for (const each of this.hosts.keys()) if (!missed.includes(each)) this.look(each);
  }

  /** Removes a host's lbd with its rules. It leaves without a warning. */
  stop(name: MemberName): void {
    this.hosts.delete(name);
    this.elements.set(name, new Map());
    this.gossip(name, undefined, { state: 'left' });
  }

  /** Starts a host's lbd without rules, as after a stop or a reboot. */
  start(name: MemberName): void {
    this.hosts.set(name, new FormerHosts(name, () => NIC));
    this.elements.set(name, new Map());
    this.gossip(name, 'new');
  }

  pass(ms: number): void {
    this.#now = instant(this.#now + ms);
  }

  /** Replaces a host's lbd with one that has only the elements in the kernel. */
  restart(name: MemberName): void {
    const restarted = new FormerHosts(name, () => NIC);
    const elements = [...(this.elements.get(name)?.values() ?? [])];
    restarted.restore(elements, () => name === this.#claims[0]?.owner, this.#now);
    this.hosts.set(name, restarted);
    this.elements.set(name, new Map());
    this.take(name);
  }

  /** The hosts that see a packet that a client sends to `first`, until one knows the connection. */
  wayOf(knows: MemberName | undefined, first = this.#claims[0]?.owner ?? H1): readonly string[] {
    const way = [first];
    let maps: readonly MapElement['map'][] = ['new-owner', 'last-host'];
    while (way.at(-1) !== knows && way.length < 20) {
      const [next] = maps.flatMap((map) => this.elements.get(way.at(-1) ?? H1)?.get(map) ?? []);
      if (next === undefined) break;
      way.push(HOSTS.find((name) => this.#members.get(name)?.meta.segments[0]?.ip === next.host) ?? NOWHERE);
      maps = [next.map === 'new-owner' ? 'last-host' : 'host-before'];
    }
    return way;
  }
}

test('a packet reaches the host where its connection began, and visits no host twice', () => {
  const cluster = new Cluster();
  for (const owner of [H1, H2, H3, H2, H4]) cluster.own(owner);
  assert.deepEqual(cluster.wayOf(H1), [H4, H2, H3, H1]);
  assert.deepEqual(cluster.wayOf(undefined), [H4, H2, H3, H1]);
  cluster.own(H1);
  assert.deepEqual(cluster.wayOf(undefined), [H1, H4, H2, H3]);
});

test('packets follow current and previous owners to their new IPs, also with the rules of an earlier process', () => {
  for (const hasRestarted of [false, true]) {
    const cluster = new Cluster();
    for (const owner of [H1, H2, H3]) cluster.own(owner);
    for (const name of hasRestarted ? [H2, H4] : []) {
      cluster.restart(name);
      cluster.look(name);
    }
    for (const [index, name] of [H1, H2, H3].entries()) cluster.renumber(name, `10.0.0.10${index}` as Ip);
    assert.deepEqual(cluster.wayOf(undefined), [H3, H2, H1]);
    cluster.own(H4);
    assert.deepEqual(cluster.wayOf(undefined), [H4, H3, H2, H1]);
  }
});

test('the rules exist before the VIP arrives, even while the previous owner does not know that it moved', () => {
  const cluster = new Cluster();
  for (const owner of [H1, H2, H3]) cluster.own(owner);
  cluster.own(H2, HOSTS);
  assert.deepEqual(cluster.wayOf(H3), [H2, H3]);
  // H3 still asks H2, where it got the address from, and H2 asks H1.
  assert.deepEqual(cluster.wayOf(H1), [H2, H3, H2, H1]);
});

test('prompt and late clients reach every previous owner before the new owner has updated its rules', () => {
  const extend = (owners: readonly MemberName[]) =>
    [H1, H2, H3, H4].flatMap((host) => (host === owners.at(-1) ? [] : [[...owners, host]]));
  for (const owners of [[H1, H2]].flatMap(extend).flatMap(extend).flatMap(extend))
    for (const hasRestarted of [false, true]) {
      const [previous = H1, owner = H1] = owners.slice(-2);
      const cluster = new Cluster();
      for (const each of owners.slice(0, -1)) cluster.own(each);
      if (hasRestarted) cluster.restart(owner);
      cluster.own(owner, [owner]);
      for (const first of [owner, previous]) {
        const way = cluster.wayOf(undefined, first);
        const missed = owners.slice(0, -1).filter((each) => !way.includes(each));
        assert.deepEqual(missed, [], JSON.stringify({ owners, hasRestarted, way }));
      }
    }
});

test('while a previous owner is unreachable, its packets go to the owner before it, and it is still probed', () => {
  const cluster = new Cluster();
  for (const owner of [H1, H2, H3]) cluster.own(owner);
  const host = cluster.hosts.get(H3) ?? assert.fail();
  const wayWithout = (...silent: readonly MemberName[]) => {
    host.applyProbes((ip) => !silent.map(ipOf).includes(ip));
    cluster.take(H3);
    return cluster.wayOf(undefined);
  };
  assert.deepEqual([wayWithout(), [...host.hostsToProbe]], [[H3, H2, H1], [ipOf(H2)]]);
  assert.equal(host.formerHostOf(VIP), H2);
  assert.deepEqual([wayWithout(H2), [...host.hostsToProbe]], [[H3, H1], [H2, H1].map(ipOf)]);
  assert.deepEqual(wayWithout(H1, H2), [H3]);
  assert.equal(host.formerHostOf(VIP), undefined);
  assert.deepEqual(wayWithout(), [H3, H2, H1]);
});

function afterMoves(owners: readonly MemberName[]): Cluster {
  const cluster = new Cluster();
  for (const owner of owners) cluster.own(owner);
  return cluster;
}

test('a previous owner that stops or reboots is tried last, also after restarts of the others', () => {
  for (const lost of [H1, H2, H3])
    for (const steps of [['stop'], ['stop', 'start'], ['start']] as const) {
      const cluster = afterMoves([H1, H2, H3, H4]);
      const others = [H4, H3, H2, H1].filter((name) => name !== lost);
      for (const step of steps) cluster[step](lost);
      assert.deepEqual(cluster.wayOf(undefined), [...others, lost], `${steps} of ${lost}`);
      cluster.gossip(lost, undefined);
      for (const name of others) cluster.restart(name);
      assert.deepEqual(cluster.wayOf(undefined), [...others, lost], `${steps} of ${lost}, and restarts`);
    }
});

test('while a host leaves, a packet reaches all previous owners, whichever hosts have updated their rules', () => {
  const all = [H1, H2, H3, H4];
  for (const leaver of all)
    for (let bits = 0; bits < 2 ** all.length; bits++) {
      const cluster = afterMoves(all);
      if (leaver === H4) cluster.own(H1);
      const missed = all.filter((_, index) => bits & (1 << index));
      for (const step of ['leaving', 'ended'] as const) {
        cluster.gossip(leaver, step, { missed });
        assert.deepEqual(new Set(cluster.wayOf(undefined)), new Set(all), `${leaver} ${step}, not ${missed}`);
        cluster.gossip(leaver, step);
      }
    }
});

test('a stopped host keeps the last position from one that has rebooted, in either order', () => {
  for (const order of ['reboot first', 'reboot first, then restarts', 'stop first']) {
    const cluster = afterMoves([H1, H2, H3, H4]);
    if (order === 'stop first') cluster.stop(H2);
    cluster.start(H3);
    if (order === 'reboot first, then restarts') {
      cluster.gossip(H3, undefined);
      for (const name of [H1, H4]) cluster.restart(name);
    }
    cluster.stop(H2);
    assert.deepEqual(cluster.wayOf(undefined), [H4, H1, H2], order);
    if (order === 'stop first') continue;
    cluster.start(H2);
    assert.deepEqual(cluster.wayOf(undefined), [H4, H1, H2], `${order}, and a start`);
  }
});

test('a host that has rebooted rejoins the order when it owns the VIP again', () => {
  const cluster = afterMoves([H1, H2, H3]);
  cluster.start(H2);
  assert.equal(cluster.hosts.get(H2)?.knowsOwnHistory, false);
  cluster.own(H2);
  assert.equal(cluster.hosts.get(H2)?.knowsOwnHistory, true);
  cluster.gossip(H2, undefined);
  cluster.own(H4);
  assert.deepEqual(cluster.wayOf(undefined), [H4, H2, H3, H1]);
});

test('a host keeps its position if its first VIP moves on before gossip has withdrawn that its rules are new', () => {
  const cluster = afterMoves([H1]);
  cluster.start(H2);
  cluster.own(H2);
  cluster.own(H3);
  cluster.gossip(H2, undefined);
  assert.deepEqual(cluster.wayOf(undefined), [H3, H2, H1]);
  cluster.start(H2);
  assert.deepEqual(cluster.wayOf(undefined), [H3, H1, H2], 'after its next reboot');
});

test('a host that learns late of a failover and of the reboot behind it searches the rebooted host last', () => {
  const cluster = afterMoves([H1, H2]);
  cluster.gossip(H2, 'new');
  cluster.own(H3);
  assert.equal(cluster.elements.get(H3)?.get('last-host')?.host, ipOf(H1));
});

test("an owner's connections survive any series of clean reboots of the other hosts", () => {
  const others = [H2, H3, H4];
  const extend = (series: readonly MemberName[]) => others.map((host) => [...series, host]);
  // Each series has the second owner, and then three times a host that reboots and the one that would get its VIP.
  for (const [second = H2, ...steps] of Array.from({ length: 6 }).reduce<MemberName[][]>(
    (all) => all.flatMap(extend),
    others.map((host) => [host]),
  )) {
    const pairs = [0, 2, 4].map((at) => steps.slice(at, at + 2));
    if (pairs.some(([host, next]) => host === next)) continue;
    const cluster = afterMoves([H1, second]);
    let owner = second;
    for (const [host = H2, next = H3] of pairs) {
      if (host === owner) {
        owner = next;
        cluster.own(owner);
        cluster.gossip(owner, undefined);
      }
      for (const step of ['leaving', 'ended'] as const) cluster.gossip(host, step);
      cluster.stop(host);
      assert.equal(cluster.wayOf(H1).at(-1), H1, `${second}, ${steps}: while ${host} is stopped`);
      cluster.start(host);
      assert.equal(cluster.wayOf(H1).at(-1), H1, `${second}, ${steps}: after the start of ${host}`);
    }
  }
});

test('a host whose lbd is only frozen, killed or restarting keeps its position', () => {
  const cluster = afterMoves([H1, H2, H3]);
  for (const state of ['suspect', 'dead', 'alive'] as const) {
    cluster.gossip(H2, undefined, { state });
    assert.deepEqual(cluster.wayOf(undefined), [H3, H2, H1]);
  }
});

test('a previous owner that answers probes again gets no packets until its lbd is back', () => {
  for (const state of ['left', 'dead'] as const) {
    const cluster = afterMoves([H1, H2]);
    const wayAfterProbes = (answers: boolean) => {
      cluster.hosts.get(H2)?.applyProbes(() => answers);
      cluster.take(H2);
      return cluster.wayOf(undefined);
    };
    cluster.gossip(H1, undefined, { state });
    assert.deepEqual(wayAfterProbes(true), [H2, H1], 'only its lbd is gone');
    assert.deepEqual([wayAfterProbes(false), wayAfterProbes(true)], [[H2], [H2]]);
    cluster.gossip(H1, undefined);
    assert.deepEqual(wayAfterProbes(true), [H2, H1]);
  }
});

test('a previous owner that was down is not reported as having connections, until it has owned the VIP again', () => {
  const cluster = new Cluster();
  for (const owner of [H1, H2]) cluster.own(owner);
  const host = cluster.hosts.get(H2) ?? assert.fail();
  for (const answers of [false, true]) {
    host.applyProbes(() => answers);
    cluster.take(H2);
  }
  assert.deepEqual([cluster.wayOf(undefined), host.formerHostOf(VIP)], [[H2, H1], undefined]);
  for (const owner of [H1, H2]) cluster.own(owner);
  assert.equal(host.formerHostOf(VIP), H1);
});

test('a host sends no probes for VIPs that it never owned', () => {
  const cluster = new Cluster();
  for (const owner of [H1, H2]) cluster.own(owner);
  assert.deepEqual([...(cluster.hosts.get(H3)?.hostsToProbe ?? [VIP])], []);
  assert.equal(cluster.hosts.get(H3)?.formerHostOf(VIP), undefined);
});

test('previous owners expire after a day without traffic', () => {
  const cluster = new Cluster();
  for (const owner of [H1, H2]) cluster.own(owner);
  const host = cluster.hosts.get(H2);
  const element = cluster.elements.get(H2)?.get('last-host');
  assert.ok(element);
  cluster.pass(OWNER_EXPIRY_MS - 1);
  assert.equal(host?.recordCounters([{ ...element, packets: 5 }], cluster.now), 5);
  assert.equal(host?.recordCounters([{ ...element, packets: 5 }], cluster.now), 0);
  cluster.pass(OWNER_EXPIRY_MS - 1);
  host?.invalidateAll();
  cluster.take(H2);
  assert.deepEqual(cluster.wayOf(undefined), [H2, H1]);
  cluster.pass(1);
  host?.invalidateAll();
  cluster.take(H2);
  assert.deepEqual(cluster.wayOf(undefined), [H2]);
});

test('the number of remembered owners per VIP is limited', () => {
  const cluster = new Cluster();
  for (const owner of HOSTS) cluster.own(owner);
  assert.equal(cluster.wayOf(undefined).length, MAX_OWNERS);
});

test('a restarted lbd restores the owner history from the kernel', () => {
  const cluster = new Cluster();
  for (const owner of [H1, H2, H3]) cluster.own(owner);
  for (const name of HOSTS) {
    const before = cluster.elements.get(name);
    cluster.restart(name);
    assert.deepEqual(cluster.elements.get(name), before, name);
    cluster.look(name);
  }
  assert.deepEqual(cluster.wayOf(undefined), [H3, H2, H1]);
});

test('a VIP gets its rule once its owner is a known member, as after a start of lbd', () => {
  const host = new FormerHosts(H2, () => NIC);
  const sources = { claims: [{ ip: VIP, owner: H1, epoch: 1 }] };
  host.update({ ...sources, peers: peersOver(() => new Map()) });
  assert.deepEqual(host.takeChanges(instant(0))?.added, []);
  host.update({ ...sources, peers: peersOver(() => new Map([[H1, member(H1)]]), H2) });
  assert.deepEqual(host.takeChanges(instant(1))?.added, [
    { map: 'last-host', ip: VIP, ifIndex: NIC, host: ipOf(H1) },
  ]);
});

test('one new claim does not make a host read all others again', () => {
  let reads = 0;
  const claims = Array.from({ length: 200 }, (_, at) => ({
    get ip() {
      reads += 1;
      return `10.0.1.${at}` as Ip;
    },
    owner: H2,
    epoch: 1,
  }));
  const members = new Map([H1, H2].map((name) => [name, member(name)]));
  const [host, peers] = [new FormerHosts(H1, () => NIC), peersOver(() => members, H1)];
  host.update({ peers, claims });
  reads = 0;
  host.update({ peers, claims: [...claims, { ip: VIP, owner: H2, epoch: 1 }] });
  assert.equal(reads, 0);
});
