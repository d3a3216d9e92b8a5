import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PACKET_OVERHEAD_BYTES } from '../../../../src/election/io/crypto/sealer.ts';
import { claimIpOf, PORT_BLOCKS } from '../../../../src/election/ownership/port-blocks.ts';
import { encodeMessage } from '../../../../src/election/wire/codec.ts';
import { MAX_PACKET_BYTES } from '../../../../src/election/wire/message.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { after } from '../../../../src/lib/time.ts';
import { factsOf, type OwnFacts } from '../../../../src/placement/facts/facts.ts';
import { address, Cluster, Host, SEGMENT, SETTINGS, wantedOf } from '../ownership-cluster.ts';

const IPS = Array.from({ length: 40 }, (_, index) => address(index));

/** A cluster that has run for a while and owns every address. */
function settled(hosts: number, ips: readonly Ip[] = IPS, seed = 1): Cluster {
  const cluster = new Cluster({ hosts, seed });
  cluster.want(wantedOf(ips));
  cluster.run(SETTINGS.settleMs + 1_000);
  cluster.checkAgreement(ips);
  return cluster;
}

test('a host claims nothing during the startup hold-down, even when it is alone', () => {
  const cluster = new Cluster({ hosts: 1 });
  cluster.want(wantedOf(IPS));
  cluster.run(SETTINGS.settleMs - 1);
  assert.equal(cluster.host(0).ownership.grants().size, 0);
  cluster.run(1);
  assert.equal(cluster.host(0).ownership.grants().size, IPS.length);
  cluster.run(300);
  assert.equal(cluster.host(0).held.size, IPS.length);
});

test('free VIPs have one owner each after a cold start, spread over the hosts', () => {
  const cluster = settled(5);
  assert.equal(cluster.longestDoubleMs, 0);
  for (const host of cluster.hosts) assert.ok(host.held.size > 0, `${host.name} has none`);
  assert.deepEqual(new Set(cluster.takes.values()), new Set([1]));
});

test('a failing owner keeps its share of an active-active VIP only while no other host has rules for it', () => {
  const ip = address(0);
  const cluster = settled(2, [ip]);
  const owner = cluster.hostNamed(cluster.serving(ip)[0]);
  const ownerShares = (vipsWithoutEndpoints: readonly Ip[]) => {
    for (const host of cluster.hosts) {
      const facts: OwnFacts =
        host === owner ? { forwardingV4: 'no-proxy', vipsWithoutEndpoints } : { forwardingV4: 'proven' };
      cluster.setMeta(host, { facts: factsOf(facts) });
    }
    cluster.run(500);
    return cluster.hosts.map(({ ownership }) =>
      ownership.spreadHosts(ownership.placementOf(ip) ?? assert.fail()).has(owner.name),
    );
  };
  assert.deepEqual(ownerShares([ip]), [true, true]);
  assert.deepEqual(ownerShares([]), [false, false]);
});

test('no VIP moves when a host joins', () => {
  const cluster = settled(4);
  const before = cluster.owners(IPS);
  const joiner = new Host(cluster, 4);
  cluster.hosts.push(joiner);
  for (const host of cluster.hosts) {
    cluster.introduce(host, joiner);
    cluster.introduce(joiner, host);
  }
  cluster.want(wantedOf(IPS), [joiner]);
  cluster.exchange(joiner, cluster.host(0));
  cluster.run(10_000);
  assert.deepEqual(cluster.owners(IPS), before);
  cluster.checkAgreement(IPS);
});

test('only the VIPs of a dead host move, each once and to its standby', () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = settled(5, IPS, seed);
    const before = cluster.owners(IPS);
    const victim = cluster.host(seed % 5);
    cluster.kill(victim);
    cluster.run(400);
    const owners = cluster.owners(IPS);
    for (const ip of IPS) {
      const moved = before.get(ip) === victim.name;
      if (moved) assert.notEqual(owners.get(ip), '', `seed ${seed}: ${ip} is served`);
      else assert.equal(owners.get(ip), before.get(ip), `seed ${seed}: ${ip} stays`);
      assert.equal(cluster.takes.get(ip), moved ? 2 : 1);
    }
    cluster.run(1_000);
    cluster.checkAgreement(IPS);
    assert.equal(cluster.longestDoubleMs, 0);
  }
});

