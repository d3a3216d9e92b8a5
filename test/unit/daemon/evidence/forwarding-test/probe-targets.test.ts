import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  bootTargetsOf,
  type ClusterView,
  findTargets,
  MAX_TARGETS,
  MAX_TARGETS_PER_NAMESPACE,
} from '../../../../../src/daemon/evidence/forwarding-test/probe-targets.ts';
import { endpointSliceItem, nodeItem, serviceItem } from '../../../../../src/kube/objects.ts';
import { formatEndpoint, type Ip, prefixOf } from '../../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';

function node(name: string, ips: readonly string[], podCIDRs: readonly string[] = []) {
  const addresses = ips.map((address) => ({ type: 'InternalIP', address }));
  return nodeItem({ metadata: { name }, spec: { podCIDRs }, status: { addresses } })?.value ?? assert.fail();
}

type App = {
  readonly namespace?: string;
  /** `IP NODE`. */
  readonly pods: readonly string[];
  readonly protocol?: string;
  readonly spec?: object;
  readonly isMaintained?: boolean;
};

const CONTROLLER = { 'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io' };
const OWN = node('own', ['192.0.2.1', '2001:db8::1']);
const NODES = [OWN, node('far', ['198.51.100.2'], ['10.244.2.0/24'])];

function targets(apps: readonly App[], more: Partial<ClusterView> = {}): readonly string[] {
  const objects = apps.map(({ namespace = 'default', pods, protocol = 'TCP', spec, isMaintained }, index) => {
    const metadata = { namespace, name: `app${index}` };
    const service = serviceItem({
      metadata,
      spec: { type: 'LoadBalancer', ports: [{ port: 80, protocol, nodePort: 30_000 + index }], ...spec },
      status: { loadBalancer: { ingress: [{ ip: '192.0.2.200' }] } },
    });
    const slice = endpointSliceItem({
      metadata: {
        ...metadata,
        labels: { 'kubernetes.io/service-name': metadata.name, ...(isMaintained && CONTROLLER) },
      },
      addressType: pods[0]?.includes(':') ? 'IPv6' : 'IPv4',
      ports: [{ port: 8080, protocol }],
      endpoints: pods.map((pod) => pod.split(' ')).map(([ip, nodeName]) => ({ addresses: [ip], nodeName })),
    });
    return { service: service?.value ?? assert.fail(), slice: slice?.value ?? assert.fail() };
  });
  const view = {
    ownNode: OWN,
    nodes: new Map(NODES.map((each) => [each.name, each])),
    services: new Map(objects.map(({ service }) => [service.key, service])),
    slices: objects.map(({ slice }) => slice),
    subnets: [prefixOf('192.0.2.0' as Ip, 24)],
    hasCilium: false,
    ...more,
  };
  const found = bootTargetsOf(runAllSteps(findTargets(view))) ?? assert.fail();
  return found.map(({ kind, ip, port }) => `${kind} ${formatEndpoint(ip, port)}`);
}

describe('findTargets()', () => {
  const NODE_PORT = 'node-port 192.0.2.1:30000';
  const POD = '10.244.2.5 far';
  const DNS = { namespace: 'kube-system', pods: ['10.244.2.53 far'], spec: { type: 'ClusterIP' } };
  const cases: readonly (readonly [string, readonly App[], readonly string[]])[] = [
    ['nothing without Services', [DNS], []],
    ['nothing without ready endpoints', [{ pods: [] }], []],
    ['a pod on another node, and the NodePort', [{ pods: [POD] }], ['pod 10.244.2.5:8080', NODE_PORT]],
    ['both for IPv6', [{ pods: ['fd00::5 far'] }], ['pod [fd00::5]:8080', 'node-port [2001:db8::1]:30000']],
    ['no local pod', [{ pods: ['10.244.1.5 own'] }], [NODE_PORT]],
    ['no hostNetwork pod', [{ pods: ['198.51.100.2 far'] }], [NODE_PORT]],
    ['no machine on the LAN, not even through a NodePort', [{ pods: ['192.0.2.9 far'] }], []],
    ['no endpoint without a Node', [{ pods: ['10.9.9.9', '10.9.9.8 gone'] }], [NODE_PORT]],
    [
      'no pod for Local Services',
      [{ pods: [POD], spec: { externalTrafficPolicy: 'Local' } }, DNS],
      [NODE_PORT],
    ],
    [
      'only the pod without NodePorts',
      [{ pods: [POD], spec: { ports: [{ port: 80 }] } }],
      ['pod 10.244.2.5:8080'],
    ],
    ['a system pod for a UDP Service', [{ pods: [POD], protocol: 'UDP' }, DNS], ['pod 10.244.2.53:8080']],
    [
      "no pod of a tenant's ClusterIP Service",
      [
        { pods: [POD], protocol: 'UDP' },
        { ...DNS, namespace: 'db' },
      ],
      [],
    ],
    ['no server outside the podCIDRs while the CNI uses them', [{ pods: ['203.0.113.9 far'] }, DNS], []],
    ['no such server if it is the only endpoint', [{ pods: ['203.0.113.9 far'] }], []],
    [
      'pods outside podCIDRs that the CNI ignores',
      [{ pods: ['172.16.0.9 far'], isMaintained: true }],
      ['pod 172.16.0.9:8080', NODE_PORT],
    ],
    [
      'no hand-written endpoint beside them',
      [
        { pods: ['203.0.113.9 far', '203.0.113.10'] },
        { ...DNS, pods: ['172.16.0.53 far'], isMaintained: true },
      ],
      [],
    ],
    [
      'hand-written pods outside podCIDRs, if those of kube-system are like that too',
      [{ pods: ['172.16.0.9 far'] }, { ...DNS, pods: ['172.16.0.53 far'] }],
      ['pod 172.16.0.9:8080', 'pod 172.16.0.53:8080', NODE_PORT],
    ],
  ];
  for (const [what, apps, expected] of cases)
    test(`finds ${what}`, () => assert.deepEqual(targets(apps), expected));

  test("finds Cilium's health port", () => {
    assert.deepEqual(targets([], { hasCilium: true }), ['cilium 192.0.2.1:4240']);
  });

  test('limits all namespaces together', () => {
    const pods = Array.from({ length: 20 }, (_, index) => `10.244.2.${index + 1} far`);
    const found = targets(Array.from({ length: 100 }, (_, index) => ({ namespace: `n${index}`, pods })));
    assert.ok(found.length <= MAX_TARGETS);
    assert.equal(found.filter((text) => text.startsWith('node-port')).length, 100);
  });

  test('limits each namespace on its own', () => {
    const pods = Array.from(
      { length: 2 * MAX_TARGETS_PER_NAMESPACE },
      (_, index) => `10.244.2.${index + 100} far`,
    );
    const found = targets([{ namespace: 'large', pods }, { pods: [POD] }]).filter((text) =>
      text.startsWith('pod'),
    );
    assert.equal(found.length, MAX_TARGETS_PER_NAMESPACE + 1);
    assert.ok(found.includes('pod 10.244.2.5:8080'));
  });
});
