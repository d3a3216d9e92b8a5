import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { endpointSliceItem, namespaceItem, nodeItem, serviceItem } from '../../../src/kube/objects.ts';
import { epochMsOf } from '../../../src/kube/raw.ts';
import { MAX_UNKNOWN_ANNOTATIONS } from '../../../src/kube/types.ts';
import { fc } from '../fast-check.ts';

const SERVICE = {
  metadata: {
    name: 'web',
    namespace: 'shop',
    uid: 'u-1',
    resourceVersion: '17',
    creationTimestamp: '2026-02-03T04:05:06Z',
    annotations: { 'lbd.io/pool': 'public', 'kubectl.kubernetes.io/last-applied-configuration': '{}' },
    managedFields: [{ manager: 'kubectl' }],
  },
  spec: {
    type: 'LoadBalancer',
    loadBalancerClass: 'lbd.io/lbd',
    loadBalancerIP: '192.0.2.7',
    externalTrafficPolicy: 'Local',
    healthCheckNodePort: 30_123,
    ipFamilies: ['IPv6', 'IPv4'],
    ipFamilyPolicy: 'RequireDualStack',
    ports: [
      { port: 80, protocol: 'TCP', nodePort: 30_000 },
      { port: 53, protocol: 'UDP' },
    ],
  },
  status: { loadBalancer: { ingress: [{ ip: '192.0.2.7', ipMode: 'VIP' }, { hostname: 'lb.example' }] } },
};

