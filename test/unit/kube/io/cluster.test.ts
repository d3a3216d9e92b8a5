import assert from 'node:assert/strict';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { fullListOf, recordOf } from '../../../../src/kube/raw.ts';
import type { StatusChange } from '../../../../src/kube/status-patch.ts';
import { ALLOCATED, ANNOUNCED, type NodeName, type Service } from '../../../../src/kube/types.ts';
import { type Ip, parseIp } from '../../../../src/lib/ip.ts';
import { earliest, instant, NEVER } from '../../../../src/lib/time.ts';
import { LBD_RULES } from '../../../support/apiserver/types.ts';
import { waitFor } from '../../../support/wait.ts';
import { Harness, now, serviceObject, type TestCluster } from '../harness.ts';

function ip(text: string): Ip {
  const parsed = parseIp(text);
  assert.ok(parsed !== undefined);
  return parsed;
}

const SERVICES = '/api/v1/namespaces/default/services';

let harness: Harness;
beforeEach(async () => {
  harness = await Harness.start();
});
afterEach(() => harness.close());

/** How often a watch of Services was opened, including verifications. */
function watchesOpened(): number {
  return harness.api.stats().requests['watch services']?.count ?? 0;
}

describe('KubeCluster', () => {
  it('knows every LoadBalancer Service, EndpointSlice and Node, even when they fill more than a page', async () => {
    harness.api.load(Array.from({ length: 1_203 }, (_, index) => serviceObject(`s${index}`)));
    harness.api.load([
      serviceObject('internal', { type: 'ClusterIP' }),
      { apiVersion: 'v1', kind: 'Node', metadata: { name: 'n1' }, status: { conditions: [] } },
      {
        apiVersion: 'discovery.k8s.io/v1',
        kind: 'EndpointSlice',
        metadata: { name: 's1-x', namespace: 'default', labels: { 'kubernetes.io/service-name': 's1' } },
        addressType: 'IPv4',
        endpoints: [{ addresses: ['10.0.0.1'], nodeName: 'n1' }],
      },
      {
        apiVersion: 'discovery.k8s.io/v1',
        kind: 'EndpointSlice',
        metadata: { name: 'h-x', namespace: 'default', labels: { 'service.kubernetes.io/headless': '' } },
        addressType: 'IPv4',
        endpoints: [],
      },
    ]);
    const cluster = harness.cluster();
    await cluster.ready();
    assert.equal(cluster.view.services().size, 1_203);
    assert.deepEqual([...cluster.view.endpointSlices().keys()], ['default/s1-x']);
    assert.deepEqual([...cluster.view.nodes().keys()], ['n1']);
    assert.equal(cluster.view.status().reachable, true);
    assert.equal(cluster.view.status().fromCache, false);
    assert.equal(cluster.view.status().error, undefined);
  });

  it("reports changed and lost endpoints as such, except for the API servers' endpoints", async () => {
    harness.api.load([serviceObject('web')]);
    const cluster = harness.cluster();
    await cluster.ready();
    const changeBy = async (name: string) => {
      const metadata = { name, namespace: 'default', labels: { 'kubernetes.io/service-name': name } };
      const slice = { apiVersion: 'discovery.k8s.io/v1', kind: 'EndpointSlice', addressType: 'IPv4' };
      harness.api.load([{ ...slice, metadata, endpoints: [{ addresses: ['10.0.0.1'] }] }]);
      await cluster.until(() => cluster.view.endpointSlices().has(`default/${name}`), `the slice ${name}`);
      return cluster.lastChange;
    };
    assert.equal(await changeBy('web'), 'endpoints');
    const path = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/web';
    await harness.admin('PATCH', path, { endpoints: [] });
    const endpoints = () => cluster.view.endpointSlices().get('default/web')?.endpoints;
    await cluster.until(() => endpoints()?.length === 0, 'the last endpoint is gone');
    assert.equal(cluster.lastChange, 'lost-endpoint');
    assert.equal(await changeBy('kubernetes'), undefined);
  });

  it("points to the host's clock if the certificate is not valid yet, and continues once it is", async () => {
    harness.api.renewCertificate(new Date(Date.now() + 86_400_000));
    const cluster = harness.cluster();
    await cluster.until(() => cluster.view.status().error !== undefined, 'it has failed');
    assert.match(
      cluster.view.status().error ?? '',
      /certificate is not yet valid, according to this host's clock: check it with "timedatectl"/,
    );
    harness.api.renewCertificate();
    await cluster.ready();
    assert.equal(cluster.view.status().reachable, true);
  });

  it('follows creations, changes and deletions', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    harness.loadService('web');
    await cluster.appears('web');
    await harness.admin('PATCH', `${SERVICES}/web`, { spec: { loadBalancerIP: '192.0.2.9' } });
    await cluster.until(() => cluster.service('web')?.loadBalancerIp === '192.0.2.9', 'the change is known');
    await harness.admin('PATCH', `${SERVICES}/web`, { spec: { type: 'ClusterIP' } });
    await cluster.until(() => cluster.service('web') === undefined, 'it is no LoadBalancer any more');
  });

  const CONFIG_MAPS = '/api/v1/namespaces/kube-system/configmaps';

  it('watches the configured ConfigMap, with permission to read only that one', async () => {
    const configMap = (name: string, data: Record<string, string>) => ({
      apiVersion: 'v1',
      kind: 'ConfigMap',
      metadata: { name, namespace: 'kube-system' },
      data,
    });
    harness.api.load([configMap('other', { 'lbd.toml': 'other' })]);
    const cluster = harness.cluster({ configMap: 'kube-system/lbd' });
    assert.equal(cluster.view.configMap()?.kind, 'unread');
    await cluster.until(() => cluster.view.configMap()?.kind === 'missing', 'there is no ConfigMap');
    await harness.admin('POST', CONFIG_MAPS, configMap('lbd', { 'lbd.toml': 'a' }));
    const textIs = (text: string | undefined) => () => {
      const found = cluster.view.configMap();
      return found?.kind === 'there' && found.configMap.text === text;
    };
    await cluster.until(textIs('a'), 'it has a text');
    await harness.admin('PATCH', `${CONFIG_MAPS}/lbd`, { data: { 'lbd.toml': null, x: 'y' } });
    await cluster.until(textIs(undefined), 'it has none');
  });

  it('allocates nothing until it knows the ConfigMap, or that it may not read it', async () => {
    harness.api.faults.hang({ resources: ['configmaps'] });
    const waiting = harness.cluster({ configMap: 'kube-system/lbd' });
    await waiting.ready();
    await waiting.until(() => waiting.view.areNodesListedOrDenied(), 'the Nodes are known');
    assert.equal(waiting.view.mayAllocate(), false);
    await waiting.view.stop();
    await harness.api.faults.clear();
    const rules = LBD_RULES.filter(({ resources }) => !resources.includes('configmaps'));
    await harness.api.createUser('older', { rules });
    const older = harness.cluster({ kubeconfig: harness.kubeconfig('older'), configMap: 'kube-system/lbd' });
    await older.until(() => older.view.mayAllocate(), 'it may allocate');
    const found = older.view.configMap();
    assert.match(found?.kind === 'unread' ? (found.why ?? '') : '', /configmaps.*User "older"/);
    // It is a problem of its own, and none of the Services.
    assert.equal(older.view.status().error, undefined);
  });

  it('watches the labels of namespaces only while they are needed', async () => {
    const namespace = (name: string, labels: Record<string, string>) => ({
      apiVersion: 'v1',
      kind: 'Namespace',
      metadata: { name, labels },
    });
    harness.api.load([namespace('shop', { tenant: 'shop' }), namespace('crm', {})]);
    const cluster = harness.cluster();
    await cluster.ready();
    assert.equal(cluster.view.namespaceLabels(false), undefined);
    assert.equal(harness.api.stats().requests['list namespaces'], undefined);
    assert.equal(cluster.view.namespaceLabels(true), undefined);
    const tenant = () => cluster.view.namespaceLabels(true)?.get('shop')?.['tenant'];
    await cluster.until(() => tenant() === 'shop', 'the labels are known');
    assert.equal(harness.api.stats().requests['list namespaces']?.count, 1);
    const before = cluster.view.namespaceLabels(true);
    const path = '/api/v1/namespaces/shop';
    await harness.admin('PATCH', path, { metadata: { annotations: { note: 'new' } } });
    await harness.admin('PATCH', path, { metadata: { labels: { tenant: 'other' } } });
    await cluster.until(() => tenant() === 'other', 'the change is known');
    assert.equal(cluster.view.namespaceLabels(true)?.get('crm'), before?.get('crm'));
    assert.equal(cluster.view.status().reflectors.at(-1)?.resource, 'namespaces');
    assert.equal(cluster.view.namespaceLabels(false), undefined);
    assert.equal(cluster.view.status().reflectors.at(-1)?.resource, 'nodes');
  });

  it('says that it may not list namespaces when a pool needs their labels', async () => {
    await harness.api.createUser('old', {
      rules: LBD_RULES.filter(({ resources }) => !resources.includes('namespaces')),
    });
    const cluster = harness.cluster({ kubeconfig: harness.kubeconfig('old') });
    await cluster.ready();
    const error = () => {
      assert.equal(cluster.view.namespaceLabels(true), undefined);
      return cluster.view.status().reflectors.at(-1)?.error;
    };
    await cluster.until(() => error() !== undefined, 'the refusal is known');
    assert.match(error() ?? '', /namespaces/);
    assert.equal(cluster.view.isAllocator(), true, 'other Services still get addresses');
  });

  it('watches the Pods of its node while they are needed, also once the permission is granted, and keeps them in an outage', async () => {
    const withoutPods = { rules: LBD_RULES.filter(({ resources }) => !resources.includes('pods')) };
    await harness.api.createUser('old', withoutPods);
    const path = '/api/v1/namespaces/default/pods';
    const addPod = async (name: string, nodeName: string, podIP: string) => {
      await harness.admin('POST', path, { metadata: { name }, spec: { nodeName } });
      await harness.admin('PATCH', `${path}/${name}/status`, { status: { phase: 'Running', podIP } });
    };
    await addPod('here', 'host-a', '10.244.1.2');
    await addPod('there', 'host-b', '10.244.2.2');
    const cluster = harness.cluster({ kubeconfig: harness.kubeconfig('old') });
    await cluster.ready();
    const pods = () => {
      const found = cluster.view.pods(true);
      return typeof found === 'string' ? found : [...found].join(' ');
    };
    const status = () => cluster.view.status().reflectors.find(({ resource }) => resource === 'pods');
    assert.equal(pods(), 'unknown');
    await cluster.until(() => pods() === 'forbidden', 'the refusal is known');
    assert.deepEqual([status(), cluster.view.status().error], [undefined, undefined], 'it is not an error');

    await harness.api.createUser('old', { rules: LBD_RULES });
    await cluster.until(() => pods() === '10.244.1.2,default', 'the Pods are listed');
    await addPod('new', 'host-a', '10.244.1.3');
    await harness.admin('PATCH', `${path}/here/status`, { status: { phase: 'Succeeded' } });
    await cluster.until(() => pods() === '10.244.1.3,default', 'the changes are known');

    await harness.api.close();
    await cluster.until(() => status()?.error !== undefined, 'the outage is known');
    assert.equal(pods(), '10.244.1.3,default');
    assert.deepEqual([cluster.view.pods(false), status()], ['unknown', undefined]);
  });

  it('does not mistake a rejected token for a missing permission for Pods', async () => {
    await harness.api.createUser('revoked', { rules: LBD_RULES });
    const cluster = harness.cluster({ kubeconfig: harness.kubeconfig('revoked') });
    await cluster.ready();
    harness.api.revokeTokens('revoked');
    const status = () => cluster.view.status().reflectors.find(({ resource }) => resource === 'pods');
    cluster.view.pods(true);
    await cluster.until(() => /401/.test(status()?.error ?? ''), 'the refusal is known');
    assert.equal(cluster.view.pods(true), 'unknown');
  });

  it('survives Services with hostile values', async () => {
    const hostile = serviceObject('hostile');
    harness.api.load(
      [
        {
          ...hostile,
          metadata: { ...hostile.metadata, annotations: { 'lbd.io/pool': 'x'.repeat(1_000_000) } },
          spec: {
            type: 'LoadBalancer',
            ports: Array.from({ length: 10_000 }, (_, index) => ({ port: index + 1, name: `p${index}` })),
            loadBalancerIP: '224.0.0.1',
          },
        },
        {
          ...hostile,
          metadata: { ...hostile.metadata, name: 'odd' },
          spec: { type: 7, ports: 'many' },
          status: 'none',
        },
      ],
      { checked: false },
    );
    const cluster = harness.cluster();
    const service = await cluster.appears('hostile');
    assert.equal(service.ports.length, 10_000);
    assert.equal(service.loadBalancerIp, '224.0.0.1');
  });

  it('lists 200 Nodes with 20 KB of images each without a failed request', async () => {
    const images = Array.from({ length: 50 }, (_, index) => ({
      names: [`registry.example/${index}/${'x'.repeat(340)}`],
      sizeBytes: 1,
    }));
    const nodes = Array.from({ length: 200 }, (_, index) => ({
      apiVersion: 'v1',
      kind: 'Node',
      metadata: { name: `n${index}` },
      status: { conditions: [], images },
    }));
    harness.api.load(nodes, { checked: false });
    const cluster = harness.cluster();
    await cluster.until(() => cluster.view.nodes().size === 200, 'all are known');
    assert.doesNotMatch(harness.logged.join('\n'), /kube\.request/);
  });

  it('fetches pages over 1 MiB in smaller ones', async () => {
    const annotations = { 'example.com/ballast': 'x'.repeat(400_000) };
    harness.api.load(
      Array.from({ length: 100 }, (_, index) => {
        const service = serviceObject(`s${index}`);
        return { ...service, metadata: { ...service.metadata, annotations } };
      }),
      { checked: false },
    );
    const cluster = harness.cluster();
    await cluster.until(() => cluster.view.services().size === 100, 'all are known');
  });
});

