import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { afterEach, test } from 'node:test';
import type { PulseUpdate } from '../../../../../src/election/failure-detector/detector-types.ts';
import { Envelope } from '../../../../../src/election/io/crypto/envelope.ts';
import { type GossipKey, newKey } from '../../../../../src/election/io/crypto/key-ring.ts';
import { SealedStream } from '../../../../../src/election/io/crypto/sealed-stream.ts';
import { Sealer } from '../../../../../src/election/io/crypto/sealer.ts';
import { newPulseKey } from '../../../../../src/election/io/transport/pulses.ts';
import {
  type Arrival,
  Transport,
  type TransportOptions,
} from '../../../../../src/election/io/transport/transport.ts';
import type {
  Endpoint,
  MemberName,
  PulseKey,
  Segment,
  SegmentKey,
} from '../../../../../src/election/types.ts';
import { encodeMessage } from '../../../../../src/election/wire/codec.ts';
import type { Hello, Message, StateMessage } from '../../../../../src/election/wire/message.ts';
import { MAX_REPORT_BYTES, type ReportFrame } from '../../../../../src/election/wire/report-frame.ts';
import { type Ip, parsePrefix } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { after, type Instant } from '../../../../../src/lib/time.ts';
import { bootTimeMs } from '../../../../../src/sys/clock.ts';
import { sockaddrInet } from '../../../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../../../src/sys/sockets/socket.ts';
import { sleep, waitFor } from '../../../../support/wait.ts';

const PORT = 20_000 + (process.pid % 20_000);
const KEYS = [newKey()];
const ALICE_IP = '127.0.0.11' as Ip;
const BOB_IP = '127.0.0.12' as Ip;
const SEGMENT = '127.9.0.0/24' as SegmentKey;

type Event =
  | { readonly kind: 'message'; readonly message: Message; readonly arrival: Arrival; readonly at: Instant }
  | { readonly kind: 'opened' | 'closed'; readonly peer: string; readonly how?: string };

/** A limit that a busy machine never reaches. */
const PATIENT_MS = 60_000;

let [readAt, runningMs] = [bootTimeMs(), bootTimeMs()];

/** A clock that leaves out stalls of this process. lbd refuses a packet that was under way for half a second. */
function nowMs(): Instant {
  const now = bootTimeMs();
  runningMs = after(runningMs, Math.min(now - readAt, 10));
  readAt = now;
  return runningMs;
}

/** One host: a transport and all events that it reported. */
class Host {
  readonly name: MemberName;
  readonly ip: Ip;
  readonly events: Event[] = [];
  readonly warnings: object[] = [];
  readonly transport: Transport;

  constructor(name: string, ip: Ip, options: Partial<TransportOptions> = {}) {
    this.name = name as MemberName;
    this.ip = ip;
    this.transport = new Transport({
      port: PORT,
      bind: [ip],
      label: 'default',
      keys: KEYS,
      allow: [],
      nowMs,
      logger: {
        ...SILENT_LOGGER,
        warn: (fields) => this.warnings.push(fields),
        problemsChanged: () => this.warnings.push({ isProblem: true }),
      },
      state: () => stateOf(this.name, true),
      hello: () => helloOf(this.name),
      onMessage: (message, arrival, at) => this.events.push({ kind: 'message', message, arrival, at }),
      onWatchOpened: (peer) => this.events.push({ kind: 'opened', peer }),
      onWatchClosed: (peer, _segment, how) => this.events.push({ kind: 'closed', peer, how }),
      ...options,
    });
  }

  get endpoint(): Endpoint {
    return { ip: this.ip, port: PORT };
  }

  send(message: Message, to: Host | Endpoint, segment?: SegmentKey): void {
    const endpoint = to instanceof Host ? to.endpoint : to;
    this.transport.perform({ kind: 'send', to: endpoint, message, segment });
  }

  watch(peer: Host, to = peer.endpoint): void {
    this.transport.perform({ kind: 'watch-open', peer: peer.name, to, segment: SEGMENT });
  }

  message(kind: Message['kind']): Promise<Extract<Event, { kind: 'message' }>> {
    return waitFor(
      () =>
        this.events.find(
          (event): event is Extract<Event, { kind: 'message' }> =>
            event.kind === 'message' && event.message.kind === kind,
        ),
      { describe: `${kind} at ${this.name}` },
    );
  }

  event(kind: 'opened' | 'closed'): Promise<Extract<Event, { kind: 'opened' | 'closed' }>> {
    return waitFor(
      () =>
        this.events.find(
          (event): event is Extract<Event, { kind: 'opened' | 'closed' }> => event.kind === kind,
        ),
      { describe: `${kind} at ${this.name}` },
    );
  }

