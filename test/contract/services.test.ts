/** What the API makes of a Service: defaults, allocated values, type changes, and what it refuses. */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import { ApiClient } from '../../src/kube/io/api-client.ts';
import { Credentials } from '../../src/kube/io/credentials/credentials.ts';
import { now } from '../../src/kube/io/get-once.ts';
import { SERVICE_CIDRS_REQUEST } from '../../src/kube/io/service-cidrs.ts';
import { StatusWriter } from '../../src/kube/io/status-writer.ts';
import { endpointSliceItem, serviceItem } from '../../src/kube/objects.ts';
import type { Service } from '../../src/kube/types.ts';
import type { Ip } from '../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../src/lib/log/logger.ts';
import { arrayOf, at, type JsonObject, numberOf, objectOf, stringOf } from '../support/apiserver/json.ts';
import { contract, created, invalidAt, ok, service, servicesPath } from './target.ts';

function plain(name: string, spec: JsonObject): JsonObject {
  return { apiVersion: 'v1', kind: 'Service', metadata: { name }, spec };
}

contract('services', (context) => {
  it('a bare Service becomes ClusterIP with an address and defaults', async () => {
    const { admin, namespace } = context();
    const made = created(
      await admin.post(servicesPath(await namespace()), plain('a', { ports: [{ port: 80 }] })),
    );
    const spec = objectOf(made['spec']);
    assert.match(stringOf(spec['clusterIP']), /^10\.\d+\.\d+\.\d+$/);
    assert.deepEqual(spec['clusterIPs'], [spec['clusterIP']]);
    assert.equal(spec['type'], 'ClusterIP');
    assert.deepEqual(spec['ports'], [{ protocol: 'TCP', port: 80, targetPort: 80 }]);
    assert.equal(spec['sessionAffinity'], 'None');
    assert.equal(
      spec['internalTrafficPolicy'],
      context().has('internalTrafficPolicy') ? 'Cluster' : undefined,
    );
    assert.deepEqual(spec['ipFamilies'], ['IPv4']);
    assert.equal(spec['ipFamilyPolicy'], 'SingleStack');
    assert.equal(spec['externalTrafficPolicy'], undefined);
    assert.equal(spec['allocateLoadBalancerNodePorts'], undefined);
    assert.deepEqual(made['status'], { loadBalancer: {} });
  });

  it('a LoadBalancer gets node ports and externalTrafficPolicy Cluster', async () => {
    const { admin, namespace } = context();
    const made = created(
      await admin.post(
        servicesPath(await namespace()),
        plain('a', { type: 'LoadBalancer', ports: [{ port: 80 }] }),
      ),
    );
    assert.equal(
      at(made, 'spec', 'allocateLoadBalancerNodePorts'),
      context().has('allocateLoadBalancerNodePorts') || undefined,
    );
    assert.equal(at(made, 'spec', 'externalTrafficPolicy'), 'Cluster');
    const nodePort = numberOf(at(arrayOf(at(made, 'spec', 'ports'))[0], 'nodePort'));
    assert(nodePort >= 30_000 && nodePort <= 32_767, `nodePort ${nodePort}`);
  });

  it('allocateLoadBalancerNodePorts=false gives none', async () => {
    const { admin, namespace } = context();
    const made = created(await admin.post(servicesPath(await namespace()), service('a')));
    const nodePort = at(arrayOf(at(made, 'spec', 'ports'))[0], 'nodePort');
    assert.equal(nodePort === undefined, context().has('allocateLoadBalancerNodePorts'));
  });

  it('externalTrafficPolicy Local gives a health check port, and Cluster takes it away', async () => {
    const { admin, namespace } = context();
    const path = servicesPath(await namespace());
    const made = created(await admin.post(path, service('a', { externalTrafficPolicy: 'Local' })));
    assert(numberOf(at(made, 'spec', 'healthCheckNodePort')) >= 30_000, 'no healthCheckNodePort');
    const changed = ok(await admin.patch(`${path}/a`, { spec: { externalTrafficPolicy: 'Cluster' } }));
    assert.equal(at(changed, 'spec', 'healthCheckNodePort'), undefined);
  });

  it('dual-stack requests give two families and two addresses where the cluster has them', async () => {
    const { admin, namespace } = context();
    const made = created(
      await admin.post(servicesPath(await namespace()), service('a', { ipFamilyPolicy: 'RequireDualStack' })),
    );
    assert.deepEqual(at(made, 'spec', 'ipFamilies'), ['IPv4', 'IPv6']);
    assert.equal(arrayOf(at(made, 'spec', 'clusterIPs')).length, 2);
    const six = created(
      await admin.post(servicesPath(await namespace()), service('b', { ipFamilies: ['IPv6'] })),
    );
    assert.match(stringOf(at(six, 'spec', 'clusterIP')), /^fd00:/);
  });

  it('a LoadBalancer may have both TCP and UDP ports', async () => {
    const { admin, namespace, has } = context();
    const ports = ['TCP', 'UDP'].map((protocol) => ({ name: protocol.toLowerCase(), protocol, port: 53 }));
    const answer = await admin.post(servicesPath(await namespace()), service('a', { ports }));
    if (has('mixedProtocols')) created(answer);
    else invalidAt(answer, 'spec.ports');
  });

  it('a headless Service has clusterIP None', async () => {
    const { admin, namespace } = context();
    const made = created(
      await admin.post(
        servicesPath(await namespace()),
        plain('a', { clusterIP: 'None', selector: { a: 'b' } }),
      ),
    );
    assert.deepEqual(at(made, 'spec', 'clusterIPs'), ['None']);
  });

  it('ExternalName has no cluster address', async () => {
    const { admin, namespace } = context();
    const made = created(
      await admin.post(
        servicesPath(await namespace()),
        plain('a', { type: 'ExternalName', externalName: 'a.example' }),
      ),
    );
    assert.equal(at(made, 'spec', 'clusterIP'), undefined);
  });

  it('an update that leaves allocated values out keeps them', async () => {
    const { admin, namespace } = context();
    const path = servicesPath(await namespace());
    const body = plain('a', { type: 'LoadBalancer', ports: [{ port: 80 }] });
    const made = created(await admin.post(path, body));
    const updated = await admin.put(`${path}/a`, body);
    if (context().has('genericServiceUpdates')) assert.deepEqual(ok(updated)['spec'], made['spec']);
    else invalidAt(updated, 'spec.clusterIPs[0]');
  });

  it('going from LoadBalancer to ClusterIP drops node ports, policies, class and status', async () => {
    const { admin, namespace } = context();
    const path = servicesPath(await namespace());
    created(
      await admin.post(
        path,
        plain('a', { type: 'LoadBalancer', loadBalancerClass: 'example.com/lb', ports: [{ port: 80 }] }),
      ),
    );
    ok(
      await admin.patch(`${path}/a/status`, { status: { loadBalancer: { ingress: [{ ip: '192.0.2.1' }] } } }),
    );
    const changed = ok(await admin.patch(`${path}/a`, { spec: { type: 'ClusterIP' } }));
    assert.deepEqual(at(changed, 'spec', 'ports'), [{ protocol: 'TCP', port: 80, targetPort: 80 }]);
    for (const field of ['externalTrafficPolicy', 'allocateLoadBalancerNodePorts', 'loadBalancerClass']) {
      assert.equal(at(changed, 'spec', field), undefined, field);
    }
    const left = context().has('typeChangeClearsStatus') ? {} : { ingress: [{ ip: '192.0.2.1' }] };
    assert.deepEqual(at(changed, 'status', 'loadBalancer'), left);
    const back = ok(await admin.patch(`${path}/a`, { spec: { type: 'LoadBalancer' } }));
    assert.deepEqual(at(back, 'status', 'loadBalancer'), left);
  });

  it('loadBalancerClass cannot change while the type stays', async () => {
    const { admin, namespace } = context();
    const path = servicesPath(await namespace());
    const made = created(await admin.post(path, service('a', { loadBalancerClass: 'example.com/one' })));
    if (!context().has('loadBalancerClass'))
      return assert.equal(at(made, 'spec', 'loadBalancerClass'), undefined);
    invalidAt(
      await admin.patch(`${path}/a`, { spec: { loadBalancerClass: 'example.com/two' } }),
      'spec.loadBalancerClass',
    );
    invalidAt(
      await admin.patch(`${path}/a`, { spec: { loadBalancerClass: null } }),
      'spec.loadBalancerClass',
    );
  });

  it('clusterIP cannot change', async () => {
    const { admin, namespace } = context();
    const path = servicesPath(await namespace());
    created(await admin.post(path, service('a')));
    const answer = await admin.patch(`${path}/a`, {
      spec: { clusterIP: '10.96.9.9', clusterIPs: ['10.96.9.9'] },
    });
    invalidAt(answer, 'spec.clusterIPs[0]');
  });

  it('an explicit clusterIP or nodePort is taken once', async () => {
    const { admin, namespace } = context();
    const path = servicesPath(await namespace());
    const nodePort = { type: 'NodePort', ports: [{ port: 80, nodePort: 31_234 }] };
    created(await admin.post(path, plain('a', { ...nodePort, clusterIP: '10.96.77.7' })));
    assert.equal(
      (await admin.post(path, plain('b', { ports: [{ port: 80 }], clusterIP: '10.96.77.7' }))).code,
      422,
    );
    invalidAt(await admin.post(path, plain('c', nodePort)), 'spec.ports[0].nodePort');
    ok(await admin.delete(`${path}/a`));
    created(await admin.post(path, plain('c', nodePort)));
  });

  const refusals: readonly (readonly [string, JsonObject, string])[] = [
    ['no ports', { ports: [] }, 'spec.ports'],
    ['port 0', { ports: [{ port: 0 }] }, 'spec.ports[0].port'],
    ['port 65536', { ports: [{ port: 65_536 }] }, 'spec.ports[0].port'],
    ['an unknown protocol', { ports: [{ port: 80, protocol: 'ICMP' }] }, 'spec.ports[0].protocol'],
    [
      'several ports and one without a name',
      { ports: [{ port: 80 }, { port: 81, name: 'b' }] },
      'spec.ports[0].name',
    ],
    ['a bad port name', { ports: [{ port: 80, name: 'Web' }] }, 'spec.ports[0].name'],
    [
      'two ports of one name',
      {
        ports: [
          { port: 80, name: 'a' },
          { port: 81, name: 'a' },
        ],
      },
      'spec.ports[1].name',
    ],
    [
      'the same port twice',
      {
        ports: [
          { port: 80, name: 'a' },
          { port: 80, name: 'b' },
        ],
      },
      'spec.ports[1]',
    ],
    ['a bad target port', { ports: [{ port: 80, targetPort: 70_000 }] }, 'spec.ports[0].targetPort'],
    [
      'a node port out of range',
      { allocateLoadBalancerNodePorts: true, ports: [{ port: 80, nodePort: 80 }] },
      'spec.ports[0].nodePort',
    ],
    ['an unknown type', { type: 'Balancer' }, 'spec.type'],
    ['an unknown affinity', { sessionAffinity: 'Cookie' }, 'spec.sessionAffinity'],
    ['an unknown externalTrafficPolicy', { externalTrafficPolicy: 'Near' }, 'spec.externalTrafficPolicy'],
    ['a bad external address', { externalIPs: ['10.0.0'] }, 'spec.externalIPs[0]'],
    ['a loopback external address', { externalIPs: ['127.0.0.1'] }, 'spec.externalIPs[0]'],
    ['an unknown family', { ipFamilies: ['IPv5'] }, 'spec.ipFamilies[0]'],
    ['a bad selector value', { selector: { a: 'b c' } }, 'spec.selector'],
    ['type LoadBalancer but no cluster address', { clusterIP: 'None' }, 'spec.clusterIPs[0]'],
  ];
  for (const [what, spec, field] of refusals) {
    it(`refuses a Service with ${what}, and names ${field}`, async () => {
      const { admin, namespace } = context();
      invalidAt(await admin.post(servicesPath(await namespace()), service('a', spec)), field);
    });
  }

  it('refuses a Service with a bad source range, and names it', async () => {
    const { admin, namespace, has } = context();
    const body = service('a', { loadBalancerSourceRanges: ['10.0.0.0/33'] });
    const field = `spec.LoadBalancerSourceRanges${has('indexedSourceRangeErrors') ? '[0]' : ''}`;
    invalidAt(await admin.post(servicesPath(await namespace()), body), field);
  });

  it('refuses a Service with a bad class, unless it drops the field', async () => {
    const { admin, namespace, has } = context();
    const answer = await admin.post(
      servicesPath(await namespace()),
      service('a', { loadBalancerClass: 'a/b/c' }),
    );
    if (has('loadBalancerClass')) invalidAt(answer, 'spec.loadBalancerClass');
    else assert.equal(at(created(answer), 'spec', 'loadBalancerClass'), undefined);
  });

  it('accepts any string as loadBalancerIP, which clients must therefore check', async () => {
    const { admin, namespace } = context();
    const made = created(
      await admin.post(servicesPath(await namespace()), service('a', { loadBalancerIP: 'not-an-address' })),
    );
    assert.equal(at(made, 'spec', 'loadBalancerIP'), 'not-an-address');
  });
});

