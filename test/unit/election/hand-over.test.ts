import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Effect } from '../../../src/election/effects.ts';
import {
  MAX_NORMAL_HAND_OVERS,
  MAX_URGENT_HAND_OVERS,
} from '../../../src/election/ownership/hand-over-out.ts';
import type { MemberName, Wanted } from '../../../src/election/types.ts';
import { MAX_HANDOVER_CLAIMS } from '../../../src/election/wire/message.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { NO_FACTS } from '../../../src/placement/facts/facts.ts';
import { gossiped } from '../../support/gossip-meta.ts';
import {
  ALL_UNREADY,
  address,
  Cluster,
  type ClusterOptions,
  type Host,
  SETTINGS,
  wantedOf,
} from './ownership-cluster.ts';

const IPS = Array.from({ length: 60 }, (_, index) => address(index));
/** The longest overlap of healthy hosts without packet loss (docs/design/moves.md). */
const OVERLAP_LIMIT_MS = 50;

function settled(options: ClusterOptions, ips: readonly Ip[] = IPS): Cluster {
  const cluster = new Cluster(options);
  cluster.want(wantedOf(ips));
  cluster.run(SETTINGS.settleMs + 1_000);
  cluster.checkAgreement(ips);
  return cluster;
}

function drain(cluster: Cluster, host: Host): void {
  cluster.do(host, () => host.ownership.command('drain', cluster.now));
  cluster.setMeta(host, { drained: true });
}

/** How long the drain of the host took. */
function untilDrained(cluster: Cluster, host: Host, limitMs: number): number {
  for (let ms = 0; ms < limitMs; ms += 10) {
    if (host.ownership.isDrainDone()) return ms;
    cluster.run(10);
  }
  return assert.fail(`${host.ownership.grants().size} addresses are left after ${limitMs} ms`);
}

/** The wanted addresses, with other nodes for one of them. */
function withNodes(ips: readonly Ip[], nodes: ReadonlyMap<Ip, readonly string[]>): Wanted {
  const wanted = wantedOf(ips);
  const addresses = new Map(wanted.addresses);
  for (const [ip, names] of nodes) addresses.set(ip, { ip, nodes: new Set(names) });
  return { ...wanted, addresses };
}

function offers(effects: readonly Effect[]): readonly (readonly Ip[])[] {
  return effects.flatMap((effect) =>
    effect.kind === 'send' && effect.message.kind === 'offer'
      ? [effect.message.claims.map((claim) => claim.ip)]
      : [],
  );
}

test('a drained host hands over all VIPs with no gap, a short overlap and one move per VIP', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = settled({ hosts: 4, seed });
    const host = cluster.host(seed % 4);
    const own = new Set(host.held);
    drain(cluster, host);
    assert.ok(untilDrained(cluster, host, 2_000) < 300);
    cluster.run(500);
    cluster.checkAgreement(IPS);
    assert.equal(cluster.longestGapMs, 0);
    assert.ok(cluster.longestDoubleMs > 0 && cluster.longestDoubleMs <= OVERLAP_LIMIT_MS);
    for (const ip of IPS) assert.equal(cluster.takes.get(ip), own.has(ip) ? 2 : 1);
    assert.equal(host.reports.filter(({ kind }) => kind === 'handed-over').length, own.size);
  }
});

test('a new owner announces again after the previous one released, as clients may have sent ARP requests while both answered', () => {
  const cluster = settled({ hosts: 3 });
  const host = cluster.host(0);
  const own = [...host.held];
  drain(cluster, host);
  untilDrained(cluster, host, 2_000);
  cluster.run(100);
  const announced = [cluster.host(1), cluster.host(2)].flatMap(({ effects }) =>
    effects.flatMap((effect) => (effect.kind === 'announce' ? effect.ips : [])),
  );
  assert.deepEqual(announced.sort(), own.sort());
});

