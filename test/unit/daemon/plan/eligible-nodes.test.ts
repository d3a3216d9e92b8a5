import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type EligibilityInput, eligibleNodesOf } from '../../../../src/daemon/plan/eligible-nodes.ts';
import type {
  Endpoint,
  EndpointSlice,
  Node,
  NodeName,
  Service,
  ServiceKey,
} from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { nodesWith } from '../../../../src/placement/node-rules.ts';

const IP = '10.0.0.1' as Ip;

const excludedOf = (from: EligibilityInput) => [
  ...nodesWith('isExcluded', runAllSteps(eligibleNodesOf(from)).nodeRules),
];

describe('eligibleNodesOf()', () => {
  test('allows every node for an address with externalTrafficPolicy Cluster', () => {
    assert.equal(nodesOf({ policy: 'Cluster', endpoints: [] }), undefined);
  });

  test('allows only nodes with ready endpoints for an address with externalTrafficPolicy Local', () => {
    const endpoints = [endpoint('n1'), endpoint('n2', { ready: false, serving: false }), endpoint('n3')];
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints }), ['n1', 'n3']);
  });

  test('uses endpoints that still serve while they terminate when no endpoint is ready', () => {
    const terminating = { ready: false, serving: true, terminating: true };
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: [endpoint('n1', terminating)] }), ['n1']);
    const both = [endpoint('n1', terminating), endpoint('n2')];
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: both }), ['n2']);
    const only = service('web', 'Local');
    const isLastResort = (endpoints: readonly Endpoint[]) =>
      runAllSteps(
        eligibleNodesOf(
          input({
            desired: [{ ip: IP, services: [only.key] }],
            services: new Map([[only.key, only]]),
            endpointSlices: new Map([['1', slice(only.key, endpoints)]]),
          }),
        ),
      ).addresses.get(IP)?.isLastResort;
    assert.equal(isLastResort([endpoint('n1', terminating)]), true);
    assert.equal(isLastResort(both), undefined);
  });

  test('uses a terminating endpoint that does not serve only when its Service publishes it as ready', () => {
    const ending = { serving: false, terminating: true };
    const published = endpoint('n1', { ...ending, ready: true });
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: [published] }), ['n1']);
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: [published, endpoint('n2')] }), ['n2']);
    const hidden = endpoint('n1', { ...ending, ready: false });
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: [hidden] }), []);
  });

  test('lists the nodes of each Service on an active-active VIP, but leaves the VIP with the oldest', () => {
    const [web, dns] = [service('web', 'Local'), { ...service('dns', 'Local'), createdAt: 1 }];
    const wanted = (isSpread: boolean, dnsNode: string) => {
      const shared = input({
        desired: [{ ip: IP, services: [dns.key, web.key] }],
        services: new Map([web, dns].map((each) => [each.key, each])),
        endpointSlices: new Map([
          ['1', slice(web.key, [endpoint('a')])],
          ['2', slice(dns.key, [endpoint(dnsNode)])],
        ]),
        isSpread: () => isSpread,
      });
      return runAllSteps(eligibleNodesOf(shared)).addresses.get(IP) ?? assert.fail();
    };
    const { nodes, nodesByService = [] } = wanted(true, 'b');
    assert.deepEqual(nodes, new Set('a'));
    assert.deepEqual(
      [...nodesByService],
      [
        [web.key, new Set('a')],
        [dns.key, new Set('b')],
      ],
    );
    assert.equal(wanted(false, 'b').nodesByService, undefined);
    assert.equal(wanted(true, 'a').nodesByService, undefined);
  });

  test('allows no node when the Service has no endpoint', () => {
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: [] }), []);
  });

  test('keeps an egress IP as long as it has pods, ready or not', () => {
    const starting = endpoint('n1', { ready: false, serving: false });
    const isForEgress = () => true;
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: [starting] }), []);
    assert.equal(nodesOf({ policy: 'Local', endpoints: [starting] }, { isForEgress }), undefined);
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: [starting, endpoint('n2')] }, { isForEgress }), [
      'n2',
    ]);
    assert.deepEqual(nodesOf({ policy: 'Local', endpoints: [] }, { isForEgress }), []);
  });

  test('lets any host hold an egress IP when none with a ready pod can, and reports that it serves no client', () => {
    const [web, dns] = [service('web', 'Local'), service('dns', 'Local')];
    const decided = (more: Partial<EligibilityInput>, users = [web]) => {
      const { addresses, unserved } = runAllSteps(
        eligibleNodesOf(
          input({
            desired: [{ ip: IP, services: users.map(({ key }) => key) }],
            services: new Map(users.map((each) => [each.key, each])),
            endpointSlices: new Map([['1', slice(web.key, [endpoint('n1')])]]),
            isForEgress: (each) => each === web,
            ...more,
          }),
        ),
      );
      return [addresses.get(IP)?.nodes, ...unserved.map(({ key, reason }) => `${key}: ${reason}`)];
    };
    const policy = 'its externalTrafficPolicy is Local, and';
    const noHost = `default/web: ${policy} its endpoints are on n1, where no host is eligible`;
    const noEndpoint = `${policy} no node has a usable endpoint`;
    const without = { nodesWithHost: () => new Set(['n2']) };
    assert.deepEqual(decided({ nodesWithHost: () => new Set(['n1', 'n2']) }), [new Set(['n1'])]);
    assert.deepEqual(decided(without), [undefined, noHost]);
    assert.deepEqual(decided({ nodes: new Map([node('n1', { isExcluded: true })]) }), [undefined, noHost]);
    assert.deepEqual(decided(without, [web, dns]), [undefined, `default/dns: ${noEndpoint}`, noHost]);
    assert.deepEqual(decided({ ...without, isForEgress: () => false }), [new Set(['n1'])]);
    const starting = slice(web.key, [endpoint('n1', { ready: false, serving: false })]);
    assert.deepEqual(decided({ endpointSlices: new Map([['1', starting]]) }), [
      undefined,
      `default/web: ${noEndpoint}`,
    ]);
  });

  test('restricts nothing before EndpointSlices are known', () => {
    assert.equal(nodesOf({ policy: 'Local', endpoints: [] }, { endpointsSynced: false }), undefined);
  });

  test('uses only endpoints of the address’s own family', () => {
    const only = service('web', 'Local');
    const v6 = 'fd00::1' as Ip;
    const { addresses } = runAllSteps(
      eligibleNodesOf(
        input({
          desired: [IP, v6].map((ip) => ({ ip, services: [only.key] })),
          services: new Map([[only.key, only]]),
          endpointSlices: new Map([
            ['4', slice(only.key, [endpoint('n1'), endpoint('n2')])],
            ['6', { ...slice(only.key, [endpoint('n2')]), addressType: 'IPv6' }],
            ['name', { ...slice(only.key, [endpoint('n3')]), addressType: 'FQDN' }],
          ]),
        }),
      ),
    );
    assert.deepEqual([...(addresses.get(IP)?.nodes ?? [])], ['n1', 'n2']);
    assert.deepEqual([...(addresses.get(v6)?.nodes ?? [])], ['n2']);
  });

  describe('for Services that share a VIP', () => {
    const shared = (
      endpoints: Readonly<Record<string, readonly string[] | 'Cluster'>>,
      more: Partial<EligibilityInput> = {},
    ) => {
      // The list is in reverse order of age, because the result must depend on age alone.
      const services = Object.entries(endpoints).map(([name, on], index) => {
        return { ...service(name, on === 'Cluster' ? 'Cluster' : 'Local'), createdAt: index };
      });
      const slices = services.map(({ key, name }) => {
        const on = endpoints[name] ?? [];
        return [name, slice(key, on === 'Cluster' ? [] : on.map((node) => endpoint(node)))] as const;
      });
      const { addresses, unserved } = runAllSteps(
        eligibleNodesOf(
          input({
            desired: [{ ip: IP, services: services.map(({ key }) => key).reverse() }],
            services: new Map(services.map((each) => [each.key, each])),
            endpointSlices: new Map(slices),
            ...more,
          }),
        ),
      );
      const nodes = addresses.get(IP)?.nodes;
      return {
        nodes: nodes && [...nodes].sort(),
        unserved: Object.fromEntries(unserved.map(({ key, reason }) => [key, reason])),
      };
    };
    const POLICY = 'its externalTrafficPolicy is Local, and';
    const BARE = `${POLICY} no node has a usable endpoint`;

    test('allows the nodes where all of the Services have endpoints', () => {
      const found = shared({ web: ['n1', 'n2'], dns: ['n2', 'n3'], any: 'Cluster' });
      assert.deepEqual(found, { nodes: ['n2'], unserved: {} });
    });

    test('ignores Services without an endpoint', () => {
      assert.deepEqual(shared({ dns: [], web: ['n1'] }), {
        nodes: ['n1'],
        unserved: { 'default/dns': BARE },
      });
      assert.deepEqual(shared({ dns: [], any: 'Cluster' }), {
        nodes: undefined,
        unserved: { 'default/dns': BARE },
      });
      assert.deepEqual(shared({ dns: [], web: [] }), { nodes: [], unserved: {} }, 'nobody has it');
    });

    test('serves the older Service when they have no node in common, and gives the other one a reason', () => {
      const { nodes, unserved } = shared({ web: ['n1', 'n2'], dns: ['n3'], mail: ['n2', 'n3'] });
      assert.deepEqual(nodes, ['n2']);
      assert.deepEqual(unserved, {
        'default/dns': `${POLICY} its endpoints are on n3, but earlier Services that share the VIP have endpoints on n1, n2 (default/web)`,
      });
    });

    test('counts only nodes whose host may have the address', () => {
      const endpoints = { web: ['n1', 'n2'], dns: ['n2'], far: ['n9'] };
      const elsewhere = { 'default/far': `${POLICY} its endpoints are on n9, where no host is eligible` };
      const some = shared(endpoints, { nodesWithHost: () => new Set(['n1', 'n2']) });
      assert.deepEqual(some, { nodes: ['n2'], unserved: elsewhere });
      for (const more of [
        { nodesWithHost: () => new Set(['n1']) },
        {
          nodesWithHost: () => new Set(['n1', 'n2']),
          nodes: new Map([node('n2', { isExcluded: true })]),
        },
      ]) {
        const { nodes, unserved } = shared(endpoints, more);
        assert.deepEqual(
          [nodes, Object.keys(unserved)],
          [
            ['n1', 'n2'],
            ['default/dns', 'default/far'],
          ],
        );
      }
      const nobody = shared({ dns: [], far: ['n9'] }, { nodesWithHost: () => new Set(['n1']) });
      assert.deepEqual(nobody, { nodes: ['n9'], unserved: {} }, 'status names the node that has endpoints');
    });
  });

  test('excludes nodes by label and by NetworkUnavailable when configured', () => {
    const nodes = new Map([
      node('n1', { isExcluded: true }),
      node('n2', { networkUnavailable: true }),
      node('n3'),
    ]);
    assert.deepEqual(excludedOf(input({ nodes })), ['n1', 'n2']);
    const labelsOnly = input({ nodes, excludeNetworkUnavailable: false });
    assert.deepEqual(excludedOf(labelsOnly), ['n1']);
    const neither = input({ nodes, excludeLabelled: false, excludeNetworkUnavailable: false });
    assert.deepEqual(excludedOf(neither), []);
  });

  test('makes labelled Nodes a last resort, unless the configuration excludes them', () => {
    const nodes = new Map([node('n1', { isExcluded: true }), node('n2')]);
    const last = runAllSteps(
      eligibleNodesOf(
        input({ nodes, excludeLabelled: 'last', unhealthyNodes: new Map([['n2', 'is not ready']]) }),
      ),
    );
    assert.deepEqual([...nodesWith('isExcluded', last.nodeRules)], []);
    assert.deepEqual(
      [...last.nodeRules.faults],
      [
        ['n1', 'has the label node.kubernetes.io/exclude-from-external-load-balancers'],
        ['n2', 'is not ready'],
      ],
    );
  });

  test('a deleted Node stays excluded', () => {
    const deleted = { state: 'deleted', isExcluded: false, networkUnavailable: false } as const;
    const rememberedNodes = [
      { ...deleted, name: 'n1', isExcluded: true },
      { ...deleted, name: 'n2', networkUnavailable: true },
    ];
    assert.deepEqual(excludedOf(input({ rememberedNodes })), ['n1', 'n2']);
    const last = runAllSteps(eligibleNodesOf(input({ rememberedNodes, excludeLabelled: 'last' })));
    assert.deepEqual([...last.nodeRules.faults.keys()], ['n1']);
  });

  test('without the API server, hosts that had the label or no network leave routed VIPs to others', () => {
    const unlisted = { state: 'unlisted', isExcluded: false, networkUnavailable: false } as const;
    const rememberedNodes = [
      { ...unlisted, name: 'n1', isExcluded: true },
      { ...unlisted, name: 'n2', networkUnavailable: true },
    ];
    const { routedNodeRules } = runAllSteps(
      eligibleNodesOf(input({ rememberedNodes, excludeLabelled: 'last', endpointsSynced: false })),
    );
    assert.deepEqual(Object.fromEntries(routedNodeRules.traits), {
      n1: { isUnhealthy: true },
      n2: { isUnhealthy: true },
    });
  });

  test('knows no labels before the API server has listed the endpoints: a labelled Node may be the only one with an endpoint', () => {
    const nodes = new Map([node('n1', { isExcluded: true })]);
    const yielding = (endpointsSynced: boolean) =>
      runAllSteps(eligibleNodesOf(input({ excludeLabelled: 'last', endpointsSynced, nodes }))).nodeRules
        .faults.size;
    assert.equal(yielding(false), 0);
    assert.equal(yielding(true), 1);
  });
});

