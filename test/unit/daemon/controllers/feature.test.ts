import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { combineFeatures } from '../../../../src/daemon/controllers/feature.ts';
import type { Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const VIP = '192.0.2.1' as Ip;

test('without features, every hook has no effect', async () => {
  const none = combineFeatures([]);
  assert.deepEqual([none.facts(), none.explainAddress(VIP, 'h1', undefined), none.metrics()], [{}, {}, []]);
  assert.equal(none.lacksRules(VIP), false);
  assert.equal(none.egressConditions()({} as Service), null);
  assert.equal(await none.countConnections(), undefined);
});

test('a feature starts only after the one before it has started', async () => {
  const started: string[] = [];
  const slow = async (): Promise<void> => {
    await nextTurn();
    started.push('first');
  };
  await combineFeatures([
    { controllers: [], start: slow },
    { controllers: [], start: () => void started.push('second') },
  ]).start();
  assert.deepEqual(started, ['first', 'second']);
});

test('the results of several features are combined', async () => {
  const counts = { connections: 0, udpFlows: 1 };
  const all = combineFeatures([
    { controllers: [], lacksRules: () => false, facts: () => ({ spreadSettings: ['a'] }) },
    { controllers: [], lacksRules: () => true, countConnections: () => Promise.resolve(counts) },
    { controllers: [], facts: () => ({ hasEgress: true }), connectionLoss: () => 'it is off' },
  ]);
  assert.equal(all.lacksRules(VIP), true);
  assert.deepEqual(all.facts(), { spreadSettings: ['a'], hasEgress: true });
  assert.deepEqual([await all.countConnections(), all.connectionLoss()], [counts, 'it is off']);
});