describe('KubeCluster.writeStatus()', () => {
  it('writes VIP addresses, knows the result at once, and removes them again', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    harness.loadService('web');
    const service = await cluster.appears('web');
    assert.equal(
      await cluster.view.writeStatus(service, { ips: [ip('192.0.2.1'), ip('2001:db8::1')] }),
      'written',
    );
    const written = cluster.service('web');
    assert.deepEqual(written?.ingress, [
      { ip: '192.0.2.1', hostname: undefined, ipMode: 'VIP' },
      { ip: '2001:db8::1', hostname: undefined, ipMode: 'VIP' },
    ]);
    assert.ok(written !== undefined && written.resourceVersion !== service.resourceVersion);
    assert.equal(await cluster.view.writeStatus(written, { ips: [] }), 'written');
    assert.deepEqual(cluster.service('web')?.ingress, []);
  });

  it('writes conditions beside those of others, and knows a Service until its conditions are gone', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    harness.loadService('web');
    const conditionsOf = async () => {
      const status = recordOf(recordOf(await harness.admin('GET', `${SERVICES}/web`))['status']);
      return fullListOf(status['conditions']).map(recordOf);
    };
    const others = { type: 'example.com/Ready', status: 'True', reason: 'Yes', message: '' };
    const lastTransitionTime = '2026-01-02T03:04:05Z';
    await cluster.appears('web');
    await harness.admin('PATCH', `${SERVICES}/web/status`, {
      status: { conditions: [{ ...others, lastTransitionTime }] },
    });
    const write = async (change: StatusChange) => {
      await cluster.until(() => cluster.service('web') !== undefined, 'it is known');
      let outcome: unknown = 'stale';
      while (outcome === 'stale')
        outcome = await cluster.view.writeStatus(cluster.service('web') as Service, change);
      assert.equal(outcome, 'written');
    };
    const condition = { status: 'True', reason: 'Allocated', message: 'first' } as const;
    await write({ ips: [ip('192.0.2.1')], conditions: { [ALLOCATED]: condition, [ANNOUNCED]: null } });
    assert.deepEqual(cluster.service('web')?.conditions, { [ALLOCATED]: condition });
    const since = (await conditionsOf())[1]?.['lastTransitionTime'];
    assert.match(String(since), /^\d{4}-\d\d-\d\dT[\d:]+Z$/);
    await write({ conditions: { [ALLOCATED]: { ...condition, message: 'second' } } });
    assert.equal(cluster.service('web')?.ingress[0]?.ip, '192.0.2.1');
    assert.deepEqual(await conditionsOf(), [
      { ...others, lastTransitionTime },
      { type: ALLOCATED, ...condition, message: 'second', lastTransitionTime: since },
    ]);
    await harness.admin('PATCH', `${SERVICES}/web`, { spec: { type: 'ClusterIP' } });
    await cluster.until(() => cluster.service('web')?.type === 'ClusterIP', 'its type is known');
    assert.deepEqual(cluster.service('web')?.ingress, []);
    await write({ conditions: { [ALLOCATED]: null, [ANNOUNCED]: null } });
    assert.equal(cluster.service('web'), undefined);
    assert.deepEqual(await conditionsOf(), [{ ...others, lastTransitionTime }]);
  });

  it('distinguishes a stale, a deleted and a busy Service', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    harness.loadService('web');
    const old = await cluster.appears('web');
    const both = [
      cluster.view.writeStatus(old, { ips: [ip('192.0.2.1')] }),
      cluster.view.writeStatus(old, { ips: [ip('192.0.2.2')] }),
    ];
    assert.deepEqual(await Promise.all(both), ['written', 'stale']);
    assert.equal(await cluster.view.writeStatus(old, { ips: [ip('192.0.2.3')] }), 'stale');
    assert.equal(cluster.service('web')?.ingress[0]?.ip, '192.0.2.1');
    const current = cluster.service('web');
    assert.ok(current !== undefined);
    await harness.admin('PATCH', `${SERVICES}/web`, { metadata: { labels: { a: 'b' } } });
    assert.equal(await cluster.view.writeStatus(current, { ips: [] }), 'stale');
    assert.equal(await cluster.view.writeStatus({ ...current, name: 'absent' }, { ips: [] }), 'gone');
    assert.equal(await cluster.view.writeStatus({ ...current, uid: 'another' }, { ips: [] }), 'stale');
  });

  it('returns the error, and writes without ipMode when the server does not know that field', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    harness.loadService('web');
    const service = await cluster.appears('web');
    const match = { verbs: ['patch'], resources: ['services/status'], times: 1 };
    harness.api.faults.throttle(3, match);
    const throttled = await cluster.view.writeStatus(service, { ips: [ip('192.0.2.1')] });
    assert.ok(typeof throttled === 'object');
    assert.equal(throttled.error.failure.retryAfterMs, 3_000);
    assert.match(throttled.error.message, /cannot patch services\/status: 429/);
    harness.api.faults.fail(422, match, 'Invalid', 'unknown field "status.loadBalancer.ingress[0].ipMode"');
    assert.equal(await cluster.view.writeStatus(service, { ips: [ip('192.0.2.1')] }), 'written');
    assert.deepEqual(cluster.service('web')?.ingress.length, 1);
  });

  it('returns stale on a host that is not the allocator', async () => {
    const first = harness.cluster({ hostName: 'host-a' });
    await first.ready();
    const second = harness.cluster({ hostName: 'host-b' });
    harness.loadService('web');
    const service = await second.appears('web');
    await second.until(() => second.view.status().allocator.holder === 'host-a', 'the holder is seen');
    assert.equal(second.view.isAllocator(), false);
    assert.equal(await second.view.writeStatus(service, { ips: [ip('192.0.2.1')] }), 'stale');
  });
});