  refusals(why: string): Promise<number> {
    return waitFor(() => this.transport.counters().refused[why], { describe: `a packet refused: ${why}` });
  }
}

function stateOf(from: MemberName, wantsReply: boolean): StateMessage {
  return { kind: 'state', from, wantsReply, members: [], claims: [] };
}

function helloOf(from: MemberName): Hello {
  return { kind: 'hello', from, incarnation: 7 };
}

function nack(from: Host, seq: number): Message {
  return { kind: 'nack', from: from.name, seq };
}

function segment(ip: Ip): Segment {
  return { subnet: { network: '127.9.0.0' as Ip, length: 24 }, ip, mac: '02:00:00:00:00:01' as Mac };
}

const hosts: Host[] = [];
const closers: (() => void)[] = [];

afterEach(() => {
  for (const host of hosts.splice(0)) host.transport.close();
  for (const close of closers.splice(0)) close();
});

async function start(name: string, ip: Ip, options: Partial<TransportOptions> = {}): Promise<Host> {
  const host = new Host(name, ip, options);
  hosts.push(host);
  await host.transport.start();
  return host;
}

async function both(
  options: Partial<TransportOptions> = {},
): Promise<{ readonly alice: Host; readonly bob: Host }> {
  return { alice: await start('alice', ALICE_IP, options), bob: await start('bob', BOB_IP, options) };
}

for (const keys of [KEYS, undefined]) {
  test(`send also delivers the first message, with its sender (${keys ? 'sealed' : 'insecure'})`, async () => {
    const { alice, bob } = await both({ keys });
    alice.send(nack(alice, 1), bob);
    const { message, arrival } = await bob.message('nack');
    assert.deepEqual(message, nack(alice, 1));
    assert.deepEqual(arrival, { from: alice.endpoint, segment: undefined, connectionId: undefined });
    assert.equal(bob.transport.counters().sessions.proven, 1);
  });
}

test('a report frame is confirmed, and never reaches the election', async () => {
  const frames: ReportFrame[] = [];
  const { alice, bob } = await both({ onReportFrame: (frame) => frames.push(frame) });
  const body = new Uint8Array(MAX_REPORT_BYTES).fill(7);
  assert.equal(await alice.transport.sendReport(bob.endpoint, body), true);
  assert.equal(await alice.transport.sendReport(bob.endpoint, new Uint8Array(MAX_REPORT_BYTES + 1)), false);
  assert.deepEqual([frames, alice.events, bob.events], [[{ from: 'alice', body, topic: 'status' }], [], []]);
  assert.equal(await alice.transport.sendReport(bob.endpoint, body, 'probe'), true);
  assert.equal(frames[1]?.topic, 'probe');
  assert.equal(await alice.transport.sendReport(bob.endpoint, new Uint8Array(2 << 20), 'command'), true);
  await waitFor(() => [alice, bob].every(({ transport }) => transport.counters().connections.open === 0), {
    describe: 'no connection',
  });
});

test('a report frame in a datagram needs no connection, and never reaches the election', async () => {
  const frames: ReportFrame[] = [];
  const { alice, bob } = await both({ onReportFrame: (frame) => frames.push(frame) });
  const body = new Uint8Array(100).fill(7);
  await alice.transport.sendReport(bob.endpoint, body, 'probe', true);
  await waitFor(() => frames.length > 0, { describe: 'the frame' });
  assert.deepEqual([frames, bob.events], [[{ from: 'alice', body, topic: 'probe' }], []]);
  assert.ok(bob.transport.counters().received > 0);
});

test('a report frame fails without the key, or without a listener', async () => {
  const frames: ReportFrame[] = [];
  const alice = await start('alice', ALICE_IP, { keys: [newKey()] });
  assert.equal(await alice.transport.sendReport({ ip: BOB_IP, port: PORT }, new Uint8Array(1)), false);
  const bob = await start('bob', BOB_IP, { onReportFrame: (frame) => frames.push(frame) });
  assert.equal(await alice.transport.sendReport(bob.endpoint, new Uint8Array(1)), false);
  assert.deepEqual([frames, alice.events], [[], []]);
});

test("send with a segment uses this host's IP in that subnet, and the peer sees the message on that segment", async () => {
  const { alice, bob } = await both();
  const [aliceThere, bobThere] = ['127.9.0.1' as Ip, '127.9.0.2' as Ip];
  alice.transport.setSegments([segment(aliceThere)]);
  bob.transport.setSegments([segment(bobThere)]);
  const { arrival } = await waitFor(
    () => {
      alice.send(nack(alice, 1), { ip: bobThere, port: PORT }, SEGMENT);
      return bob.events.find(
        (event) =>
          event.kind === 'message' &&
          event.arrival.from.ip === aliceThere &&
          event.arrival.segment === SEGMENT,
      ) as Extract<Event, { kind: 'message' }> | undefined;
    },
    { describe: 'a message from one segment address to the other' },
  );
  assert.deepEqual(arrival.from, { ip: aliceThere, port: PORT });
});