test('a failover names the previous owner with its MAC and IP address, and the earliest time to take the VIP', () => {
  const cluster = settled(3);
  const victim = cluster.host(1);
  const ips = [...victim.held];
  const diedAt = cluster.now;
  cluster.kill(victim, 100, 0);
  cluster.run(101);
  const standbys = cluster.hosts.filter((host) => host !== victim);
  const granted = standbys.flatMap((host) => ips.flatMap((ip) => host.grant(ip) ?? []));
  assert.equal(granted.length, ips.length);
  for (const { acquisition } of granted) {
    assert.deepEqual(acquisition, {
      kind: 'take-over',
      previousOwner: {
        name: victim.name,
        mac: victim.meta.segments[0]?.mac,
        ip: victim.meta.segments[0]?.ip,
        notBefore: after(diedAt, SETTINGS.takeoverFloorMs),
        minDelayMs: SETTINGS.takeoverFloorMs,
        lifetimeEndsAt: after(diedAt, 10_000),
        lifetimeLateMs: 2_750,
      },
    });
  }
});

test('a failover is cancelled without effect when the owner refutes before the standby holds the VIP', () => {
  const cluster = settled(3);
  const victim = cluster.host(1);
  const before = cluster.owners(IPS);
  const silence = {
    why: 'silent',
    lastSeenAt: cluster.now,
    lifetimeEndsAt: after(cluster.now, 10_000),
  } as const;
  cluster.tellAll(victim, { state: 'suspect' }, silence);
  assert.ok(cluster.hosts.some((host) => host !== victim && host.taking.size > 0));
  cluster.run(100);
  cluster.tellAll(victim, { state: 'alive', incarnation: 1 });
  cluster.run(1_000);
  assert.deepEqual(cluster.owners(IPS), before);
  cluster.checkAgreement(IPS);
});

test('no VIP moves on a suspicion without a failure report', () => {
  const cluster = settled(3);
  const victim = cluster.host(1);
  cluster.tellAll(victim, { state: 'suspect' });
  cluster.run(1_000);
  assert.ok(cluster.hosts.every((host) => host.taking.size === 0));
  cluster.tellAll(victim, { state: 'alive' });
  cluster.checkAgreement(IPS);
});

test('a host releases only its own port blocks', () => {
  const { hosts, now } = settled(2);
  const [first, second] = hosts;
  assert.ok(first && second);
  const [block = 0] = PORT_BLOCKS;
  const ip = claimIpOf(block);
  first.ownership.portBlock('claim', block, now);
  const epoch = (first.ownership.claims().get(ip)?.epoch ?? 0) + 1;
  first.ownership.claimsReceived([{ ip, owner: second.name, epoch }], second.name, now);
  first.ownership.portBlock('release', block, now);
  assert.equal(first.ownership.claims().get(ip)?.owner, second.name);
});

test('a claim with a higher epoch ends the grant in the same step', () => {
  const cluster = settled(3);
  const owner = cluster.hosts.find((host) => host.held.size > 0) ?? cluster.host(0);
  const [ip] = owner.held;
  assert.ok(ip !== undefined);
  const epoch = (owner.ownership.claims().get(ip)?.epoch ?? 0) + 1;
  const other = cluster.host((owner.index + 1) % 3);
  owner.ownership.claimsReceived([{ ip, owner: other.name, epoch }], other.name, cluster.now);
  assert.equal(owner.grant(ip), undefined);
  assert.ok(owner.out.some((effect) => effect.kind === 'grants-changed'));
  assert.ok(owner.out.some((effect) => effect.kind === 'report' && effect.report.kind === 'superseded'));
});

test('a host that hears from a third one that it has lost a held VIP shows the new owner its claim', () => {
  const cluster = settled(3);
  const owner = cluster.hosts.find((host) => host.held.size > 0) ?? assert.fail();
  const [ip = assert.fail()] = owner.held;
  const own = owner.ownership.claims().get(ip) ?? assert.fail();
  const [winner, third] = [cluster.host((owner.index + 1) % 3), cluster.host((owner.index + 2) % 3)];
  owner.ownership.claimsReceived([{ ip, owner: winner.name, epoch: own.epoch + 1 }], third.name, cluster.now);
  owner.ownership.advance(after(cluster.now, 10));
  assert.deepEqual(
    owner.out.flatMap((effect) => (effect.kind === 'send' ? [effect.to, effect.message] : [])),
    [
      owner.members.get(winner.name)?.meta.endpoint,
      { kind: 'gossip', from: owner.name, updates: [{ kind: 'claim', ...own }] },
    ],
  );
});

