import {
  type Claim,
  type Endpoint,
  type MemberMeta,
  type MemberName,
  NETWORK_STATES,
  type PulseKey,
  type SegmentKey,
} from '../../../src/election/types.ts';
import { CAPABILITY } from '../../../src/election/wire/capability.ts';
import { fitMeta } from '../../../src/election/wire/fit-meta.ts';
import type {
  ClaimUpdate,
  FailureUpdate,
  Farewell,
  HandOver,
  MemberUpdate,
  Message,
  Update,
} from '../../../src/election/wire/message.ts';
import {
  familyOf,
  formatPrefix,
  type Ip,
  ipFromBytes,
  ipFromNumber,
  type Prefix,
  prefixOf,
} from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { FactSet } from '../../../src/placement/facts/fact-set.ts';
import { CHOICES, FLAGS, factsOf, SET_RULES, SETS } from '../../../src/placement/facts/facts.ts';
import type { NetworkId } from '../../../src/placement/types.ts';
import { fc } from '../fast-check.ts';

/** Arbitrary messages. Each field covers its whole range. */

const visible = Array.from({ length: 0x7e - 0x21 + 1 }, (_, index) => String.fromCharCode(0x21 + index));

function text(minLength: number, maxLength: number): fc.Arbitrary<string> {
  return fc.string({ unit: fc.constantFrom(...visible), minLength, maxLength });
}