describe('the allocator', () => {
  it('hands the Lease over on a clean stop, at once to a host that was notified', async () => {
    const first = harness.cluster({ hostName: 'host-a' });
    await first.ready();
    let stopsAt = NEVER;
    const second = harness.cluster({ hostName: 'host-b', now: () => earliest(now(), stopsAt) });
    await second.until(() => second.view.status().allocator.holder === 'host-a', 'the holder is seen');
    await first.until(() => first.view.mayAllocate(), 'host-a may allocate');
    const uid = first.view.allocatorUid();
    assert.deepEqual([typeof uid, second.view.allocatorUid()], ['string', undefined]);
    // For host-b, only 2 s pass from here on: less than the time between its regular reads of the Lease.
    stopsAt = now();
    await first.view.stop();
    assert.equal(first.view.isAllocator(), false);
    second.view.hostLost('host-a');
    stopsAt = instant(stopsAt + 2_000);
    await second.until(() => second.view.isAllocator(), 'host-b allocates');
    stopsAt = NEVER;
    await second.until(() => second.view.mayAllocate(), 'host-b may allocate');
    assert.deepEqual([first.view.allocatorUid(), second.view.allocatorUid()], [undefined, uid]);
  });

  it('stops without waiting for requests to a silent server', async (t) => {
    harness.loadService('web');
    const cluster = harness.cluster();
    await cluster.ready();
    const service = await cluster.appears('web');
    harness.api.faults.hang();
    const { mock } = t.mock.method(harness.api.faults, 'verdict');
    let hasWriteEnded = false;
    const write = cluster.view
      .writeStatus(service, { ips: [ip('192.0.2.1')], conditions: {} })
      .finally(() => {
        hasWriteEnded = true;
      });
    const writeCount = () =>
      mock.calls.filter((call) => call.arguments[0].resource === 'services/status').length;
    await waitFor(async () => writeCount() === 1, { describe: 'the write in flight' });
    await cluster.view.stop();
    assert.equal(hasWriteEnded, false);
    await write;
    assert.equal(writeCount(), 1);
  });

  it('hands over to a host with the configuration of most hosts', async () => {
    const first = harness.cluster({ hostName: 'host-a', isOutvoted: () => true });
    await first.ready();
    const second = harness.cluster({ hostName: 'host-b' });
    await second.until(() => second.view.mayAllocate(), 'host-b allocates');
    assert.equal(first.view.isAllocator(), false);
  });

  it('keeps the fields that others wrote into the Lease', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    const path = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/lbd-allocator';
    await harness.admin('PATCH', path, { metadata: { annotations: { note: 'ours' } } });
    const renewed = async () => recordOf(await harness.admin('GET', path));
    const before = recordOf((await renewed())['spec'])['renewTime'];
    let lease = await renewed();
    while (recordOf(lease['spec'])['renewTime'] === before) lease = await renewed();
    assert.deepEqual(recordOf(lease['metadata'])['annotations'], { note: 'ours' });
    assert.equal(cluster.view.isAllocator(), true);
  });

  it('names the verbs to grant when it may not use Leases, while everything else works', async () => {
    const services = { apiGroups: [''], resources: ['services', 'nodes'], verbs: ['list', 'watch'] };
    await harness.api.createUser('reader', { rules: [services] });
    harness.loadService('web');
    const cluster = harness.cluster({ kubeconfig: harness.kubeconfig('reader') });
    await cluster.appears('web');
    await cluster.until(() => cluster.view.status().allocator.error !== undefined, 'the Lease is refused');
    const status = cluster.view.status();
    assert.match(status.allocator.error ?? '', /cannot get leases: 403 .*get, create and patch on leases/);
    const slices = status.reflectors.find((reflector) => reflector.resource === 'endpointslices');
    assert.match(slices?.error ?? '', /cannot list endpointslices: 403 .*grant verb list on endpointslices/);
    assert.match(status.error ?? '', /endpointslices/);
  });
});