test('one owner remains after concurrent claims, in whatever order hosts receive them', () => {
  for (let seed = 1; seed <= 30; seed++) {
    const cluster = new Cluster({ hosts: 4, seed, gossipMs: 400 });
    // No host knows another, so each is standby of every address.
    for (const host of cluster.hosts) {
      host.members.clear();
      for (const other of cluster.hosts) host.ownership.membersChanged([other.name], cluster.now);
    }
    cluster.want(wantedOf(IPS));
    cluster.run(SETTINGS.settleMs + 100);
    for (const host of cluster.hosts) for (const other of cluster.hosts) cluster.introduce(other, host);
    cluster.run(3_000);
    cluster.checkAgreement(IPS);
    assert.ok(cluster.longestDoubleMs <= 0, `seed ${seed}: two owners for ${cluster.longestDoubleMs} ms`);
  }
});

test('each VIP has one owner after two halves that each took everything are joined again', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = settled(6, IPS, seed);
    const half = (index: number): number => Math.floor(index / 3);
    cluster.blocked = (from, to) => half(from.index) !== half(to.index);
    const dead = { state: 'dead' } as const;
    for (const to of cluster.hosts) {
      for (const about of cluster.hosts)
        if (half(to.index) !== half(about.index)) cluster.tell(to, about, dead);
    }
    cluster.run(30_000);
    cluster.blocked = undefined;
    for (const to of cluster.hosts) for (const about of cluster.hosts) cluster.introduce(about, to);
    cluster.exchange(cluster.host(0), cluster.host(5));
    cluster.run(1_000);
    cluster.checkAgreement(IPS);
  }
});

test('isolation ends the grants on that segment, and a returning host first takes back its own VIPs', () => {
  const cluster = settled(3);
  const host = cluster.host(0);
  const own = new Set(host.held);
  const epochs = new Map([...own].map((ip) => [ip, host.ownership.claims().get(ip)?.epoch]));
  cluster.do(host, () => host.ownership.isolated(SEGMENT, cluster.now));
  assert.equal(host.ownership.grants().size, 0);
  cluster.run(5_000);
  cluster.do(host, () => host.ownership.reconnected(SEGMENT, Number.POSITIVE_INFINITY, cluster.now));
  assert.deepEqual(new Set(host.ownership.grants().keys()), own);
  for (const grant of host.ownership.grants().values()) {
    assert.equal(grant.acquisition.kind, 'return');
    assert.equal(grant.epoch, epochs.get(grant.ip));
  }
  assert.ok(host.effects.some((effect) => effect.kind === 'exchange'));
  cluster.run(200);
  cluster.checkAgreement(IPS);
});

test('a returning host leaves what others took while it was isolated, and acquires nothing else before the hold-down ends', () => {
  const cluster = settled(3);
  const [host, dead] = [cluster.host(0), cluster.host(1)];
  cluster.do(host, () => host.ownership.isolated(SEGMENT, cluster.now));
  assert.equal(host.held.size, 0);
  const silence = {
    why: 'silent',
    lastSeenAt: cluster.now,
    lifetimeEndsAt: after(cluster.now, 10_000),
  } as const;
  const [third] = [cluster.host(2)];
  cluster.tell(dead, host, { state: 'suspect' }, silence);
  cluster.tell(third, host, { state: 'suspect' }, silence);
  cluster.blocked = (from, to) => from === host || to === host;
  cluster.run(1_000);
  for (const ip of IPS) assert.equal(cluster.serving(ip).length, 1);
  // Another host dies during the isolation.
  cluster.tell(host, dead, { state: 'dead' });
  cluster.kill(dead);
  cluster.blocked = undefined;
  cluster.tell(third, host, { state: 'alive' });
  const returnedAt = cluster.now;
  cluster.do(host, () => host.ownership.reconnected(SEGMENT, Number.POSITIVE_INFINITY, cluster.now));
  cluster.run(SETTINGS.returnSettleMs - 1);
  assert.ok(
    [...host.ownership.grants().values()].every(({ acquisition }) => acquisition.kind !== 'take-over'),
  );
  cluster.run(10_000);
  cluster.checkAgreement(IPS);
  assert.ok(cluster.now > returnedAt);
});

