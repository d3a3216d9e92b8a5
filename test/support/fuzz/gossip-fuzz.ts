import { Election } from '../../../src/election/election.ts';
import type { ElectionEvent } from '../../../src/election/election-types.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import type {
  Claim,
  Endpoint,
  MemberMeta,
  MemberName,
  PulseKey,
  Segment,
  SegmentKey,
  Wanted,
} from '../../../src/election/types.ts';
import { CAPABILITY } from '../../../src/election/wire/capability.ts';
import { decodeMessage, encodeMessage } from '../../../src/election/wire/codec.ts';
import { fitMeta } from '../../../src/election/wire/fit-meta.ts';
import type { Message, Update } from '../../../src/election/wire/message.ts';
import { type Ip, ipFromNumber } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { type Random, seededRandom } from '../../../src/lib/prng.ts';
import { type Instant, instant } from '../../../src/lib/time.ts';
import { FactSet } from '../../../src/placement/facts/fact-set.ts';
import { CHOICES, FLAGS, NO_FACTS, SET_RULES } from '../../../src/placement/facts/facts.ts';
import { NO_NODE_RULES } from '../../../src/placement/node-rules.ts';
import { mutated } from './mutation.ts';

/**
 * Mutates messages of members in a few places and sends them through the decoder. Accepted messages go into a running
 * `Election`, whose own messages are then encoded. A failed assertion or unlimited growth is a bug.
 */

const SELF = 'host-0' as MemberName;
const PULSE_KEY = '00112233445566778899aabbccddeeff' as PulseKey;
const NAMES = Array.from({ length: 12 }, (_, index) => `host-${index}` as MemberName);
const SUBNETS = ['10.0.0.0/24' as SegmentKey, 'fd00::/64' as SegmentKey];
const KINDS: readonly Message['kind'][] = [
  'heartbeat',
  'ping',
  'ping-request',
  'ack',
  'nack',
  'gossip',
  'verdict',
  'offer',
  'taken',
  'declined',
  'request',
  'released',
  'state',
  'hello',
  'farewell',
  'pulse-key',
];
/** Number of addresses that the election has to assign. Most mutated addresses are among them. */
const WANTED_COUNT = 64;
const SAMPLES = 512;
const STATES_ENCODED_EVERY = 16;
/** Number of packets between two pulses. Eight packets arrive per millisecond. */
const PULSE_EVERY = 400;

export type FuzzResult = {
  readonly packets: number;
  /** Messages that the decoder accepted. */
  readonly taken: number;
  /** Messages that the election sent. */
  readonly sent: number;
  readonly members: number;
  readonly claims: number;
};

export class GossipFuzz {
  readonly #random: Random;
  readonly #election: Election;
  readonly #samples: readonly Uint8Array[];
  #now: Instant = instant(1_000_000);
  #packets = 0;
  #taken = 0;
  #sent = 0;