test("send with a segment falls back to another source IP while the subnet's IP is missing, and counts no failure", async () => {
  const { alice, bob } = await both();
  alice.transport.setSegments([segment('192.0.2.77' as Ip)]);
  alice.send(nack(alice, 1), bob, SEGMENT);
  const { arrival } = await bob.message('nack');
  assert.equal(arrival.from.ip, ALICE_IP);
  assert.equal(alice.transport.counters().sendFailures, 0);
});

/** Two hosts of one subnet that hear the pulses of each other. */
async function pulsing({
  lateMs = PATIENT_MS,
  silentMs = PATIENT_MS,
} = {}): Promise<{ alice: Host; bob: Host; news: string[] }> {
  const news: string[] = [];
  const timing = { everyMs: 10, silentMs, lateMs };
  const options = (name: string, key: PulseKey): Partial<TransportOptions> => ({
    pulse: { key, ...timing, onChange: () => news.push(name) },
  });
  const [keyOfAlice, keyOfBob] = [newPulseKey(), newPulseKey()];
  const alice = await start('alice', ALICE_IP, options('alice', keyOfAlice));
  const bob = await start('bob', BOB_IP, options('bob', keyOfBob));
  for (const host of [alice, bob]) host.transport.setSegments([segment(host.ip)]);
  hear(alice, bob, keyOfBob);
  hear(bob, alice, keyOfAlice);
  return { alice, bob, news };
}

function hear(host: Host, { name, endpoint: to }: Host, key: PulseKey | undefined): void {
  host.transport.perform({ kind: 'pulse', segment: SEGMENT, neighbours: [{ name, to, key }] });
}

/** Waits for a change in the other host's pulse, and returns it. */
function pulse(host: Host): Promise<PulseUpdate> {
  return waitFor(() => host.transport.pollPulses()?.updates[0], { describe: `a pulse at ${host.name}` });
}

test("neighbours receive each other's pulse packets", async () => {
  const startedAt = bootTimeMs();
  const { alice, bob, news } = await pulsing();
  const first = await pulse(alice);
  assert.deepEqual([first.name, first.segment, first.isLost], ['bob', SEGMENT, false]);
  assert.ok(first.at !== undefined && first.at >= startedAt && first.at <= bootTimeMs());
  await pulse(bob);
  await waitFor(
    () => {
      alice.transport.pollPulses();
      const { sent, received } = alice.transport.counters();
      return sent > 5 && received > 5;
    },
    { describe: 'more than five pulses each way' },
  );
  assert.deepEqual(news, []);
  await pulse(alice);
  assert.deepEqual(alice.transport.counters().refused, {});
  assert.deepEqual(alice.events, []);
});

test('a silent neighbour is reported', async () => {
  const { alice, bob, news } = await pulsing({ silentMs: 60 });
  bob.transport.close();
  await waitFor(() => news.includes('alice'), { describe: 'silence' });
  const { name, isLost } = await pulse(alice);
  assert.deepEqual([name, isLost], ['bob', true]);
  assert.deepEqual(alice.events, []);
});

test('a host that was paused for a moment is reported once, with the delay of its pulse', async () => {
  const { alice } = await pulsing({ lateMs: 200 });
  await pulse(alice);
  // The event loop is blocked, as on a host that gets no CPU time.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 400);
  const late = alice.transport.pollPulses();
  assert.ok(late !== undefined && late.readAt - late.dueAt > 300, `${late && late.readAt - late.dueAt} ms`);
  const next = alice.transport.pollPulses();
  assert.ok(next === undefined || next.dueAt > late.dueAt + 300);
});

test('a neighbour that can no longer be monitored counts as lost at once, until its socket returns', async () => {
  const { alice, news } = await pulsing();
  await pulse(alice);
  alice.transport.setSegments([]);
  await waitFor(() => news.length > 0, { describe: 'news' });
  assert.deepEqual(news, ['alice']);
  const lost = await pulse(alice);
  assert.deepEqual([lost.name, lost.at, lost.isLost], ['bob', undefined, true]);
  alice.transport.setSegments([segment(ALICE_IP)]);
  assert.equal((await pulse(alice)).isLost, false);
});