const name = fc.stringMatching(/^[A-Za-z0-9][\w.-]{0,62}$/, { size: 'max' }) as fc.Arbitrary<MemberName>;
const counter = fc.oneof(fc.nat(300), fc.nat(2 ** 48 - 1));
const ms = fc.oneof(fc.nat(10_000), fc.nat(0xffff_fffe));
const lease = fc.option(ms, { nil: undefined });
const u32 = fc.nat(0xffff_ffff);
const v4 = fc.nat(0xffff_ffff).map((value) => ipFromNumber('v4', BigInt(value)));
const v6 = fc.uint8Array({ minLength: 16, maxLength: 16 }).map((bytes) => ipFromBytes(bytes) ?? ('::' as Ip));
const mapped = v4.map((ip) => ipFromNumber('v6', 0xffff_0000_0000n + BigInt(`0x${hexOf(ip)}`)));
const ip = fc.oneof(v4, v6, mapped);
const mac = fc
  .uint8Array({ minLength: 6, maxLength: 6 })
  .map((bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(':') as Mac);

function hexOf(address: Ip): string {
  return address
    .split('.')
    .map((part) => Number(part).toString(16).padStart(2, '0'))
    .join('');
}

function prefixFor(address: fc.Arbitrary<Ip>, bits: number): fc.Arbitrary<Prefix> {
  return fc.tuple(address, fc.nat(bits)).map(([within, length]) => prefixOf(within, length));
}

const prefix = fc.oneof(prefixFor(v4, 32), prefixFor(v6, 128));
const segmentKey = prefix.map((subnet) => formatPrefix(subnet) as SegmentKey);
const endpoint: fc.Arbitrary<Endpoint> = fc.record({ ip, port: fc.integer({ min: 1, max: 65_535 }) });

const segment = fc.oneof(
  fc.record({ subnet: prefixFor(v4, 31), ip: v4, mac }),
  fc.record({ subnet: prefixFor(v6, 127), ip: v6, mac }),
);

const digits = u32.map((value) => value.toString(16).padStart(8, '0'));

const wholeMeta = fc.record({
  endpoint,
  node: fc.oneof(fc.constant(''), name),
  // What follows the version begins with one of these characters.
  version: text(0, 20).filter((version) => !/[@=#]/.test(version)),
  segments: fc.array(segment, { maxLength: 8 }),
  drained: fc.boolean(),
  weight: fc.integer({ min: 1, max: 1000 }),
  capability: fc.integer({ min: CAPABILITY, max: 255 }),
  configDigest: fc.tuple(digits, digits).map(([first, rest]) => first + rest),
  lifetimeMs: ms,
});

const subjects = (length: number) => Array.from({ length }, (_, index) => `${index}/${length}`);

/** Any fact but `isFull`, which replaces all others. */
const fact = fc.oneof(
  ...Object.keys(FLAGS)
    .filter((flag) => flag !== 'isFull')
    .map((flag) => fc.constant({ [flag]: true })),
  ...Object.entries(CHOICES).map(([choice, { values }]) =>
    fc.record({ [choice]: fc.constantFrom<unknown>(...values) }),
  ),
  ...SET_RULES.map(([set, { max }]) =>
    fc.record({ [set]: fc.oneof(fc.nat(2), fc.nat(max + 1)).map(subjects) }),
  ),
  // Failing checks are sent only if too many pass.
  fc.nat(SETS.failingChecks.max + 1).map((count) => ({
    passingChecks: subjects(SETS.passingChecks.max + 1),
    failingChecks: subjects(count),
  })),
);

const facts = fc.oneof(
  {
    weight: 15,
    arbitrary: fc.array(fact, { maxLength: 12 }).map((all) => factsOf(Object.assign({}, ...all))),
  },
  fc.constant({ isFull: true, unreadyVips: FactSet.of([], true) }),
);

const network = fc.record({
  id: fc.nat(2 ** 29 - 1) as fc.Arbitrary<NetworkId>,
  mac,
  state: fc.constantFrom(...NETWORK_STATES),
});

/** All eight segments fit together, whichever of them are isolated. A member's other IPs are never link-local. */
export const meta: fc.Arbitrary<MemberMeta> = fc
  .tuple(
    wholeMeta,
    fc.nat(8),
    facts,
    fc.array(fc.record({ ip: ip.filter((each) => !/^fe[89ab]/.test(each)), mac }), { maxLength: 3 }),
    fc.boolean(),
    fc.array(ip, { maxLength: 3 }),
    fc.option(digits, { nil: undefined }),
    fc.constantFrom(undefined, ['default'], ['a-1.b', 'six']),
    fc.array(network, { maxLength: 4 }),
  )
  .map(([known, isolated, facts, others, isBooting, wished, configMap, pools, links]) => {
    // A member has an address of the same family to reach them.
    const isReached = (each: Ip) => known.segments.some((own) => familyOf(own.ip) === familyOf(each));
    const needed = wished.filter((each) => isReached(each) && known.segments.every((own) => own.ip !== each));
    const more = {
      facts,
      ...(needed.length > 0 && { needed }),
      ...(others.length > 0 && { others }),
      ...(isBooting && { isBooting }),
      ...(configMap !== undefined && { configMap }),
      ...(pools !== undefined && { pools }),
    };
    const whole = { ...known, ...more };
    const { segments } = whole;
    const parts = { segments: segments.slice(isolated), isolatedSegments: segments.slice(0, isolated) };
    const networks = links.map((link, index) => {
      const own = parts.segments[index];
      return own === undefined ? link : { ...link, ip: own.ip };
    });
    return fitMeta({ ...whole, networks, ...(parts.isolatedSegments.length > 0 && parts) });
  });

const silence: fc.Arbitrary<FailureUpdate> = fc.record({
  why: fc.constantFrom('silent', 'process-gone', 'restarting', 'isolated'),
  silentMs: ms,
  lifetimeLeftMs: lease,
});

const member: fc.Arbitrary<MemberUpdate> = fc.record({
  kind: fc.constant('member'),
  name,
  incarnation: counter,
  state: fc.constantFrom('alive', 'suspect', 'dead', 'left'),
  meta: fc.option(meta, { nil: undefined }),
  by: fc.option(name, { nil: undefined }),
  failure: fc.option(silence, { nil: undefined }),
});

const epoch = counter.map((value) => Math.max(1, value));
const claim: fc.Arbitrary<Claim> = fc.record({
  ip,
  owner: fc.option(fc.oneof(name, fc.constantFrom('a' as MemberName, 'b' as MemberName)), { nil: undefined }),
  epoch,
});
const claimUpdate: fc.Arbitrary<ClaimUpdate> = claim.map((one) => ({ kind: 'claim', ...one }));
export const update: fc.Arbitrary<Update> = fc.oneof(member, claimUpdate);
const updates = fc.array(update, { maxLength: 12 });
const claims = fc.array(claim, { maxLength: 64 });

const handOver: fc.Arbitrary<HandOver> = fc.record({
  kind: fc.constantFrom('offer', 'taken', 'declined', 'request'),
  from: name,
  seq: counter,
  claims,
});

const farewell: fc.Arbitrary<Farewell> = fc.record({
  kind: fc.constant('farewell'),
  from: name,
  incarnation: counter,
  why: fc.constantFrom('restarting', 'leaving'),
  lifetimeLeftMs: lease,
});

const pulseKey = fc
  .uint8Array({ minLength: 16, maxLength: 16 })
  .map((bytes) => Buffer.from(bytes).toString('hex') as PulseKey);

export const message: fc.Arbitrary<Message> = fc.oneof(
  fc.record({
    kind: fc.constant('heartbeat' as const),
    from: name,
    incarnation: counter,
    segment: segmentKey,
    seq: counter,
    ackSeq: counter,
    gapMs: ms,
    urgent: fc.boolean(),
    isolated: fc.boolean(),
    claimsMatch: fc.boolean(),
    ownDigest: u32,
    tableDigest: u32,
    lifetimeLeftMs: lease,
  }),
  fc.record({ kind: fc.constant('ping' as const), from: name, seq: counter, target: name, updates }),
  fc.record({
    kind: fc.constant('ping-request' as const),
    from: name,
    seq: counter,
    target: name,
    targetEndpoint: endpoint,
    updates,
  }),
  fc.record({ kind: fc.constant('ack' as const), from: name, seq: counter, updates }),
  fc.record({ kind: fc.constantFrom('nack' as const, 'released' as const), from: name, seq: counter }),
  fc.record({ kind: fc.constant('gossip' as const), from: name, updates }),
  fc.record({
    kind: fc.constant('verdict' as const),
    from: name,
    target: name,
    incarnation: counter,
    segment: segmentKey,
    failure: silence,
  }),
  handOver,
  fc.record({
    kind: fc.constant('state' as const),
    from: name,
    wantsReply: fc.boolean(),
    members: fc.array(member, { maxLength: 12 }),
    claims,
  }),
  fc.record({ kind: fc.constant('hello' as const), from: name, incarnation: counter }),
  fc.record({ kind: fc.constant('pulse-key' as const), from: name, key: pulseKey, wantsReply: fc.boolean() }),
  farewell,
);
