import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { MAX_SERVICE_PORTS } from '../../../src/features/spread/messages.ts';
import { endpointSliceItem, serviceItem, serviceKey } from '../../../src/kube/objects.ts';
import { metaOf } from '../election/ownership-cluster.ts';
import { DEAD_NODE, decisionsFor, NODES, type Objects } from './tenants-cluster.ts';

/** Safety rule 14: whatever one namespace does to its Services and EndpointSlices, lbd decides the same for the others. */

/** A batch of similar Services, each with its own VIP and one EndpointSlice. */
type Batch = {
  readonly count: number;
  /** The first two bytes of its VIPs: layer 2 or routed. */
  readonly network: '10.0' | '10.9';
  readonly year: number;
  readonly policy: 'Cluster' | 'Local';
  readonly ports: readonly object[];
  readonly annotations?: object;
  readonly labels?: object;
  readonly spec?: object;
  readonly sourceRanges?: number;
  readonly addressType?: string;
  /** What its endpoints name in place of its own pods. */
  readonly forged?: string | undefined;
  /** Each bit is a node with an endpoint. The next Service has the next set. */
  readonly nodes: number;
};

function portRange(protocol: string, first: number, length: number): readonly object[] {
  return Array.from({ length }, (_, index) => ({ name: `p${index}`, protocol, port: first + index }));
}

/** `block`: the third byte of the VIPs. Names repeat across namespaces. */
function objectsOf(namespace: string, batch: Batch, name: string, block: number): Objects {
  const { annotations, labels, ports, sourceRanges = 0 } = batch;
  const metadata = {
    namespace,
    name,
    annotations,
    labels,
    creationTimestamp: `${batch.year}-01-01T00:00:00Z`,
  };
  const spec = { type: 'LoadBalancer', externalTrafficPolicy: batch.policy, ...batch.spec };
  // Parsed once, because there may be thousands.
  const parsedPorts =
    serviceItem({ metadata, spec: { type: 'LoadBalancer', ports } })?.value?.ports ?? assert.fail();
  const made = Array.from({ length: batch.count }, (_, index) => {
    const own = { ...metadata, name: `${name}-${index}`, uid: `${namespace}-${name}-${index}` };
    const loadBalancerSourceRanges = Array.from(
      { length: sourceRanges },
      (_, at) => `172.${block}.${index}.${at}/32`,
    );
    const status = {
      loadBalancer: { ingress: [{ ip: `${batch.network}.${block}.${index + 1}`, ipMode: 'VIP' }] },
    };
    const service = serviceItem({
      metadata: own,
      spec: { ...spec, loadBalancerSourceRanges },
      status,
    })?.value;
    const nodes = NODES.filter((_, bit) => ((batch.nodes + 2 * index) >> bit) & 1);
    const slice = endpointSliceItem({
      metadata: { ...own, labels: { ...labels, 'kubernetes.io/service-name': own.name } },
      addressType: batch.addressType ?? 'IPv4',
      ports: ports.slice(0, 100),
      endpoints: [...nodes, DEAD_NODE].map((nodeName, at) => ({
        nodeName,
        addresses: [batch.forged ?? `10.244.${block}.${at + 1}`],
      })),
    })?.value;
    assert.equal(service?.key, serviceKey(namespace, own.name));
    return { service: { ...service, ports: parsedPorts }, slice: slice ?? assert.fail() };
  });
  return { services: made.map(({ service }) => service), slices: made.map(({ slice }) => slice) };
}

function joined(all: readonly Objects[]): Objects {
  return { services: all.flatMap(({ services }) => services), slices: all.flatMap(({ slices }) => slices) };
}

const USUAL = {
  count: 2,
  year: 2020,
  ports: [...portRange('TCP', 80, 3), { protocol: 'UDP', port: 53 }],
  nodes: 0b1111000001,
};
const SHOP = joined(
  (
    [
      { ...USUAL, network: '10.0', policy: 'Cluster', sourceRanges: 3 },
      { ...USUAL, network: '10.0', policy: 'Local' },
      { ...USUAL, network: '10.9', policy: 'Cluster' },
      { ...USUAL, network: '10.9', policy: 'Local' },
    ] as const
  ).map((batch, index) => objectsOf('shop', batch, `s${index}`, 32 + index)),
);
const SHOP_VIP = '10.0.32.1';