test('a host refuses pulses under another key, and sends none to a neighbour that has announced no key', async () => {
  const { alice, bob } = await pulsing();
  await pulse(alice);
  hear(alice, bob, newPulseKey());
  await waitFor(
    () => {
      assert.deepEqual(alice.transport.pollPulses()?.updates ?? [], []);
      return alice.transport.counters().refused['pulse'];
    },
    { describe: 'a pulse refused' },
  );
  hear(bob, alice, undefined);
  const sent = (): number => {
    bob.transport.pollPulses();
    return bob.transport.counters().sent;
  };
  const before = sent();
  await sleep(50);
  assert.equal(sent(), before);
});

test('pulses are not delivered as messages when the kernel does not filter them', async (t) => {
  t.mock.method(RawSocket.prototype, 'attachReuseportFilter', function (this: RawSocket) {
    // Any system error will do. This one says that the socket is already bound.
    this.bind(sockaddrInet(Uint8Array.of(192, 0, 2, 77), PORT));
  });
  const { alice, bob } = await both();
  const socket = createSocket('udp4').bind(0, BOB_IP);
  await once(socket, 'listening');
  const pulseByte = new Envelope('default', KEYS).firstByte('pulse');
  socket.send(Uint8Array.of(pulseByte, ...new Uint8Array(19)), PORT, ALICE_IP);
  bob.send(nack(bob, 1), alice);
  await alice.message('nack');
  assert.deepEqual(alice.transport.counters().refused, {});
  assert.equal(alice.transport.pollPulses(), undefined);
  socket.close();
});

test('exchange sends the state, and delivers the reply as a message', async () => {
  const { alice, bob } = await both();
  alice.transport.perform({ kind: 'exchange', with: bob.endpoint });
  const { message, arrival } = await bob.message('state');
  assert.deepEqual(message, stateOf(alice.name, true));
  assert.deepEqual(arrival.from, alice.endpoint);
  assert.ok(arrival.connectionId !== undefined);
  bob.transport.perform({
    kind: 'reply',
    connectionId: arrival.connectionId,
    message: stateOf(bob.name, false),
  });
  assert.deepEqual((await alice.message('state')).message, stateOf(bob.name, false));
  await waitFor(
    () =>
      alice.transport.counters().connections.open === 0 && bob.transport.counters().connections.open === 0,
    {
      describe: 'the connection to be closed on both sides',
    },
  );
  assert.equal(bob.transport.counters().connections.accepted, 1);
});

test('exchange with an absent host sends no state and is abandoned, and the next one works', async () => {
  let states = 0;
  const state = () => {
    states += 1;
    return stateOf('alice' as MemberName, true);
  };
  const alice = await start('alice', ALICE_IP, { state });
  alice.transport.perform({ kind: 'exchange', with: { ip: BOB_IP, port: PORT } });
  await waitFor(() => alice.transport.counters().connections.open === 0, { describe: 'a refused exchange' });
  assert.equal(states, 0);
  const bob = await start('bob', BOB_IP);
  alice.transport.perform({ kind: 'exchange', with: bob.endpoint });
  await bob.message('state');
});

test('watch-open names the watching host, and carries messages both ways', async () => {
  const { alice, bob } = await both();
  alice.watch(bob);
  assert.equal((await alice.event('opened')).peer, 'bob');
  assert.deepEqual((await bob.message('hello')).message, helloOf(alice.name));
  alice.transport.perform({
    kind: 'watch-send',
    peer: bob.name,
    segment: SEGMENT,
    message: nack(alice, 5),
  });
  const { arrival } = await bob.message('nack');
  assert.ok(arrival.connectionId !== undefined);
  bob.transport.perform({ kind: 'reply', connectionId: arrival.connectionId, message: nack(bob, 6) });
  assert.deepEqual((await alice.message('nack')).message, nack(bob, 6));
});

test('watch-open reports how a connection ends: closed by the peer, refused, without an answer, or another name', async () => {
  const { alice, bob } = await both();
  alice.watch(bob);
  await alice.event('opened');
  bob.transport.close();
  assert.equal((await alice.event('closed')).how, 'fin');

  alice.events.length = 0;
  alice.watch(bob);
  assert.equal((await alice.event('closed')).how, 'rst');

  alice.events.length = 0;
  const other = await start('carol', '127.0.0.13' as Ip);
  alice.watch(bob, other.endpoint);
  assert.equal((await alice.event('closed')).how, 'timeout');
});

test('watch-open reports a reset, and a peer that accepts and sends nothing', async () => {
  const alice = await start('alice', ALICE_IP);
  const bob = new Host('bob', BOB_IP);
  const accepted: Socket[] = [];
  const server = createServer((socket) => accepted.push(socket));
  closers.push(() => server.close());
  server.listen(PORT, BOB_IP);
  await once(server, 'listening');
  alice.watch(bob);
  const socket = await waitFor(() => accepted[0], { describe: 'the connection' });
  socket.resetAndDestroy();
  assert.equal((await alice.event('closed')).how, 'rst');

  alice.events.length = 0;
  alice.watch(bob);
  const closed = await alice.event('closed');
  assert.equal(closed.how, 'timeout');
});

