import assert from 'node:assert/strict';
import { test } from 'node:test';
import { METALLB } from '../../../../src/cli/import/metallb.ts';
import type { Labels } from '../../../../src/lib/label-selector.ts';
import { fc, runs } from '../../fast-check.ts';
import {
  allLabels,
  allows,
  HOST_NAME,
  importedOf,
  isAnswered,
  isMatch,
  isOn,
  type LabelSelector,
  object,
  poolOf,
  type Route,
  routeOf,
  selectorOver,
} from './support/exposure.ts';
import { assertParses, convertDocuments } from './support/imports.ts';

/** Compares imports with a model of MetalLB's speaker: bgp_controller.go, layer2_controller.go, and frr.go for communities. */

const POOLS = ['p0', 'p1'];
const PEERS = ['r0', 'r1'];
const NODES = allLabels(['rack'], [HOST_NAME]);
const SERVICES = allLabels(['tier', 'team']);
const NICS = ['eth0', 'eth1', 'eth2'];
const DISABLED = 'lbd.io/none,!lbd.io/none';

const resource = (kind: string, name: string, spec: unknown, labels?: Labels) =>
  object('metallb.io/v1beta1', kind, name, spec, labels);
const poolLabels = (name: string): Labels => ({ kind: name === 'p0' ? 'x' : 'y' });
const pool = (name: string, spec: object = {}) =>
  resource(
    'IPAddressPool',
    name,
    { addresses: [`10.${Number(name.slice(1)) + 1}.0.0/24`], ...spec },
    poolLabels(name),
  );
const peer = (name: string, spec: object = {}) =>
  resource('BGPPeer', name, {
    myASN: 64_512,
    peerASN: 64_512,
    peerAddress: `192.0.2.${Number(name.slice(1)) + 1}`,
    ...spec,
  });
const advertisement = (name: string, spec: object) => resource('BGPAdvertisement', name, spec);
const announcement = (name: string, spec: object) => resource('L2Advertisement', name, spec);
const labelled = (key: string, value = 'x') => ({ matchLabels: { [key]: value } });

function run(...documents: readonly unknown[]) {
  const { toml, leftovers } = convertDocuments(METALLB, documents);
  assertParses(toml);
  return { config: importedOf(toml), toml, notes: leftovers };
}

// --- The model ---

type Common = {
  readonly ipAddressPools: readonly string[];
  readonly ipAddressPoolSelectors: readonly LabelSelector[];
  readonly nodeSelectors: readonly LabelSelector[];
  readonly serviceSelectors: readonly LabelSelector[];
  /** A field of a later version, which restricts the advertisement to nothing. */
  readonly paused: true | null;
};
type Bgp = Common & {
  readonly peers: readonly string[];
  readonly communities: readonly string[];
  readonly localPref: number;
  readonly aggregationLength: number;
};
type Layer2 = Common & {
  readonly interfaces: readonly string[];
  readonly preferredNodeSelectors: readonly { readonly weight: number; readonly preference: LabelSelector }[];
};

function isSelected(selectors: readonly LabelSelector[], labels: Labels): boolean {
  return selectors.length === 0 || selectors.some((selector) => isMatch(selector, labels));
}

function applying<Spec extends Common>(
  specs: readonly Spec[],
  name: string,
  node: Labels,
  service: Labels,
): readonly Spec[] {
  return specs.filter(
    ({ ipAddressPools: named, ipAddressPoolSelectors: selectors, ...spec }) =>
      spec.paused === null &&
      (named.length + selectors.length === 0 ||
        named.includes(name) ||
        selectors.some((each) => isMatch(each, poolLabels(name)))) &&
      isSelected(spec.nodeSelectors, node) &&
      isSelected(spec.serviceSelectors, service),
  );
}

/** The routes to a peer by their prefix length, from the advertisements that apply. */
function sourceRoutes(specs: readonly Bgp[], name: string): ReadonlyMap<number, Route> {
  const isConflict = (one: Bgp, other: Bgp): boolean =>
    one.localPref !== other.localPref &&
    one.aggregationLength === other.aggregationLength &&
    one.serviceSelectors.length + other.serviceSelectors.length > 0 &&
    (one.peers.length === 0 ||
      other.peers.length === 0 ||
      one.peers.some((each) => other.peers.includes(each)));
  if (specs.some((one) => specs.some((other) => isConflict(one, other)))) return new Map();
  const own = specs.filter(({ peers }) => peers.length === 0 || peers.includes(name));
  return new Map(
    [...Map.groupBy(own, (spec) => spec.aggregationLength)].map(([length, same]) => [
      length,
      {
        communities: [...new Set(same.flatMap((spec) => spec.communities))].sort(),
        localPref: Math.max(...same.map((spec) => spec.localPref)) || undefined,
      },
    ]),
  );
}

