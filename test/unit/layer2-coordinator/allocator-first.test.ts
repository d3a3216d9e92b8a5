import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { Liveness } from '../../../src/election/member-segments.ts';
import type { MemberName } from '../../../src/election/types.ts';
import { addressStatuses } from '../../../src/iface/layer2/layer2-status.ts';
import { IFF_UP } from '../../../src/iface/netlink/netlink-constants.ts';
import type { ArpNdpSender } from '../../../src/iface/wire/arp-ndp-sender.ts';
import {
  ALLOCATOR_HEAD_START_MS,
  allocatorFirst,
  TURN_SPREAD_MS,
} from '../../../src/layer2-coordinator/allocator-first.ts';
import { familyOf, type Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { NEVER } from '../../../src/lib/time.ts';
import { defaultRoute, ETH0, FakeHost, link, NEIGHBOUR } from '../../support/fake-host.ts';

const V4 = '192.0.2.10' as Ip;
const VIPS = [10, 11, 12, 13].flatMap((last) => [`192.0.2.${last}`, `2001:db8::${last}`]) as Ip[];
/** The latest that a deferring host has a VIP that nobody else wants: its delay, and three probes. */
const LONGEST_WAIT_MS = ALLOCATOR_HEAD_START_MS + TURN_SPREAD_MS + 150;
/** The delay of a frame. It is long, so that hosts often act before they hear of each other. */
const TICK_MS = 10;

/** A host without `[gossip]`. */
class Host extends FakeHost {
  readonly mac: Mac;
  /** Whether its switch port forwards frames. */
  isConnected = true;

  constructor(index: number, mustDefer: boolean, liveness?: Liveness) {
    const mac = `02:00:00:00:01:${(10 + index).toString()}` as Mac;
    super(
      undefined,
      allocatorFirst({ mustDefer: () => mustDefer, livenessOf: () => liveness, ownMac: () => mac }),
    );
    this.mac = mac;
    this.isAlone = true;
    this.putHostAddress(ETH0, '2001:db8::2' as Ip, 64);
    this.routes = [...this.routes, defaultRoute(ETH0, 'fe80::1' as Ip)];
    this.setCarrier(true);
    // The host has found the addresses free before they become VIPs.
    this.start().plan([], VIPS).advance(5_000).frames.splice(0);
  }

  setCarrier(hasCarrier: boolean): void {
    this.isConnected = hasCarrier;
    this.links = [link(ETH0, 'eth0', { mac: this.mac, ...(!hasCarrier && { flags: IFF_UP }) })];
    this.observe();
  }

  receive(sender: ArpNdpSender): void {
    this.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender });
  }
}

class Lan {
  hosts: readonly Host[];
  /** The MAC that clients have last learnt for each VIP from a frame to everybody. */
  readonly #clientCache = new Map<Ip, Mac>();

  /** With `hasAllocator`, the last host is the allocator. It has the highest MAC, and so loses every tie-break. */
  constructor(count: number, hasAllocator: boolean) {
    this.hosts = Array.from(
      { length: count },
      (_, index) => new Host(index, !hasAllocator || index < count - 1),
    );
  }

  want(hosts = this.hosts): this {
    for (const host of hosts) host.want(...VIPS);
    return this;
  }

  run(ms: number, check?: () => void): this {
    for (let passedMs = 0; passedMs < ms; passedMs += TICK_MS) {
      for (const host of this.hosts) host.advance(TICK_MS);
      const sent = this.hosts.flatMap((host) => host.frames.splice(0).map((frame) => ({ host, ...frame })));
      for (const { host, frame, ip, to, isRoutine } of sent.filter(({ host }) => host.isConnected)) {
        if (frame === 'announce') this.#broadcast(host, { ip, mac: host.mac, kind: 'has' });
        else this.#probe(host, ip, to, isRoutine === true);
      }
      check?.();
    }
    return this;
  }