test('a drain with 1,000 VIPs takes a few seconds, in bounded batches', () => {
  const ips = Array.from({ length: 1_000 }, (_, index) => address(index));
  const cluster = new Cluster({ hosts: 3 });
  for (const other of [1, 2]) cluster.setMeta(cluster.host(other), { drained: true });
  cluster.want(wantedOf(ips));
  cluster.run(3_000);
  for (const other of [1, 2]) cluster.setMeta(cluster.host(other), { drained: false });
  const host = cluster.host(0);
  assert.equal(host.held.size, 1_000);
  drain(cluster, host);
  const tookMs = untilDrained(cluster, host, 5_000);
  assert.ok(tookMs <= 3_000, `it took ${tookMs} ms`);
  assert.equal(cluster.longestGapMs, 0);
  assert.ok(cluster.longestDoubleMs <= OVERLAP_LIMIT_MS, `overlap of ${cluster.longestDoubleMs} ms`);
  for (const offer of offers(host.effects)) assert.ok(offer.length <= MAX_HANDOVER_CLAIMS);
  assert.ok(MAX_HANDOVER_CLAIMS <= MAX_URGENT_HAND_OVERS);
});

test('the overlap lasts while the old owner is paused, and ends soon after it learns of the new claim', () => {
  const cluster = settled({ hosts: 2 });
  const host = cluster.host(0);
  const overlapping = () => host.held.intersection(cluster.host(1).held);
  drain(cluster, host);
  cluster.run(0);
  host.lives = false;
  cluster.run(200);
  const vips = overlapping();
  assert.ok(vips.size > 0);
  host.lives = true;
  cluster.run(OVERLAP_LIMIT_MS);
  assert.ok(overlapping().isDisjointFrom(vips));
});

test('a drain completes without a gap when the network loses a third of the packets', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = settled({ hosts: 4, seed, loss: 0.3 });
    const host = cluster.host(0);
    drain(cluster, host);
    untilDrained(cluster, host, 5_000);
    cluster.run(1_000);
    cluster.checkAgreement(IPS);
    assert.equal(cluster.longestGapMs, 0);
    // "Taken" is sent again, also by gossip.
    assert.ok(cluster.longestDoubleMs <= 100, `seed ${seed}: overlap of ${cluster.longestDoubleMs} ms`);
  }
});

test('a drained host keeps its VIPs and its drain stays open when no other host can take over', () => {
  const cluster = settled({ hosts: 1 });
  const host = cluster.host(0);
  drain(cluster, host);
  cluster.run(2_000);
  assert.equal(host.ownership.isDrainDone(), false);
  assert.equal(host.held.size, IPS.length);
  cluster.do(host, () => host.ownership.command('undrain', cluster.now));
  cluster.setMeta(host, { drained: false });
  cluster.run(500);
  cluster.checkAgreement(IPS);
  assert.equal(host.held.size, IPS.length);
});

test('undrain keeps the VIPs not yet handed over, and takes none back', () => {
  const cluster = settled({ hosts: 3 });
  const host = cluster.host(0);
  const own = [...host.held];
  cluster.blocked = (from, to) => from === host && to === cluster.host(1);
  drain(cluster, host);
  cluster.run(100);
  const given = own.filter((ip) => !host.held.has(ip));
  assert.ok(given.length > 0 && given.length < own.length);
  cluster.do(host, () => host.ownership.command('undrain', cluster.now));
  cluster.setMeta(host, { drained: false });
  cluster.run(2_000);
  cluster.blocked = undefined;
  cluster.run(2_000);
  assert.deepEqual(new Set(host.held), new Set(own.filter((ip) => !given.includes(ip))));
  cluster.checkAgreement(IPS);
});

