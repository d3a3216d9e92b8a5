import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReportedEndpoints } from '../../../../../src/daemon/run/cluster-status/reported-endpoints.ts';
import { valuesOf } from '../../../../../src/lib/reuse/listed-map.ts';
import { ChangingCluster } from '../../support/changing-cluster.ts';

const [LOCAL, CLUSTER] = [0, 1];

test('endpoints change the status only if a Service gains or loses its last one, or a Local Service changes nodes', () => {
  const cluster = new ChangingCluster('');
  const reported = new ReportedEndpoints();
  const update = () => reported.update(valuesOf(cluster.slices), cluster.services);
  const setPod = (index: number, node: 'h1' | 'h2', state: 'ready' | 'starting') => {
    cluster.apply({ kind: 'slice', index, part: 0, pods: [{ node, state }], isMaintained: true });
    return update();
  };
  update();
  assert.equal(setPod(CLUSTER, 'h2', 'ready'), false);
  assert.equal(setPod(CLUSTER, 'h2', 'starting'), true);
  assert.equal(setPod(CLUSTER, 'h2', 'ready'), true);
  assert.equal(setPod(LOCAL, 'h1', 'ready'), false);
  assert.equal(setPod(LOCAL, 'h2', 'ready'), true);
});