/** Mostly absent, so that most Services get as far as the tables. */
function rarely<Value>(...values: readonly Value[]): fc.Arbitrary<Value | Record<never, never>> {
  return fc.oneof(
    { arbitrary: fc.constant({}), weight: 3 },
    { arbitrary: fc.constantFrom(...values), weight: 1 },
  );
}

const BATCH: fc.Arbitrary<Batch> = fc.record({
  count: fc.constantFrom(1, 20, 100),
  network: fc.constantFrom('10.0', '10.0', '10.9'),
  year: fc.constantFrom(2010, 2030),
  policy: fc.constantFrom('Cluster', 'Local'),
  ports: fc.constantFrom(
    portRange('TCP', 80, 1),
    portRange('TCP', 61_000, 80),
    portRange('UDP', 61_000, 80),
    portRange('TCP', 1, MAX_SERVICE_PORTS),
    portRange('UDP', 1, MAX_SERVICE_PORTS + 1),
  ),
  annotations: rarely(
    { 'lbd.io/spread': 'false' },
    { 'lbd.io/addresses': SHOP_VIP },
    { 'lbd.io/addresses': SHOP_VIP, 'lbd.io/sharing-key': 'any' },
    { 'lbd.io/multi': 'true', 'lbd.io/pool': 7 },
  ),
  labels: rarely({ 'service.kubernetes.io/service-proxy-name': 'other' }),
  spec: rarely(
    { sessionAffinity: 'ClientIP' },
    { loadBalancerIP: SHOP_VIP },
    { externalIPs: [SHOP_VIP] },
    { type: 'ClusterIP' },
  ),
  sourceRanges: fc.constantFrom(0, 1, 3, 256),
  addressType: fc.constantFrom('IPv4', 'IPv4', 'IPv4', 'FQDN'),
  forged: fc.constantFrom(undefined, '10.244.32.1', metaOf(1).endpoint.ip, SHOP_VIP),
  nodes: fc.nat(255),
});

const GREEDY = {
  count: 100,
  network: '10.0',
  year: 2010,
  policy: 'Cluster',
  ports: portRange('TCP', 80, 1),
  nodes: 1,
} as const;
/** One for each limit, so that no run depends on luck to reach it. */
const EXAMPLES: readonly (readonly Batch[])[] = [
  [{ ...GREEDY, count: 1, ports: portRange('TCP', 61_000, 80) }],
  [{ ...GREEDY, count: 20, ports: portRange('TCP', 1, MAX_SERVICE_PORTS) }],
  [{ ...GREEDY, policy: 'Local' }],
  Array(3).fill({ ...GREEDY, sourceRanges: 1 }),
];

test('whatever one namespace writes, the plan, the kernel rules and the routes of another stay the same', async () => {
  const alone = await decisionsFor('shop', SHOP);
  const sizes = Object.entries(alone).map(([part, value]) => [
    part,
    typeof value === 'number' ? value : value.length,
  ]);
  assert.deepEqual(Object.fromEntries(sizes), {
    addresses: 8,
    wanted: 8,
    spread: 16,
    search: 4,
    trialPorts: 72,
    redirects: 16,
    kept: 8,
    routes: 3,
  });
  await fc.assert(
    fc.property(fc.array(BATCH, { minLength: 1, maxLength: 3 }), fc.boolean(), async (batches, isLower) => {
      const others = batches.map((batch, index) =>
        objectsOf('greedy', batch, `s${index}`, (isLower ? 20 : 40) + index),
      );
      assert.deepEqual(await decisionsFor('shop', joined([...others, SHOP])), alone);
    }),
    { numRuns: 30, examples: EXAMPLES.map((batches) => [[...batches], true]) },
  );
});