describe('KubeCluster.areNodesListedOrDenied()', () => {
  const nodes = { resources: ['nodes'] };
  const failureOf = (cluster: TestCluster) =>
    cluster.view.status().reflectors.find(({ resource }) => resource === 'nodes')?.error;

  it('is false after a temporary error, and true when the server refuses access to Nodes', async () => {
    harness.api.faults.fail(503, nodes);
    const cluster = harness.cluster();
    await cluster.until(() => cluster.view.synced() && failureOf(cluster) !== undefined, 'the failure');
    assert.equal(cluster.view.areNodesListedOrDenied(), false);
    await harness.api.faults.clear();
    harness.api.faults.fail(403, nodes);
    await cluster.until(() => /403/.test(failureOf(cluster) ?? ''), 'the refusal');
    assert.equal(cluster.view.areNodesListedOrDenied(), true);
  });

  it('ignores a refusal from before the Services were listed', async () => {
    harness.api.faults.fail(403, { ...nodes, times: 1 });
    harness.api.faults.hang(nodes);
    harness.api.faults.fail(403, { resources: ['services'], times: 1 });
    const cluster = harness.cluster();
    await cluster.until(() => cluster.view.synced() && failureOf(cluster) !== undefined, 'both are known');
    assert.equal(cluster.view.areNodesListedOrDenied(), false);
  });
});

