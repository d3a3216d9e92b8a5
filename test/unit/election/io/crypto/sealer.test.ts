import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Envelope, HEADER_BYTES } from '../../../../../src/election/io/crypto/envelope.ts';
import { halfSipHash } from '../../../../../src/election/io/crypto/half-siphash.ts';
import { type GossipKey, newKey } from '../../../../../src/election/io/crypto/key-ring.ts';
import { type OpenResult, Sealer } from '../../../../../src/election/io/crypto/sealer.ts';
import { MAX_PACKET_AGE_MS, RECHALLENGE_AFTER_MS } from '../../../../../src/election/io/crypto/sessions.ts';
import { seededRandom } from '../../../../../src/lib/prng.ts';
import { bootTimeMs } from '../../../../../src/sys/clock.ts';

/** Two hosts with their own clocks. The test is the network between them. */
class Host {
  nowMs = 1_000_000;
  readonly envelope: Envelope;
  readonly sealer: Sealer<string>;

  constructor(label: string, keys: readonly GossipKey[] | undefined) {
    this.envelope = new Envelope(label, keys);
    this.sealer = new Sealer(this.envelope, () => this.nowMs);
  }

  seal(text: string): Buffer {
    return Buffer.from(this.sealer.seal(Buffer.from(text)));
  }

  open(packet: Buffer | Uint8Array, context = ''): OpenResult<string> {
    return this.sealer.open(Buffer.from(packet), context);
  }
}

const KEYS = [newKey()];

function twoHosts(how: readonly GossipKey[] | 'plain' = KEYS): { alice: Host; bob: Host } {
  const keys = how === 'plain' ? undefined : how;
  return { alice: new Host('default', keys), bob: new Host('default', keys) };
}

function textOf(body: Uint8Array): string {
  return Buffer.from(body).toString();
}

function answerOf(opened: OpenResult<string>): Uint8Array {
  assert.ok('reply' in opened && opened.reply !== undefined, JSON.stringify(opened));
  return opened.reply;
}

/** Delivers the packet, its challenge and the echo. Returns what `to` makes of the echo. */
function introduce(from: Host, to: Host, text = 'first'): OpenResult<string> {
  const challenge = answerOf(to.open(from.seal(text), text));
  return to.open(answerOf(from.open(challenge)));
}

function refusal(opened: OpenResult<string>): string {
  return opened.kind === 'refused' ? opened.why : opened.kind;
}

test('halfSipHash() matches the test vectors of its authors', () => {
  const bytes = new DataView(Uint8Array.from({ length: 20 }, (_, index) => index).buffer);
  const hash = (from: number, to: number) => halfSipHash(0x03020100, 0x07060504, bytes, from, to);
  assert.equal(hash(0, 0), 0x5b9f35a9);
  assert.equal(hash(0, 4), 0x89466e2a);
  assert.equal(hash(0, 8), 0x8f84b8d0);
  assert.equal(hash(0, 16), 0x84acb5d9);
});

for (const [how, keys] of [
  ['sealed', KEYS],
  ['plain', 'plain'],
] as const) {
  test(`open() queues the first ${how} packet of a session until its echo, then accepts packets at once`, () => {
    const { alice, bob } = twoHosts(keys);
    const opened = introduce(alice, bob);
    assert.ok(opened.kind === 'proven');
    assert.deepEqual(
      opened.queued.map(({ body, context }) => [textOf(body), context]),
      [['first', 'first']],
    );
    const second = bob.open(alice.seal('second'));
    assert.ok(second.kind === 'fresh');
    assert.equal(textOf(second.body), 'second');
  });

  test(`open() accepts no ${how} packet twice, in whatever order packets arrive`, () => {
    const { alice, bob } = twoHosts(keys);
    introduce(alice, bob);
    const packets = Array.from({ length: 900 }, (_, index) => alice.seal(`packet ${index}`));
    const random = seededRandom(5);
    const shuffled = packets.toSorted(() => random() - 0.5);
    for (const packet of shuffled) assert.equal(refusal(bob.open(packet)), 'fresh');
    for (const packet of shuffled) assert.equal(refusal(bob.open(packet)), 'replayed');
  });
}

