import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlannedVip } from '../../../../src/daemon/plan/vip-plan.ts';
import {
  egressPods,
  egressServices,
  isForEgress,
  type PodNetwork,
  type PodVerification,
  podNetworkOf,
} from '../../../../src/features/egress/egress-pods.ts';
import type { IfIndex, KernelRoute, Link } from '../../../../src/iface/types.ts';
import { endpointSliceItem } from '../../../../src/kube/objects.ts';
import type { EndpointSlice, Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { buildConfig } from '../../builders/config.ts';
import { service } from '../../ipam/fixtures.ts';

const FIRST = '10.0.0.200' as Ip;
const SECOND = '10.0.0.201' as Ip;
const SIX = 'fd00::200' as Ip;
const POD = '10.244.1.2' as Ip;
const ANNOTATIONS = { 'lbd.io/egress': 'true' };
/** A pod that ends still has connections. */
const ENDING = { ready: false, serving: false, terminating: true };
const FACTS: PodNetwork = {
  proxy: undefined,
  hasCilium: false,
  isHostIp: () => false,
  isRoutedHere: () => true,
  isInside: () => true,
};

function web(name: string, status: readonly Ip[], more: Partial<Service> = {}): Service {
  return { ...service(name, { status, annotations: ANNOTATIONS }), hasSelector: true, ...more };
}

function planned(services: readonly Service[]): readonly PlannedVip[] {
  const ips = new Set(services.flatMap(({ ingress }) => ingress.map(({ ip }) => ip)));
  return [...ips].map((ip) => {
    const users = services.filter(({ ingress }) => ingress.some((each) => each.ip === ip));
    return { ip, kind: 'local', services: users.map(({ key }) => key) } as unknown as PlannedVip;
  });
}

/** What the API server says of pods on the nodes n1 and n2. */
function slice(of: Service, ips: readonly string[], by = 'endpointslice-controller.k8s.io'): EndpointSlice {
  const item = endpointSliceItem(
    {
      metadata: {
        namespace: of.namespace,
        name: `${of.name}-1`,
        labels: { 'kubernetes.io/service-name': of.name, 'endpointslice.kubernetes.io/managed-by': by },
      },
      addressType: 'IPv4',
      endpoints: [
        ...ips.map((ip) => ({ addresses: [ip], nodeName: 'n1', conditions: ENDING })),
        { addresses: ['10.244.2.2'], nodeName: 'n2' },
      ],
    },
    'n1',
  );
  return item?.value ?? assert.fail();
}

function found(
  services: readonly Service[],
  slices: readonly EndpointSlice[],
  facts: Partial<PodNetwork> = {},
  proofs: Partial<PodVerification> = {},
) {
  const asking = egressServices(planned(services), new Map(services.map((each) => [each.key, each])), [
    'kube-vip',
  ]);
  const { pods, refused } = egressPods(
    asking,
    slices,
    { ...FACTS, ...facts },
    { pods: 'forbidden', podVips: new Map(), ...proofs },
  );
  return {
    pods: [...pods].map(([pod, { address }]) => `${pod} ${address.ip}`),
    refused: [...refused].map(([key, { why }]) => `${key} ${why}`),
  };
}

test("local pods use the Service's first VIP of their family, whether or not they are ready", () => {
  const one = web('web', [SIX, FIRST, SECOND]);
  assert.deepEqual(found([one], [slice(one, [POD])]), { pods: [`${POD} ${FIRST}`], refused: [] });
  assert.deepEqual(found([web('web', [SIX])], [slice(one, [POD])]), { pods: [], refused: [] });
});

test("only Services that request egress count, including by kube-vip's annotation", () => {
  const annotations = (annotation: object) => web('web', [FIRST], { annotations: { ...annotation } });
  for (const [annotation, count] of [
    [{}, 0],
    [{ 'lbd.io/egress': 'false' }, 0],
    [{ 'kube-vip.io/egress': 'true' }, 1],
    [{ 'kube-vip.io/egress': 'true', 'lbd.io/egress': 'false' }, 0],
  ] as const) {
    const one = annotations(annotation);
    assert.equal(found([one], [slice(one, [POD])]).pods.length, count);
  }
});

test('without gossip no pod uses an egress IP, so none keeps its VIP on a host', () => {
  const config = { egress: { inside: [] }, kubernetes: {} };
  assert.equal(isForEgress(web('web', [FIRST]), config), false);
  assert.equal(isForEgress(web('web', [FIRST]), buildConfig({ egress: config.egress, gossip: {} })), true);
});

test('of several Services that select one pod, the oldest wins, and the others report it', () => {
  const young = web('a', [FIRST], { createdAt: 2 });
  const old = web('b', [SECOND], { createdAt: 1 });
  assert.deepEqual(found([young, old], [slice(young, [POD]), slice(old, [POD])]), {
    pods: [`${POD} ${SECOND}`],
    refused: ['default/a older-service'],
  });
  const withSameAddress = web('a', [SECOND], { createdAt: 2 });
  assert.deepEqual(
    found([withSameAddress, old], [slice(withSameAddress, [POD]), slice(old, [POD])]).refused,
    [],
  );
});

test('only pods that Kubernetes selects count, not manual endpoints', () => {
  const one = web('web', [FIRST]);
  assert.deepEqual(found([one], [slice(one, [POD], 'somebody')]), { pods: [], refused: [] });
  const { hasSelector, ...without } = one;
  assert.ok(hasSelector);
  assert.deepEqual(found([without], [slice(one, [POD])]).refused, ['default/web no-selector']);
});

test('a pod counts only if its Pod is in the namespace of the Service', () => {
  const one = web('web', [FIRST]);
  const withPods = (pods: PodVerification['pods']) => found([one], [slice(one, [POD])], {}, { pods });
  assert.deepEqual(withPods(new Map([[POD, 'default']])), { pods: [`${POD} ${FIRST}`], refused: [] });
  for (const pods of [new Map([[POD, 'other']]), new Map()])
    assert.deepEqual(withPods(pods), { pods: [], refused: ['default/web foreign-pod'] });
});

test("until the Pods are listed, only pods that the kernel's rules have with the same egress IP count", () => {
  const forger = web('forger', [SECOND], { createdAt: 1 });
  const one = web('web', [FIRST], { createdAt: 2 });
  const slices = [slice(forger, [POD]), slice(one, [POD, '10.244.1.3'])];
  assert.deepEqual(found([forger, one], slices, {}, { pods: 'unknown', podVips: new Map([[POD, FIRST]]) }), {
    pods: [`${POD} ${FIRST}`],
    refused: ['default/forger pods-unknown', 'default/web pods-unknown'],
  });
});

test('isForEgress() is true only in the namespaces of [egress] namespaces', () => {
  const isFor = (...namespaces: readonly string[]) =>
    isForEgress(web('web', [FIRST]), buildConfig({ egress: { inside: [], namespaces }, gossip: {} }));
  assert.deepEqual([isFor('mail', 'def*'), isFor('mail')], [true, false]);
});

test('pods that cannot use the egress IP are refused with the reason', () => {
  const one = web('web', [FIRST]);
  const slices = [slice(one, [POD])];
  const refused = (facts: Partial<PodNetwork>) => found([one], slices, facts);
  for (const [facts, why] of [
    [{ isHostIp: () => true }, 'host-network'],
    [{ isRoutedHere: () => false }, 'not-routed'],
    [{ isInside: () => false }, 'unknown-range'],
  ] as const)
    assert.deepEqual(refused(facts), { pods: [], refused: [`default/web ${why}`] });
  assert.deepEqual(found([web('web', [])], slices).refused, ['default/web no-address']);
});

test('a pod must be behind a local link and in a cluster network, not on the host network or another node', () => {
  const [eth0, cni0] = [2, 5] as IfIndex[];
  const route = (network: string, length: number, ifIndex?: IfIndex, gateway?: string) =>
    ({ destination: { network, length }, ifIndex, gateway }) as unknown as KernelRoute;
  const routes = [
    route('0.0.0.0', 0, eth0, '10.0.0.1'),
    route('10.0.0.0', 24, eth0),
    route('10.244.1.0', 24, cni0),
    route('10.244.2.0', 24, eth0, '10.0.0.3'),
  ];
  const [own, other] = ['10.0.0.2', '10.0.0.9'] as Ip[];
  const host = { ownAddresses: new Map([[own ?? FIRST, 'eth0']]) };
  const neighbours = [{ nextHops: [{ ifIndex: eth0 ?? (2 as IfIndex), ip: '10.0.0.3' as Ip }] }];
  const networks = [{ network: '10.244.0.0' as Ip, length: 16 }];
  const web1 = web('web', [FIRST]);
  const observed = { routes, links: new Map<IfIndex, Link>() };
  const reasonOf = (pod: Ip, proxy?: PodNetwork['proxy']) =>
    found([web1], [slice(web1, [pod])], podNetworkOf(observed, host, neighbours, networks, proxy)).refused;
  assert.deepEqual(reasonOf(POD), []);
  assert.deepEqual(reasonOf(own ?? FIRST), ['default/web host-network']);
  // A machine in the subnet of the NIC, and a pod of another node.
  assert.deepEqual(reasonOf(other ?? FIRST), ['default/web not-routed']);
  assert.deepEqual(reasonOf('10.244.2.7' as Ip), ['default/web not-routed']);
  const others = [{ network: '10.99.0.0' as Ip, length: 16 }];
  const unknown = podNetworkOf(observed, host, neighbours, others, undefined);
  assert.deepEqual(found([web1], [slice(web1, [POD])], unknown).refused, ['default/web unknown-range']);

  // Cilium in place of kube-proxy, and beside it.
  const ciliumHost = 7 as IfIndex;
  observed.links.set(ciliumHost, { name: 'cilium_host' } as Link);
  observed.routes = [
    route('10.244.1.110', 32, ciliumHost),
    route('10.244.1.0', 24, ciliumHost, '10.244.1.110'),
  ];
  assert.deepEqual(reasonOf(POD, 'cilium'), ['default/web cilium']);
  assert.deepEqual(reasonOf(POD), ['default/web cilium-routes']);
});
