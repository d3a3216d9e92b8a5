import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type ClusterIdentity,
  identityFields,
  isSameCluster,
  NO_CLUSTER,
  parseIdentity,
} from '../../../src/kube/cluster-identity.ts';

const SAVED: ClusterIdentity = { server: 'https://a:6443', authorities: ['first', 'next'], uid: 'one' };
const AWAY = { uid: undefined };

for (const [what, own, isSame] of [
  ['the same URL', { ...SAVED, ...AWAY, authorities: [] }, true],
  ['another URL and the same CA', { ...SAVED, ...AWAY, server: 'https://b:6443' }, true],
  [
    'another URL, and one certificate of the CA',
    { ...AWAY, server: 'https://b', authorities: ['next'] },
    true,
  ],
  ['another URL and another CA', { ...AWAY, server: 'https://b', authorities: ['other'] }, false],
  ['another URL and no CA', { ...AWAY, server: 'https://b', authorities: [] }, false],
  ['the same ID, and nothing else', { ...NO_CLUSTER, uid: 'one' }, true],
  ['no kubeconfig that can be used', { ...NO_CLUSTER, server: '' }, true],
  ['another ID, and all else', { ...SAVED, uid: 'two' }, false],
] as const) {
  test(`a file is ${isSame ? 'of this' : 'of another'} cluster with ${what}`, () => {
    assert.equal(isSameCluster(SAVED, own), isSame);
  });
}

test('parseIdentity() reads the output of identityFields(), and an older file with only the URL', () => {
  for (const identity of [SAVED, { ...NO_CLUSTER, server: 'https://a' }])
    assert.deepEqual(parseIdentity(JSON.parse(JSON.stringify(identityFields(identity)))), identity);
  assert.deepEqual(parseIdentity({ server: 7, authorities: 'x', cluster: {} }), NO_CLUSTER);
});