test('the hold-down of a returning host ends a moment after the last awaited member is back', () => {
  const cluster = settled(2);
  const [host, other] = [cluster.host(0), cluster.host(1)];
  const mayTake = () => host.ownership.inspect().holdDown.mayAcquire([SEGMENT]);
  cluster.do(host, () => host.ownership.isolated(SEGMENT, cluster.now));
  cluster.tell(host, other, { state: 'dead' });
  cluster.do(host, () => host.ownership.reconnected(SEGMENT, Number.POSITIVE_INFINITY, cluster.now));
  cluster.run(1_000);
  cluster.tell(host, other, { state: 'alive' });
  cluster.run(SETTINGS.returnSettleMs - 1);
  assert.equal(mayTake(), false);
  cluster.run(1);
  assert.equal(mayTake(), true);
});

/** All ports of a switch fail and return, one after the other, in random order. */
function rebootSwitch(cluster: Cluster, downMs: number, overMs: number): void {
  for (const host of cluster.hosts) cluster.unplug(host);
  cluster.run(150);
  for (const host of cluster.hosts) cluster.do(host, () => host.ownership.isolated(SEGMENT, cluster.now));
  // No host judges while isolated; SWIM declares all of them dead in the end.
  cluster.run(6_000);
  for (const host of cluster.hosts) cluster.tellAll(host, { state: 'dead' });
  cluster.run(downMs);
  for (const host of cluster.hosts) {
    cluster.later(overMs * cluster.random(), () => {
      if (!host.lives) return;
      const there = cluster.hosts.filter((other) => other !== host && !cluster.unplugged.has(other));
      cluster.plug(host);
      cluster.do(host, () => host.ownership.reconnected(SEGMENT, Number.POSITIVE_INFINITY, cluster.now));
      cluster.later(50, () => {
        for (const other of there) {
          cluster.introduce(host, other);
          cluster.introduce(other, host);
        }
      });
    });
  }
}

test('hosts that return over 5 s after a switch reboot take back their own VIPs and no others', () => {
  for (const hosts of [2, 3, 10]) {
    for (let seed = 1; seed <= 20; seed++) {
      const cluster = new Cluster({ hosts, seed });
      cluster.want(wantedOf(IPS));
      cluster.run(3_000);
      const before = cluster.owners(IPS);
      rebootSwitch(cluster, 24_000, 5_000);
      cluster.run(20_000);
      assert.deepEqual(cluster.owners(IPS), before, `${hosts} hosts, seed ${seed}`);
      cluster.checkAgreement(IPS);
      for (const ip of IPS) assert.equal(cluster.hosts[0]?.ownership.claims().get(ip)?.epoch, 1);
    }
  }
});

test('a host that does not return from a common isolation is replaced after the maximum wait', () => {
  const cluster = settled(3);
  const gone = cluster.host(2);
  cluster.later(1_000, () => {
    gone.lives = false;
  });
  rebootSwitch(cluster, 10_000, 1_000);
  cluster.run(9_500);
  assert.ok(
    IPS.some((ip) => cluster.serving(ip).length === 0),
    'the others wait for it',
  );
  cluster.run(4_000);
  for (const ip of IPS) assert.equal(cluster.serving(ip).filter((name) => name !== gone.name).length, 1);
});

test('the next standby acquires a VIP after its rank delay when the first standby does not know the VIP', () => {
  const cluster = settled(3);
  const ip = address(1_000);
  const [, , ignorant] = cluster.hosts;
  assert.ok(ignorant !== undefined);
  const rank = (index: number) => {
    const { eligibility, vipStates } = cluster.host(index).ownership.inspect();
    const place = vipStates.get(ip)?.vip;
    return place && eligibility.rankOf(cluster.host(index).name, place);
  };
  cluster.want(wantedOf([...IPS, ip]), cluster.hosts.slice(0, 2));
  const isStandby = rank(0) !== 0 && rank(1) !== 0;
  cluster.run(500);
  assert.equal(cluster.serving(ip).length, isStandby ? 0 : 1);
  cluster.run(10_000);
  assert.equal(cluster.serving(ip).length, 1);
});

