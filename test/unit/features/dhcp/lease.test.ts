import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DhcpReply } from '../../../../src/features/dhcp/dhcp-codec.ts';
import {
  initialLease,
  isLeaseLost,
  isObsolete,
  type Lease,
  type LeaseEvent,
  type LeaseRequest,
  stepLease,
} from '../../../../src/features/dhcp/lease.ts';
import type { RecordedLease } from '../../../../src/lib/allocated-message.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { after, type Instant, instant } from '../../../../src/lib/time.ts';
import { fc } from '../../fast-check.ts';

const SERVER = '10.8.0.2' as Ip;
const SECOND = '10.8.0.3' as Ip;
const OWN = '10.8.0.150' as Ip;
const OTHER = '10.8.0.160' as Ip;
const MAC = '02:00:00:00:00:01' as Mac;
const HOUR_MS = 3_600_000;

const NEW: LeaseRequest = { ip: undefined, isInStatus: false, acceptsOther: 'now' };
const OWNER: LeaseRequest = { ip: OWN, isInStatus: true, acceptsOther: 'never' };
const ALLOCATOR: LeaseRequest = { ...OWNER, acceptsOther: 'late' };

/** Runs a lease against answers. `said` has what it sent: `discover 10.8.0.150`. */
class Client {
  lease: Lease = initialLease(instant(0));
  now: Instant = instant(0);
  said: string[] = [];
  request: LeaseRequest;
  /** What the status of the Service says. */
  recorded: RecordedLease | undefined;
  readonly #isUsable: (ip: Ip) => boolean;

  constructor(request: LeaseRequest, isUsable: (ip: Ip) => boolean = () => true) {
    this.request = request;
    this.#isUsable = isUsable;
  }