const rarely = <Value>(usual: Value, rare: Value, isOdd: boolean) =>
  isOdd ? fc.constantFrom(usual, usual, usual, usual, rare) : fc.constant(usual);
const selectors = (keys: readonly string[], isOdd: boolean) =>
  fc.array(selectorOver(keys, isOdd), { maxLength: 2 });
const common = (isOdd: boolean) => ({
  ipAddressPools: fc.subarray(isOdd ? [...POOLS, 'gone'] : POOLS),
  ipAddressPoolSelectors: fc.oneof(fc.constant([]), selectors(['kind'], isOdd)),
  nodeSelectors: selectors(['rack', HOST_NAME], isOdd),
  serviceSelectors: selectors(['tier', 'team'], isOdd),
  paused: rarely<true | null>(null, true, isOdd),
});

for (const isOdd of [false, true]) {
  const input = isOdd ? 'invalid and conflicting' : 'valid';

  test(`BGP routes of ${input} advertisements are a subset of MetalLB's, with the same attributes`, async () => {
    const spec = fc.record<Bgp>({
      ...common(isOdd),
      peers: fc.subarray(isOdd ? [...PEERS, 'gone'] : PEERS),
      communities: fc.subarray(['1:1', '1:2', '1:2:3', 'no-export'], { maxLength: 2 }),
      localPref: rarely(0, 50, isOdd),
      aggregationLength: rarely(32, 24, isOdd),
    });
    let compared = 0;
    const property = fc.property(
      fc.array(spec, { maxLength: 5 }),
      selectors(['rack', HOST_NAME], isOdd),
      (specs, nodeSelectors) => {
        const { config, toml, notes } = run(
          ...POOLS.map((name) => pool(name)),
          peer('r0', { nodeSelectors }),
          peer('r1'),
          ...specs.map((each, index) => advertisement(`a${index}`, each)),
        );
        // The other notes tell of what did nothing in MetalLB either.
        const isExact = !/left out|withheld|not imported may/.test(notes);
        assert.ok(isOdd || isExact, notes);
        for (const [name, node, service] of POOLS.flatMap((each) =>
          NODES.flatMap((one) => SERVICES.map((other) => [each, one, other] as const)),
        )) {
          for (const router of PEERS) {
            const hasSession = router === 'r1' || isSelected(nodeSelectors, node);
            const wanted = sourceRoutes(hasSession ? applying(specs, name, node, service) : [], router);
            const got = routeOf(config, name, router, node, service);
            if (got === undefined && (!isExact || wanted.size === 0)) continue;
            compared++;
            const where = `${JSON.stringify([name, router, node, service])}\n${toml}\n${notes}`;
            const route = wanted.get(poolOf(config, name).aggregate?.v4 ?? 32);
            assert.ok(got !== undefined && route !== undefined, where);
            assert.deepEqual(got.communities, route.communities, where);
            if (isExact) assert.deepEqual([got.localPref, wanted.size], [route.localPref, 1], where);
          }
        }
      },
    );
    await fc.assert(property, { numRuns: runs(500) });
    assert.ok(compared > 1_000, `${compared} routes were compared`);
  });

  test(`layer 2 VIPs of ${input} advertisements are announced only where MetalLB announces them, with its preferences`, async () => {
    const preference = fc.record({
      weight: fc.constantFrom(1, 10, 30, 35),
      preference: selectorOver(['rack', HOST_NAME], isOdd),
    });
    const spec = fc.record<Layer2>({
      ...common(isOdd),
      serviceSelectors: fc.oneof(fc.constant([]), selectors(['tier', 'team'], isOdd)),
      interfaces: fc.oneof(fc.constant([]), fc.subarray(isOdd ? ['eth0', 'eth*'] : ['eth0', 'eth1'])),
      preferredNodeSelectors: fc.array(preference, { maxLength: 3 }),
    });
    const holder = fc.constantFrom(...SERVICES);
    let compared = 0;
    const property = fc.property(
      fc.array(spec, { maxLength: 3 }),
      selectors(['tier'], false),
      holder,
      fc
        .subarray(['x', 'y', 'z'])
        .chain((names) =>
          fc.tuple(
            ...names.map((name) => fc.constantFrom(...NODES.filter((node) => node[HOST_NAME] === name))),
          ),
        ),
      (specs, serviceSelectors, labels, listed) => {
        const hasAddress = isSelected(serviceSelectors, labels);
        const status = { loadBalancer: { ingress: hasAddress ? [{ ip: '10.1.0.9' }] : [] } };
        const { config, toml, notes } = run(
          pool('p0', serviceSelectors.length === 0 ? {} : { serviceAllocation: { serviceSelectors } }),
          ...specs.map((each, index) => announcement(`a${index}`, each)),
          { kind: 'Service', metadata: { name: 'old', namespace: 'shop', labels }, status },
          ...listed.map((node) => ({ kind: 'Node', metadata: { name: node[HOST_NAME], labels: node } })),
        );
        const table = poolOf(config, 'p0');
        // The import is exact only for the Nodes in its input, and takes their labels as they are.
        const nodes = NODES.filter((node) =>
          listed.every((each) => each === node || each[HOST_NAME] !== node[HOST_NAME]),
        );
        const isExact =
          !/left out|expected names|partly|would also announce/.test(notes) &&
          (listed.length === 3 || !notes.includes('node_interfaces'));
        for (const [node, service, nic] of nodes.flatMap((one) =>
          SERVICES.flatMap((other) => NICS.map((each) => [one, other, each] as const)),
        )) {
          const wanted =
            isSelected(serviceSelectors, service) &&
            applying(specs, 'p0', node, service).some(
              ({ interfaces }) => interfaces.length === 0 || interfaces.includes(nic),
            );
          // A Service that has an address keeps it, whatever the pool's selector says.
          const isHolder = hasAddress && service === labels;
          const got = isAnswered(
            isHolder ? { ...table, service_selector: 'kept' } : table,
            node,
            nic,
            'shop',
            isHolder ? { kept: '' } : service,
          );
          if (got) compared++;
          if ((got || isExact) && got !== wanted)
            assert.fail(`${JSON.stringify([node, service, nic, got])}\n${toml}\n${notes}`);
        }
        const service = SERVICES.find((each) => allows(table.service_selector, each));
        if (!isExact || service === undefined || notes.includes('highest weight')) return;
        const ranks = nodes
          .filter((node) => isOn(table, node))
          .map((node) => {
            const preferences = applying(specs, 'p0', node, service).flatMap(
              (each) => each.preferredNodeSelectors,
            );
            const score = preferences.reduce(
              (sum, each) => sum + (isMatch(each.preference, node) ? each.weight : 0),
              0,
            );
            return {
              score,
              rank: [...(table.prefer_nodes ?? []), undefined].findIndex((text) => allows(text, node)),
            };
          });
        for (const [one, other] of ranks.flatMap((left) => ranks.map((right) => [left, right] as const))) {
          if (one.score === other.score && notes.includes('same score')) continue;
          assert.equal(Math.sign(other.rank - one.rank), Math.sign(one.score - other.score), toml);
        }
      },
    );
    await fc.assert(property, { numRuns: runs(500) });
    assert.ok(compared > 1_000, `${compared} answers were compared`);
  });
}