test('watch-close ends a connection without a message', async () => {
  const { alice, bob } = await both();
  alice.watch(bob);
  await alice.event('opened');
  alice.transport.perform({ kind: 'watch-close', peer: bob.name, segment: SEGMENT });
  await waitFor(() => bob.transport.counters().connections.open === 0, { describe: 'the end at the peer' });
  assert.deepEqual(
    alice.events.filter((event) => event.kind === 'closed'),
    [],
  );
});

test('a new connection of a watching host replaces its older one', async () => {
  const { alice, bob } = await both();
  alice.watch(bob);
  await alice.event('opened');
  const twin = await start('alice', '127.0.0.14' as Ip);
  twin.watch(bob);
  await twin.event('opened');
  assert.equal((await alice.event('closed')).how, 'fin');
  assert.equal(bob.transport.counters().connections.open, 1);
});

test('close() first sends what is queued', async () => {
  const { alice, bob } = await both();
  alice.watch(bob);
  await alice.event('opened');
  const farewell: Message = {
    kind: 'farewell',
    from: alice.name,
    incarnation: 7,
    why: 'restarting',
    lifetimeLeftMs: 1_000,
  };
  alice.transport.perform({ kind: 'watch-send', peer: bob.name, segment: SEGMENT, message: farewell });
  alice.transport.close();
  assert.deepEqual((await bob.message('farewell')).message, farewell);
});

test('packets and connections from a source that is not allowed are refused', async () => {
  const allow = parsePrefix('127.0.0.12/32');
  assert.ok(allow.ok);
  const alice = await start('alice', ALICE_IP);
  const bob = await start('bob', BOB_IP, { allow: [allow.value] });
  alice.send(nack(alice, 1), bob);
  assert.equal(await bob.refusals('source'), 1);
  alice.transport.perform({ kind: 'exchange', with: bob.endpoint });
  await waitFor(() => bob.transport.counters().connections.turnedAway === 1, {
    describe: 'the connection to be refused',
  });
  assert.equal(await bob.refusals('source'), 2);
  assert.deepEqual(bob.events, []);
});

test('a connection to a host with another key is refused and reported on both sides', async () => {
  const alice = await start('alice', ALICE_IP, { keys: [newKey()] });
  const bob = await start('bob', BOB_IP);
  assert.deepEqual(alice.transport.refusals(60_000), []);
  alice.transport.perform({ kind: 'exchange', with: bob.endpoint });
  await alice.refusals('key');
  await bob.refusals('key');
  assert.deepEqual(alice.transport.refusals(60_000), [{ why: 'key', from: BOB_IP }]);
  assert.deepEqual(bob.transport.refusals(60_000), [{ why: 'key', from: ALICE_IP }]);
  assert.deepEqual(alice.warnings, [{ isProblem: true }]);
});

test('a host records that a peer rejects its key, until the peer accepts it', async () => {
  const [old] = KEYS;
  assert.ok(old);
  const added = newKey();
  const alice = await start('alice', ALICE_IP, { keys: [added, old] });
  const bob = await start('bob', BOB_IP);
  alice.watch(bob);
  await alice.event('closed');
  assert.deepEqual([...alice.transport.keyRejecters], [BOB_IP]);
  assert.deepEqual(alice.warnings, [{ isProblem: true }]);
  assert.deepEqual(alice.transport.refusals(60_000), []);
  assert.deepEqual(bob.transport.refusals(60_000), [{ why: 'key', from: ALICE_IP }]);
  bob.transport.setKeys([old, added]);
  alice.watch(bob);
  await alice.event('opened');
  assert.deepEqual([...alice.transport.keyRejecters], []);
  alice.send(nack(alice, 1), bob);
  await bob.message('nack');
  assert.deepEqual(bob.transport.refusals(60_000), [], 'the warning ends with its cause');
});

test('a peer that closes a connection after a stall does not count as refusing the key', async () => {
  let stalledMs = 0;
  const keys = [newKey(), ...KEYS];
  const alice = await start('alice', ALICE_IP, { keys, nowMs: () => after(nowMs(), stalledMs) });
  const server = createServer((socket) => {
    stalledMs = 2_000;
    socket.resume().end(new SealedStream(new Envelope('default', KEYS)).preamble());
  });
  closers.push(() => server.close());
  server.listen(PORT, BOB_IP);
  await once(server, 'listening');
  alice.watch(new Host('bob', BOB_IP));
  await alice.event('closed');
  assert.deepEqual([[...alice.transport.keyRejecters], alice.warnings], [[], []]);
});