describe('serviceItem()', () => {
  it('keeps only the fields that lbd uses', () => {
    assert.deepEqual(serviceItem(SERVICE), {
      key: 'shop/web',
      resourceVersion: '17',
      value: {
        key: 'shop/web',
        namespace: 'shop',
        name: 'web',
        uid: 'u-1',
        resourceVersion: '17',
        createdAt: Date.UTC(2026, 1, 3, 4, 5, 6),
        deleting: false,
        type: 'LoadBalancer',
        loadBalancerClass: 'lbd.io/lbd',
        loadBalancerIp: '192.0.2.7',
        externalTrafficPolicy: 'Local',
        healthCheckNodePort: 30_123,
        ipFamilies: ['IPv6', 'IPv4'],
        ipFamilyPolicy: 'RequireDualStack',
        ports: [
          { protocol: 'TCP', port: 80, nodePort: 30_000 },
          { protocol: 'UDP', port: 53 },
        ],
        annotations: { 'lbd.io/pool': 'public' },
        ingress: [
          { ip: '192.0.2.7', hostname: undefined, ipMode: 'VIP' },
          { ip: undefined, hostname: 'lb.example', ipMode: undefined },
        ],
      },
    });
  });

  it('returns no value for a Service that is not a LoadBalancer, unless it still has ingress addresses', () => {
    const clusterIp = { ...SERVICE, spec: { type: 'ClusterIP' } };
    assert.equal(serviceItem(clusterIp)?.value?.type, 'ClusterIP');
    const clean = serviceItem({ ...clusterIp, status: {} });
    assert.equal(clean?.key, 'shop/web');
    assert.equal(clean?.value, undefined);
  });

  it('limits a Service with 10,000 ports, a 1 MB annotation and 10,000 ingress entries', () => {
    const ports = Array.from({ length: 10_000 }, (_, index) => ({ port: index + 1 }));
    const ingress = Array.from({ length: 10_000 }, (_, index) => ({ ip: `192.0.2.${index}` }));
    const annotations = { 'lbd.io/addresses': 'x'.repeat(1_000_000) };
    const kept = serviceItem({
      metadata: { ...SERVICE.metadata, annotations },
      spec: { ...SERVICE.spec, ports, loadBalancerIP: 'y'.repeat(1_000_000) },
      status: { loadBalancer: { ingress } },
    })?.value;
    assert.equal(kept?.ports.length, 10_000, 'each port can clash with that of another Service');
    assert.equal(kept?.ingress.length, 64);
    assert.equal(kept?.annotations['lbd.io/addresses']?.length, 1_024);
    assert.match(kept?.annotations['lbd.io/addresses'] ?? '', /…$/);
    assert.equal(kept?.loadBalancerIp?.length, 64);
  });

  it('keeps the annotations that lbd reads, however many others there are', () => {
    const keptOf = (prefix: string) => {
      const others = Array.from({ length: 200 }, (_, index) => [`${prefix}/x${index}`, 'y']);
      const annotations = { ...Object.fromEntries(others), 'lbd.io/pool': 'public' };
      return serviceItem({ ...SERVICE, metadata: { ...SERVICE.metadata, annotations } })?.value?.annotations;
    };
    assert.deepEqual(keptOf('metallb.io'), { 'lbd.io/pool': 'public' });
    const own = keptOf('lbd.io') ?? {};
    assert.equal(own['lbd.io/pool'], 'public');
    assert.equal(Object.keys(own).length, 1 + MAX_UNKNOWN_ANNOTATIONS);
  });

  it('keeps the annotations of other load balancers that lbd can read', () => {
    const annotations = {
      'metallb.io/address-pool': 'public',
      'metallb.universe.tf/allow-shared-ip': 'k',
      'kube-vip.io/loadbalancerIPs': '192.0.2.7',
    };
    const others = { 'metallb.io/ip-allocated-from-pool': 'public', 'kube-vip.io/vipHost': 'edge-1' };
    const raw = { ...SERVICE, metadata: { ...SERVICE.metadata, annotations: { ...others, ...annotations } } };
    assert.deepEqual(serviceItem(raw)?.value?.annotations, annotations);
  });

  it('names the program that wrote the addresses into the status, unless that was lbd', () => {
    const managerOf = (...managedFields: readonly unknown[]) =>
      serviceItem({
        metadata: { name: 'web', namespace: 'shop', managedFields },
        spec: { type: 'LoadBalancer' },
      })?.value?.ingressManager;
    const entry = (manager: string, field: string) => ({
      manager,
      subresource: 'status',
      fieldsV1: { 'f:status': { [field]: { 'f:ingress': {} } } },
    });
    const [other, k3s] = [entry('kubelet', 'f:conditions'), entry('k3s', 'f:loadBalancer')];
    assert.equal(managerOf(other, k3s), 'k3s');
    assert.equal(managerOf({ ...k3s, subresource: undefined }), 'k3s', 'as Kubernetes 1.21 writes it');
    assert.equal(managerOf(other, entry('lbd', 'f:loadBalancer')), undefined);
    assert.equal(managerOf(null, 7, { subresource: 'status' }, { ...k3s, manager: 7 }), undefined);
  });

  it('keeps the labels of Services and namespaces, except impossible ones', () => {
    const labels = { app: 'web', public: '', odd: 7, long: 'x'.repeat(64), ['y'.repeat(400)]: 'z' };
    const service = serviceItem({ ...SERVICE, metadata: { ...SERVICE.metadata, labels } });
    assert.deepEqual(service?.value?.labels, { app: 'web', public: '' });
    assert.ok(!('labels' in (serviceItem(SERVICE)?.value ?? {})));
    const namespace = namespaceItem({ metadata: { name: 'shop', labels } })?.value;
    assert.deepEqual(namespace, { name: 'shop', labels: { app: 'web', public: '' } });
    assert.deepEqual(namespaceItem({ metadata: { name: 'crm' } })?.value?.labels, {});
    const many = Object.fromEntries(
      Array.from({ length: 1_000 }, (_, index) => [`example.com/l${index}`, '']),
    );
    const all = { ...many, 'zone.example.com/public': 'yes' };
    const crowded = { ...SERVICE, metadata: { ...SERVICE.metadata, labels: all } };
    assert.deepEqual(serviceItem(crowded)?.value?.labels, all);
    assert.deepEqual(namespaceItem({ metadata: { name: 'crm', labels: all } })?.value?.labels, all);
  });

  it('drops fields of a wrong type', () => {
    const kept = serviceItem({
      metadata: {
        ...SERVICE.metadata,
        uid: 7,
        creationTimestamp: {},
        annotations: { 'lbd.io/pool': 7, 'lbd.io/x': null },
      },
      spec: {
        type: 'LoadBalancer',
        loadBalancerClass: 1,
        loadBalancerIP: {},
        externalTrafficPolicy: 'Both',
        healthCheckNodePort: '80',
        ipFamilies: [4, 'IPv4', 'IPv6'],
        ipFamilyPolicy: [],
        ports: [{ port: '80' }, { port: 70_000 }, null, { port: 80.5 }, { port: 443, protocol: 9 }],
      },
      status: { loadBalancer: { ingress: [7, { ip: 7 }, { ip: 'no address' }] } },
    })?.value;
    assert.deepEqual(kept?.annotations, {});
    assert.equal(kept?.uid, '');
    assert.equal(kept?.createdAt, 0);
    assert.equal(kept?.loadBalancerClass, undefined);
    assert.equal(kept?.loadBalancerIp, undefined);
    assert.equal(kept?.externalTrafficPolicy, 'Cluster');
    assert.equal(kept?.healthCheckNodePort, undefined);
    assert.deepEqual(kept?.ipFamilies, ['IPv4']);
    assert.equal(kept?.ipFamilyPolicy, 'SingleStack');
    assert.deepEqual(kept?.ports, [{ protocol: 'TCP', port: 443 }]);
    assert.deepEqual(
      kept?.ingress.map((entry) => entry.ip),
      [undefined, undefined, 'no address'],
    );
  });

  it('drops an object whose name cannot be part of a URL', () => {
    for (const name of ['../x', 'a/b', 'A', '', 'x'.repeat(254), 7, undefined, 'a%2fb', 'a b', '-a']) {
      assert.equal(serviceItem({ metadata: { name, namespace: 'shop' } }), undefined, String(name));
    }
  });

  it('never throws and never exceeds its limits, whatever the input', async () => {
    const words = fc.constantFrom(
      'metadata',
      'spec',
      'status',
      'name',
      'ports',
      'ingress',
      'annotations',
      'items',
    );
    const json = fc.letrec((tie) => ({
      value: fc.oneof(
        { depthSize: 'medium' },
        fc.jsonValue(),
        fc.dictionary(words, tie('value'), { maxKeys: 6 }),
      ),
    })).value;
    await fc.assert(
      fc.property(json, json, json, (metadata, spec, status) => {
        const raw = { metadata: { ...Object(metadata), name: 'a', namespace: 'b' }, spec, status };
        const item = serviceItem(raw);
        assert.equal(item?.key, 'b/a');
        assert.ok(JSON.stringify(item).length < 200_000);
        endpointSliceItem({ ...raw, endpoints: spec });
        nodeItem(raw);
        serviceItem(metadata);
        endpointSliceItem(spec);
        nodeItem(status);
      }),
    );
  });
});

