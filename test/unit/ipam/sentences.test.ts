import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { AllocationInput } from '../../../src/ipam/allocate.ts';
import type { Allocation } from '../../../src/ipam/types.ts';
import type { ServiceKey } from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { ip, pool, run, type ServiceChange, service } from './fixtures.ts';

/** The sentences about a Service in `lbctl explain`, status and Events. Those about rules of pools are in rules.test.ts and pool-access.test.ts. */

const POOLS = [pool('web', ['192.0.2.0/30']), pool('dual', ['203.0.113.0/30', '2001:db8::/126'], false)];
const OTHERS = [
  service('taken', { status: ['192.0.2.0'], annotations: { 'lbd.io/sharing-key': 'k' } }),
  service('foreign', { loadBalancerClass: 'example.com/other', status: ['192.0.2.1'] }),
];

const annotated = (name: string, value: string, change: ServiceChange = {}): ServiceChange => ({
  ...change,
  annotations: { [`lbd.io/${name}`]: value },
});
const shares = (port: number): ServiceChange =>
  annotated('sharing-key', 'k', { ports: [{ protocol: 'TCP', port }] });

/** It had the address before; without `uid`, as another Service of that name. */
const had = (address: string, uid?: string): Partial<AllocationInput> => ({
  former: { of: () => ({ service: 'default/a' as ServiceKey, uid, addresses: [ip(address)] }) },
});
const BUSY: Partial<AllocationInput> = {
  availabilityOf: () => ({ kind: 'blocked', reason: '02:00:00:00:00:01 answers for it' }),
};
const ASKS = 'spec.loadBalancerIP requests';

type Case = readonly [sentence: string, change: ServiceChange, options?: Partial<AllocationInput>];

const GIVEN: readonly Case[] = [
  ['192.0.2.2: lowest unused address of pool "web"', {}],
  [
    '192.0.2.2: lowest unused address of pool "web", being probed',
    {},
    { availabilityOf: () => ({ kind: 'unknown' }) },
  ],
  ['192.0.2.3: requested by spec.loadBalancerIP', { loadBalancerIp: '192.0.2.3' }],
  ['192.0.2.3: requested by lbd.io/addresses', annotated('addresses', ' 192.0.2.3,\r\n')],
  ['192.0.2.0: shared under its sharing key', shares(443)],
  ['192.0.2.3: it had this VIP before', {}, had('192.0.2.3')],
  [
    'keeps 192.0.2.3, which its status listed until another controller changed it',
    {},
    had('192.0.2.3', 'uid-a'),
  ],
  ['already has 192.0.2.3', { status: ['192.0.2.3'] }],
  [
    'already has 10.0.0.1; 10.0.0.1 is no longer in any pool, but a Service keeps its VIP',
    { status: ['10.0.0.1'] },
  ],
  [
    'already has 192.0.2.3; it is being deleted and keeps the VIP until then',
    { status: ['192.0.2.3'], deleting: true },
  ],
  [
    `already has 192.0.2.3; ${ASKS} 192.0.2.0: 192.0.2.0 is in use by default/taken`,
    { status: ['192.0.2.3'], loadBalancerIp: '192.0.2.0' },
  ],
  [
    'already has 192.0.2.3; it requests other pools, but already had this VIP',
    annotated('pool', 'dual', { status: ['192.0.2.3'] }),
    { wantsOtherPool: () => false },
  ],
  [
    '192.0.2.2: requested by spec.loadBalancerIP; 192.0.2.3 is removed from the status: the Service no longer requests it',
    { status: ['192.0.2.3'], loadBalancerIp: '192.0.2.2' },
  ],
  [
    'keeps 192.0.2.3; "x" is removed from the status: it is not a usable address',
    { status: ['192.0.2.3', 'x'] },
  ],
  [
    'releases 192.0.2.3: its type is "ClusterIP", not LoadBalancer',
    { status: ['192.0.2.3'], type: 'ClusterIP' },
  ],
  [
    '192.0.2.2: lowest unused address of pool "web"; 192.0.2.3 is removed from the status: 192.0.2.3 is an address of the host n1',
    { status: ['192.0.2.3'] },
    { hostOf: (one: Ip) => (one === '192.0.2.3' ? '192.0.2.3 is an address of the host n1' : undefined) },
  ],
];

