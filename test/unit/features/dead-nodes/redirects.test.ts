import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  MAX_DEAD_TARGETS,
  MAX_RULES,
  MAX_TARGETS,
} from '../../../../src/features/dead-nodes/redirect-limits.ts';
import {
  findAffectedServices,
  planRedirects,
  STICKY_BUCKETS,
} from '../../../../src/features/dead-nodes/redirects.ts';
import { silentPodKey } from '../../../../src/features/dead-nodes/silent-pods.ts';
import type { Faults, Redirect, TestFailure } from '../../../../src/features/dead-nodes/types.ts';
import type { EndpointSlice, NodeName, Service, ServiceKey } from '../../../../src/kube/types.ts';
import { formatPrefix, type Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { PODS, service, slice, VIP } from './cluster-view.ts';

const NODE_IPS = ['fd00::7', '10.7.0.1', '10.8.0.1'] as Ip[];
const DEAD = new Set(['dead' as NodeName]);

/** `silentIps` are pods whose TCP port 8080 is silent. */
function plan(
  services: readonly Service[],
  slices: readonly EndpointSlice[],
  vips: readonly Ip[] = [VIP],
  silentIps: readonly string[] = [],
  { failure = 'lost', name, lasting }: { failure?: TestFailure; name?: string; lasting?: Faults } = {},
) {
  const keyOf = (ip: string) => silentPodKey('default', { ip: ip as Ip, ...(name && { name }) });
  const silent = new Map(silentIps.map((ip) => [keyOf(ip), new Map([[8080, failure]])]));
  const addresses = vips.map((ip) => ({ ip, services: services.map(({ key }) => key) }));
  const view = { addresses, services: new Map(services.map((each) => [each.key, each])), slices };
  const { redirects, outcomes } = runAllSteps(
    planRedirects(runAllSteps(findAffectedServices(view, DEAD, silent)).candidates, DEAD, {
      node: 'alive' as NodeName,
      nodeIps: NODE_IPS,
      silent,
      ...(lasting && { lasting }),
    }),
  );
  return {
    redirects,
    obstacles: Object.fromEntries([...outcomes].map(([key, { blocker }]) => [key, blocker])),
  };
}

test('a port goes to the ready pods on other nodes, by name, protocol and family', () => {
  const v6 = '2001:db8::1' as Ip;
  const ports = [
    { name: 'web', port: 80 },
    { name: 'dns', port: 53, protocol: 'UDP' },
    { name: 'other', port: 9, protocol: 'SCTP' },
  ];
  const { redirects } = plan(
    [service('web', { ports }, [{ ip: VIP }, { ip: v6 }])],
    [
      slice(
        'web',
        PODS,
        ports.map((each) => ({ ...each, port: 8000 + each.port })),
      ),
      slice('web', { '10.1.0.4': 'alive' }, [{ name: 'web', port: 9090 }]),
      slice('web', { 'fd00::1': 'alive', 'fd00::2': 'dead' }, [{ name: 'web', port: 8080 }]),
    ],
    [VIP, v6],
  );
  assert.deepEqual(
    redirects.map(({ vip, protocol, port, targets }) => [
      vip,
      protocol,
      port,
      ...targets.map((to) => `${to.ips} ${to.port}`),
    ]),
    [
      [VIP, 6, 80, '10.1.0.1 8080', '10.1.0.4 9090'],
      [VIP, 17, 53, '10.1.0.1 8053'],
      [v6, 6, 80, 'fd00::1 8080'],
    ],
  );
});

for (const [name, left, pods] of [
  ['has no pod on the dead node', service('web'), { '10.1.0.1': 'alive' }],
  ['has no ready pod elsewhere', service('web'), { '10.1.0.2': 'dead', '10.1.0.3': 'unready' }],
  ['has the policy Local', service('web', { externalTrafficPolicy: 'Local' }), PODS],
  ['has its VIP in the mode Proxy', service('web', {}, [{ ip: VIP, ipMode: 'Proxy' }]), PODS],
  ['has an address that is not in the plan', service('web', {}, [{ ip: '192.0.2.9' }]), PODS],
  [
    'has another proxy',
    service('web', {}, undefined, { 'service.kubernetes.io/service-proxy-name': 'x' }),
    PODS,
  ],
  [
    'has only unreadable source ranges',
    service('web', { loadBalancerSourceRanges: ['10.0.0.0/33', 7] }),
    PODS,
  ],
  [
    'has an unreadable source range',
    service('web', { loadBalancerSourceRanges: ['fd00::/8', '10/8'] }),
    PODS,
  ],
] as const)
  test(`a Service that ${name} stays with kube-proxy`, () => {
    assert.deepEqual(plan([left], [slice('web', pods)]).redirects, []);
  });

// test/slow/kubernetes/like-kube-proxy.test.ts compares these with the real kube-proxy.
for (const [name, loadBalancerSourceRanges, expected] of [
  ['may have spaces and host bits', [' 10.2.3.4/16 ', 'fd00::/8'], ['10.2.0.0/16']],
  ['may have leading zeros', ['010.020.00.100/032'], ['10.20.0.100/32']],
  ['may be IPv4-mapped', ['::ffff:10.2.0.0/112', '::ffff:10.3.0.0/95'], ['10.2.0.0/16']],
  ['of only the other family allow all clients', ['fd00::/8'], undefined],
  ['with the first address of the node allow the VIP, too', ['10.7.0.0/16'], ['10.7.0.0/16', 'VIP']],
  ['with another address of the node do not', ['10.8.0.0/16'], ['10.8.0.0/16']],
  ['with the node and the VIP need no further rule', ['0.0.0.0/0'], ['0.0.0.0/0']],
] as const)
  test(`source ranges ${name}`, () => {
    const [{ sources, allowsVipSource } = assert.fail()] = plan(
      [service('web', { loadBalancerSourceRanges })],
      [slice('web', PODS)],
    ).redirects;
    assert.deepEqual(sources?.map(formatPrefix).concat(allowsVipSource ? ['VIP'] : []), expected);
  });

test('source ranges beyond the limit do not open their family to all clients', () => {
  const others = Array.from({ length: MAX_RULES }, (_, index) => `fd00:${index}::/32`);
  const guarded = service('web', { loadBalancerSourceRanges: [...others, '10.2.0.0/16'] });
  assert.deepEqual(plan([guarded], [slice('web', PODS)]), {
    redirects: [],
    obstacles: { 'default/web': 'too-large' },
  });
});

test('at the limit of targets, the largest Service is left out', () => {
  const ports = Array.from({ length: 64 }, (_, index) => ({ name: `p${index}`, port: 1_000 + index }));
  const pods = Array.from({ length: MAX_TARGETS / 64 }, (_, index) => [
    `10.2.${index >> 8}.${index & 255}`,
    'alive',
  ]);
  const slices = [
    slice('large', { ...Object.fromEntries(pods), '10.1.0.2': 'dead' }, ports),
    slice('web', PODS),
  ];
  const large = service('large', { ports });
  assert.deepEqual(plan([large], slices).obstacles, { 'default/large': undefined });
  assert.deepEqual(plan([large, service('web')], slices).obstacles, {
    'default/large': 'too-large',
    'default/web': undefined,
  });
});

test('at the limit of rules, the Service with the most source ranges is left out', () => {
  const loadBalancerSourceRanges = Array.from({ length: MAX_RULES }, (_, index) => `10.3.0.${index}/32`);
  const large = service('large', { loadBalancerSourceRanges, ports: [{ port: 81 }] });
  const slices = [slice('large', PODS), slice('web', PODS)];
  assert.deepEqual(plan([large], slices).obstacles, { 'default/large': undefined });
  assert.deepEqual(plan([large, service('web')], slices).obstacles, {
    'default/large': 'too-large',
    'default/web': undefined,
  });
});

function podsOn(node: string, length: number): Record<string, string> {
  return Object.fromEntries(
    Array.from({ length }, (_, index) => [`10.2.${index >> 8}.${index & 255}`, node]),
  );
}

test('many small Services of one namespace do not displace a larger one of another', () => {
  const greedy = Array.from({ length: MAX_RULES }, (_, index) => {
    const key = `greedy/s${index}` as ServiceKey;
    const spec = { loadBalancerSourceRanges: [`10.3.0.${index}/32`], ports: [{ port: 1_000 + index }] };
    return [
      { ...service('any', spec), namespace: 'greedy', key },
      { ...slice('any', PODS), service: key },
    ] as const;
  });
  const web = service('web', { loadBalancerSourceRanges: ['10.4.0.0/16', '10.5.0.0/16'] });
  const { obstacles } = plan(
    [...greedy.map(([one]) => one), web],
    [...greedy.map(([, one]) => one), slice('web', PODS)],
  );
  const left = Object.keys(obstacles).filter((key) => obstacles[key] === 'too-large');
  assert.deepEqual(left, ['greedy/s254', 'greedy/s255']);
});

test('pods on dead nodes count against a limit, too', () => {
  const ports = Array.from({ length: 64 }, (_, index) => ({ name: `p${index}`, port: 1_000 + index }));
  const obstacleWith = (count: number) =>
    plan(
      [service('web', { ports })],
      [slice('web', { ...podsOn('dead', count), '10.1.0.1': 'alive' }, ports)],
    ).obstacles['default/web'];
  assert.deepEqual([MAX_DEAD_TARGETS / 64, MAX_DEAD_TARGETS / 64 + 1].map(obstacleWith), [
    undefined,
    'too-large',
  ]);
});

test('a port that two Services on one VIP both list is redirected once', () => {
  assert.equal(
    plan([service('one'), service('two')], [slice('one', PODS), slice('two', PODS)]).redirects.length,
    1,
  );
});

const THREE = { '10.1.0.1': 'alive', '10.1.0.2': 'alive', '10.1.0.3': 'other' };
const podsOf = ({ targets }: Redirect) => targets.flatMap(({ ips }) => ips);

test("a silent TCP port takes the pod's UDP ports with it, but no other TCP port", () => {
  const ports = [
    { name: 'web', port: 8080 },
    { name: 'admin', port: 9090 },
    { name: 'quic', port: 443, protocol: 'UDP' },
  ];
  const { redirects } = plan([service('web', { ports })], [slice('web', THREE, ports)], [VIP], ['10.1.0.2']);
  assert.deepEqual(
    redirects.map((each) => `${each.port} ${podsOf(each)}`),
    ['8080 10.1.0.1,10.1.0.3', '443 10.1.0.1,10.1.0.3'],
  );
});

test("with the policy Local, only this node's other pods are targets", () => {
  const local = service('web', { externalTrafficPolicy: 'Local' });
  const targets = (...silent: string[]) =>
    plan([local], [slice('web', THREE)], [VIP], silent).redirects.map((each) => [
      each.isLocal,
      ...podsOf(each),
    ]);
  assert.deepEqual(targets('10.1.0.2'), [[true, '10.1.0.1']]);
  assert.deepEqual([targets('10.1.0.3'), targets('10.1.0.1', '10.1.0.2')], [[], []]);
});

test('if only silent pods are left beside a dead node, they still get its connections', () => {
  const { redirects } = plan([service('web')], [slice('web', PODS)], [VIP], ['10.1.0.1']);
  assert.deepEqual(redirects.map(podsOf), [['10.1.0.1']]);
});

test('with session affinity, the loss of a further pod moves only the buckets that it had', () => {
  const sticky = service('web', { sessionAffinity: 'ClientIP' });
  const bucketsWithout = (...silent: string[]) =>
    plan([sticky], [slice('web', { ...THREE, '10.1.0.4': 'dead' })], [VIP], silent).redirects.flatMap(podsOf);
  const [before, after] = [bucketsWithout(), bucketsWithout('10.1.0.2')];
  assert.deepEqual(
    [before.length, new Set(before), new Set(after).size],
    [STICKY_BUCKETS, new Set(Object.keys(THREE)), 2],
  );
  assert.ok(before.every((pod, bucket) => (pod === '10.1.0.2') === (pod !== after[bucket])));
});

test('a refused TCP port takes only the UDP port with its number along', () => {
  const ports = [8080, 443].map((port) => ({ name: `udp-${port}`, port, protocol: 'UDP' }));
  const { redirects } = plan([service('web', { ports })], [slice('web', THREE, ports)], [VIP], ['10.1.0.2'], {
    failure: 'refused',
  });
  assert.deepEqual(
    redirects.map(({ port }) => port),
    [8080],
  );
});

test('a silent pod on the host network says nothing about another pod with its IP', () => {
  const ports = [{ port: 53, protocol: 'UDP' }];
  const listed = slice('dns', THREE, ports);
  const named = { ...listed, ready: listed.ready?.map((pod) => ({ ...pod, name: 'dns' })) ?? [] };
  const avoidedWith = (name: string) =>
    plan([service('dns', { ports })], [named], [VIP], ['10.1.0.2'], { name }).redirects.length;
  assert.deepEqual([avoidedWith('ingress'), avoidedWith('dns')], [0, 1]);
});

test('a removed pod is no target, not even of a port at which it was not silent', () => {
  const ports = [8080, 8443].map((port) => ({ name: `tcp-${port}`, port }));
  const removed = { ...slice('web', { '10.1.0.9': 'alive' }, ports), isRemoved: true };
  const { redirects } = plan(
    [service('web', { ports })],
    [slice('web', PODS, ports), removed],
    [VIP],
    ['10.1.0.9'],
  );
  assert.deepEqual(redirects.map(podsOf), [['10.1.0.1'], ['10.1.0.1']]);
});

test('a fault that has not lasted leaves only a Service with session affinity alone', () => {
  const lasting = { deadNodes: new Set<NodeName>(), silent: new Map() };
  const redirectsWith = (spec: object) =>
    plan([service('web', spec)], [slice('web', { ...THREE, '10.1.0.4': 'dead' })], [VIP], ['10.1.0.2'], {
      lasting,
    }).redirects.length;
  assert.deepEqual([redirectsWith({}), redirectsWith({ sessionAffinity: 'ClientIP' })], [1, 0]);
});
