import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  type BfdEffect,
  type BfdEvent,
  type BfdState,
  bfdSchedule,
  initialBfd,
  stepBfd,
} from '../../../src/bgp/bfd.ts';
import { type BfdPacket, decodeBfd, encodeBfd } from '../../../src/bgp/bfd-codec.ts';
import { seededRandom } from '../../../src/lib/prng.ts';
import { fc } from '../fast-check.ts';
import { fromHex, hex } from './support.ts';

/** One end of a session, with a model of the native thread: it repeats packets, compares them and checks deadlines. */
class End {
  state: BfdState;
  readonly events: (BfdEffect & { readonly atMs: number })[] = [];
  #lastSeen = '';
  #heardAtMs = 0;
  #sendAtMs = 0;

  constructor(discriminator: number, intervalMs: number) {
    this.state = initialBfd(discriminator, intervalMs);
  }

  /** Returns the packets that leave at this millisecond. */
  turn(nowMs: number, random: () => number): readonly Uint8Array[] {
    const { bytes, everyMs, detectMs } = bfdSchedule(this.state);
    if (detectMs !== undefined && nowMs - this.#heardAtMs >= detectMs) {
      this.#lastSeen = '';
      return this.step({ kind: 'silence' }, nowMs);
    }
    if (nowMs < this.#sendAtMs) return [];
    this.#sendAtMs = nowMs + everyMs * (1 - random() / 4);
    return [bytes];
  }

  receive(bytes: Uint8Array, nowMs: number): readonly Uint8Array[] {
    const packet = decodeBfd(bytes);
    assert.ok(packet.ok);
    this.#heardAtMs = nowMs;
    if (hex(bytes) === this.#lastSeen && !packet.value.isPoll) return [];
    this.#lastSeen = hex(bytes);
    return this.step({ kind: 'received', packet: packet.value }, nowMs);
  }

  step(event: BfdEvent, nowMs: number): readonly Uint8Array[] {
    const before = bfdSchedule(this.state);
    const { state, effects } = stepBfd(this.state, event);
    this.state = state;
    // A changed packet is sent at once, as far as the interval allows.
    if (hex(before.bytes) !== hex(bfdSchedule(state).bytes))
      this.#sendAtMs = Math.min(this.#sendAtMs, nowMs + 10);
    this.events.push(...effects.map((effect) => ({ ...effect, atMs: nowMs })));
    return effects.flatMap((effect) => (effect.kind === 'reply' ? [effect.bytes] : []));
  }

  get ups(): readonly string[] {
    return this.events.flatMap(({ kind }) => (kind === 'reply' ? [] : [kind]));
  }
}

/** Runs both ends for this time; `isTruncated` says when the path is cut. Returns how many packets passed. */
function run(ends: readonly [End, End], fromMs: number, toMs: number, isCut = false): number {
  const random = seededRandom(fromMs + 1);
  let passed = 0;
  for (let nowMs = fromMs; nowMs < toMs; nowMs++) {
    for (const [from, to] of [ends, [ends[1], ends[0]] as const]) {
      const queue = [...from.turn(nowMs, random)];
      if (isCut) continue;
      for (const bytes of queue) {
        passed += 1;
        for (const answer of to.receive(bytes, nowMs)) from.receive(answer, nowMs);
      }
    }
  }
  return passed;
}

describe('a BFD session', () => {
  test('comes up on both ends and uses the interval of the slower one', () => {
    const ends = [new End(1, 100), new End(2, 300)] as const;
    run(ends, 0, 4_000);
    assert.deepEqual(
      ends.map(({ ups }) => ups),
      [['up'], ['up']],
    );
    assert.equal(bfdSchedule(ends[0].state).everyMs, 300);
    assert.equal(bfdSchedule(ends[0].state).detectMs, 900);
    assert.equal(bfdSchedule(ends[1].state).detectMs, 900);
    const passed = run(ends, 4_000, 14_000);
    assert.ok(passed >= 66 && passed <= 92, `${passed} packets in 10 s`);
  });

  test('goes down three intervals after the path is cut, and comes back with it', () => {
    const ends = [new End(1, 100), new End(2, 100)] as const;
    run(ends, 0, 4_000);
    run(ends, 4_000, 4_500, true);
    for (const end of ends) {
      const down = end.events.find(({ kind }) => kind === 'down');
      assert.ok(down !== undefined && down.atMs >= 4_200 && down.atMs <= 4_300, `${down?.atMs}`);
    }
    run(ends, 4_500, 9_000);
    assert.deepEqual(ends[0].ups, ['up', 'down', 'up']);
  });

  test('slows down by a Poll Sequence without losing the session, so that a restart may take three seconds', () => {
    const ends = [new End(1, 100), new End(2, 100)] as const;
    run(ends, 0, 4_000);
    ends[0].step({ kind: 'interval', intervalMs: 1_000 }, 4_000);
    assert.equal(bfdSchedule(ends[0].state).everyMs, 100);
    run(ends, 4_000, 4_500);
    assert.equal(ends[0].state.isPolling, false);
    assert.equal(bfdSchedule(ends[0].state).everyMs, 1_000);
    assert.equal(bfdSchedule(ends[1].state).detectMs, 3_000);
    run(ends, 4_500, 7_000, true);
    assert.deepEqual(ends[1].ups, ['up']);
  });

  test('distinguishes a peer that was shut down from one that is lost', () => {
    const ends = [new End(1, 100), new End(2, 100)] as const;
    run(ends, 0, 4_000);
    const packet: BfdPacket = {
      diagnostic: 7,
      status: 'admin-down',
      isPoll: false,
      isFinal: false,
      detectMultiplier: 3,
      discriminator: 2,
      yourDiscriminator: 1,
      desiredTxMs: 1_000,
      requiredRxMs: 1_000,
    };
    const { effects, state } = stepBfd(ends[0].state, { kind: 'received', packet });
    assert.deepEqual(effects, [{ kind: 'down', isDeliberate: true, reason: 'the peer disabled BFD' }]);
    assert.equal(state.status, 'down');
  });

  test('stops sending to a peer that asks for no packets, until the peer asks again', () => {
    const ends = [new End(1, 100), new End(2, 100)] as const;
    run(ends, 0, 4_000);
    const packet = decodeBfd(bfdSchedule(ends[1].state).bytes);
    assert.ok(packet.ok);
    const hear = (requiredRxMs: number): number => {
      ends[0].step({ kind: 'received', packet: { ...packet.value, requiredRxMs } }, 4_000);
      return bfdSchedule(ends[0].state).everyMs;
    };
    assert.deepEqual([hear(0), hear(300)], [Number.POSITIVE_INFINITY, 300]);
    assert.equal(ends[0].state.status, 'up');
  });

  test('ignores packets for another session', () => {
    const state = initialBfd(1, 100);
    const packet = decodeBfd(fromHex('20 40 03 18 00000009 00000007 000f4240 000f4240 00000000'));
    assert.ok(packet.ok);
    assert.equal(stepBfd(state, { kind: 'received', packet: packet.value }).state, state);
  });
});

describe('decodeBfd()', () => {
  const DOWN = '20 40 03 18 00000009 00000000 000f4240 000f4240 00000000';

  test('reads what encodeBfd() writes', () => {
    const packet = decodeBfd(fromHex(DOWN));
    assert.ok(packet.ok);
    assert.equal(hex(encodeBfd(packet.value)), hex(fromHex(DOWN)));
    assert.deepEqual([packet.value.status, packet.value.desiredTxMs], ['down', 1_000]);
  });

  for (const [reason, text] of [
    ['version', DOWN.replace('20 40', '40 40')],
    ['length', DOWN.replace('03 18', '03 17')],
    ['length', DOWN.replace('03 18', '03 19')],
    ['multiplier', DOWN.replace('03 18', '00 18')],
    ['multipoint', DOWN.replace('20 40', '20 41')],
    ['authentication', DOWN.replace('20 40', '20 44')],
    ['discriminator', DOWN.replace('00000009', '00000000')],
    ['discriminator', DOWN.replace('20 40', '20 c0')],
  ] as const) {
    test(`refuses ${text.slice(0, 20)} because of its ${reason}`, () => {
      assert.deepEqual(decodeBfd(fromHex(text)), { ok: false, error: reason });
    });
  }

  test('never throws', async () => {
    await fc.assert(fc.property(fc.uint8Array({ maxLength: 40 }), (bytes) => void decodeBfd(bytes)));
  });
});