// --- Examples and limits ---

test('an overlap for some Services and peers gets a rule with the communities of both', () => {
  const { toml, notes } = run(
    pool('p0'),
    peer('r0'),
    peer('r1'),
    advertisement('public', {
      serviceSelectors: [labelled('expose', 'internet')],
      communities: ['64512:100'],
    }),
    advertisement('edge', { peers: ['r1'], nodeSelectors: [labelled('edge')], communities: ['no-export'] }),
  );
  assert.equal(notes, '');
  assert.equal(
    toml.slice(toml.indexOf('# BGPAdvertisement')),
    `# BGPAdvertisement public + BGPAdvertisement edge
[[bgp.advertise]]
peers = ["r1"]
node_selector = "edge=x"
service_selector = "expose=internet"
communities = ["64512:100", "no-export"]

# BGPAdvertisement public
[[bgp.advertise]]
service_selector = "expose=internet"
communities = ["64512:100"]

# BGPAdvertisement edge
[[bgp.advertise]]
peers = ["r1"]
node_selector = "edge=x"
communities = ["no-export"]

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true`,
  );
});

const range = (length: number): readonly number[] => Array.from({ length }, (_, index) => index);

test('seven advertisements that all overlap fit, and the routes of an eighth are withheld', () => {
  const overlapping = (count: number) =>
    range(count).map((index) =>
      advertisement(`a${index}`, { serviceSelectors: [labelled(`k${index}`)], communities: [`1:${index}`] }),
    );
  assert.equal(run(pool('p0'), peer('r0'), ...overlapping(7)).notes, '');
  const { config, notes } = run(pool('p0'), peer('r0'), ...overlapping(8));
  assert.match(
    notes,
    /^WARNING: BGPAdvertisement a7: .* more rules or selectors than lbd accepts: its routes are withheld/,
  );
  assert.deepEqual(routeOf(config, 'p0', 'r0', {}, { k0: 'x', k6: 'x' })?.communities, ['1:0', '1:6']);
  assert.equal(routeOf(config, 'p0', 'r0', {}, { k0: 'x', k7: 'x' }), undefined);
  const many = run(pool('p0'), peer('r0'), ...overlapping(100));
  assert.match(many.notes, /a99: .*whole pools are withheld/);
  assert.equal(routeOf(many.config, 'p0', 'r0', {}, { k0: 'x', k99: 'x' }), undefined);
});