test('the next host gets a VIP when the kernel of the first refuses it', () => {
  const cluster = new Cluster({ hosts: 3 });
  cluster.refuses = (host) => host.index === 0;
  cluster.want(wantedOf(IPS));
  cluster.run(12_000);
  cluster.checkAgreement(IPS);
  for (const ip of IPS) assert.equal(cluster.serving(ip).length, 1);
  assert.equal(cluster.host(0).held.size, 0);
});

/** Restarts lbd on the host with the claims from before. Returns the addresses in its kernel. */
function restart(cluster: Cluster, host: Host, isFresh = true): readonly Ip[] {
  const own = [...host.held];
  host.ownership = Host.machine(cluster, host, host.ownership.claims().list());
  cluster.do(host, () => {
    host.ownership.planChanged(wantedOf(IPS, { isFresh }), cluster.now);
    host.ownership.vipStatesChanged(
      own.map((ip) => [ip, 'held'] as const),
      cluster.now,
    );
  });
  return own;
}

test('a restarted lbd finds its VIPs in the kernel and keeps them without a gap', () => {
  const cluster = settled(3);
  const host = cluster.host(0);
  const own = restart(cluster, host);
  assert.deepEqual(new Set(host.ownership.grants().keys()), new Set(own));
  cluster.run(5_000);
  cluster.checkAgreement(IPS);
  for (const ip of own) assert.equal(cluster.takes.get(ip), 1);
});

test('a restarted standby replaces an owner at once if it died after the restart, and after the cold start if before', () => {
  for (const isOutlived of [true, false]) {
    const cluster = settled(2);
    const [owner, standby] = [cluster.host(0), cluster.host(1)];
    if (!isOutlived) cluster.kill(owner);
    cluster.run(100);
    restart(cluster, standby);
    cluster.run(100);
    if (isOutlived) cluster.kill(owner);
    cluster.run(SETTINGS.settleMs - 101);
    assert.equal(standby.held.size === IPS.length, isOutlived);
    cluster.run(200);
    assert.equal(standby.held.size, IPS.length);
  }
});

test('a rebalance right after a start brings VIPs once the cold start is over', () => {
  const cluster = new Cluster({ hosts: 3 });
  const late = cluster.host(2);
  cluster.setMeta(late, { drained: true });
  cluster.want(wantedOf(IPS));
  cluster.run(3_000);
  cluster.setMeta(late, { drained: false });
  restart(cluster, late);
  cluster.run(100);
  cluster.do(late, () => late.ownership.command('rebalance', cluster.now));
  cluster.run(SETTINGS.settleMs - 200);
  assert.equal(late.held.size, 0);
  cluster.run(1_000);
  assert.ok(late.held.size > 0);
});

test('a restarted host takes everything at once when the two other hosts die together', () => {
  const cluster = settled(3);
  const standby = cluster.host(2);
  restart(cluster, standby);
  cluster.run(100);
  cluster.kill(cluster.host(0));
  cluster.kill(cluster.host(1));
  cluster.run(SETTINGS.settleMs / 2);
  assert.equal(standby.held.size, IPS.length);
});

test('a host that has just started does no failover before it knows which hosts are eligible', () => {
  const cluster = settled(2);
  const standby = cluster.host(1);
  const own = restart(cluster, standby, false);
  cluster.run(100);
  cluster.kill(cluster.host(0));
  cluster.run(500);
  assert.deepEqual([...standby.held], own);
  cluster.want(wantedOf(IPS));
  cluster.run(100);
  assert.equal(standby.held.size, IPS.length);
});

test('an owner that reports the loss of its subnet is replaced, and its claim is superseded', () => {
  const cluster = settled(3);
  const host = cluster.host(0);
  const own = [...host.held];
  cluster.setMeta(host, { segments: [] });
  assert.equal(host.held.size, 0);
  const [standby] = cluster.hosts.filter((other) => other.taking.size > 0);
  assert.ok(standby !== undefined);
  for (const [, { acquisition }] of standby.taking) {
    assert.equal(acquisition.kind, 'take-over');
    if (acquisition.kind === 'take-over')
      assert.equal(acquisition.previousOwner.lifetimeEndsAt, after(cluster.now, 10_000));
  }
  cluster.run(1_000);
  for (const ip of own) assert.equal(cluster.serving(ip).length, 1);
  cluster.checkAgreement(IPS);
});

