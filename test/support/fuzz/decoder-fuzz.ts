import { type BfdState, bfdSchedule, initialBfd, stepBfd } from '../../../src/bgp/bfd.ts';
import { decodeBfd } from '../../../src/bgp/bfd-codec.ts';
import { MAX_MESSAGE_BYTES } from '../../../src/bgp/constants.ts';
import { initialSession, type SessionEvent, sessionDeadline, stepSession } from '../../../src/bgp/fsm.ts';
import { MessageStream } from '../../../src/bgp/messages.ts';
import type { OwnOpen } from '../../../src/bgp/open.ts';
import { formatRestartState, NO_RESTART_STATE, parseRestartState } from '../../../src/bgp/restart-state.ts';
import type { Asn } from '../../../src/bgp/types.ts';
import { assert } from '../../../src/lib/assert.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Random } from '../../../src/lib/prng.ts';
import { instant } from '../../../src/lib/time.ts';
import { BFD_PACKETS, MESSAGES } from '../bgp/bgp-captures.ts';
import { ROUTER_MESSAGES } from './router-fuzz.ts';

/**
 * Decoders for messages of routers, each with its state machine. Mutated packets must cause no exception, endless loop or
 * memory leak. Gossip has its own fuzzer (`gossip-fuzz.ts`), because its samples are generated.
 */
export type DecoderFuzz = {
  readonly name: string;
  /** Valid packets to mutate. */
  readonly samples: readonly Uint8Array[];
  /**
   * Starts with a new state. The returned function takes a packet and returns whether the decoder accepted it. It throws
   * when an invariant is broken.
   */
  readonly start: (random: Random) => (packet: Uint8Array) => boolean;
};

const MARKER = 'ff'.repeat(16);
const OWN: OwnOpen = {
  asn: 64_512 as Asn,
  routerId: '10.0.0.2' as Ip,
  holdTimeMs: 9_000,
  restartTimeMs: 9_000,
  hostName: 'h1',
  hasRestarted: false,
  keptForwarding: false,
};
/** Share of packets after which the state is saved for a next lbd. Low, so that it costs little time. */
const REMAINS_SHARE = 0.2;

const BGP: DecoderFuzz = {
  name: 'BGP',
  samples: Object.values(MESSAGES).flatMap((messages) =>
    messages.map((message) => fromHex(MARKER + message)),
  ),
  start: (random) => {
    const [open, keepalive] = MESSAGES.bird.map((message) => fromHex(MARKER + message));
    const settings = { own: OWN, peerAsn: undefined };
    let now = instant(1_000);
    let state = initialSession(now);
    let stream = new MessageStream();
    const step = (event: SessionEvent) => {
      const next = stepSession(state, event, { now, random, settings });
      state = next.state;
      for (const effect of next.effects)
        if (effect.kind === 'send')
          assert(effect.bytes.length <= MAX_MESSAGE_BYTES, `sent ${effect.bytes.length} bytes`);
    };
    const receive = (bytes: Uint8Array) => {
      const error = stream.push(bytes, (message) => {
        step({ kind: 'received', message });
        return state.status !== 'idle';
      });
      if (error !== undefined) step({ kind: 'malformed', error });
    };
    return (packet) => {
      if (state.status === 'idle') {
        stream = new MessageStream();
        step({ kind: 'started' });
        step({ kind: 'connected' });
        // Send each valid message only with some probability, so that mutated packets arrive in every state of the session.
        for (const good of [open, keepalive]) if (good !== undefined && random() < 0.8) receive(good);
      }
      const cut = Math.floor(random() * packet.length * 2);
      for (const part of [packet.subarray(0, cut), packet.subarray(cut)]) receive(part);
      assert(stream.unfinished.length <= MAX_MESSAGE_BYTES, 'more than a message is kept');
      if (random() < 0.05) {
        now = instant(Math.min(now + 60_000, sessionDeadline(state)));
        step({ kind: 'time-passed' });
      }
      return state.status !== 'idle';
    };
  },
};

const BFD: DecoderFuzz = {
  name: 'BFD',
  samples: Object.values(BFD_PACKETS).flatMap((packets) => packets.map(fromHex)),
  start: (random) => {
    // The discriminator in BIRD's captured packets, so that they belong to this session.
    let state: BfdState = initialBfd(0x020d_eab9, 100);
    return (bytes) => {
      const packet = decodeBfd(bytes);
      if (random() < 0.01) state = stepBfd(state, { kind: 'silence' }).state;
      if (!packet.ok) return false;
      state = stepBfd(state, { kind: 'received', packet: packet.value }).state;
      const { everyMs, detectMs } = bfdSchedule(state);
      assert(everyMs > 0 && Number.isFinite(everyMs), `a packet every ${everyMs} ms`);
      assert(detectMs === undefined || detectMs > 0, `silence after ${detectMs} ms`);
      if (random() < REMAINS_SHARE) {
        const { bfd } = parseRestartState(
          formatRestartState({ ...NO_RESTART_STATE, bfd: [{ key: '', port: 1, state }] }),
        );
        assert(bfd[0]?.state.status === state.status, 'the next lbd cannot continue the session');
      }
      return true;
    };
  },
};

export const DECODERS: readonly DecoderFuzz[] = [BGP, BFD, ROUTER_MESSAGES];

function fromHex(text: string): Uint8Array {
  return Uint8Array.from(Buffer.from(text, 'hex'));
}