test('a peer that stops right after its preamble does not count as refusing the key', async () => {
  const alice = await start('alice', ALICE_IP, { keys: [...KEYS, newKey()] });
  const server = createServer((socket) => {
    socket.resume().end(new SealedStream(new Envelope('default', KEYS)).preamble());
  });
  closers.push(() => server.close());
  server.listen(PORT, BOB_IP);
  await once(server, 'listening');
  alice.watch(new Host('bob', BOB_IP));
  await alice.event('closed');
  assert.deepEqual([[...alice.transport.keyRejecters], alice.warnings], [[], []]);
});

test("a packet with a known key ends the warning for all of its sender's addresses", async () => {
  const [old] = KEYS;
  assert.ok(old);
  const [added, second, stranger] = [newKey(), '127.0.0.13' as Ip, '127.0.0.14' as Ip];
  const bob = await start('bob', BOB_IP, { memberIpsOf: () => [ALICE_IP, second] });
  const alice = await start('alice', ALICE_IP, { keys: [added, old] });
  const others = await Promise.all([second, stranger].map((ip) => start(ip, ip, { keys: [added] })));
  for (const host of [alice, ...others]) host.send(nack(host, 1), bob);
  await waitFor(() => bob.transport.refusals(60_000).length === 3, { describe: 'three refusals' });
  bob.transport.setKeys([old, added]);
  alice.send(nack(alice, 2), bob);
  await bob.message('nack');
  assert.deepEqual(bob.transport.refusals(60_000), [{ why: 'key', from: stranger }]);
});

test('refusals() has every sender, up to a limit for each reason', async () => {
  const bob = await start('bob', BOB_IP);
  const senders = Array.from({ length: 66 }, (_, index) => `127.0.1.${index + 1}` as Ip);
  for (const [index, ip] of senders.entries()) {
    const host = await start(`h${index}`, ip, { keys: [newKey()] });
    host.send(nack(host, 1), bob);
    await waitFor(() => bob.transport.counters().refused['key'] === index + 1, { describe: 'its packet' });
    host.transport.close();
  }
  const refused = bob.transport.refusals(60_000).map(({ from }) => from);
  assert.deepEqual(refused, senders.slice(2));
});

test('packets under another key or label have no effect, and are logged once for all', async () => {
  const alice = await start('alice', ALICE_IP, { keys: [newKey()] });
  const carol = await start('carol', '127.0.0.13' as Ip, { label: 'staging' });
  const bob = await start('bob', BOB_IP);
  for (let seq = 0; seq < 5; seq++) alice.send(nack(alice, seq), bob);
  carol.send(nack(carol, 1), bob);
  await bob.refusals('label');
  await waitFor(() => bob.transport.counters().refused['key'] === 5, { describe: 'five packets' });
  assert.deepEqual(bob.warnings, [{ isProblem: true }, { isProblem: true }]);
  assert.deepEqual(bob.events, []);
  assert.deepEqual(bob.transport.counters().sessions, { proven: 0, unproven: 0, held: 0 });
});

test('another label or another program is reported only for a seed or a member', async () => {
  const [seedIp, memberIp, strangerIp, programIp] = [13, 14, 15, 16].map((last) => `127.0.0.${last}` as Ip);
  assert.ok(seedIp && memberIp && strangerIp && programIp);
  const bob = await start('bob', BOB_IP, {
    isSeed: (ip) => ip === seedIp,
    memberIpsOf: (ip) => (ip === memberIp ? [ip] : []),
  });
  for (const ip of [strangerIp, seedIp, memberIp]) await start(ip, ip, { label: 'staging', keys: undefined });
  const program = createServer((socket) =>
    socket.resume().end('an error message of another program'.repeat(2)),
  );
  closers.push(() => program.close());
  await once(program.listen(PORT, programIp), 'listening');
  for (const ip of [strangerIp, programIp, seedIp, memberIp])
    bob.transport.perform({ kind: 'exchange', with: { ip, port: PORT } });
  await bob.refusals('version');
  await waitFor(() => bob.transport.counters().refused['label'] === 3, { describe: 'three refusals' });
  assert.deepEqual(
    bob.transport
      .refusals(60_000)
      .map(({ from }) => from)
      .sort(),
    [seedIp, memberIp],
  );
  assert.deepEqual([...bob.transport.keyRejecters], []);
});