test('an owner skips a standby after the timeout if it does not reply, and at once if it declines', () => {
  const cluster = settled({ hosts: 3 });
  const [host, deaf] = [cluster.host(0), cluster.host(1)];
  cluster.blocked = (_, to) => to === deaf;
  drain(cluster, host);
  const tookMs = untilDrained(cluster, host, 2_000);
  assert.ok(tookMs >= SETTINGS.handOverTimeoutMs && tookMs < 2 * SETTINGS.handOverTimeoutMs, `${tookMs} ms`);
  assert.equal(cluster.longestGapMs, 0);

  const other = settled({ hosts: 3 });
  other.refuses = (taker) => taker === other.host(1);
  drain(other, other.host(0));
  assert.ok(untilDrained(other, other.host(0), 2_000) < SETTINGS.handOverTimeoutMs);
  assert.equal(other.longestGapMs, 0);
  other.run(500);
  other.checkAgreement(IPS);
});

test("a standby may add a VIP for most of the owner's timeout, and no longer", () => {
  for (const handOverTimeoutMs of [500, 3_000]) {
    const cluster = settled({ hosts: 2, settings: { handOverTimeoutMs } });
    const [owner, standby] = [cluster.host(0), cluster.host(1)];
    const [ip] = [...owner.held];
    assert.ok(ip !== undefined);
    const startedAt = cluster.now;
    drain(cluster, owner);
    while (standby.grant(ip) === undefined) cluster.run(0.1);
    const entry = standby.grant(ip)?.acquisition;
    assert.ok(entry?.kind === 'hand-over');
    const forMs = entry.until - startedAt;
    assert.ok(forMs > 0.7 * handOverTimeoutMs && forMs < handOverTimeoutMs, `${forMs} ms`);
  }
});

test('an owner whose node lost its last endpoint offers the VIP to the standby among the other hosts', () => {
  const cluster = settled({ hosts: 4 });
  const [ip] = IPS;
  assert.ok(ip !== undefined);
  const owner = cluster.hostNamed(cluster.serving(ip)[0] as MemberName);
  const target = cluster.host((owner.index + 1) % 4);
  cluster.want(withNodes(IPS, new Map([[ip, [target.meta.node]]])));
  cluster.run(300);
  assert.deepEqual(cluster.serving(ip), [target.name]);
  assert.equal(cluster.longestGapMs, 0);
  cluster.checkAgreement(IPS);
});

test('an owner that reports that it is not ready hands over a VIP that is bound to endpoints', () => {
  const cluster = settled({ hosts: 3 });
  const [ip, free] = IPS;
  assert.ok(ip !== undefined && free !== undefined);
  const owner = cluster.hostNamed(cluster.serving(ip)[0] as MemberName);
  const everywhere = cluster.hosts.map(({ meta }) => meta.node);
  cluster.want(withNodes(IPS, new Map([[ip, everywhere]])));
  const before = cluster.owners(IPS);
  for (const facts of [gossiped({ unreadyVips: [ip, free] }), ALL_UNREADY]) {
    const unfit = cluster.hostNamed(cluster.serving(ip)[0] as MemberName);
    cluster.setMeta(unfit, { facts });
    cluster.run(300);
    assert.notDeepEqual(cluster.serving(ip), [unfit.name]);
    assert.equal(cluster.longestGapMs, 0);
    cluster.checkAgreement(IPS);
  }
  for (const other of IPS) {
    if (other !== ip) assert.equal(cluster.owners(IPS).get(other), before.get(other), 'bound to nothing');
  }
  const lastReady = cluster.serving(ip);
  for (const host of cluster.hosts) cluster.setMeta(host, { facts: gossiped({ unreadyVips: [ip] }) });
  cluster.run(300);
  assert.deepEqual(cluster.serving(ip), lastReady, 'it stays while no host is ready for it');
  cluster.setMeta(owner, { facts: NO_FACTS });
  cluster.run(1_000);
  assert.deepEqual(cluster.serving(ip), [owner.name]);
});

test('gossip lists a few unready VIPs, and reports all as unready for many', () => {
  assert.deepEqual(gossiped({ unreadyVips: [] }), NO_FACTS);
  assert.equal(gossiped({ unreadyVips: IPS }).unreadyVips?.hashes.size, IPS.length);
  const many = Array.from({ length: 65 }, (_, index) => address(index));
  assert.deepEqual(gossiped({ unreadyVips: many }), ALL_UNREADY);
});

