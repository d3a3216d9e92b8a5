/** The Pods of one node, as egress reads them. */

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { podItem } from '../../src/kube/pods.ts';
import { arrayOf, at, type JsonObject } from '../support/apiserver/json.ts';
import { contract, created, nameOf, names, ok, revisionOf } from './target.ts';

function pod(name: string, spec: JsonObject, more: JsonObject = {}): JsonObject {
  const containers = [{ name: 'main', image: 'none' }];
  return { apiVersion: 'v1', kind: 'Pod', metadata: { name }, spec: { containers, ...spec }, ...more };
}

contract('pods', (context) => {
  it('only the status subresource gives a Pod IPs, and podIPs always has them', async () => {
    const { admin, namespace } = context();
    const ns = await namespace();
    const path = `/api/v1/namespaces/${ns}/pods`;
    const status = { phase: 'Running', podIP: '10.244.1.2' };
    const made = created(await admin.post(path, pod('a', { nodeName: 'n1' }, { status })));
    assert.equal(at(made, 'status', 'phase'), 'Pending');
    assert.equal(podItem(made)?.value, undefined);
    assert.equal(podItem(ok(await admin.patch(`${path}/a`, { status })))?.value, undefined);

    const written = async (change: JsonObject) =>
      podItem(ok(await admin.patch(`${path}/a/status`, { status: change })))?.value;
    assert.deepEqual(await written(status), { namespace: ns, ips: ['10.244.1.2'], isDeleting: false });
    const podIPs = [{ ip: '10.244.1.2' }, { ip: 'fd24:1::2' }];
    assert.deepEqual((await written({ podIPs }))?.ips, ['10.244.1.2', 'fd24:1::2']);
    assert.deepEqual((await written({ podIP: '10.244.1.3' }))?.ips, ['10.244.1.3']);
  });

  it('a Pod that has finished keeps its IP in the status, and one with hostNetwork has that of the node', async () => {
    const { admin, namespace } = context();
    const path = `/api/v1/namespaces/${await namespace()}/pods`;
    for (const [name, hostNetwork, phase] of [
      ['finished', false, 'Succeeded'],
      ['host', true, 'Running'],
    ] as const) {
      created(await admin.post(path, pod(name, { nodeName: 'n1', hostNetwork })));
      const status = { phase, podIP: '10.0.0.2' };
      const written = ok(await admin.patch(`${path}/${name}/status`, { status }));
      assert.equal(arrayOf(at(written, 'status', 'podIPs')).length, 1);
      assert.equal(podItem(written)?.value, undefined);
    }
  });

  it('spec.nodeName selects the Pods of one node in all namespaces, in lists and watches', async () => {
    const { admin, namespace } = context();
    const [one, other] = [await namespace(), await namespace()];
    const make = async (ns: string, name: string, nodeName: string) =>
      created(await admin.post(`/api/v1/namespaces/${ns}/pods`, pod(name, { nodeName })));
    await make(one, 'a', 'selected');
    await make(one, 'b', 'elsewhere');
    await make(other, 'c', 'selected');
    const path = '/api/v1/pods?fieldSelector=spec.nodeName%3Dselected';
    const list = ok(await admin.get(path));
    assert.deepEqual(names(list).toSorted(), ['a', 'c']);
    const watch = await admin.watch(`${path}&watch=1&resourceVersion=${revisionOf(list)}`);
    await make(other, 'd', 'elsewhere');
    await make(other, 'e', 'selected');
    assert.equal(nameOf((await watch.nextChange())?.object), 'e');
    watch.close();
  });
});