contract("lbd's reads and writes", (context) => {
  const ips = ['192.0.2.1' as Ip];
  let directory: string;
  let credentials: Credentials;
  let writer: StatusWriter;

  before(() => {
    directory = mkdtempSync(join(tmpdir(), 'lbd-services-'));
    const path = join(directory, 'kubeconfig');
    writeFileSync(path, context().target.kubeconfigFor('admin'), { mode: 0o600 });
    credentials = new Credentials({ path, context: undefined, logger: SILENT_LOGGER, now });
    writer = new StatusWriter(
      new ApiClient(credentials, now),
      () => true,
      () => {},
    );
  });
  after(() => {
    credentials.close();
    rmSync(directory, { recursive: true });
  });

  async function read(ns: string): Promise<Service> {
    const parsed = serviceItem(ok(await context().admin.get(servicesPath(ns, 'a'))))?.value;
    assert(parsed !== undefined);
    return parsed;
  }

  it('lbd tells the VIPs that it wrote from those of another controller, and from a status in a manifest', async () => {
    const { admin, namespace } = context();
    const ns = await namespace();
    const writers = async () => {
      const { isIngressOwn, ingressManager } = await read(ns);
      return [isIngressOwn, ingressManager];
    };
    const status = { loadBalancer: { ingress: [{ ip: '192.0.2.2' }] } };
    created(await admin.post(`${servicesPath(ns)}?fieldManager=creator`, { ...service('a'), status }));
    ok(await admin.apply(servicesPath(ns, 'a'), 'applier', { ...service('a'), status }, '&force=true'));
    assert.deepEqual(await writers(), [undefined, undefined]);
    assert.equal(await writer.write(await read(ns), { ips }), 'written');
    ok(await admin.patch(servicesPath(ns, 'a', '?fieldManager=editor'), { status }));
    assert.deepEqual(await writers(), [true, undefined]);
    ok(await admin.patch(servicesPath(ns, 'a', '/status?fieldManager=other'), { status }));
    assert.deepEqual(await writers(), [undefined, 'other']);
    const { text } = await admin.get(servicesPath(ns, 'a'));
    assert.equal(text.includes('"subresource":"status"'), context().has('managedSubresource'));
  });

  it('a write for a Service that was changed, deleted or recreated meanwhile changes nothing', async () => {
    const { admin, namespace } = context();
    const ns = await namespace();
    created(await admin.post(servicesPath(ns), service('a')));
    const first = await read(ns);
    ok(await admin.patch(servicesPath(ns, 'a'), { metadata: { labels: { a: 'b' } } }));
    assert.equal(await writer.write(first, { ips }), 'stale');
    ok(await admin.delete(servicesPath(ns, 'a')));
    assert.equal(await writer.write(first, { ips }), 'gone');
    created(await admin.post(servicesPath(ns), service('a')));
    assert.equal(await writer.write(first, { ips }), 'stale');
    assert.deepEqual((await read(ns)).ingress, []);
  });

  it('a terminating endpoint is only not ready where the server drops its other conditions', async () => {
    const { admin, namespace, has } = context();
    const path = `/apis/discovery.k8s.io/v1/namespaces/${await namespace()}/endpointslices`;
    const conditions = { ready: false, serving: true, terminating: true };
    const endpoints = [{ addresses: ['10.1.0.1'], nodeName: 'n1', conditions }];
    const made = created(await admin.post(path, { metadata: { name: 'a' }, addressType: 'IPv4', endpoints }));
    assert.deepEqual(endpointSliceItem(made)?.value?.endpoints, [
      { node: 'n1', ...conditions, terminating: has('terminatingEndpoints') },
    ]);
  });

  it('a server without ServiceCIDRs responds with 404, which ends the wait for them', async () => {
    const { admin, has } = context();
    assert.equal((await admin.get(SERVICE_CIDRS_REQUEST.path)).code, has('serviceCidrs') ? 200 : 404);
  });
});