test('routes are withheld where their communities cannot all be sent', () => {
  const some = { serviceSelectors: [labelled('tier')] };
  const cases: readonly (readonly [object, RegExp])[] = [
    [{ ...some, communities: range(32).map((index) => `2:${index}`) }, /more than 32 communities/],
    [{ ...some, communities: ['private'] }, /spec.communities: expected a community/],
    [{ ...some, communities: ['no-export'], later: false }, /spec.later: lbctl import does not know/],
  ];
  for (const [spec, note] of cases) {
    const { config, notes } = run(
      pool('p0'),
      peer('r0'),
      advertisement('a', { communities: ['1:1'] }),
      advertisement('b', spec),
    );
    assert.match(notes, note);
    assert.equal(routeOf(config, 'p0', 'r0', {}, { tier: 'x' }), undefined);
    assert.deepEqual(routeOf(config, 'p0', 'r0', {}, {})?.communities, ['1:1']);
  }
});

test('a list of 1,000 selectors is imported, and a longer one selects nothing', () => {
  for (const count of [1_000, 1_001]) {
    const serviceSelectors = range(count).map((index) => labelled('app', `a${index}`));
    const { config, notes } = run(pool('p0'), peer('r0'), advertisement('a', { serviceSelectors }));
    assert.equal(routeOf(config, 'p0', 'r0', {}, { app: 'a999' }) !== undefined, count === 1_000);
    assert.equal(routeOf(config, 'p0', 'r0', {}, {}), undefined);
    assert.equal(notes.includes('expected at most 1000 selectors'), count > 1_000);
  }
});

test('pools or peers beyond the limits of one rule or of lbd are split or left out', () => {
  const names = range(150).map((index) => `p${index}`);
  const peers = range(101).map((index) => peer(`r${index}`));
  const { config, notes } = run(
    ...names.map((name) => pool(name)),
    ...peers,
    advertisement('a', { ipAddressPools: names.slice(1) }),
  );
  assert.deepEqual(
    config.bgp?.advertise?.map(({ pools }) => pools?.length),
    [100, 49, undefined],
  );
  assert.match(notes, /BGPPeer r100: left out, because lbd accepts at most 100 peers/);
});

test('rules that make the configuration larger than lbd reads are replaced by one that withholds all', () => {
  const values = range(20_000).map((index) => String(index).padStart(60, 'a'));
  const serviceSelectors = [{ matchExpressions: [{ key: 'app', operator: 'NotIn', values }] }];
  const { config, notes } = run(pool('p0'), peer('r0'), advertisement('a', { serviceSelectors }));
  assert.equal(routeOf(config, 'p0', 'r0', {}, {}), undefined);
  assert.match(notes, /all routes are withheld, because lbd reads at most 1 MiB/);
});