  constructor(seed: number) {
    this.#random = seededRandom(seed);
    this.#samples = Array.from({ length: SAMPLES }, () => encodeMessage(this.#message()));
    this.#election = new Election({
      name: SELF,
      meta: metaOf(0),
      settings: PROFILES.lan,
      isolation: 'auto',
      random: seededRandom(seed + 1),
      restored: undefined,
      lifetimeLeftMs: () => 30_000,
      pulseKey: PULSE_KEY,
      now: this.#now,
    });
    this.#step({ kind: 'plan-changed', wanted: wanted() });
  }

  get result(): FuzzResult {
    const { members, claims } = this.#election.state(false, this.#now);
    return {
      packets: this.#packets,
      taken: this.#taken,
      sent: this.#sent,
      members: members.length,
      claims: claims.length,
    };
  }

  /** Sends `count` mutated packets through the decoder into the election, a few per millisecond. */
  live(count: number): void {
    for (let index = 0; index < count; index++) {
      if (index % 8 === 0) this.#now = instant(this.#now + 1);
      if (this.#now >= this.#election.deadline()) this.#step({ kind: 'time-passed' });
      if (index % PULSE_EVERY === 0) this.#pulse();
      const decoded = decodeMessage(mutated(this.#samples, this.#random));
      this.#packets++;
      if (!decoded.ok) continue;
      this.#taken++;
      this.#step({
        kind: 'message',
        message: decoded.value,
        from: endpointOf(this.#below(NAMES.length)),
        segment: this.#random() < 0.8 ? SUBNETS[0] : undefined,
        connectionId: this.#random() < 0.2 ? this.#below(100) : undefined,
      });
    }
  }

  /** Reports random neighbours as heard or lost. If all were always heard, the election would have little to do. */
  #pulse(): void {
    const updates = NAMES.map((name) => {
      const isLost = this.#random() < 0.1;
      const at = this.#random() < 0.9 ? this.#now : undefined;
      return { name, segment: SUBNETS[0] as SegmentKey, at, gapMs: this.#below(200), isLost };
    });
    this.#step({ kind: 'pulses', dueAt: this.#now, updates });
  }

  #step(event: ElectionEvent): void {
    for (const effect of this.#election.step(event, this.#now)) {
      if (effect.kind !== 'send' && effect.kind !== 'reply' && effect.kind !== 'watch-send') continue;
      this.#sent++;
      // Encode only some of the whole tables: they are requested so often that they would take most of the time.
      if (effect.message.kind === 'state' && this.#sent % STATES_ENCODED_EVERY !== 0) continue;
      encodeMessage(effect.message);
    }
  }

  #below(limit: number): number {
    return Math.floor(this.#random() * limit);
  }

  #name(): MemberName {
    return NAMES[this.#below(NAMES.length)] ?? SELF;
  }

  #message(): Message {
    const kind = KINDS[this.#below(KINDS.length)] ?? 'nack';
    const from = this.#name();
    const seq = this.#below(1_000);
    const target = this.#name();
    const incarnation = 1 + this.#below(3);
    const segment = SUBNETS[this.#below(SUBNETS.length)] ?? ('10.0.0.0/24' as SegmentKey);
    const updates = Array.from({ length: this.#below(8) }, () => this.#update());
    const claims = Array.from({ length: this.#below(16) }, () => this.#claim());
    const failure = {
      why: 'silent',
      silentMs: this.#below(1_000),
      lifetimeLeftMs: this.#below(30_000),
    } as const;
    switch (kind) {
      case 'heartbeat':
        return {
          kind,
          from,
          incarnation,
          segment,
          seq,
          ackSeq: this.#below(1_000),
          gapMs: this.#below(200),
          urgent: this.#random() < 0.5,
          isolated: this.#random() < 0.2,
          claimsMatch: this.#random() < 0.5,
          ownDigest: this.#below(2 ** 32),
          tableDigest: this.#below(2 ** 32),
          lifetimeLeftMs: this.#below(30_000),
        };
      case 'ping':
        return { kind, from, seq, target, updates };
      case 'ping-request':
        return { kind, from, seq, target, targetEndpoint: endpointOf(this.#below(12)), updates };
      case 'ack':
        return { kind, from, seq, updates };
      case 'nack':
      case 'released':
        return { kind, from, seq };
      case 'gossip':
        return { kind, from, updates };
      case 'verdict':
        return { kind, from, target, incarnation, segment, failure };
      case 'state':
        return {
          kind,
          from,
          wantsReply: this.#random() < 0.5,
          members: updates.filter((update) => update.kind === 'member'),
          claims,
        };
      case 'hello':
        return { kind, from, incarnation };
      case 'farewell':
        return {
          kind,
          from,
          incarnation,
          why: this.#random() < 0.5 ? 'restarting' : 'leaving',
          lifetimeLeftMs: 9,
        };
      case 'pulse-key':
        return { kind, from, key: PULSE_KEY, wantsReply: this.#random() < 0.5 };
      default:
        return { kind, from, seq, claims };
    }
  }

  #update(): Update {
    if (this.#random() < 0.4) return { kind: 'claim', ...this.#claim() };
    const index = this.#below(NAMES.length);
    const state = (['alive', 'alive', 'suspect', 'dead', 'left'] as const)[this.#below(5)] ?? 'alive';
    return {
      kind: 'member',
      name: NAMES[index] ?? SELF,
      incarnation: 1 + this.#below(3),
      state,
      meta: this.#random() < 0.7 ? this.#meta(index) : undefined,
      by: state === 'suspect' ? this.#name() : undefined,
      failure: undefined,
    };
  }

  /** Metadata with a few facts of any kind, in the wire form for any capability. */
  #meta(index: number): MemberMeta {
    const [owner, ip] = [this.#name(), wantedIp(this.#below(WANTED_COUNT))];
    const subjects = [owner, ip, `${owner} at ${ip}`, `${owner} on ${SUBNETS[0]}`];
    const all = [
      ...Object.keys(FLAGS).map((name) => [name, true]),
      ...Object.entries(CHOICES).map(([name, { values }]) => [name, values[this.#below(values.length)]]),
      ...SET_RULES.map(([name]) => [
        name,
        FactSet.of(subjects.slice(0, 1 + this.#below(subjects.length)), this.#random() < 0.3),
      ]),
    ];
    const share = this.#random() ** 4 / 2;
    const facts = Object.fromEntries(all.filter(() => this.#random() < share));
    const isBooting = this.#random() < 0.1;
    return fitMeta({ ...metaOf(index), facts, isBooting });
  }

  #claim(): Claim {
    const owner = this.#random() < 0.8 ? this.#name() : undefined;
    return { ip: wantedIp(this.#below(WANTED_COUNT)), owner, epoch: 1 + this.#below(5) };
  }
}

function endpointOf(index: number): Endpoint {
  return { ip: `10.0.0.${1 + index}` as Ip, port: 7946 };
}

function metaOf(index: number): MemberMeta {
  const mac = `02:00:00:00:00:${(1 + index).toString(16).padStart(2, '0')}` as Mac;
  const segments: readonly Segment[] = [
    { subnet: { network: '10.0.0.0' as Ip, length: 24 }, ip: endpointOf(index).ip, mac },
    { subnet: { network: 'fd00::' as Ip, length: 64 }, ip: `fd00::${1 + index}` as Ip, mac },
  ];
  return {
    endpoint: endpointOf(index),
    node: `node-${index}`,
    version: '0.4.0',
    capability: CAPABILITY,
    facts: NO_FACTS,
    segments,
    drained: false,
    weight: 100,
    configDigest: '0123456789abcdef',
    lifetimeMs: 30_000,
  };
}

function wantedIp(index: number): Ip {
  return index % 2 === 0
    ? ipFromNumber('v4', 0x0a00_0080n + BigInt(index))
    : (`fd00::1:${index.toString(16)}` as Ip);
}

function wanted(): Wanted {
  const ips = Array.from({ length: WANTED_COUNT }, (_, index) => wantedIp(index));
  return {
    addresses: new Map(ips.map((ip) => [ip, { ip, nodes: undefined }])),
    nodeRules: NO_NODE_RULES,
    isFresh: true,
  };
}