test('an unexpected echo, as after an outage, is counted but not logged', async () => {
  const bob = await start('bob', BOB_IP);
  const sealer = () => new Sealer<undefined>(new Envelope('default', KEYS), () => 0);
  const [alice, earlier] = [sealer(), sealer()];
  const challenge = earlier.open(Buffer.from(alice.seal(Buffer.of(1))), undefined);
  assert.ok(challenge.kind === 'queued' && challenge.reply !== undefined);
  const echo = alice.open(Buffer.from(challenge.reply), undefined);
  assert.ok(echo.kind === 'challenged');
  const socket = createSocket('udp4');
  closers.push(() => socket.close());
  socket.send(echo.reply, PORT, BOB_IP);
  assert.equal(await bob.refusals('unasked'), 1);
  assert.deepEqual([bob.warnings, bob.transport.refusals(60_000)], [[], []]);
});

test('a datagram that is not from lbd is refused', async () => {
  const bob = await start('bob', BOB_IP);
  const socket = createSocket('udp4');
  closers.push(() => socket.close());
  socket.send('GET / HTTP/1.1', PORT, BOB_IP);
  assert.equal(await bob.refusals('size'), 1);
});

test('a correctly sealed message with invalid content is refused with a reason', async () => {
  const bob = await start('bob', BOB_IP);
  const client = await rawStream(bob);
  client.socket.write(client.stream.seal(Buffer.of(1, 250)));
  await once(client.socket, 'close');
  assert.equal(bob.transport.counters().connections.malformed, 1);
  assert.equal(bob.transport.counters().connections.open, 0);
});

type RawStream = { readonly socket: Socket; readonly stream: SealedStream };

/** A connection with both preambles, whose records the test writes itself. */
async function rawStream(to: Host, keys: readonly GossipKey[] = KEYS): Promise<RawStream> {
  const stream = new SealedStream(new Envelope('default', keys));
  const socket = connect({ host: to.ip, port: PORT, localAddress: '127.0.0.99' });
  closers.push(() => socket.destroy());
  socket.on('error', () => {});
  socket.write(stream.preamble());
  const [data] = (await once(socket, 'data')) as [Buffer];
  assert.deepEqual(stream.push(data), []);
  return { socket, stream };
}

test('a connection that does not speak the protocol of lbd is closed at its first bytes', async () => {
  const bob = await start('bob', BOB_IP);
  const socket = connect({ host: BOB_IP, port: PORT });
  socket.on('error', () => {});
  socket.resume();
  socket.write('GET /metrics HTTP/1.1\r\nHost: bob\r\n\r\n');
  await once(socket, 'close');
  assert.equal(bob.transport.counters().connections.failed, 1);
});

/** Connections without a key: each repeats a preamble that was sent to another connection. */
async function parrots(to: Host, ips: readonly Ip[]): Promise<void> {
  const dial = (localAddress: Ip): Socket => {
    const socket = connect({ host: to.ip, port: PORT, localAddress });
    closers.push(() => socket.destroy());
    return socket.on('error', () => {});
  };
  const [preamble] = (await once(dial('127.0.0.99' as Ip), 'data')) as [Buffer];
  // No more at a time than the accept queue holds: a SYN beyond that is sent again after a second.
  for (let at = 0; at < ips.length; at += 200) {
    const sockets = ips.slice(at, at + 200).map(dial);
    for (const socket of sockets) socket.resume().write(preamble);
    await Promise.all(
      sockets.map((socket) => new Promise((resolve) => socket.once('data', resolve).once('close', resolve))),
    );
  }
}

test('a connection without a message is closed after two seconds, also when it repeats a preamble', async () => {
  const bob = await start('bob', BOB_IP);
  const since = performance.now();
  await parrots(bob, [ALICE_IP]);
  await waitFor(() => bob.transport.counters().connections.open === 0, { describe: 'no connection left' });
  assert.ok(performance.now() - since > 1_500, 'it was closed for something else');
});

test('connections without a message are closed in favour of a member, per source address and in total', async () => {
  const sameIp = new Array<Ip>(40).fill(ALICE_IP);
  const otherIps = Array.from({ length: 1_100 }, (_, index) => `127.0.1.${1 + (index % 50)}` as Ip);
  const { alice, bob } = await both();
  for (const ips of [sameIp, otherIps]) {
    await parrots(bob, ips);
    alice.watch(bob);
    await alice.event('opened');
    assert.equal(bob.transport.counters().connections.turnedAway, 0);
    // The connection of a member stays open, however many others follow.
    await parrots(bob, ips);
    assert.ok(!alice.events.some(({ kind }) => kind === 'closed'));
    alice.transport.perform({ kind: 'watch-close', peer: bob.name, segment: SEGMENT });
    alice.events.length = 0;
  }
});