test('each kind of packet keeps its number on the wire', () => {
  const { envelope } = new Host('default', undefined);
  const kinds = ['data', 'challenge', 'echo', 'stream', 'pulse'] as const;
  assert.deepEqual(
    kinds.map((kind) => envelope.firstByte(kind)),
    [0x20, 0x21, 0x22, 0x23, 0x25],
  );
});

test('open() refuses the kind of packet that no release sent', () => {
  const { alice, bob } = twoHosts('plain');
  introduce(alice, bob);
  const packet = alice.seal('beat');
  packet[0] = 0x24;
  assert.equal(refusal(bob.open(packet)), 'version');
});

test('open() refuses a packet that is older than the window', () => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  const old = alice.seal('old');
  for (let count = 0; count < 1_024; count++) alice.seal('on the way to somebody else');
  assert.equal(refusal(bob.open(alice.seal('new'))), 'fresh');
  assert.equal(refusal(bob.open(old)), 'replayed');
});

test('open() accepts nothing of a recorded session after a restart, as no host echoes the challenge', () => {
  const { alice, bob } = twoHosts();
  const recorded = [alice.seal('first'), alice.seal('second'), alice.seal('third')];
  const [first] = recorded;
  assert.ok(first !== undefined);
  const challenge = answerOf(bob.open(first));
  const echo = answerOf(alice.open(challenge));
  assert.equal(bob.open(echo).kind, 'proven');
  const restarted = new Host('default', KEYS);
  const kinds = [...recorded, echo].map((packet) => refusal(restarted.open(packet)));
  assert.deepEqual(kinds, ['queued', 'queued', 'queued', 'unasked']);
});

test('open() answers a challenge once, and never one for another session', () => {
  const { alice, bob } = twoHosts();
  const challenge = answerOf(bob.open(alice.seal('first')));
  assert.equal(refusal(alice.open(challenge)), 'challenged');
  for (let count = 0; count < 10; count++) assert.equal(refusal(alice.open(challenge)), 'replayed');
  // An attacker records the challenge to alice, and replays it to others and to alice after a restart.
  const next = new Host('default', KEYS);
  for (let count = 0; count < 10; count++) assert.equal(refusal(next.open(challenge)), 'replayed');
});

test('open() never answers a recorded challenge again, however many there are', () => {
  const { alice, bob } = twoHosts();
  introduce(bob, alice);
  introduce(alice, bob);
  const recorded: Uint8Array[] = [];
  // More than bob remembers. An attacker on the path delays each packet of bob for a moment.
  while (recorded.length < 9_000) {
    const kept = bob.seal('beat');
    for (const host of [alice, bob]) host.nowMs += MAX_PACKET_AGE_MS + 1;
    const challenge = answerOf(alice.open(kept));
    recorded.push(challenge);
    alice.open(answerOf(bob.open(challenge)));
  }
  bob.open(alice.seal('beat'));
  const answered = recorded.filter((challenge) => bob.open(challenge).kind === 'challenged');
  assert.equal(answered.length, 0);
});

test('open() still answers challenges of new members after many recorded ones', () => {
  const { alice, bob } = twoHosts();
  const recorded = answerOf(bob.open(alice.seal('first')));
  for (let count = 0; count < 20_000; count++) alice.open(recorded);
  assert.equal(introduce(alice, new Host('default', KEYS)).kind, 'proven');
});

test('open() refuses replayed packets without decrypting them', (context) => {
  const { alice, bob } = twoHosts();
  const data = alice.seal('first');
  const challenge = answerOf(bob.open(data));
  const echo = answerOf(alice.open(challenge));
  bob.open(echo);
  const next = new Host('default', KEYS);
  next.open(challenge);
  for (const host of [alice, bob, next])
    context.mock.method(host.envelope, 'decrypt', () => assert.fail('decrypted'));
  assert.equal(refusal(bob.open(data)), 'replayed');
  assert.equal(refusal(bob.open(echo)), 'replayed');
  assert.equal(refusal(alice.open(challenge)), 'replayed');
  assert.equal(refusal(next.open(challenge)), 'replayed');
  assert.equal(refusal(next.open(echo)), 'unasked');
});