describe('endpointSliceItem()', () => {
  it('reads missing conditions as discovery/v1 defines them, and merges equal endpoints', () => {
    const item = endpointSliceItem({
      metadata: {
        name: 'web-abc',
        namespace: 'shop',
        resourceVersion: '3',
        labels: { 'kubernetes.io/service-name': 'web' },
      },
      addressType: 'IPv4',
      endpoints: [
        { addresses: ['10.0.0.1'], nodeName: 'n1' },
        { addresses: ['10.0.0.2'], nodeName: 'n1', conditions: { ready: true } },
        {
          addresses: ['10.0.0.3'],
          nodeName: 'n2',
          conditions: { ready: false, serving: true, terminating: true },
        },
        { addresses: ['10.0.0.4'], conditions: { ready: false } },
      ],
    });
    assert.deepEqual(item?.value, {
      namespace: 'shop',
      name: 'web-abc',
      service: 'shop/web',
      addressType: 'IPv4',
      endpoints: [
        { node: 'n1', ready: true, serving: true, terminating: false, count: 2 },
        { node: 'n2', ready: false, serving: true, terminating: true },
        { node: undefined, ready: false, serving: true, terminating: false },
      ],
    });
  });
});

describe('nodeItem()', () => {
  it('keeps the internal addresses in canonical form, and the two conditions', () => {
    const item = nodeItem({
      metadata: { name: 'n1', resourceVersion: '5', labels: { zone: 'a' } },
      status: {
        addresses: [
          { type: 'InternalIP', address: '192.0.2.1' },
          { type: 'InternalIP', address: '2001:DB8::0001' },
          { type: 'InternalIP', address: 'rubbish' },
          { type: 'ExternalIP', address: '198.51.100.1' },
          { type: 'Hostname', address: 'n1' },
        ],
        conditions: [
          { type: 'Ready', status: 'True' },
          { type: 'NetworkUnavailable', status: 'False' },
        ],
      },
    });
    assert.deepEqual(item?.value, {
      name: 'n1',
      labels: { zone: 'a' },
      isExcluded: false,
      internalIps: ['192.0.2.1', '2001:db8::1'],
      externalIps: ['198.51.100.1'],
      ready: true,
      networkUnavailable: false,
      isOutOfService: false,
    });
  });

  it('keeps the pod CIDRs, and drops invalid ones', () => {
    const networksOf = (spec: unknown) => nodeItem({ metadata: { name: 'n1' }, spec })?.value?.podNetworks;
    assert.deepEqual(networksOf({ podCIDR: '10.244.1.0/24', podCIDRs: ['10.244.1.0/24', 'fd44:1::/64'] }), [
      { network: '10.244.1.0', length: 24 },
      { network: 'fd44:1::', length: 64 },
    ]);
    assert.equal(networksOf({ podCIDRs: ['rubbish', 7] }), undefined);
    assert.equal(networksOf({}), undefined);
  });

  it('detects Calico by either of its annotations, and by no other', () => {
    const hasCalico = (annotations: unknown) =>
      nodeItem({ metadata: { name: 'n1', resourceVersion: '5', annotations } })?.value?.hasCalico;
    assert.equal(hasCalico({ 'projectcalico.org/IPv4Address': '192.0.2.1/24' }), true);
    assert.equal(hasCalico({ 'projectcalico.org/IPv6Address': '2001:db8::1/64' }), true);
    for (const annotations of [
      undefined,
      'projectcalico.org/IPv4Address',
      {},
      { 'flannel.alpha.coreos.com/public-ip': '192.0.2.1' },
      { 'projectcalico.org/ipv4address': '192.0.2.1/24' },
    ])
      assert.equal(hasCalico(annotations), undefined, JSON.stringify(annotations));
  });

  it('finds the fields that lbd reads after a thousand other labels, conditions and addresses', () => {
    const fill = <Value>(make: (index: number) => Value) => Array.from({ length: 1_000 }, (_, i) => make(i));
    const labels = Object.fromEntries(fill((index) => [`example.com/l${index}`, '']));
    const exclude = 'node.kubernetes.io/exclude-from-external-load-balancers';
    const item = nodeItem({
      metadata: { name: 'n1', labels: { ...labels, [exclude]: 'x'.repeat(64) } },
      spec: {
        taints: [...fill((index) => ({ key: `t${index}` })), { key: 'node.kubernetes.io/out-of-service' }],
      },
      status: {
        addresses: [
          ...fill((index) => ({ type: 'Hostname', address: `198.51.100.${index % 256}` })),
          { type: 'InternalIP', address: '192.0.2.1' },
        ],
        conditions: [
          ...fill((index) => ({ type: `Problem${index}`, status: 'False' })),
          { type: 'Ready', status: 'True' },
          { type: 'NetworkUnavailable', status: 'True' },
        ],
      },
    });
    assert.deepEqual(item?.value, {
      name: 'n1',
      labels,
      isExcluded: true,
      internalIps: ['192.0.2.1'],
      externalIps: [],
      ready: true,
      networkUnavailable: true,
      isOutOfService: true,
    });
  });
});