const REFUSED: readonly Case[] = [
  [`${ASKS} 192.0.2.0: 192.0.2.0 is in use by default/taken`, { loadBalancerIp: '192.0.2.0' }],
  [
    `${ASKS} 192.0.2.0: 192.0.2.0 is in use by default/taken, which does not have this sharing key`,
    annotated('sharing-key', 'x', { loadBalancerIp: '192.0.2.0' }),
  ],
  [
    `${ASKS} 192.0.2.0: 192.0.2.0 is shared, but its port TCP/80 is used by default/taken`,
    { ...shares(80), loadBalancerIp: '192.0.2.0' },
  ],
  [
    `${ASKS} 192.0.2.1: 192.0.2.1 is in the status of default/foreign, which belongs to the load balancer class "example.com/other"`,
    { loadBalancerIp: '192.0.2.1' },
  ],
  [`${ASKS} 192.0.2.3: 02:00:00:00:00:01 answers for it`, { loadBalancerIp: '192.0.2.3' }, BUSY],
  ['spec.loadBalancerIP: expected IP addresses separated by commas, got "x"', { loadBalancerIp: 'x' }],
  ['lbd.io/addresses: expected IP addresses separated by commas, got ","', annotated('addresses', ',')],
  [
    `${ASKS} 127.0.0.1, which cannot be a VIP: it is a loopback address (RFC 1122 3.2.1.3)`,
    { loadBalancerIp: '127.0.0.1' },
  ],
  [`${ASKS} 10.0.0.1, which is not in any pool; the pools are "web", "dual"`, { loadBalancerIp: '10.0.0.1' }],
  [
    `${ASKS} 2001:db8::1, but the Service is IPv4 only (spec.ipFamilies, spec.ipFamilyPolicy)`,
    { loadBalancerIp: '2001:db8::1' },
  ],
  [
    `${ASKS} 192.0.2.3 of pool "web", but lbd.io/pool names "dual"`,
    annotated('pool', 'dual', { loadBalancerIp: '192.0.2.3' }),
  ],
  ['lbd.io/pool names "nope", which is not a pool; the pools are "web", "dual"', annotated('pool', 'nope')],
  ['unknown annotation "lbd.io/adresses": did you mean lbd.io/addresses?', annotated('adresses', 'x')],
  [
    'pool "web" (192.0.2.0/30, 4 addresses) has no IPv6 addresses, which the Service needs',
    { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' },
  ],
  [
    'pool "web" (192.0.2.0/30, 4 addresses) has no free address: 2 in use, the others are blocked, such as 192.0.2.2: 02:00:00:00:00:01 answers for it',
    {},
    BUSY,
  ],
];

function sentenceOf(allocation: Allocation | undefined): string | undefined {
  return allocation?.kind === 'refused' ? allocation.reason : allocation?.explain;
}

describe('allocate() says', () => {
  for (const [sentence, change, options] of [...GIVEN, ...REFUSED]) {
    it(sentence, () => {
      const { allocations } = run(POOLS, [...OTHERS, service('a', change)], options);
      assert.equal(sentenceOf(allocations.find((each) => each.service === 'default/a')), sentence);
    });
  }

  it('which pools exist when none is open to a Service that requests no pool', () => {
    const say = (pools: typeof POOLS) => sentenceOf(run(pools, [service('a')]).allocations[0]);
    assert.equal(say([]), 'no pool is configured: add a [[pool]] with addresses');
    assert.equal(
      say(POOLS.slice(1)),
      'every pool has auto_assign = false: select one with lbd.io/pool; the only pool is "dual"',
    );
  });
});