test('open() sends a new challenge when packets were delayed, and drops the late packets', () => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  assert.equal(refusal(bob.open(alice.seal('at once'))), 'fresh');
  const kept = alice.seal('kept back');
  for (const host of [alice, bob]) host.nowMs += MAX_PACKET_AGE_MS + 500;
  const challenge = answerOf(bob.open(kept));
  const opened = bob.open(answerOf(alice.open(challenge)));
  assert.ok(opened.kind === 'proven');
  assert.deepEqual(opened.queued, []);
  assert.equal(bob.sealer.droppedCount, 1);
  assert.equal(refusal(bob.open(alice.seal('at once'))), 'fresh');
});

test("open() accepts packets after one round trip when a host's clock was paused", () => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  bob.nowMs += 60_000;
  const opened = introduce(alice, bob, 'after the pause');
  assert.ok(opened.kind === 'proven');
  assert.deepEqual(
    opened.queued.map(({ body }) => textOf(body)),
    ['after the pause'],
  );
});

test('open() rejects no packet and sends no new challenge when wall clocks are stepped by 300 s', (context) => {
  const start = Date.now();
  const clock = (): number => bootTimeMs();
  const [alice, bob] = [new Envelope('default', KEYS), new Envelope('default', KEYS)].map(
    (envelope) => new Sealer<string>(envelope, clock),
  ) as [Sealer<string>, Sealer<string>];
  const pass = (from: Sealer<string>, to: Sealer<string>): OpenResult<string> =>
    to.open(Buffer.from(from.seal(Buffer.from('heartbeat'))), '');
  const challenge = answerOf(pass(alice, bob));
  const echo = answerOf(alice.open(Buffer.from(challenge), ''));
  assert.equal(bob.open(Buffer.from(echo), '').kind, 'proven');
  context.mock.timers.enable({ apis: ['Date'], now: start });
  for (const stepMs of [300_000, -300_000, -600_000, 0]) {
    const packet = Buffer.from(alice.seal(Buffer.from('on its way')));
    context.mock.timers.setTime(Math.max(0, start + stepMs));
    assert.equal(bob.open(packet, '').kind, 'fresh', `${stepMs} ms`);
    assert.equal(pass(alice, bob).kind, 'fresh', `${stepMs} ms`);
  }
});

test('open() sends a new challenge every ten minutes, and not more often when clocks drift apart', () => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  let proofs = 0;
  for (let minute = 1; minute <= 24 * 60; minute++) {
    alice.nowMs += 60_000;
    // 500 ppm: 43 s a day.
    bob.nowMs += 60_030;
    const opened = bob.open(alice.seal('heartbeat'));
    if (opened.kind === 'fresh') continue;
    const proven = bob.open(answerOf(alice.open(answerOf(opened))));
    assert.equal(proven.kind === 'proven' && proven.queued.length, 1, 'the packet is not lost');
    proofs += 1;
  }
  assert.equal(proofs, (24 * 3_600_000) / RECHALLENGE_AFTER_MS);
});

test('open() accepts no packet that was delayed for long, however slowly an attacker on the path increases the delay', () => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  const onTheWay: { readonly packet: Uint8Array; readonly sentAtMs: number }[] = [];
  const startMs = bob.nowMs;
  let oldestMs = 0;
  for (let count = 0; count < 3 * 360; count++) {
    for (const host of [alice, bob]) host.nowMs += 10_000;
    onTheWay.push({ packet: alice.seal('heartbeat'), sentAtMs: alice.nowMs });
    // The delay grows by 0.5 ms per second, like clock drift. The echoes are delayed as long.
    const keptMs = (bob.nowMs - startMs) * 0.0005;
    while (onTheWay[0] !== undefined && onTheWay[0].sentAtMs + keptMs <= bob.nowMs) {
      const { packet, sentAtMs } = onTheWay.shift() as (typeof onTheWay)[0];
      const opened = bob.open(packet);
      if (opened.kind === 'fresh') oldestMs = Math.max(oldestMs, bob.nowMs - sentAtMs);
      if (opened.kind !== 'queued' || opened.reply === undefined) continue;
      const echo = answerOf(alice.open(opened.reply));
      for (const host of [alice, bob]) host.nowMs += keptMs;
      bob.open(echo);
    }
  }
  assert.ok(oldestMs > 0 && oldestMs <= MAX_PACKET_AGE_MS, `${oldestMs} ms`);
});

