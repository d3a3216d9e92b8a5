import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderExplanation } from '../../../../src/cli/render/render-explain.ts';
import type { Explanation, ServiceEgress } from '../../../../src/daemon/types.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';

test('lbctl explain says on which nodes pods use the egress IP, on which they do not, and where that is unknown', () => {
  const egress: ServiceEgress = {
    nodes: [
      { node: 'n1', pods: 1 },
      { node: 'n2', pods: 1, reason: 'no lbd runs there' },
      { node: 'n3', pods: 1, reason: 'ask there', isUnknown: true },
    ],
  };
  const service = { name: 'default/web', state: 'served', addresses: [], allocation: '', reason: undefined };
  const explanation = { services: [{ ...service, egress }], addresses: [] } as unknown as Explanation;
  const rows = renderExplanation(explanation, plainPaint)
    .split('\n')
    .filter((row) => row.includes('egress'));
  assert.deepEqual(
    rows.map((row) => row.replace(/^ *egress */, '')),
    [
      'pods on n1 use the VIP as egress IP',
      'pods on n2 do not use the egress IP: no lbd runs there',
      'pods on n3 might not use the egress IP: ask there',
    ],
  );
});