test('a VIP has no owner while no host may have it', () => {
  const cluster = settled({ hosts: 3 });
  const [ip] = IPS;
  assert.ok(ip !== undefined);
  cluster.want(withNodes(IPS, new Map([[ip, []]])));
  cluster.run(200);
  assert.deepEqual(cluster.serving(ip), []);
  cluster.checkAgreement(IPS);
  cluster.want(wantedOf(IPS));
  cluster.run(1_000);
  assert.equal(cluster.serving(ip).length, 1);
  cluster.checkAgreement(IPS);
});

test('a member with a fresh view requests a VIP from an owner with a stale one, and the owner hands it over', () => {
  const cluster = settled({ hosts: 3 });
  const [ip] = IPS;
  assert.ok(ip !== undefined);
  const owner = cluster.hostNamed(cluster.serving(ip)[0] as MemberName);
  const others = cluster.hosts.filter((host) => host !== owner);
  const nodes = new Map([[ip, others.map(({ meta }) => meta.node)]]);
  cluster.want(wantedOf(IPS, { isFresh: false }), [owner]);
  cluster.want(withNodes(IPS, nodes), others);
  cluster.run(250);
  assert.deepEqual(cluster.serving(ip), [owner.name], 'a fresh owner would have done it by itself');
  cluster.run(250);
  assert.notDeepEqual(cluster.serving(ip), [owner.name]);
  assert.equal(cluster.longestGapMs, 0);
  cluster.checkAgreement(IPS);
});

test('an owner that learns of a move before its standby does offers the VIP again soon', () => {
  const cluster = settled({ hosts: 3 });
  const [ip] = IPS;
  assert.ok(ip !== undefined);
  const owner = cluster.hostNamed(cluster.serving(ip)[0] as MemberName);
  const others = cluster.hosts.filter((host) => host !== owner);
  const [target] = others;
  assert.ok(target !== undefined);
  cluster.want(withNodes(IPS, new Map([[ip, [owner.meta.node]]])));
  cluster.run(100);
  const wanted = withNodes(IPS, new Map([[ip, [target.meta.node]]]));
  cluster.want(wanted, [owner]);
  cluster.run(30);
  assert.ok(offers(owner.effects).flat().includes(ip), 'offered, and declined');
  cluster.want(wanted, others);
  cluster.run(60);
  assert.deepEqual(cluster.serving(ip), [target.name]);
  assert.equal(cluster.longestGapMs, 0);
  cluster.checkAgreement(IPS);
});

test('an owner whose fresh view disagrees declines a request, which is then not repeated continuously', () => {
  const cluster = settled({ hosts: 3 });
  const [ip] = IPS;
  assert.ok(ip !== undefined);
  const owner = cluster.hostNamed(cluster.serving(ip)[0] as MemberName);
  const others = cluster.hosts.filter((host) => host !== owner);
  // The others exclude its node. In its own view it is the standby, or the others are no better than it.
  const nodes = new Map([[ip, others.map(({ meta }) => meta.node)]]);
  cluster.want(withNodes(IPS, new Map([[ip, [owner.meta.node]]])), [owner]);
  cluster.want(withNodes(IPS, nodes), others);
  cluster.run(10_000);
  assert.deepEqual(cluster.serving(ip), [owner.name]);
  const requests = others.flatMap(({ effects }) =>
    effects.filter((effect) => effect.kind === 'send' && effect.message.kind === 'request'),
  );
  assert.ok(requests.length >= 1 && requests.length <= 4, `${requests.length} requests in 10 s`);
});