test('open() accepts no older packets when the echo was delayed as well', () => {
  for (const keptMs of [100, MAX_PACKET_AGE_MS - 1, MAX_PACKET_AGE_MS, 900]) {
    const { alice, bob } = twoHosts();
    introduce(alice, bob);
    const pass = (ms: number) => {
      for (const host of [alice, bob]) host.nowMs += ms;
    };
    const late = alice.seal('late enough to ask for proof');
    pass(MAX_PACKET_AGE_MS + 1);
    const echo = answerOf(alice.open(answerOf(bob.open(late))));
    // The last packets before alice dies.
    const last = Array.from({ length: 100 }, () => alice.seal('heartbeat'));
    pass(keptMs);
    bob.open(echo);
    let ageMs = keptMs;
    let oldestMs = 0;
    for (const packet of last) {
      if (bob.open(packet).kind === 'fresh') oldestMs = ageMs;
      pass(20);
      ageMs += 20;
    }
    assert.ok(oldestMs <= MAX_PACKET_AGE_MS, `${oldestMs} ms old, echo after ${keptMs} ms`);
  }
});

test('open() accepts the proof on a slow path, where the echo arrives after further challenges', () => {
  const { alice, bob } = twoHosts();
  const challenge = answerOf(bob.open(alice.seal('first')));
  for (let count = 0; count < 8; count++) {
    bob.nowMs += 60;
    bob.open(alice.seal('again'));
  }
  assert.equal(bob.open(answerOf(alice.open(challenge))).kind, 'proven');
});

test('open() accepts the second echo of a repeated challenge, but trusts no further packets because of it', () => {
  const { alice, bob } = twoHosts();
  const challenges = [answerOf(bob.open(alice.seal('first')))];
  bob.nowMs += 60;
  challenges.push(answerOf(bob.open(alice.seal('again'))));
  const [first, second] = challenges.map((challenge) => answerOf(alice.open(challenge)));
  assert.ok(first !== undefined && second !== undefined);
  const proven = bob.open(first);
  assert.equal(proven.kind === 'proven' && proven.queued.length, 2);
  // An attacker delays the echo until the session needs a new proof.
  bob.nowMs += MAX_PACKET_AGE_MS + 500;
  assert.equal(refusal(bob.open(alice.seal('late'))), 'queued');
  const repeated = bob.open(second);
  assert.equal(repeated.kind === 'proven' && repeated.queued.length, 0);
  assert.notEqual(refusal(bob.open(alice.seal('next'))), 'fresh');
});

test('open() refuses an echo that arrives too late', () => {
  const { alice, bob } = twoHosts();
  const challenge = answerOf(bob.open(alice.seal('first')));
  const echo = answerOf(alice.open(challenge));
  bob.nowMs += MAX_PACKET_AGE_MS + 1;
  assert.equal(refusal(bob.open(echo)), 'unasked');
});

test('open() sends at most one challenge in 50 ms, and queues 8 packets of a session', () => {
  const { alice, bob } = twoHosts();
  const challenge = answerOf(bob.open(alice.seal('0')));
  for (let count = 1; count < 20; count++) {
    const opened = bob.open(alice.seal(String(count)));
    assert.ok(opened.kind === 'queued');
    assert.equal(opened.reply, undefined);
  }
  assert.equal(bob.sealer.sessions.held, 8);
  const opened = bob.open(answerOf(alice.open(challenge)));
  assert.ok(opened.kind === 'proven');
  assert.deepEqual(
    opened.queued.map(({ body }) => textOf(body)),
    ['12', '13', '14', '15', '16', '17', '18', '19'],
  );
});

test('open() keeps a bounded number of unproven sessions', () => {
  const { bob } = twoHosts();
  for (let count = 0; count < 3_000; count++) bob.open(new Host('default', KEYS).seal('hello'));
  const { proven, unproven, held } = bob.sealer.sessions;
  assert.deepEqual({ proven, unproven }, { proven: 0, unproven: 1_024 });
  assert.ok(held <= 1_024);
});