  #others(sender: Host): readonly Host[] {
    return this.hosts.filter((host) => host !== sender && host.isConnected);
  }

  #broadcast(from: Host, sender: ArpNdpSender): void {
    if (sender.kind === 'has') this.#clientCache.set(sender.ip, from.mac);
    const marks = familyOf(sender.ip) === 'v6' && ({ isReply: true, isUnsolicited: true } as const);
    for (const host of this.#others(from)) host.receive({ ...sender, ...marks });
  }

  /** Only IPv4 probes reach the lbd of other hosts, and only IPv6 replies to a broadcast go to everybody. */
  #probe(from: Host, ip: Ip, to: Mac | undefined, isRoutine: boolean): void {
    const isV4 = familyOf(ip) === 'v4';
    if (isV4 && !isRoutine && to === undefined) this.#broadcast(from, { ip, mac: from.mac, kind: 'wants' });
    for (const owner of this.#others(from).filter(
      (host) => host.holds(ip) && (to ?? host.mac) === host.mac,
    )) {
      const reply = { ip, mac: owner.mac, kind: 'has', isReply: true } as const;
      if (isV4 || to !== undefined) from.receive(reply);
      else this.#broadcast(owner, reply);
    }
  }

  ownersOf(ip: Ip): readonly Mac[] {
    return this.hosts.filter((host) => host.holds(ip)).map(({ mac }) => mac);
  }

  /** Asserts that each VIP has one owner, which clients know, and that it keeps the VIP. */
  assertSettled(): void {
    const owners = VIPS.map((ip) => this.ownersOf(ip));
    assert.deepEqual(
      owners,
      VIPS.map((ip) => [this.#clientCache.get(ip)]),
    );
    this.run(65_000);
    assert.deepEqual(
      VIPS.map((ip) => this.ownersOf(ip)),
      owners,
    );
  }
}

for (const count of [2, 3, 20])
  describe(`${count} hosts that cannot gossip`, () => {
    it('leave new VIPs to the allocator, even if it learns of them last', () => {
      const lan = new Lan(count, true);
      const [allocator] = lan.hosts.slice(-1);
      const check = () =>
        assert.ok(VIPS.every((ip) => lan.ownersOf(ip).every((mac) => mac === allocator?.mac)));
      lan
        .want(lan.hosts.slice(0, -1))
        .run(ALLOCATOR_HEAD_START_MS, check)
        .want()
        .run(5_000, check)
        .assertSettled();
    });

    it('soon find one owner for each VIP that the allocator does not take', () => {
      new Lan(count, false)
        .want()
        .run(3 * LONGEST_WAIT_MS)
        .assertSettled();
    });

    it('find one owner for each VIP after the allocator has died', () => {
      const lan = new Lan(count, true).want().run(5_000);
      lan.hosts = lan.hosts.slice(0, -1);
      lan.run(65_000).assertSettled();
    });

    for (const hasAllocator of [true, false]) {
      const where = `with the allocator ${hasAllocator ? 'among them' : 'elsewhere'}`;

      it(`have one owner for each VIP after a switch has started port by port, ${where}`, () => {
        const lan = new Lan(count, hasAllocator).want().run(10_000);
        for (const host of lan.hosts) host.setCarrier(false);
        for (const host of lan.hosts) {
          lan.run(1_500);
          host.setCarrier(true);
        }
        lan.run(5_000).assertSettled();
      });

      it(`have one owner for each VIP after ports had a carrier but did not forward, ${where}`, () => {
        const lan = new Lan(count, hasAllocator).want().run(10_000);
        for (const host of lan.hosts) host.setCarrier(false);
        for (const host of lan.run(2_000).hosts) {
          host.setCarrier(true);
          host.isConnected = false;
        }
        assert.equal(lan.run(30_000).ownersOf(V4).length, count);
        for (const host of lan.hosts) host.isConnected = true;
        lan.run(12_000).assertSettled();
      });
    }
  });

describe('a host that defers to the allocator', () => {
  const ANNOUNCEMENT = { ip: V4, mac: NEIGHBOUR, kind: 'has' } as const;
  const REPLY = { ...ANNOUNCEMENT, isReply: true } as const;

  it('takes a VIP that nobody else wants after a short wait, and explains the wait', () => {
    const host = new Host(0, true).want(...VIPS).advance(ALLOCATOR_HEAD_START_MS - 1);
    assert.match(addressStatuses(host.machine, host.now)[0]?.reason ?? '', /allocator does not gossip/);
    host.advance(LONGEST_WAIT_MS - ALLOCATOR_HEAD_START_MS);
    assert.ok(VIPS.every((ip) => host.holds(ip)));
  });

  it('does not wait in a failover or a hand-over', () => {
    const name = 'h2' as MemberName;
    const failover = new Host(0, true);
    const previousOwner = {
      name,
      mac: NEIGHBOUR,
      ip: '192.0.2.3' as Ip,
      notBefore: failover.now,
      minDelayMs: 0,
      lifetimeEndsAt: NEVER,
      lifetimeLateMs: 0,
    };
    assert.ok(failover.grant({ kind: 'take-over', previousOwner }, V4).advance(100).holds(V4));
    assert.ok(new Host(0, true).grant({ kind: 'hand-over', from: name, until: NEVER }, V4).holds(V4));
  });

  const CASES: readonly (readonly [string, ArpNdpSender, Liveness | undefined, boolean])[] = [
    ["a stranger's announcement", ANNOUNCEMENT, undefined, false],
    ["a stranger's reply", REPLY, undefined, true],
    ["a stranger's request from the VIP", { ...ANNOUNCEMENT, asksFor: '192.0.2.1' as Ip }, undefined, true],
    ["a running member's announcement", ANNOUNCEMENT, 'runs', true],
    ['the reply of a member that gossip has lost', REPLY, 'silent', false],
  ];
  for (const [what, sender, liveness, isKept] of CASES)
    it(`${isKept ? 'keeps' : 'releases'} a VIP after ${what}`, () => {
      const host = new Host(0, true, liveness).want(V4).advance(10_000);
      host.receive(sender);
      assert.equal(host.holds(V4), isKept);
    });
});

it('any other host takes a new VIP at once, and defends it', () => {
  const host = new Host(0, false).want(V4);
  assert.ok(host.holds(V4));
  assert.ok(host.advance(10_000).hear(V4, NEIGHBOUR).holds(V4));
});
