import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import type { Election } from '../../../src/election/election.ts';
import type { ElectionEvent } from '../../../src/election/election-types.ts';
import { segmentKey } from '../../../src/election/segment-key.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import type { MemberName, SegmentKey, Wanted } from '../../../src/election/types.ts';
import { buildHostView } from '../../../src/iface/host/nic-selection.ts';
import type { Event as LocalEvent, VipRequest } from '../../../src/iface/layer2/layer2-types.ts';
import { PROBE_COUNT } from '../../../src/iface/probing/probing.ts';
import { Layer2Coordinator } from '../../../src/layer2-coordinator/layer2-coordinator.ts';
import type { OwnMeta } from '../../../src/layer2-coordinator/own-meta.ts';
import type { Effect, Event, StepContext } from '../../../src/layer2-coordinator/types.ts';
import type { Ip, Prefix } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { after, type Instant, instant } from '../../../src/lib/time.ts';
import { NO_NODE_RULES } from '../../../src/placement/node-rules.ts';
import { defaultRoute, ETH0, kernelAddress, link, ownAddress } from '../../support/fake-host.ts';

const X = '192.0.2.10' as Ip;
const Y = '192.0.2.11' as Ip;
const Z = '192.0.2.12' as Ip;
const SUBNET: Prefix = { network: '192.0.2.0' as Ip, length: 24 };
const OTHER_SUBNET: Prefix = { network: '198.51.100.0' as Ip, length: 24 };
const SEGMENT = segmentKey(SUBNET);
const OWN_IP = '192.0.2.2' as Ip;
const STRANGER = '02:00:00:00:00:99' as Mac;
const SETTINGS = PROFILES.lan;
/** By then a host alone has taken its addresses. */
const SETTLED_MS = SETTINGS.settleMs + 1_000;

/** One host on a quiet wire. The kernel answers each batch at once, or when `answer()` is called. */
class Host {
  now: Instant = instant(1_000);
  readonly failover = new Layer2Coordinator({ prefix: 'host', lifetimeMs: 30_000 });
  readonly asked: string[] = [];
  readonly reports: Extract<Effect, { kind: 'report-address' }>[] = [];
  isKernelBusy = false;
  #unanswered: readonly VipRequest[] | undefined;

  constructor() {
    const links = [link(ETH0, 'eth0')];
    const addresses = [kernelAddress(ETH0, OWN_IP, 24, undefined, Number.POSITIVE_INFINITY)];
    const facts = { links, addresses, routes: [defaultRoute(ETH0, '192.0.2.1' as Ip)] };
    this.tell({ kind: 'host-changed', host: buildHostView(facts, { interfaces: [] }, () => false) });
  }

  join(own = this.ownMeta()): Election {
    return this.failover.join(
      {
        name: 'h0' as MemberName,
        own,
        settings: SETTINGS,
        isolation: 'auto',
        random: () => 0.5,
        restored: undefined,
        references: () => [],
      },
      this.now,
    );
  }

  ownMeta(segments: readonly Prefix[] = [SUBNET]): OwnMeta {
    const mac = '02:00:00:00:00:01' as Mac;
    const own = (subnet: Prefix) => ({ segment: { subnet, ip: OWN_IP, mac }, ifIndex: ETH0 });
    return {
      endpoint: { ip: OWN_IP, port: 7946 },
      node: 'h0',
      version: '1.0.0',
      drained: false,
      weight: 100,
      configDigest: '0123456789abcdef',
      segments: new Map(
        segments.map((subnet): [SegmentKey, ReturnType<typeof own>] => [segmentKey(subnet), own(subnet)]),
      ),
      others: [],
    };
  }

  tell(event: Event, moment: Partial<StepContext> = {}): readonly Effect[] {
    const effects = this.failover.step(event, { now: this.now, ...moment });
    for (const effect of effects) {
      if (effect.kind === 'program') this.#program(effect.requests);
      else if (effect.kind === 'report-address') this.reports.push(effect);
    }
    return effects;
  }

  want(...ips: readonly Ip[]): readonly Effect[] {
    const electionInput: Wanted = {
      addresses: new Map(ips.map((ip) => [ip, { ip, nodes: undefined }])),
      nodeRules: NO_NODE_RULES,
      isFresh: true,
    };
    const plannedVips = ips.map((ip) => ({ ip, services: [`default/${ip}`] }));
    return this.tell({ kind: 'plan-changed', electionInput, plannedVips, ipsToProbe: [] });
  }