test('the owner releases a VIP that no Service wants, but only with a fresh view', () => {
  const cluster = settled(3);
  const [ip, ...rest] = IPS;
  assert.ok(ip !== undefined);
  cluster.want(wantedOf(rest, { isFresh: false }));
  cluster.run(500);
  assert.deepEqual(cluster.serving(ip), []);
  assert.notEqual(cluster.host(0).ownership.claims().get(ip)?.owner, undefined);
  const owner = cluster.host(0).ownership.claims().get(ip)?.owner;
  cluster.want(wantedOf(rest));
  cluster.run(500);
  assert.equal(cluster.host(0).ownership.claims().get(ip)?.owner, undefined);
  for (const { name, effects } of cluster.hosts) {
    const released = effects.flatMap((effect) => (effect.kind === 'released' ? effect.ips : []));
    assert.deepEqual(released, name === owner ? [] : [ip], name);
  }
  cluster.want(wantedOf(IPS));
  cluster.run(1_000);
  cluster.checkAgreement(IPS);
  assert.equal(cluster.serving(ip).length, 1);
});

test('a stalled host acquires nothing until a neighbour has confirmed its claims, and keeps what it holds', () => {
  const cluster = settled(3);
  const [host, dead] = [cluster.host(0), cluster.host(1)];
  const own = [...host.held];
  cluster.do(host, () => host.ownership.staleSegmentsChanged(new Map([[SEGMENT, 'paused']]), cluster.now));
  cluster.kill(dead);
  cluster.run(1_000);
  assert.deepEqual([...host.held], own);
  assert.ok(
    [...host.ownership.grants().values()].every(({ acquisition }) => acquisition.kind !== 'take-over'),
  );
  const unserved = IPS.filter((ip) => cluster.serving(ip).length === 0);
  assert.ok(unserved.length > 0, 'it is the heir of some');
  cluster.do(host, () => host.ownership.staleSegmentsChanged(new Map(), cluster.now));
  cluster.run(500);
  for (const ip of unserved) assert.deepEqual(cluster.serving(ip), [host.name]);
  cluster.checkAgreement(IPS);
});

test('a member that gossips an outdated claim gets the newer claim at once', () => {
  const cluster = settled(3);
  const [ip] = IPS;
  assert.ok(ip !== undefined);
  const [host, former] = [cluster.host(0), cluster.host(1)];
  const newer = { ip, owner: host.name, epoch: 9 };
  const old = { ip, owner: former.name, epoch: 8 };
  host.ownership.claimsReceived([newer], undefined, cluster.now);
  host.out.length = 0;
  host.ownership.claimsReceived([old], former.name, cluster.now);
  host.ownership.advance(host.ownership.deadline());
  const told = host.out.flatMap((effect) => (effect.kind === 'send' ? [effect] : []));
  assert.deepEqual(told, [
    {
      kind: 'send',
      to: former.meta.endpoint,
      segment: undefined,
      message: { kind: 'gossip', from: host.name, updates: [{ kind: 'claim', ...newer }] },
    },
  ]);
  // A member that only relays an old claim is not corrected: gossip does that.
  host.out.length = 0;
  host.ownership.claimsReceived([old], cluster.host(2).name, cluster.now);
  host.ownership.advance(after(cluster.now, 10));
  assert.deepEqual(host.out, []);
});

test('a host gets the notice of a thousand VIPs taken from it in packets that fit', () => {
  const ips = Array.from({ length: 1_000 }, (_, index) => address(index));
  const cluster = new Cluster({ hosts: 2 });
  const [host, former] = [cluster.host(0), cluster.host(1)];
  cluster.setMeta(host, { drained: true });
  cluster.want(wantedOf(ips));
  cluster.run(3_000);
  cluster.setMeta(host, { drained: false });
  assert.equal(former.held.size, 1_000);
  cluster.kill(former);
  cluster.run(500);
  assert.equal(host.held.size, 1_000);
  const packets = host.effects.flatMap((effect) =>
    effect.kind === 'send' && effect.message.kind === 'gossip' ? [effect.message] : [],
  );
  let claims = 0;
  for (const packet of packets) {
    claims += packet.updates.length;
    assert.ok(encodeMessage(packet).length <= MAX_PACKET_BYTES - PACKET_OVERHEAD_BYTES);
  }
  assert.equal(claims, 1_000);
  assert.ok(packets.length <= 60, `${packets.length} packets`);
});