describe('KubeCluster.event()', () => {
  it('writes an Event that names the Service, and a repeated one only once', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    harness.loadService('web');
    const service = await cluster.appears('web');
    const note = {
      service,
      type: 'Normal',
      reason: 'Allocated',
      action: 'Allocate',
      note: 'got 192.0.2.1',
    } as const;
    cluster.view.event({ ...note, service: { namespace: 'default', name: 'web', uid: service.uid } });
    cluster.view.event({ ...note, service: { namespace: 'default', name: 'web', uid: service.uid } });
    const events = async () => {
      const list = recordOf(await harness.admin('GET', '/apis/events.k8s.io/v1/namespaces/default/events'));
      return Array.isArray(list['items']) ? list['items'].map(recordOf) : [];
    };
    let found = await events();
    while (found.length === 0) found = await events();
    const event = found[0] ?? {};
    assert.equal(event['note'], 'got 192.0.2.1');
    assert.equal(event['reportingController'], 'lbd.io/lbd');
    assert.equal(event['reportingInstance'], 'host-a');
    assert.equal(recordOf(event['regarding'])['uid'], service.uid);
    assert.equal((await events()).length, 1);
    assert.deepEqual(
      harness.logged.filter((line) => line.startsWith('kube.event.lost')),
      [],
    );
  });
});