test('a table that lbd refuses is left out and named', () => {
  const { config, notes } = run(
    pool('p0'),
    pool('p1', { serviceAllocation: { namespaces: ['Shop'] } }),
    announcement('a', {}),
  );
  assert.deepEqual(
    config.pool?.map(({ name }) => name),
    ['p0'],
  );
  assert.match(notes, /IPAddressPool p1: left out, because lbd refuses it: namespaces\[0\]: expected/);
});

test('an unknown field at any depth is named, and its object exposes nothing', () => {
  const expression = { matchExpressions: [{ key: 'a', operator: 'DoesNotExist', later: 1 }] };
  const cases: readonly (readonly [string, readonly unknown[]])[] = [
    ['spec.later', [pool('p0', { later: false }), peer('r0'), advertisement('a', {})]],
    [
      'spec.serviceAllocation.later',
      [pool('p0', { serviceAllocation: { later: {} } }), announcement('a', {})],
    ],
    ['spec.vrf', [pool('p0'), peer('r0', { vrf: 'red' }), advertisement('a', {})]],
    [
      'spec.nodeSelectors[0].matchExpressions[0].later',
      [pool('p0'), peer('r0', { nodeSelectors: [expression] }), advertisement('a', {})],
    ],
    ['spec.nodeSelectors', [pool('p0'), peer('r0'), advertisement('a', { nodeSelectors: labelled('a') })]],
    ['spec.serviceSelectors[0]', [pool('p0'), peer('r0'), advertisement('a', { serviceSelectors: ['a=b'] })]],
    ['peers', [pool('p0'), peer('r0'), { ...(advertisement('a', {}) as object), peers: ['r1'] }]],
  ];
  for (const [field, documents] of cases) {
    const { config, notes } = run(...documents);
    assert.ok(notes.includes(`: ${field}: `), notes);
    assert.equal(routeOf(config, 'p0', 'r0', {}, {}), undefined, field);
    if (config.bgp === undefined) assert.equal(poolOf(config, 'p0').node_selector, DISABLED);
  }
});

test('an advertisement in another namespace than the pools is left out', () => {
  const placed = (document: unknown, name: string, namespace: string) => ({
    ...(document as object),
    metadata: { name, namespace },
  });
  const { config, notes } = run(
    placed(pool('p0'), 'p0', 'metallb'),
    placed(announcement('a', {}), 'a', 'default'),
  );
  assert.equal(poolOf(config, 'p0').node_selector, DISABLED);
  assert.match(notes, /L2Advertisement a: left out, because it is in namespace "default"/);
});

test('a pool that announced only some Services is served when the input shows that no other has a VIP', () => {
  const documents = [
    pool('p0'),
    announcement('a', { serviceSelectors: [labelled('public')], nodeSelectors: [labelled('dmz')] }),
  ];
  const service = (ip: string, labels: Labels, annotations: Labels = {}) => ({
    kind: 'Service',
    metadata: { name: 'web', namespace: 'shop', labels, annotations },
    status: { loadBalancer: { ingress: [{ ip }] } },
  });
  const cases: readonly (readonly [readonly unknown[], string, RegExp])[] = [
    [[], DISABLED, /add the Services to the input .* set node_selector = "dmz=x"/],
    [[service('10.1.0.1', {})], DISABLED, /1 other Service with a VIP from it \(shop\/web\)/],
    [[service('10.1.0.1', { public: 'x' }, { 'metallb.io/allow-shared-ip': 'k' })], DISABLED, /shop\/web/],
    [[service('10.1.0.1', { public: 'x' })], 'dmz=x', /only Services that were announced get VIPs/],
    [[service('10.9.0.1', {})], 'dmz=x', /only Services that were announced get VIPs/],
  ];
  for (const [services, nodes, note] of cases) {
    const { config, notes } = run(...documents, ...services);
    const { node_selector, service_selector } = poolOf(config, 'p0');
    assert.deepEqual([node_selector, service_selector], [nodes, 'public=x']);
    assert.match(notes, note);
  }
});