test('rebalance moves only misplaced VIPs, in bounded batches', () => {
  const ips = Array.from({ length: 200 }, (_, index) => address(index));
  const cluster = new Cluster({ hosts: 4 });
  const late = cluster.host(3);
  cluster.setMeta(late, { drained: true });
  cluster.want(wantedOf(ips));
  cluster.run(3_000);
  cluster.setMeta(late, { drained: false });
  cluster.run(1_000);
  assert.equal(late.held.size, 0, 'a host that comes moves nothing');
  const before = cluster.owners(ips);
  const host = cluster.host(0);
  cluster.do(host, () => host.ownership.command('rebalance', cluster.now));
  assert.ok(offers(host.effects).flat().length <= MAX_NORMAL_HAND_OVERS);
  cluster.run(3_000);
  for (const ip of ips) {
    const [owner] = cluster.serving(ip);
    if (before.get(ip) !== host.name) assert.equal(owner, before.get(ip), `${ip} was of another host`);
    else assert.ok(owner === host.name || owner === late.name, `${ip} went to ${owner}`);
  }
  cluster.do(late, () => late.ownership.command('rebalance', cluster.now));
  cluster.run(5_000);
  assert.ok(late.held.size > 25, `${late.held.size} of 200 on the fourth host`);
  const [reference] = [new Cluster({ hosts: 4 })];
  reference.want(wantedOf(ips));
  reference.run(3_000);
  assert.deepEqual(cluster.owners(ips), reference.owners(ips));
  assert.equal(cluster.longestGapMs, 0);
  assert.ok(cluster.longestDoubleMs <= OVERLAP_LIMIT_MS);
});

test('rebalance repeats its request while the owner has not received it, or its answer was lost', () => {
  const cluster = new Cluster({ hosts: 3 });
  const late = cluster.host(2);
  cluster.setMeta(late, { drained: true });
  cluster.want(wantedOf(IPS));
  cluster.run(3_000);
  cluster.setMeta(late, { drained: false });
  cluster.run(1_000);
  cluster.blocked = (from) => from === late;
  cluster.do(late, () => late.ownership.command('rebalance', cluster.now));
  cluster.run(500);
  cluster.blocked = undefined;
  cluster.run(4_000);
  assert.ok(late.held.size > 0);
  cluster.run(10_000);
  const asked = late.effects.filter((effect) => effect.kind === 'send' && effect.message.kind === 'request');
  assert.ok(asked.length < 10, `${asked.length} packets with requests, and then no more`);
});

test('preempt moves VIPs to their placement by rank without a command', () => {
  const cluster = new Cluster({ hosts: 3, settings: { preempt: true } });
  const late = cluster.host(2);
  cluster.setMeta(late, { drained: true });
  cluster.want(wantedOf(IPS));
  cluster.run(8_000);
  cluster.setMeta(late, { drained: false });
  cluster.run(10_000);
  assert.ok(late.held.size > 0);
  const reference = new Cluster({ hosts: 3 });
  reference.want(wantedOf(IPS));
  reference.run(3_000);
  assert.deepEqual(cluster.owners(IPS), reference.owners(IPS));
  assert.equal(cluster.longestGapMs, 0);
});

test('the next standby takes over when a standby dies during the hand-over', () => {
  const cluster = settled({ hosts: 3 });
  const [host, standby] = [cluster.host(0), cluster.host(1)];
  const own = [...host.held];
  drain(cluster, host);
  cluster.kill(standby, 150);
  untilDrained(cluster, host, 2_000);
  cluster.run(1_000);
  cluster.checkAgreement(IPS);
  for (const ip of own) assert.equal(cluster.serving(ip).length, 1);
});

test("an owner that misses its standby's message sees the standby's ARP announcement, and releases the VIP in time", () => {
  const cluster = settled({ hosts: 2 });
  const [owner, standby] = [cluster.host(0), cluster.host(1)];
  const own = [...owner.held];
  cluster.blocked = (from) => from === standby;
  drain(cluster, owner);
  cluster.run(200);
  assert.ok(own.length > 0 && own.every((ip) => !owner.held.has(ip) && standby.held.has(ip)));
  assert.ok(cluster.longestDoubleMs <= OVERLAP_LIMIT_MS, `${cluster.longestDoubleMs} ms`);
  assert.equal(owner.ownership.claims().digest(), standby.ownership.claims().digest());
});