test('open() refuses with the reason that an operator needs', () => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  const plain = new Host('default', undefined);
  const good = alice.seal('message');
  const forged = Buffer.from(alice.seal('message'));
  forged[30] = (forged[30] ?? 0) ^ 1;
  const renumbered = Buffer.from(good);
  renumbered[15] = (renumbered[15] ?? 0) ^ 1;
  const cases: readonly (readonly [string, Host, Buffer])[] = [
    ['size', bob, Buffer.alloc(0)],
    ['size', bob, good.subarray(0, 19)],
    ['forged', bob, Buffer.from(alice.seal('message')).subarray(0, 25)],
    ['version', bob, Buffer.alloc(60)],
    ['version', bob, Buffer.from('GET / HTTP/1.1\r\nHost: example.com')],
    ['sealing', plain, good],
    ['sealing', bob, plain.seal('message')],
    ['label', new Host('staging', KEYS), good],
    ['key', new Host('default', [newKey()]), good],
    ['key', bob, renumbered],
    ['forged', bob, forged],
    ['own', alice, good],
  ];
  for (const [why, host, packet] of cases) assert.equal(refusal(host.open(packet)), why, why);
});

test('open() decrypts no packet that was altered in transit, or spliced from two packets', (context) => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  const decrypt = context.mock.method(bob.envelope, 'decrypt');
  const [one, other] = [alice.seal('one message'), alice.seal('one another')];
  for (let at = 0; at < one.length; at++) {
    const changed = Buffer.from(one);
    changed[at] = (changed[at] ?? 0) ^ 0x10;
    assert.equal(bob.open(changed).kind, 'refused');
  }
  const mixed = Buffer.concat([one.subarray(0, HEADER_BYTES), other.subarray(HEADER_BYTES)]);
  assert.equal(refusal(bob.open(mixed)), 'forged');
  // One in 65,536 passes this check by chance.
  assert.ok(decrypt.mock.callCount() <= 1);
  assert.equal(refusal(bob.open(one)), 'fresh');
});

test('setKeys() rotates keys without rejecting packets in flight', () => {
  const [old, fresh] = [newKey(), newKey()];
  const { alice, bob } = twoHosts([old]);
  introduce(alice, bob);
  introduce(bob, alice);
  const steps = [[old, fresh], [fresh, old], [fresh]];
  for (const keys of steps) {
    for (const host of [alice, bob]) {
      const under = [alice.seal('before'), bob.seal('before')];
      host.envelope.setKeys(keys);
      assert.equal(refusal(bob.open(under[0] ?? Buffer.alloc(0))), 'fresh');
      assert.equal(refusal(alice.open(under[1] ?? Buffer.alloc(0))), 'fresh');
      assert.equal(refusal(bob.open(alice.seal('after'))), 'fresh');
      assert.equal(refusal(alice.open(bob.seal('after'))), 'fresh');
    }
  }
  const late = new Host('default', [old]);
  assert.equal(refusal(bob.open(late.seal('removed'))), 'key');
});

test('open() begins a new session before the time range of the current one ends', () => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  alice.nowMs += 2 ** 31;
  bob.nowMs += 2 ** 31;
  assert.equal(introduce(alice, bob).kind, 'proven');
  assert.equal(bob.sealer.sessions.proven, 2);
});

test('seal() adds 40 bytes to a message, and open() refuses mutated packets', () => {
  const { alice, bob } = twoHosts();
  introduce(alice, bob);
  const message = 'a message of some length';
  assert.equal(alice.seal(message).length - message.length, 40);
  const random = seededRandom(11);
  for (let count = 0; count < 20_000; count++) {
    const packet = Buffer.from(alice.seal(message));
    const at = Math.floor(random() * packet.length);
    packet[at] = (packet[at] ?? 0) ^ (1 << Math.floor(random() * 8));
    assert.equal(bob.open(packet).kind, 'refused');
  }
  assert.deepEqual(bob.sealer.sessions, { proven: 1, unproven: 0, held: 0 });
  assert.equal(refusal(bob.open(alice.seal(message))), 'fresh');
});
