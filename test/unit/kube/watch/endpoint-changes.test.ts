import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Endpoint, EndpointSlice, NodeName, ServiceKey } from '../../../../src/kube/types.ts';
import { concernsService, losesEndpoint } from '../../../../src/kube/watch/endpoint-changes.ts';

function sliceOf(name: string | undefined): EndpointSlice {
  const service = name === undefined ? undefined : (`default/${name}` as ServiceKey);
  return { namespace: 'default', name: 'slice', service, addressType: 'IPv4', endpoints: [] };
}

test('concernsService() is true for endpoints that a known Service gets, has or loses', () => {
  const known = new Map([['default/web' as ServiceKey, {}]]);
  const [ofKnown, ofOther, ofNone] = ['web', 'internal', undefined].map(sliceOf);
  for (const [before, after, expected] of [
    [undefined, ofKnown, true],
    [ofKnown, ofKnown, true],
    [ofKnown, undefined, true],
    [ofKnown, ofOther, true],
    [undefined, ofOther, false],
    [ofOther, undefined, false],
    [ofNone, ofNone, false],
  ] as const)
    assert.equal(concernsService({ before, after }, known), expected);
});

test('losesEndpoint() is true only for an update that takes a ready or serving endpoint from a node', () => {
  const ready: Endpoint = { node: 'n1' as NodeName, ready: true, serving: true, terminating: false };
  const starting = { ...ready, ready: false, serving: false };
  const terminating = { ...ready, ready: false, terminating: true };
  const slice = (...endpoints: Endpoint[]) => ({ ...sliceOf('web'), endpoints });
  for (const [what, before, after, expected] of [
    ['a new slice', undefined, slice(ready), false],
    ['a deleted slice', slice(ready), undefined, false],
    ['a new pod', slice(ready), slice(ready, starting), false],
    ['a pod becomes ready', slice(ready, starting), slice({ ...ready, count: 2 }), false],
    ['a pod that never started goes', slice(starting), slice(), false],
    ['a pod fails its probe', slice({ ...ready, count: 2 }), slice(ready, starting), true],
    ['a pod terminates', slice(ready), slice(terminating), true],
    ['a terminating pod goes', slice(terminating), slice(), true],
    ['a pod moves', slice(ready), slice({ ...ready, node: 'n2' as NodeName }), true],
  ] as const)
    assert.equal(losesEndpoint({ before, after }), expected, what);
});