  /** Lets time pass, with a step at each deadline. */
  run(ms: number): this {
    const until = after(this.now, ms);
    for (let steps = 0; this.failover.deadline() <= until; steps++) {
      assert.ok(steps < 100_000, `it never rests: its deadline stays at ${this.failover.deadline()}`);
      this.now = instant(Math.max(this.now, this.failover.deadline()));
      this.tell({ kind: 'time-passed', readSince: this.now });
    }
    this.now = until;
    return this;
  }

  answer(): void {
    const requests = this.#unanswered;
    this.#unanswered = undefined;
    if (requests === undefined) return;
    const outcomes = requests.map((request) => ({ ok: true, request }) as const);
    this.tell({ kind: 'programmed', outcomes, sentAt: this.now });
  }

  state(ip: Ip): string {
    return this.failover.layer2Vips.state(ip);
  }

  #program(requests: readonly VipRequest[]): void {
    assert.equal(this.#unanswered, undefined, 'a second batch before the answer to the first');
    for (const { op, ip } of requests) this.asked.push(`${op} ${ip}`);
    this.#unanswered = requests;
    if (!this.isKernelBusy) this.answer();
  }
}

/** Notes what the election hears, in order. */
function listen(election: Election): { readonly event: ElectionEvent; readonly now: Instant }[] {
  const heard: { readonly event: ElectionEvent; readonly now: Instant }[] = [];
  const step = election.step.bind(election);
  mock.method(election, 'step', (event: ElectionEvent, now: Instant) => {
    heard.push({ event, now });
    return step(event, now);
  });
  return heard;
}

function alone(...ips: readonly Ip[]): { readonly host: Host; readonly election: Election } {
  const host = new Host();
  const election = host.join();
  host.want(...ips);
  host.run(SETTLED_MS);
  for (const ip of ips) assert.equal(host.state(ip), 'held');
  return { host, election };
}

test('without an election the host holds every VIP that the plan lists', () => {
  const host = new Host();
  host.want(X, Y);
  host.run(1_000);
  assert.deepEqual(host.asked.sort(), [`add ${X}`, `add ${Y}`]);
  host.want(Y);
  assert.equal(host.asked.at(-1), `remove ${X}`);
});

test('a VIP that another machine claimed while no Service had it is probed for before it is added', () => {
  const host = new Host();
  host.want(X);
  host.run(1_000);
  host.want();
  const claim = { ip: X, mac: STRANGER, kind: 'has' } as const;
  host.run(1_000);
  assert.equal(host.failover.recordFrame(claim, ETH0, host.now), false);
  host.asked.length = 0;
  host.want(X);
  assert.deepEqual(host.asked, []);
  host.run(1_000);
  assert.deepEqual(host.asked, [`add ${X}`]);
});

test('with an election the host holds only what it is granted', () => {
  const host = new Host();
  host.join();
  host.want(X);
  host.run(SETTINGS.settleMs - 1);
  assert.deepEqual(host.asked, []);
  host.run(1_000);
  assert.deepEqual(host.asked, [`add ${X}`]);
});

test('a VIP that the election took from this host is probed for before it is added again', () => {
  const { host } = alone(X);
  host.asked.length = 0;
  host.want();
  assert.deepEqual(host.asked, [`remove ${X}`]);
  // Another host may have had it meanwhile.
  host.want(X);
  assert.deepEqual(host.asked, [`remove ${X}`]);
  host.run(1_000);
  assert.deepEqual(host.asked, [`remove ${X}`, `add ${X}`]);
});

test('join() notifies the election of the VIPs that an earlier lbd left in the kernel', () => {
  const host = new Host();
  host.tell({ kind: 'addresses-changed', present: [ownAddress(ETH0, X, 32, 20)], gone: [] });
  const heard = listen(host.join());
  host.want(X);
  host.run(SETTLED_MS);
  const states = heard.flatMap(({ event }) => (event.kind === 'layer2-changed' ? event.changes : []));
  assert.deepEqual(states, [[X, 'held']]);
  assert.ok(
    host.asked.every((line) => line === `renew ${X}`),
    host.asked.join(),
  );
});

test('a step returns kernel requests first, then frames, then messages to other hosts and the log', () => {
  const { host } = alone(X);
  host.isKernelBusy = true;
  // X goes and Y is granted at once.
  const [first, ...rest] = host.want(Y).map(({ kind }) => kind);
  assert.equal(first, 'program');
  assert.ok(rest.includes('persist'), rest.join());
  const frames = rest.indexOf('frames');
  assert.ok(frames <= 0, rest.join());
});

test('a report has the Services and the grant of the moment in which it was made', () => {
  const host = new Host();
  const election = host.join();
  host.want(X);
  host.run(SETTINGS.settleMs - 1);
  host.run(1_000);
  assert.deepEqual(
    host.reports.map(({ report, services, entry }) => [report.kind, services, entry]),
    [['held', [`default/${X}`], { kind: 'first' }]],
  );
  // Now that it is held, the grant is another.
  assert.equal(election.grants().get(X)?.acquisition.kind, 'return');
});