describe('KubeCluster.event() about a Node', () => {
  it('writes it where "kubectl describe node" finds it', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    const node = 'n1' as NodeName;
    cluster.view.event({ node, type: 'Warning', reason: 'AddressConflict', action: 'Announce', note: 'x' });
    const events = async () => {
      const list = recordOf(await harness.admin('GET', '/apis/events.k8s.io/v1/namespaces/default/events'));
      return Array.isArray(list['items']) ? list['items'].map(recordOf) : [];
    };
    let found = await events();
    while (found.length === 0) found = await events();
    assert.deepEqual(found[0]?.['regarding'], { apiVersion: 'v1', kind: 'Node', name: 'n1', uid: 'n1' });
  });
});

describe('a faulty API server', () => {
  it('delays the start until it is reachable', async () => {
    await harness.api.faults.refuseConnections();
    const cluster = harness.cluster();
    await cluster.until(() => cluster.view.status().error !== undefined, 'the failure is seen');
    assert.match(cluster.view.status().error ?? '', /ECONNREFUSED/);
    assert.equal(cluster.view.status().reachable, false);
    assert.equal(cluster.view.synced(), false);
    harness.loadService('web');
    await harness.api.faults.acceptConnections();
    await cluster.appears('web');
    assert.equal(cluster.view.status().reachable, true);
    await cluster.until(() => cluster.view.status().error === undefined, 'the error is over');
  });

  it('causes no loss when it drops connections and closes watches', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    for (const [name, fault] of [
      ['one', () => harness.api.faults.dropConnections()],
      ['two', () => harness.api.faults.closeWatches()],
    ] as const) {
      fault();
      harness.loadService(name);
      await cluster.appears(name);
    }
    assert.ok(cluster.view.status().reflectors.every((reflector) => reflector.relists <= 1));
  });

  it('causes a new list after 410 as an event, as a status and by a lost history, with no deletion lost', async () => {
    harness.loadService('gone');
    const cluster = harness.cluster();
    await cluster.ready();
    await cluster.appears('gone');
    const rounds = [
      ['a', () => harness.api.faults.failWatches(410)],
      [
        'b',
        () => {
          harness.api.faults.watchTooOld('http');
          harness.api.faults.expireHistory();
          harness.api.faults.dropConnections();
        },
      ],
    ] as const;
    for (const [name, fault] of rounds) {
      harness.loadService(name);
      fault();
      await cluster.appears(name);
    }
    await harness.api.faults.refuseConnections();
    harness.api.faults.expireHistory();
    await harness.api.faults.acceptConnections();
    await harness.admin('PATCH', `${SERVICES}/gone`, { spec: { type: 'ClusterIP' } });
    await cluster.until(() => cluster.service('gone') === undefined, 'the deletion is known');
    assert.equal(cluster.view.services().size, 2);
  });

  it('works again after a restart that reset all revisions, as after a restore of etcd', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    harness.loadService('before');
    await cluster.appears('before');
    await harness.api.faults.restart({ history: 'lost', revisions: 'reset' });
    harness.loadService('after');
    await cluster.appears('after');
    await cluster.appears('before');
  });

  it('may replay events, which are ignored', async () => {
    const cluster = harness.cluster();
    await cluster.ready();
    harness.loadService('web');
    const service = await cluster.appears('web');
    await cluster.view.writeStatus(service, { ips: [ip('192.0.2.1')] });
    await harness.admin('PATCH', `${SERVICES}/web/status`, { status: { loadBalancer: { ingress: null } } });
    await cluster.until(() => cluster.service('web')?.ingress.length === 0, 'the last state is known');
    harness.api.faults.replayWatchEvents(100);
    harness.loadService('next');
    await cluster.appears('next');
    assert.deepEqual(cluster.service('web')?.ingress, []);
  });

  it('is retried after the time in its Retry-After', async () => {
    harness.api.faults.throttle(1, { verbs: ['list'], times: 3 });
    const started = now();
    const cluster = harness.cluster();
    await cluster.until(() => cluster.view.synced() && cluster.view.endpointsSynced(), 'listed');
    assert.ok(now() - started >= 1_000);
  });

  it('may list no Services at all, which lbd reports and treats as unconfirmed', async () => {
    harness.api.load(Array.from({ length: 12 }, (_, index) => serviceObject(`s${index}`)));
    const cluster = harness.cluster();
    await cluster.ready();
    await cluster.appears('s11');
    await harness.api.faults.restart({ objects: 'lost', history: 'lost', revisions: 'reset' });
    const doubt = () => cluster.view.status().reflectors[0]?.doubt;
    await cluster.until(() => doubt() !== undefined, 'the doubt');
    assert.deepEqual(doubt(), { missing: 12, known: 12 });
    assert.equal(cluster.view.services().size, 12);
    assert.equal(cluster.view.status().reflectors[0]?.phase, 'doubting');
  });
});