describe('epochMsOf()', () => {
  it('agrees with Date on every time that RFC 3339 in UTC can express', async () => {
    const moment = fc.date({
      min: new Date(0),
      max: new Date('9999-12-31T23:59:59.999Z'),
      noInvalidDate: true,
    });
    await fc.assert(
      fc.property(moment, (date) => assert.equal(epochMsOf(date.toISOString()), date.getTime())),
    );
    assert.equal(epochMsOf('2024-02-29T23:59:59Z'), Date.UTC(2024, 1, 29, 23, 59, 59));
  });

  it('returns undefined for any other text', () => {
    for (const text of ['', '2024', '2024-02-29T23:59:59', '2024-02-29 23:59:59Z', 7, null]) {
      assert.equal(epochMsOf(text), undefined);
    }
  });
});

describe('the targets of an EndpointSlice', () => {
  it('have all ports, because the API server accepts more than the 100 that it documents', () => {
    const ports = Array.from({ length: 1_200 }, (_, index) => ({ protocol: 'TCP', port: index + 1 }));
    const slice = endpointSliceItem({
      metadata: { namespace: 'shop', name: 'ftp-1' },
      addressType: 'IPv4',
      ports,
      endpoints: [{ addresses: ['10.1.0.1'] }],
    });
    assert.deepEqual(slice?.value?.ports, ports);
  });

  it('are only those that kube-proxy would use', () => {
    const readyIn = (addressType: string, labels: object = {}) =>
      endpointSliceItem({
        metadata: { namespace: 'shop', name: 'web-1', labels },
        addressType,
        ports: [{ port: 80 }],
        endpoints: [{ addresses: ['10.1.0.1'] }],
      })?.value?.ready?.length;
    assert.equal(readyIn('IPv4'), 1);
    assert.equal(readyIn('FQDN'), undefined);
    assert.equal(readyIn('IPv4', { 'service.kubernetes.io/headless': '' }), undefined);
    assert.equal(readyIn('IPv4', { 'service.kubernetes.io/service-proxy-name': 'x' }), undefined);
  });
});