test('the election learns of a longer lifetime before the VIPs that caused it', () => {
  const host = new Host();
  const heard = listen(host.join());
  const many = Array.from({ length: 200 }, (_, index) => `192.0.2.${index + 20}` as Ip);
  host.tell({ kind: 'settings-changed', settings: { prefix: 'host', lifetimeMs: 500 } });
  heard.length = 0;
  host.tell({
    kind: 'addresses-changed',
    present: many.map((ip) => ownAddress(ETH0, ip, 32, 20)),
    gone: [],
  });
  const told = heard.flatMap(({ event }) => {
    if (event.kind === 'meta-changed') return [event.meta.lifetimeMs];
    return event.kind === 'layer2-changed' ? [event.changes.length] : [];
  });
  const [lifetimeMs = 0, count = 0] = told;
  assert.equal(told.length, 2);
  assert.ok(lifetimeMs > 500, `lifetime ${lifetimeMs}`);
  assert.equal(count, many.length);
});

test("a plan gossips this host's unready VIPs before the election learns the wanted ones", () => {
  const host = new Host();
  const heard = listen(host.join());
  const electionInput: Wanted = {
    addresses: new Map([[X, { ip: X, nodes: new Set(['h0']) }]]),
    nodeRules: NO_NODE_RULES,
    isFresh: true,
    unready: new Map([[X, 'kube-proxy is not ready']]),
  };
  host.tell({ kind: 'plan-changed', electionInput, plannedVips: [], ipsToProbe: [] });
  assert.deepEqual(
    heard.map(({ event }) => event.kind),
    ['meta-changed', 'plan-changed'],
  );
  host.tell({ kind: 'plan-changed', electionInput, plannedVips: [], ipsToProbe: [] });
  assert.equal(heard.at(-2)?.event.kind, 'plan-changed', 'it is announced once');
});

test('a restarted host gossips the unready VIPs of the previous process until its first plan', () => {
  const host = new Host();
  const { swim } = host.join({ ...host.ownMeta(), facts: { unreadyVips: [X] } });
  host.tell({ kind: 'own-meta-changed', own: { ...host.ownMeta(), weight: 50 } });
  assert.deepEqual([swim.self.meta.weight, swim.self.meta.facts.unreadyVips?.subjects], [50, [X]]);
  host.want(X);
  assert.equal(swim.self.meta.facts.unreadyVips, undefined);
});

test('the kernel gets one batch at a time, without requests that are outdated by then', () => {
  const host = new Host();
  host.isKernelBusy = true;
  host.want(X);
  host.run(1_000);
  assert.deepEqual(host.asked, [`add ${X}`]);
  host.want(X, Y, Z);
  host.run(1_000);
  assert.deepEqual(host.asked, [`add ${X}`]);
  host.want(X, Z);
  host.isKernelBusy = false;
  host.answer();
  assert.deepEqual(host.asked, [`add ${X}`, `add ${Z}`]);
  assert.deepEqual([host.state(X), host.state(Y), host.state(Z)], ['held', 'absent', 'held']);
});

test('after a stall the host probes its VIPs before it renews them, whichever event comes first', () => {
  const events: readonly Event[] = [
    { kind: 'time-passed' },
    { kind: 'addresses-changed', present: [], gone: [] },
    { kind: 'sender-seen', ifIndex: ETH0, sender: { ip: X, mac: STRANGER, kind: 'wants' } },
  ];
  for (const event of events) {
    const { host } = alone(X);
    host.asked.length = 0;
    // Renewals are due a quarter into the lifetime.
    host.now = after(host.now, 10_000);
    host.tell(event);
    assert.deepEqual(host.asked, [], event.kind);
    host.run(1_000);
    assert.deepEqual(host.asked, [`renew ${X}`], event.kind);
  }
});

test('probes time out only after the sockets were read, because a reply may be queued', () => {
  const host = new Host();
  const isProbe = ({ kind }: Effect) => kind === 'frames';
  let probes = host.want(X).filter(isProbe).length;
  for (; probes < PROBE_COUNT; probes++) {
    host.now = host.failover.deadline();
    assert.ok(host.tell({ kind: 'time-passed', readSince: host.now }).some(isProbe));
  }
  const dueAt = host.failover.deadline();
  host.now = after(dueAt, 10);
  host.tell({ kind: 'link-bounced', ifIndex: ETH0 });
  host.tell({ kind: 'time-passed' });
  host.tell({ kind: 'time-passed', readSince: after(dueAt, -1) });
  assert.deepEqual(host.asked, [], 'the sockets were not read since the end of the question');
  host.tell({ kind: 'time-passed', readSince: dueAt });
  assert.deepEqual(host.asked, [`add ${X}`]);
});