describe('a connection that dies silently', () => {
  it('is detected and replaced when open connections are silent but new ones work', async () => {
    const cluster = harness.cluster({ verifyIntervalMs: 200, verifyTimeoutMs: 500 });
    await cluster.ready();
    harness.api.faults.freezeConnections();
    harness.loadService('web');
    await cluster.appears('web');
  });

  it('is detected when the server hangs, and work continues when the server responds again', async () => {
    const cluster = harness.cluster({ verifyIntervalMs: 200, verifyTimeoutMs: 500 });
    await cluster.ready();
    harness.api.faults.stall();
    await cluster.until(() => !cluster.view.status().reachable, 'the silence is noticed');
    assert.match(cluster.view.status().error ?? '', /no response within/);
    harness.api.faults.resume();
    harness.loadService('web');
    await cluster.appears('web');
  });

  it('is not reported for a quiet but healthy connection', async () => {
    const cluster = harness.cluster({ verifyIntervalMs: 50 });
    await cluster.ready();
    const { relists } = cluster.view.status().reflectors[0] ?? {};
    const opened = watchesOpened();
    await cluster.until(() => watchesOpened() >= opened + 3, 'it was verified three times');
    const log = harness.logged.filter((line) => /dead|failed/.test(line));
    assert.deepEqual(log, []);
    assert.equal(cluster.view.status().reflectors[0]?.relists, relists);
  });
});