  step(event: LeaseEvent): this {
    const moment = { now: this.now, random: () => 0.5, request: this.request, isUsable: this.#isUsable };
    const { lease, send } = stepLease(this.lease, event, { ...moment, recordedLease: () => this.recorded });
    this.lease = lease;
    if (send !== undefined) this.said.push([send.type, send.ip, send.server].filter(Boolean).join(' '));
    return this;
  }

  /** Lets the time pass up to the next message. */
  wait(): this {
    this.now = this.lease.dueAt;
    return this.step({ kind: 'time-passed' });
  }

  answer(type: DhcpReply['type'], ip = '0.0.0.0', leaseMs = HOUR_MS, server = SERVER): this {
    const { xid } = this.lease;
    const reply = { type, ethernetSource: MAC, clientMac: MAC, xid, ip: ip as Ip, server, leaseMs };
    return this.step({ kind: 'answered', reply });
  }

  takeSaid(): readonly string[] {
    return this.said.splice(0);
  }
}

test("a new Service accepts the server's offer, and renews it after half the lease time", () => {
  const client = new Client(NEW).wait().answer('offer', OWN);
  assert.deepEqual(client.takeSaid(), ['discover', `request ${OWN} ${SERVER}`]);
  client.answer('ack', OWN);
  assert.deepEqual(client.lease.granted, { ip: OWN, server: SERVER, leaseMs: HOUR_MS, expiresAt: HOUR_MS });
  assert.equal(client.lease.dueAt, HOUR_MS / 2);
  client.wait();
  // Without a server: any one may confirm the address.
  assert.deepEqual(client.takeSaid(), [`request ${OWN}`]);
  client.answer('ack', OWN);
  assert.equal(client.lease.granted?.expiresAt, 1.5 * HOUR_MS);
});

test('a new Service requests its former address, and accepts a different one', () => {
  const client = new Client({ ...NEW, ip: OWN }).wait().answer('offer', OTHER).answer('ack', OTHER);
  assert.deepEqual(client.takeSaid(), [`discover ${OWN}`, `request ${OTHER} ${SERVER}`]);
  assert.equal(client.lease.granted?.ip, OTHER);
});

test("a Service that requests a specific address accepts no other, and reports the server's offer", () => {
  const client = new Client({ ip: OWN, isInStatus: false, acceptsOther: 'never' })
    .wait()
    .answer('offer', OTHER);
  assert.equal(client.lease.offeredIp, OTHER);
  assert.deepEqual(client.wait().takeSaid(), [`discover ${OWN}`, `discover ${OWN}`]);
  client.answer('offer', OWN).answer('ack', OWN);
  assert.equal(client.lease.granted?.ip, OWN);
});

test('a Service accepts no address outside its pool', () => {
  const client = new Client(NEW, (ip) => ip !== OTHER).wait().answer('offer', OTHER);
  assert.deepEqual([client.lease.status, client.lease.offeredIp], ['selecting', OTHER]);
  client.answer('offer', OWN);
  assert.equal(client.lease.status, 'requesting');
});

test('a new owner confirms the lease at once, with no DISCOVER', () => {
  const client = new Client(OWNER).wait().answer('ack', OWN);
  assert.deepEqual(client.takeSaid(), [`request ${OWN}`]);
  assert.equal(client.lease.status, 'bound');
});

test('a new owner that maintained the lease as the allocator also confirms it, unless a request is in progress', () => {
  const client = new Client(ALLOCATOR).wait().answer('ack', OWN);
  client.takeSaid();
  for (let count = 0; count < 2; count++) client.step({ kind: 'moved-here' }).step({ kind: 'time-passed' });
  assert.deepEqual(client.takeSaid(), [`request ${OWN}`]);
  assert.equal(isLeaseLost(client.lease, OWN, client.now), false);
});

test('a server that lost its leases sends a NAK or nothing, and offers the same address to a DISCOVER', () => {
  const refused = new Client(OWNER).wait().answer('nak').answer('offer', OWN).answer('ack', OWN);
  assert.deepEqual(refused.takeSaid(), [`request ${OWN}`, `discover ${OWN}`, `request ${OWN} ${SERVER}`]);
  assert.equal(isLeaseLost(refused.lease, OWN, refused.now), false);
  const silent = new Client(OWNER).wait().wait().wait().wait();
  assert.deepEqual(silent.takeSaid(), [...Array(3).fill(`request ${OWN}`), `discover ${OWN}`]);
  silent.answer('offer', OWN).answer('ack', OWN);
  assert.equal(silent.lease.granted?.ip, OWN);
});

test('a silent server is retried forever, backing off to a minute, and the lease lasts until it expires', () => {
  const client = new Client(OWNER).wait().answer('ack', OWN);
  let [last, longest] = [client.now, 0];
  while (client.now < 3 * HOUR_MS) {
    client.wait();
    longest = Math.max(longest, client.now - last);
    last = client.now;
    assert.equal(isLeaseLost(client.lease, OWN, client.now), client.now >= HOUR_MS);
    assert.equal(client.lease.granted?.ip, OWN);
  }
  assert.equal(longest, HOUR_MS / 2);
  assert.equal(client.lease.dueAt - client.now <= 64_000, true);
  assert.ok(client.lease.timeoutCount > 10);
  client.answer('ack', OWN);
  assert.equal(isLeaseLost(client.lease, OWN, client.now), false);
  assert.equal(client.lease.timeoutCount, 0);
});

test('a lease with an unknown expiry is lost after a round without a reply, until a server confirms it', () => {
  const client = new Client(OWNER).wait().wait().wait().wait();
  assert.equal(isLeaseLost(client.lease, OWN, client.now), false);
  client.wait();
  assert.equal(client.now, 10_000);
  assert.equal(isLeaseLost(client.lease, OWN, client.now), true);
  client.answer('ack', OWN);
  assert.equal(isLeaseLost(client.lease, OWN, client.now), false);
});

test('the allocator accepts a different address only after the server has refused the VIP for two rounds', () => {
  const client = new Client(ALLOCATOR).wait();
  for (const denials of [0, 1]) {
    assert.equal(client.lease.refusalCount, denials);
    client.answer('nak').answer('offer', OTHER);
    assert.equal(client.lease.status, 'selecting');
    client.wait();
  }
  assert.equal(isLeaseLost(client.lease, OWN, client.now), true);
  client.answer('nak').answer('offer', OTHER).answer('ack', OTHER);
  assert.equal(client.lease.granted?.ip, OTHER);
  assert.equal(isLeaseLost(client.lease, OWN, client.now), true);
});

test('the backoff is reset when a server returns after a long silence', () => {
  const client = new Client(ALLOCATOR);
  for (let message = 0; message < 40; message++) client.wait();
  const backAt = client.wait().now;
  for (let round = 0; client.lease.granted === undefined && round < 10; round++) {
    client.answer('nak').answer('offer', OTHER).answer('ack', OTHER);
    if (client.lease.granted === undefined) client.wait();
  }
  assert.equal(client.lease.granted?.ip, OTHER);
  assert.ok(client.now - backAt < 30_000, `${client.now - backAt} ms`);
});

test("a VIP's owner never accepts a different address", () => {
  const client = new Client(OWNER).wait();
  for (let round = 0; round < 20; round++) client.answer('nak').answer('offer', OTHER).wait();
  assert.equal(client.lease.granted, undefined);
  assert.deepEqual(
    client.said.filter((text) => text.includes(OTHER)),
    [],
  );
});

test('an address that another machine uses is declined, and a new one is requested after 10 s', () => {
  const client = new Client(NEW).wait().answer('offer', OWN).answer('ack', OWN);
  client.takeSaid();
  client.step({ kind: 'found-taken' });
  assert.deepEqual(client.takeSaid(), [`decline ${OWN} ${SERVER}`]);
  assert.equal(client.lease.dueAt, 10_000);
  assert.deepEqual(client.wait().takeSaid(), ['discover']);
});

test('the renewal interval of short and permanent leases is between 5 s and an hour', () => {
  for (const [leaseMs, renewMs] of [
    [1_000, 5_000],
    [30_000, 15_000],
    [10 * 24 * HOUR_MS, HOUR_MS],
    [Number.POSITIVE_INFINITY, HOUR_MS],
  ] as const) {
    const client = new Client(OWNER).wait().answer('ack', OWN, leaseMs);
    assert.equal(client.lease.dueAt, renewMs);
    assert.equal(client.lease.granted?.expiresAt, after(client.now, leaseMs));
  }
});

test('whatever servers reply, a lease sends at most one message per event, and its deadline always advances', async () => {
  const event = fc.oneof(
    fc.constant('wait' as const),
    fc.record({
      type: fc.constantFrom('offer' as const, 'ack' as const, 'nak' as const),
      ip: fc.constantFrom(OWN, OTHER, '0.0.0.0'),
      leaseMs: fc.constantFrom(1_000, HOUR_MS, Number.POSITIVE_INFINITY),
    }),
  );
  await fc.assert(
    fc.property(
      fc.constantFrom(NEW, OWNER, ALLOCATOR),
      fc.array(event, { maxLength: 60 }),
      (request, events) => {
        const client = new Client(request);
        for (const each of events) {
          client.takeSaid();
          if (each === 'wait') {
            client.wait();
            assert.equal(client.said.length, 1);
          } else client.answer(each.type, each.ip, each.leaseMs);
          assert.ok(client.said.length <= 1);
          assert.ok(client.lease.dueAt > client.now || each !== 'wait');
          assert.ok(client.lease.dueAt <= client.now + HOUR_MS);
          if (request === OWNER) assert.notEqual(client.lease.granted?.ip, OTHER);
        }
      },
    ),
  );
});

test('isObsolete() is true for a lease of another address once this host is no longer the allocator', () => {
  const [inStatus, granted] = ['192.0.2.5', '192.0.2.80'] as [Ip, Ip];
  const lease = {
    ...initialLease(instant(0)),
    granted: { ip: granted, server: granted, leaseMs: 9, expiresAt: instant(9) },
  };
  const before = { ip: inStatus, isInStatus: true, acceptsOther: 'late' } as const;
  assert.equal(isObsolete(lease, before, before), false);
  assert.equal(isObsolete(lease, before, { ...before, acceptsOther: 'never' }), true);
  assert.equal(isObsolete(lease, before, { ...before, ip: granted, acceptsOther: 'never' }), false);
});

/** Until `until`, only `server` answers. It knows nothing of the lease, and has a range of its own. */
function refuseUntil(client: Client, until: number, server = SECOND): void {
  while (client.lease.dueAt < until && client.lease.granted?.ip !== OTHER) {
    client.wait();
    client.answer('nak', undefined, 0, server).answer('offer', OTHER, HOUR_MS, server);
    client.answer('ack', OTHER, HOUR_MS, server);
  }
}

test('a second server changes nothing while the lease is valid, and can grant an address after it expires', () => {
  const client = new Client(ALLOCATOR).wait().answer('ack', OWN);
  refuseUntil(client, HOUR_MS);
  assert.deepEqual(
    [client.lease.granted?.ip, client.lease.refusalCount, client.lease.ignoredServer],
    [OWN, 0, SECOND],
  );
  assert.equal(isLeaseLost(client.lease, OWN, client.now), false);
  refuseUntil(client, 1.1 * HOUR_MS);
  assert.equal(client.lease.granted?.ip, OTHER);
});

test('after a restart or a failover, the status says which server may refuse the lease', () => {
  const changesAt = (recorded: RecordedLease | undefined, server?: Ip) => {
    const client = new Client(ALLOCATOR);
    client.recorded = recorded;
    refuseUntil(client, 2 * HOUR_MS, server);
    return Math.floor(client.now / 600_000) * 600_000;
  };
  const recorded = { ip: OWN, server: SERVER, leaseMs: HOUR_MS };
  assert.equal(changesAt(recorded), HOUR_MS);
  assert.equal(changesAt(recorded, SERVER), 0);
  assert.equal(changesAt({ ...recorded, ip: '10.8.0.151' as Ip }), 0);
  assert.equal(changesAt(undefined), 0);
});

test('no sequence of replies from a second server changes or voids a valid lease', async () => {
  const answer = fc.tuple(fc.constantFrom('nak', 'offer', 'ack', 'wait'), fc.constantFrom(OWN, OTHER));
  const property = fc.property(
    fc.boolean(),
    fc.array(answer, { maxLength: 40, size: 'max' }),
    (isRestarted, all) => {
      const client = new Client(ALLOCATOR).wait();
      if (isRestarted) client.recorded = { ip: OWN, server: SERVER, leaseMs: 24 * HOUR_MS };
      else client.answer('ack', OWN, 24 * HOUR_MS).wait();
      for (const [type, ip] of all) {
        // With that, the second server would take the lease over.
        if (type === 'ack' && ip === OWN) continue;
        if (type === 'wait') client.wait();
        else client.answer(type, ip, HOUR_MS, SECOND);
        assert.equal(client.lease.refusalCount, 0);
        assert.equal(client.lease.granted?.ip, isRestarted ? undefined : OWN);
      }
      assert.ok(!client.said.some((text) => text.includes(OTHER)));
    },
  );
  await fc.assert(property);
});

test('a lease stays protected when its server offers the VIP and then falls silent', () => {
  const client = new Client(ALLOCATOR).wait().answer('ack', OWN, 24 * HOUR_MS);
  while (client.lease.status !== 'selecting') client.wait();
  refuseUntil(client.answer('offer', OWN), 23 * HOUR_MS);
  assert.deepEqual([client.lease.granted?.ip, client.lease.refusalCount], [OWN, 0]);
});

test('the partner of a redundant server extends the lease', () => {
  const client = new Client(ALLOCATOR).wait().answer('ack', OWN).wait().answer('ack', OWN, HOUR_MS, SECOND);
  assert.deepEqual([client.lease.granted?.server, client.lease.granted?.expiresAt], [SECOND, 1.5 * HOUR_MS]);
});

test('a server that returns and confirms the VIP wins against a faster one that offers another', () => {
  const client = new Client(ALLOCATOR);
  for (let round = 0; round < 3; round++) client.wait().answer('nak', undefined, 0, SECOND);
  client.answer('offer', OTHER, HOUR_MS, SECOND);
  assert.equal(client.lease.chosenOffer?.ip, OTHER);
  client.answer('ack', OWN).answer('ack', OTHER, HOUR_MS, SECOND);
  assert.equal(client.lease.granted?.ip, OWN);
});
