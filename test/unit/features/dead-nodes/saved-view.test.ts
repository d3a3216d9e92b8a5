import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  decodeView,
  encodeView,
  MAX_SAVED_SLICE_BYTES,
  type ViewToSave,
} from '../../../../src/features/dead-nodes/saved-view.ts';
import type { NodeName } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { PODS, service, slice } from './cluster-view.ts';

const NODE = { internalIps: ['10.0.0.1' as Ip], externalIps: [], ready: true, isOutOfService: false };

function savedAndRead(services: ViewToSave['services']) {
  const nodes = new Map(['own', 'alive', 'dead', 'without-pods'].map((name) => [name as NodeName, NODE]));
  const text = JSON.stringify(encodeView({ currentAtMs: 7, nodes, ownNode: 'own' as NodeName, services }));
  return { bytes: text.length, view: decodeView(JSON.parse(text)) ?? assert.fail() };
}

test('a saved view has the ready pods and their ports, and only the Nodes that the rules need', () => {
  const listed = slice('web', PODS, [{ port: 8080 }, { name: 'dns', port: 53, protocol: 'UDP' }]);
  const { view } = savedAndRead([{ service: service('web'), slices: [listed] }]);
  assert.deepEqual([view.currentAtMs, [...view.nodes.keys()]], [7, ['own', 'alive', 'dead']]);
  assert.deepEqual(view.slices, [{ ...listed, endpoints: listed.endpoints.filter(({ ready }) => ready) }]);
});

test("a namespace with too many pods loses whole Services, and another namespace's are saved", () => {
  const pods = Object.fromEntries(Array.from({ length: 250 }, (_, at) => [`10.1.0.${at}`, 'alive']));
  const large = Array.from({ length: 50 }, (_, at) => ({
    service: service(`large-${at}`),
    slices: Array.from({ length: 4 }, () => slice(`large-${at}`, pods)),
  }));
  const other = { service: { ...service('web'), namespace: 'other' }, slices: [slice('web', pods)] };
  const { bytes, view } = savedAndRead([...large, other]);
  const counts = Map.groupBy(view.slices, ({ name }) => name);
  assert.ok(bytes < MAX_SAVED_SLICE_BYTES + 1_000 && bytes > MAX_SAVED_SLICE_BYTES * 0.9, `${bytes}`);
  assert.equal(counts.get('web')?.length, 1);
  assert.ok(counts.entries().every(([name, slices]) => name === 'web' || slices.length === 4));
});

test('decodeView() refuses anything but a whole view', () => {
  const pod = { ip: 'no IP', node: 'dead' };
  const stored = { namespace: 'a', name: 'b', service: 'a/b', addressType: 'IPv4', ports: [], ready: [pod] };
  for (const content of [undefined, null, [], {}, { currentAtMs: 1, nodes: [], slices: [stored] }])
    assert.equal(decodeView(content), undefined);
});