function nodesOf(
  one: { readonly policy: 'Local' | 'Cluster'; readonly endpoints: readonly Endpoint[] },
  more: Partial<EligibilityInput> = {},
): readonly string[] | undefined {
  const only = service('web', one.policy);
  const { addresses } = runAllSteps(
    eligibleNodesOf(
      input({
        desired: [{ ip: IP, services: [only.key] }],
        services: new Map([[only.key, only]]),
        endpointSlices: new Map([['1', slice(only.key, one.endpoints)]]),
        ...more,
      }),
    ),
  );
  const nodes = addresses.get(IP)?.nodes;
  return nodes === undefined ? undefined : [...nodes].sort();
}

function input(more: Partial<EligibilityInput>): EligibilityInput {
  return {
    desired: [],
    services: new Map(),
    endpointSlices: new Map(),
    nodes: new Map(),
    endpointsSynced: true,
    isFresh: true,
    excludeLabelled: true,
    excludeNetworkUnavailable: true,
    unhealthyNodes: new Map(),
    nodesWithHost: () => undefined,
    ...more,
  };
}

function service(name: string, policy: 'Local' | 'Cluster'): Service {
  return {
    key: `default/${name}` as ServiceKey,
    namespace: 'default',
    name,
    uid: name,
    resourceVersion: '1',
    createdAt: 0,
    deleting: false,
    type: 'LoadBalancer',
    loadBalancerClass: undefined,
    loadBalancerIp: undefined,
    externalTrafficPolicy: policy,
    healthCheckNodePort: undefined,
    ipFamilies: ['IPv4'],
    ipFamilyPolicy: 'SingleStack',
    ports: [],
    annotations: {},
    ingress: [],
  };
}

function slice(key: ServiceKey, endpoints: readonly Endpoint[]): EndpointSlice {
  return { namespace: 'default', name: key, service: key, addressType: 'IPv4', endpoints };
}

function endpoint(name: string, more: Partial<Endpoint> = {}): Endpoint {
  return { node: name as NodeName, ready: true, serving: true, terminating: false, ...more };
}

function node(name: string, more: Partial<Node> = {}): [NodeName, Node] {
  const usual = {
    isExcluded: false,
    internalIps: [],
    externalIps: [],
    ready: true,
    networkUnavailable: false,
    isOutOfService: false,
  };
  return [name as NodeName, { name: name as NodeName, ...usual, ...more }];
}
