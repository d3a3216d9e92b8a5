import * as fc from 'fast-check';
import { networkIdOf } from '../../../../src/election/attachments.ts';
import { type MemberMeta, NETWORK_STATES, type Segment } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { CHOICES, FLAGS, factsOf, type OwnFacts, SET_RULES } from '../../../../src/placement/facts/facts.ts';
import { metaWith } from '../../../support/gossip-meta.ts';

export const macOf = (index: number) => `02:00:00:00:00:${index.toString(16).padStart(2, '0')}` as Mac;
export const named = (prefix: string, length: number) =>
  Array.from({ length }, (_, index) => `${prefix}${index + 1}`);

/** IPv6 subnets with the longest encoding. */
export function segmentsOf(count: number): readonly Segment[] {
  return named('2001:db8:', count).map((start, index) => ({
    subnet: { network: `${start}::` as Ip, length: 126 },
    ip: `${start}::1` as Ip,
    mac: macOf(index),
  }));
}

/** Facts whose sets have up to `maxEntries` subjects each, which no two sets share. */
function anyOwnFacts(maxEntries: number): fc.Arbitrary<OwnFacts> {
  const { isFull: _, ...flags } = FLAGS;
  const fields = Object.fromEntries<fc.Arbitrary<unknown>>([
    ...Object.keys(flags).map((name) => [name, fc.boolean()] as const),
    ...Object.entries(CHOICES).map(
      ([name, { values }]) => [name, fc.constantFrom<unknown>(...values)] as const,
    ),
    ...SET_RULES.map(([name]) => [name, fc.nat(maxEntries).map((count) => named(name, count))] as const),
  ]);
  return fc.record(fields, { requiredKeys: [] });
}

/** What a host wants to gossip, from very little to far more than fits. */
export const anyOwnMeta: fc.Arbitrary<MemberMeta> = fc
  .record({
    node: fc.constantFrom('n1', 'n'.repeat(253)),
    segments: fc.constantFrom(1, 2, 8, 16).map(segmentsOf),
    weight: fc.constantFrom(1, 100, 1000),
    drained: fc.boolean(),
    isBooting: fc.boolean(),
    others: fc.nat(6).map((count) => named('10.0.0.', count).map((ip) => ({ ip: ip as Ip, mac: macOf(0) }))),
    needed: fc.nat(6).map((count) => named('2001:db8::', count) as Ip[]),
    links: fc.array(fc.tuple(fc.nat(2), fc.constantFrom(...NETWORK_STATES)), { maxLength: 12 }),
    facts: fc.constantFrom(0, 1, 3, 70).chain(anyOwnFacts).map(factsOf),
  })
  .map(({ links, isBooting, ...fields }) => {
    const networks = links.map(([nic, state], index) => {
      const ip = fields.segments[nic]?.ip;
      return { id: networkIdOf(`${index}`), mac: macOf(nic), state, ...(ip && { ip }) };
    });
    return metaWith({
      ...fields,
      ...(isBooting && { isBooting }),
      networks,
      configMap: '1a2b3c4d',
      pools: ['default', 'dmz'],
    });
  });