test('the election dates a message by its arrival, and its time never goes back', () => {
  const { host, election } = alone(X);
  const heard = listen(election);
  const hello = { kind: 'hello', from: 'h1' as MemberName, incarnation: 1 } as const;
  const event = {
    kind: 'message',
    message: hello,
    from: { ip: '192.0.2.3' as Ip, port: 7946 },
    segment: SEGMENT,
    connectionId: undefined,
  } as const;
  const arrivedAt = after(host.now, 5);
  host.now = after(host.now, 30);
  host.tell(event, { arrivedAt });
  host.tell(event, { arrivedAt: after(arrivedAt, -1) });
  assert.deepEqual(
    heard.map(({ now }) => now),
    [arrivedAt, arrivedAt],
  );
});

test('pulses come before the event that they were read with', () => {
  const { host, election } = alone(X);
  const heard = listen(election);
  const pulses = { readAt: host.now, dueAt: after(host.now, 50), updates: [] };
  host.tell({ kind: 'seeds', endpoints: [] }, { pulses });
  assert.deepEqual(
    heard.map(({ event }) => event.kind),
    ['pulses', 'seeds'],
  );
});

test('a renewal ban ends with the segment that it was for', () => {
  const { host, election } = alone(X);
  const { layer2Vips } = host.failover;
  const orders: (readonly [boolean, string])[] = [];
  const step = layer2Vips.step.bind(layer2Vips);
  mock.method(layer2Vips, 'step', (event: LocalEvent, now: Instant) => {
    if (event.kind === 'renewals') orders.push([event.allowed, event.subnet?.network ?? '']);
    return step(event, now);
  });
  const isAllowed = mock.method(election, 'mayRenew', () => false);
  host.tell({ kind: 'own-meta-changed', own: host.ownMeta() });
  isAllowed.mock.restore();
  host.tell({ kind: 'own-meta-changed', own: host.ownMeta([OTHER_SUBNET]) });
  assert.deepEqual(orders, [
    [false, SUBNET.network],
    [true, SUBNET.network],
  ]);
});

test('after stopped the host acquires no VIP, whatever the election grants', () => {
  const { host } = alone(X);
  host.tell({ kind: 'stopped' });
  assert.equal(host.asked.at(-1), `remove ${X}`);
  host.want(X, Y);
  host.run(10_000);
  assert.equal(host.asked.at(-1), `remove ${X}`);
});

test('after a farewell the election gets no more events, and the VIPs stay', () => {
  const { host, election } = alone(X);
  const heard = listen(election);
  host.tell({ kind: 'farewell', why: 'restarting' });
  host.run(10_000);
  assert.deepEqual(
    heard.map(({ event }) => event.kind),
    ['farewell'],
  );
  assert.equal(host.state(X), 'held');
});

test('routine probes for more than 40 VIPs need no wake-up of their own', () => {
  const host = new Host();
  host.want(...Array.from({ length: 50 }, (_, index) => `192.0.2.${100 + index}` as Ip));
  host.run(300_000);
  let probes = 0;
  // One round, while something else wakes the host each second.
  for (let second = 0; second < 21; second++) {
    const effects = host.run(1_000).tell({ kind: 'time-passed', readSince: host.now });
    const frames = effects.flatMap((effect) => (effect.kind === 'frames' ? effect.frames : []));
    probes += frames.filter(({ isRoutine }) => isRoutine).length;
  }
  // The wake-ups of two renewals may take a step each.
  assert.ok(probes >= 40 && probes <= 55, `${probes} probes`);
});

test('the other hosts learn that this one defends a VIP, until the other machine releases it', () => {
  const { host, election } = alone(X, Y);
  const told = () => {
    const { meta } = election.swim.member('h0' as MemberName) ?? assert.fail();
    const { defendedVips, conflictVips } = meta.facts;
    return [defendedVips?.has(X), defendedVips?.has(Y), conflictVips?.has(X)].map(Boolean);
  };
  // The second claim comes too soon for another report.
  for (let round = 0; round < 2; round++) {
    host.tell({ kind: 'sender-seen', ifIndex: ETH0, sender: { ip: X, mac: STRANGER, kind: 'has' } });
    host.run(2_000);
    assert.deepEqual(told(), [true, false, false]);
    host.run(30_000);
    assert.deepEqual(told(), [false, false, false]);
  }
});