describe('the cache of last known Services', () => {
  it('provides Services at a start without a server, and is corrected by the server later', async () => {
    const stateDirectory = join(harness.directory, 'state');
    const kubeconfig = harness.kubeconfig();
    harness.api.load(['kept', 'goes'].map((name) => serviceObject(name)));
    const first = harness.cluster({ stateDirectory, kubeconfig });
    await first.ready();
    const service = await first.appears('kept');
    await first.view.writeStatus(service, { ips: [ip('192.0.2.1')] });
    await first.view.stop();
    await harness.api.faults.refuseConnections();
    const second = harness.cluster({ stateDirectory, kubeconfig });
    assert.equal(second.service('kept')?.ingress[0]?.ip, '192.0.2.1');
    assert.equal(second.view.synced(), false);
    assert.equal(second.view.status().fromCache, true);
    await harness.api.faults.acceptConnections();
    await harness.admin('PATCH', `${SERVICES}/goes`, { spec: { type: 'ClusterIP' } });
    await second.until(() => second.service('goes') === undefined, 'the server has the last word');
    assert.equal(second.view.status().fromCache, false);
    assert.equal(second.service('kept')?.ingress[0]?.ip, '192.0.2.1');
  });

  it('has the Services of every class that lbd serves, and no others', async () => {
    const stateDirectory = join(harness.directory, 'state');
    const options = { stateDirectory, kubeconfig: harness.kubeconfig(), compat: ['purelb'] } as const;
    const classes = { none: undefined, ours: 'purelb.io/purelb', other: 'example.com/other' };
    harness.api.load(
      Object.entries(classes).map(([name, loadBalancerClass]) => serviceObject(name, { loadBalancerClass })),
    );
    const first = harness.cluster(options);
    await first.ready();
    await first.view.stop();
    await harness.api.faults.refuseConnections();
    const second = harness.cluster(options);
    assert.deepEqual([...second.view.services().keys()].sort(), ['default/none', 'default/ours']);
  });
});
