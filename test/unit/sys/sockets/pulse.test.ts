import assert from 'node:assert/strict';
import { afterEach, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { AF_INET, SO_TIMESTAMPNS, SOCK_DGRAM, SOL_SOCKET } from '../../../../src/sys/constants.ts';
import { Pulse, type PulseOptions, type PulseReading } from '../../../../src/sys/sockets/pulse.ts';
import { sockaddrInet } from '../../../../src/sys/sockets/sockaddr.ts';
import { type Datagram, RawSocket } from '../../../../src/sys/sockets/socket.ts';
import { listener, native, nextLoopRound, receive } from '../support.ts';

/** Together with a beat, the sum exceeds 24 bits. */
const SUBNET = 0xff_fff0;
const HEADER = Uint8Array.of(0x15, 1, 2, 3);
/** A limit that a busy machine never reaches. */
const PATIENT_MS = 60_000;
const open: { close(): void }[] = [];

afterEach(async () => {
  for (const one of open.splice(0)) one.close();
  await nextLoopRound();
});

function udpSocket(): RawSocket {
  const socket = new RawSocket(AF_INET, SOCK_DGRAM, 0, native);
  socket.setOption(SOL_SOCKET, SO_TIMESTAMPNS, 1);
  socket.bind(sockaddrInet(Uint8Array.of(127, 0, 0, 1), 0));
  open.push(socket);
  return socket;
}

/** A process that sends heartbeats: its socket, its key and the events that it received. */
class Process {
  readonly socket = udpSocket();
  readonly key: Uint8Array;
  readonly pulse: Pulse;
  news = 0;
  /** The beats that were due at the time of the report. */
  readonly dueAtNews: number[] = [];

  constructor(seed: number, options: Partial<PulseOptions> = {}) {
    this.key = Uint8Array.from({ length: 16 }, (_, index) => seed + index);
    const timing = { everyMs: 10, silentMs: PATIENT_MS, lateMs: PATIENT_MS };
    const onChange = (): void => {
      this.news += 1;
      this.pulse.read();
      this.dueAtNews.push(this.pulse.dueAt);
    };
    const onThrow = (thrown: unknown): never => {
      throw thrown;
    };
    this.pulse = new Pulse(
      { header: HEADER, key: this.key, ...timing, onChange, onThrow, ...options },
      native,
    );
    open.push({ close: () => this.pulse.stop() });
  }

  hears(...others: readonly Process[]): void {
    this.pulse.setPeers(
      others.map(({ socket, key }) => ({
        socket: this.socket,
        address: socket.localAddress(),
        subnet: SUBNET,
        key,
      })),
    );
  }

  read(place = 0): PulseReading | undefined {
    this.pulse.read();
    return this.pulse.peer(place);
  }
}

/** Short enough that `hang()` counts as a pause. */
const NOTICES = { lateMs: 100 };
/** A peer is silent after six beats, and a heartbeat that answers an older beat is late. */
const IMPATIENT = { silentMs: 60 };

/** Blocks the event loop. */
function hang(ms: number): void {
  const endAt = performance.now() + ms;
  while (performance.now() < endAt);
}

async function until(condition: () => boolean): Promise<void> {
  const endAt = performance.now() + PATIENT_MS;
  while (!condition()) {
    assert.ok(performance.now() < endAt, `timed out: ${condition}`);
    await sleep(1);
  }
}

test("Pulse reports nothing while two processes receive each other's heartbeats", async () => {
  const [one, other] = [new Process(1), new Process(2)];
  one.hears(other);
  other.hears(one);
  await until(() => [one, other].every((process) => process.read()?.lastReceivedAt !== undefined));
  const before = native.bootTimeMs();
  await until(() => (one.read()?.lastReceivedAt ?? 0) > before && one.pulse.counters.received > 15);
  assert.equal(one.read()?.isSilent, false);
  assert.equal(one.news + other.news, 0);
  const { sent, refused } = one.pulse.counters;
  assert.ok(sent > 10, `${sent} sent`);
  assert.equal(refused, 0);
});

test('a heartbeat packet has a header, a growing number, and the SipHash-2-4 of both', async () => {
  const [one, plain] = [new Process(0), udpSocket()];
  const came = datagramsOf(plain);
  one.pulse.setPeers([{ socket: one.socket, address: plain.localAddress(), subnet: 0, key: undefined }]);
  await until(() => came.length >= 2);
  const [first, second] = came;
  assert.ok(first && second);
  assert.equal(first.length, 20);
  assert.deepEqual(first.subarray(0, 4), Buffer.from(HEADER));
  // The packet acknowledges nothing, because the receiver has sent no beat yet.
  const number = first.readBigUInt64BE(4);
  assert.equal(number, (1n << 63n) | (((number & ~(1n << 63n)) >> 25n) << 25n));
  assert.equal(second.readBigUInt64BE(4), number + (1n << 25n));
  assert.equal(first.readBigUInt64LE(12), sipHash(one.key, first.subarray(0, 12)));
  // The test vector of SipHash's authors for 12 bytes.
  const counting = Uint8Array.from({ length: 16 }, (_, index) => index);
  assert.equal(sipHash(counting, counting.subarray(0, 12)), 0x751e8fbc860ee5fbn);
});

test('Pulse reports a silent peer once, and once more when the peer recovers', async () => {
  const silentMs = 200;
  const [one, other] = [new Process(1, { silentMs }), udpSocket()];
  const key = new Uint8Array(16).fill(7);
  const heard = datagramsOf(other);
  const beat = (count: bigint) => {
    const answered = ((heard.at(-1)?.readBigUInt64BE(4) ?? 0n) >> 25n) & 0xff_ffffn;
    other.send(signed((1n << 63n) | (count << 25n) | (1n << 24n) | answered, key), one.socket.localAddress());
  };
  one.pulse.setPeers([{ socket: one.socket, address: other.localAddress(), subnet: 0, key }]);
  await until(() => heard.length > 0);
  beat(1n);
  await until(() => one.news > 0);
  const silent = one.pulse.peer(0);
  assert.ok(silent?.isSilent && silent.lastReceivedAt);
  const sinceMs = native.bootTimeMs() - silent.lastReceivedAt;
  assert.ok(sinceMs >= silentMs, `reported after ${sinceMs} ms`);
  await sleep(100);
  assert.equal(one.news, 1);
  beat(2n);
  await until(() => one.news > 1);
  const again = one.pulse.peer(0);
  assert.ok(again?.lastReceivedAt && again.lastReceivedAt > silent.lastReceivedAt, JSON.stringify(again));
  // On a busy machine, the peer may already be silent a second time.
  if (one.news < 3) assert.ok(again.gapMs > silentMs, JSON.stringify(again));
  assert.ok(!again.isSilent || native.bootTimeMs() - again.lastReceivedAt >= silentMs);
  assert.equal(one.read()?.gapMs, 0, 'a gap is reported once');
});

test('Pulse reports a peer as silent if none of its heartbeats was ever accepted because it has a new key', async () => {
  const [one, other, dead] = [new Process(1, IMPATIENT), new Process(2), new Process(3)];
  one.hears(other);
  other.hears(one);
  await until(() => one.read()?.lastReceivedAt !== undefined);
  const [since, before] = [native.bootTimeMs(), one.news];
  one.hears(dead);
  assert.deepEqual(one.read(), { lastReceivedAt: undefined, gapMs: 0, isSilent: false });
  await until(() => one.news > before);
  const sinceMs = native.bootTimeMs() - since;
  assert.ok(sinceMs >= IMPATIENT.silentMs, `reported after ${sinceMs} ms`);
  assert.deepEqual(one.pulse.peer(0), { lastReceivedAt: undefined, gapMs: 0, isSilent: true });
});

test('a process with a blocked event loop sends no heartbeats, and is notified of the stall before it sends again', async () => {
  const [one, other] = [new Process(1, NOTICES), new Process(2, NOTICES)];
  one.hears(other);
  other.hears(one);
  await until(() => one.read()?.lastReceivedAt !== undefined);
  const { sent } = one.pulse.counters;
  hang(250);
  one.pulse.read();
  assert.equal(one.pulse.counters.sent, sent);
  const missedAt = one.pulse.dueAt;
  assert.ok(native.bootTimeMs() - missedAt > 200, 'the beat that was missed is shown');
  await sleep(20);
  assert.ok(!one.dueAtNews.includes(missedAt), 'read() has already shown the pause');
  const told: number[] = [];
  const third = new Process(3, { ...NOTICES, onChange: () => told.push(native.bootTimeMs()) });
  hang(200);
  await until(() => told.length > 0);
  third.pulse.read();
  assert.equal(third.pulse.counters.sent, 0);
});

test("a peer's silence adds up across stalls, which themselves do not count", async () => {
  const one = new Process(1, { everyMs: 10, lateMs: 5, silentMs: 60 });
  one.hears(new Process(2));
  const isSilentAfterStall = async (): Promise<boolean> => {
    hang(70);
    await sleep(1);
    return one.read()?.isSilent === true;
  };
  let stallCount = 1;
  // Each stall is noticed only from the next beat on, so up to 10 ms of it count.
  while (!(await isSilentAfterStall()))
    assert.ok(++stallCount < 100, 'the timeout starts over after each stall');
  assert.ok(stallCount > 1);
});

test('Pulse rejects packets with a wrong key, an old number or a wrong header', async () => {
  const [one, other] = [new Process(1), udpSocket()];
  const key = new Uint8Array(16).fill(7);
  one.pulse.setPeers([{ socket: one.socket, address: other.localAddress(), subnet: 0, key }]);
  // Plain numbers, as sent by an lbd whose heartbeats don't answer earlier ones.
  const packet = (number: number, signer = key, header = HEADER) => signed(BigInt(number), signer, header);
  const to = one.socket.localAddress();
  const refused = async (from: RawSocket, bytes: Uint8Array): Promise<void> => {
    const before = one.read()?.lastReceivedAt;
    const count = one.pulse.counters.refused;
    from.send(bytes, to);
    await until(() => one.read()?.lastReceivedAt !== before || one.pulse.counters.refused > count);
    assert.equal(one.pulse.counters.refused, count + 1);
    assert.equal(one.read()?.lastReceivedAt, before);
  };
  await refused(other, packet(5, new Uint8Array(16)));
  other.send(packet(5), to);
  await until(() => one.read()?.lastReceivedAt !== undefined);
  await refused(other, packet(5));
  await refused(other, packet(4));
  await refused(other, packet(6, key, Uint8Array.of(0x15, 1, 2, 4)));
  await refused(other, packet(6).subarray(0, 19));
  await refused(other, Buffer.concat([packet(6), Buffer.alloc(1)]));
  await refused(other, new Uint8Array(0));
  const before = one.read()?.lastReceivedAt ?? 0;
  other.send(packet(6), to);
  await until(() => (one.read()?.lastReceivedAt ?? 0) > before);
});

test('a heartbeat counts if it acknowledges a recent beat, but not if it was delayed', async () => {
  const [one, other] = [new Process(1, IMPATIENT), udpSocket()];
  const key = new Uint8Array(16).fill(7);
  const heard = datagramsOf(other);
  const lastBeat = (): bigint => (heard.at(-1)?.readBigUInt64BE(4) ?? 0n) >> 25n;
  let beat = 0n;
  const answer = (answered: bigint | undefined, subnet = SUBNET): Buffer => {
    const low = answered === undefined ? 0n : (1n << 24n) | ((answered + BigInt(subnet)) & 0xff_ffffn);
    return signed((1n << 63n) | (++beat << 25n) | low, key);
  };
  const to = one.socket.localAddress();
  const believes = async (packet: Buffer): Promise<boolean> => {
    const before = one.read()?.lastReceivedAt;
    const { late } = one.pulse.counters;
    other.send(packet, to);
    await until(() => one.read()?.lastReceivedAt !== before || one.pulse.counters.late > late);
    return one.pulse.counters.late === late;
  };
  one.pulse.setPeers([{ socket: one.socket, address: other.localAddress(), subnet: SUBNET, key }]);
  assert.ok(await believes(answer(undefined)), 'it may have heard none yet');
  await until(() => heard.length > 0);
  assert.ok(await believes(answer(lastBeat())));
  assert.ok(!(await believes(answer(lastBeat(), SUBNET - 100))), 'it comes from another subnet');
  const kept = answer(lastBeat());
  const count = heard.length;
  await until(() => heard.length > count + 10);
  assert.ok(!(await believes(kept)));
  assert.ok(!(await believes(answer(undefined))));
  assert.ok(await believes(answer(lastBeat())));
  assert.equal(one.pulse.counters.refused, 0);
});

test('a heartbeat counts only for the host to which it was sent', async () => {
  const [one, other, third] = [new Process(1), new Process(2), new Process(3, IMPATIENT)];
  const relay = udpSocket();
  let isCopied = false;
  const isFrom = ({ socket }: Process, sender: Uint8Array) =>
    Buffer.compare(socket.localAddress(), sender) === 0;
  const pass = ({ bytes, sender }: Datagram): void => {
    if (isFrom(one, sender)) relay.send(bytes, other.socket.localAddress());
    if (!isFrom(other, sender)) return;
    relay.send(bytes, one.socket.localAddress());
    if (isCopied) relay.send(bytes, third.socket.localAddress());
  };
  relay.startPolling(listener({ onDatagrams: (datagrams) => datagrams.forEach(pass) }));
  for (const [process, { key }] of [
    [one, other],
    [other, one],
    [third, other],
  ] as const)
    process.pulse.setPeers([{ socket: process.socket, address: relay.localAddress(), subnet: SUBNET, key }]);
  await until(() => one.read()?.lastReceivedAt !== undefined && other.read()?.lastReceivedAt !== undefined);
  isCopied = true;
  await until(() => third.read() !== undefined && third.pulse.counters.late > 5);
  assert.equal(third.read()?.lastReceivedAt, undefined);
  assert.ok(!one.read()?.isSilent);
});

test('heartbeats of a peer without a known key count neither as refused nor as valid', async () => {
  const [one, other, stranger] = [new Process(1), new Process(2), new Process(3)];
  for (const early of [other, stranger]) early.hears(one);
  one.pulse.setPeers([
    { socket: one.socket, address: other.socket.localAddress(), subnet: 0, key: undefined },
  ]);
  await until(() => one.read() !== undefined && one.pulse.counters.received > 5);
  assert.equal(one.read()?.lastReceivedAt, undefined);
  assert.equal(one.pulse.counters.refused, 0);
  one.hears(other);
  await until(() => one.read()?.lastReceivedAt !== undefined);
  assert.equal(one.pulse.counters.refused, 0);
});

test('a peer that cannot be reached does not affect the others', async () => {
  const [one, plain] = [new Process(1), udpSocket()];
  const unreachable = sockaddrInet(Uint8Array.of(255, 255, 255, 255), 9);
  const peer = (address: Uint8Array) => ({ socket: one.socket, address, subnet: 0, key: undefined });
  one.pulse.setPeers([unreachable, unreachable, plain.localAddress(), unreachable].map(peer));
  await receive(plain, 3);
  one.pulse.read();
  assert.ok(one.pulse.counters.sent >= 3);
});

test('Pulse survives closed sockets, and can be stopped from its own callback', async () => {
  const [one, other] = [new Process(1, IMPATIENT), new Process(2)];
  one.hears(other);
  other.hears(one);
  await until(() => one.read()?.lastReceivedAt !== undefined);
  other.socket.close();
  await until(() => one.read()?.isSilent === true);
  one.socket.close();
  await sleep(50);
  let news = 0;
  const third: Process = new Process(3, {
    ...NOTICES,
    onChange: () => {
      news += 1;
      third.pulse.stop();
    },
  });
  hang(200);
  await until(() => news > 0);
  await sleep(50);
  assert.equal(news, 1);
  third.pulse.setPeers([]);
  third.pulse.read();
});

/** Collects the packets that arrive at a socket from now on. */
function datagramsOf(socket: RawSocket): readonly Buffer[] {
  const came: Buffer[] = [];
  socket.startPolling(
    listener({ onDatagrams: (datagrams) => came.push(...datagrams.map(({ bytes }) => Buffer.from(bytes))) }),
  );
  return came;
}

function signed(number: bigint, key: Uint8Array, header = HEADER): Buffer {
  const bytes = Buffer.alloc(20);
  bytes.set(header);
  bytes.writeBigUInt64BE(number, 4);
  bytes.writeBigUInt64LE(sipHash(key, bytes.subarray(0, 12)), 12);
  return bytes;
}

/** SipHash-2-4 as in its authors' reference code, for messages of 12 bytes. */
function sipHash(key: Uint8Array, message: Uint8Array): bigint {
  const mask = 2n ** 64n - 1n;
  const little = (bytes: Uint8Array): bigint =>
    bytes.reduceRight((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
  const rotate = (value: bigint, bits: bigint): bigint => ((value << bits) | (value >> (64n - bits))) & mask;
  const [k0, k1] = [little(key.subarray(0, 8)), little(key.subarray(8))];
  let [v0, v1] = [k0 ^ 0x736f6d6570736575n, k1 ^ 0x646f72616e646f6dn];
  let [v2, v3] = [k0 ^ 0x6c7967656e657261n, k1 ^ 0x7465646279746573n];
  const round = (): void => {
    v0 = (v0 + v1) & mask;
    v1 = rotate(v1, 13n) ^ v0;
    v0 = rotate(v0, 32n);
    v2 = (v2 + v3) & mask;
    v3 = rotate(v3, 16n) ^ v2;
    v0 = (v0 + v3) & mask;
    v3 = rotate(v3, 21n) ^ v0;
    v2 = (v2 + v1) & mask;
    v1 = rotate(v1, 17n) ^ v2;
    v2 = rotate(v2, 32n);
  };
  const last = little(message.subarray(8)) | (BigInt(message.length) << 56n);
  for (const block of [little(message.subarray(0, 8)), last]) {
    v3 ^= block;
    round();
    round();
    v0 ^= block;
  }
  v2 ^= 0xffn;
  for (let count = 0; count < 4; count++) round();
  return v0 ^ v1 ^ v2 ^ v3;
}