test('weights become combinations in prefer_nodes, up to its limit, and not for a pool that BGP advertises', () => {
  const preferring = (count: number) =>
    announcement('a', {
      preferredNodeSelectors: range(count).map((index) => ({
        weight: 2 ** index,
        preference: labelled(`k${index}`),
      })),
    });
  const preferred = (...documents: readonly unknown[]) => {
    const { config, notes } = run(pool('p0'), ...documents);
    return { entries: poolOf(config, 'p0').prefer_nodes, notes };
  };
  assert.deepEqual(preferred(preferring(2)), { entries: ['k0=x,k1=x', 'k1=x', 'k0=x'], notes: '' });
  assert.equal(preferred(preferring(4)).entries?.length, 15);
  assert.deepEqual(preferred(preferring(5)).entries, ['k4=x', 'k3=x', 'k2=x', 'k1=x', 'k0=x']);
  assert.match(preferred(preferring(5)).notes, /only the highest weight of a node counts/);
  const both = preferred(preferring(2), peer('r0'), advertisement('b', {}));
  assert.equal(both.entries, undefined);
  assert.match(both.notes, /L2Advertisement a: its preferred nodes are left out/);
});

test('a peer gets only its own address family, also of a dual-stack pool', () => {
  const pools = [
    pool('p0'),
    pool('p1', { addresses: ['2001:db8:1::/64'] }),
    pool('p2', { addresses: ['10.3.0.0/24', '2001:db8:2::/64'] }),
  ];
  const advertised = (...peers: readonly unknown[]) => {
    const { config } = run(...pools, ...peers, advertisement('a', {}));
    return ['p0 v4', 'p1 v6', 'p2 v4', 'p2 v6'].filter((route) => {
      const [name = '', family] = route.split(' ');
      return routeOf(config, name, 'r0', {}, {}, family) !== undefined;
    });
  };
  const six = { peerAddress: '2001:db8::1' };
  assert.deepEqual(advertised(peer('r0')), ['p0 v4', 'p2 v4']);
  assert.deepEqual(advertised(peer('r0'), peer('r1', six)), ['p0 v4', 'p2 v4']);
  assert.deepEqual(advertised(peer('r0', six), peer('r1')), ['p1 v6', 'p2 v6']);
  assert.equal(advertised(peer('r0', { dualStackAddressFamily: true })).length, 4);
});

test('without peers, a pool stays usable with its aggregate, unless an advertisement restricts its routes', () => {
  const imported = (spec: object) => {
    const { config, notes } = run(pool('p0'), advertisement('a', { aggregationLength: 24, ...spec }));
    assert.match(notes, /BGPAdvertisement a: .*no peer is imported/);
    const { node_selector: selector, aggregate } = poolOf(config, 'p0');
    return selector ?? aggregate?.v4;
  };
  assert.equal(imported({}), 24);
  for (const spec of [
    { peers: ['r0'] },
    { communities: ['1:1'] },
    { nodeSelectors: [labelled('rack', 'x')] },
  ])
    assert.equal(imported(spec), DISABLED);
});

test('peers with one address and different node selectors are both imported', () => {
  const racks = ['x', 'y'].map((rack, index) =>
    peer(`r${index}`, {
      peerAddress: '192.0.2.1',
      peerASN: 65_000 + index,
      nodeSelectors: [labelled('rack', rack)],
    }),
  );
  const { config, notes } = run(pool('p0'), ...racks, advertisement('a', {}));
  assert.deepEqual([config.bgp?.peer.map((each) => each.node_selector), notes], [['rack=x', 'rack=y'], '']);
});

test('Nodes in the input reveal a BGP pool in their subnet, and hostname labels that differ from their names', () => {
  const node = (address: string) => ({
    kind: 'Node',
    metadata: { name: 'a.example.com', labels: { [HOST_NAME]: 'a' } },
    status: { addresses: [{ type: 'InternalIP', address }] },
  });
  const documents = [
    pool('p0', { addresses: ['10.1.0.128/28'] }),
    peer('r0', { nodeSelectors: [labelled(HOST_NAME, 'a')] }),
    advertisement('a', {}),
  ];
  assert.deepEqual(run(...documents).config.bgp?.peer[0]?.hosts, ['a']);
  const far = run(...documents, node('10.2.0.5'));
  assert.deepEqual([far.config.bgp?.peer[0]?.node_selector, far.notes], [`${HOST_NAME}=a`, '']);
  assert.equal(poolOf(run(...documents, node('10.1.0.5')).config, 'p0').node_selector, DISABLED);
});