test('a peer that does not read is disconnected before it uses more memory than one state', async () => {
  const bob = await start('bob', BOB_IP);
  const { socket, stream } = await rawStream(bob);
  socket.write(stream.seal(encodeMessage(stateOf('mallory' as MemberName, true))));
  const { arrival } = await bob.message('state');
  socket.pause();
  const claims = Array.from({ length: 60_000 }, (_, index) => ({
    ip: `2001:db8::${(index + 1).toString(16)}` as Ip,
    owner: bob.name,
    epoch: 1,
  }));
  const large: StateMessage = { ...stateOf(bob.name, false), claims };
  const connectionId = arrival.connectionId ?? 0;
  for (let count = 0; count < 24; count++) {
    bob.transport.perform({ kind: 'reply', connectionId, message: large });
  }
  await waitFor(() => bob.transport.counters().connections.open === 0, { describe: 'the slow peer to go' });
  assert.ok(bob.transport.counters().connections.undelivered > 0);
});

test('setKeys() changes the key of open connections and packets without loss', async () => {
  const [old, fresh] = [newKey(), newKey()];
  const { alice, bob } = await both({ keys: [old] });
  alice.watch(bob);
  await alice.event('opened');
  let seq = 0;
  for (const keys of [[old, fresh], [fresh, old], [fresh]]) {
    for (const host of [alice, bob]) {
      host.transport.setKeys(keys);
      seq++;
      alice.send(nack(alice, seq), bob);
      alice.transport.perform({
        kind: 'watch-send',
        peer: bob.name,
        segment: SEGMENT,
        message: nack(alice, seq),
      });
      await waitFor(() => bob.events.filter(({ kind }) => kind === 'message').length === 1 + 2 * seq, {
        describe: `both messages of step ${seq}`,
      });
    }
  }
  assert.deepEqual(
    alice.events.filter(({ kind }) => kind === 'closed'),
    [],
  );
});

test('all kinds of messages also work over IPv6', async (context) => {
  if (!existsSync('/proc/net/if_inet6')) return context.skip('no IPv6 here');
  const loopback = '::1' as Ip;
  const alice = await start('alice', loopback);
  const bob = await start('bob', loopback, { port: PORT + 1 });
  const there = { ip: loopback, port: PORT + 1 };
  alice.send(nack(alice, 1), there);
  assert.deepEqual((await bob.message('nack')).arrival.from, alice.endpoint);
  alice.watch(bob, there);
  assert.equal((await alice.event('opened')).peer, 'bob');
  assert.equal((await bob.message('hello')).arrival.from.ip, loopback);
});

for (const [where, listenOn, bind] of [
  ['its own address', BOB_IP, [BOB_IP]],
  ['all IPv4 addresses', '0.0.0.0', []],
] as const) {
  test(`start() names the program that may already use the port on ${where}`, async () => {
    const server = createServer();
    closers.push(() => server.close());
    server.listen(PORT, listenOn);
    await once(server, 'listening');
    const bob = new Host('bob', BOB_IP, { bind });
    await assert.rejects(bob.transport.start(), (error: Error) => {
      assert.match(error.message, /cannot listen on TCP [\d.]+:\d+: .*EADDRINUSE.*MetalLB/);
      return true;
    });
  });
}

test('setSegments() moves UDP and TCP to the addresses to listen on', async () => {
  const alice = await start('alice', ALICE_IP);
  const bob = await start('bob', BOB_IP);
  const moved = { ip: '127.0.0.13' as Ip, port: PORT };
  bob.watch(alice);
  await bob.event('opened');
  alice.transport.setSegments([], [moved.ip]);
  await waitFor(
    () => {
      bob.send(nack(bob, 1), moved);
      return alice.events.find(({ kind }) => kind === 'message');
    },
    { describe: 'a packet to the new address' },
  );
  const carol = await start('carol', '127.0.0.14' as Ip);
  carol.watch(alice, moved);
  await carol.event('opened');
  const dave = await start('dave', '127.0.0.15' as Ip);
  dave.watch(alice);
  assert.equal((await dave.event('closed')).how, 'rst');
  // Open connections stay open.
  assert.equal(
    bob.events.some(({ kind }) => kind === 'closed'),
    false,
  );
});

test('start() without addresses listens on all of them', async () => {
  const alice = await start('alice', ALICE_IP, { bind: [] });
  const bob = await start('bob', BOB_IP, { port: PORT + 1 });
  bob.transport.perform({
    kind: 'send',
    to: { ip: ALICE_IP, port: PORT },
    message: nack(bob, 1),
    segment: undefined,
  });
  const { arrival } = await alice.message('nack');
  assert.equal(arrival.from.ip, BOB_IP);
});
