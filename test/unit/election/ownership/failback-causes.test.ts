/** Which moves away from a preferred host lengthen its failback delay. The hand-over may arrive before the gossip of its cause. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BOOT_HAND_OVER_DELAY_MS } from '../../../../src/election/ownership/failback.ts';
import { REASON_TIMEOUT_MS } from '../../../../src/election/ownership/move-reports.ts';
import type { MemberMeta } from '../../../../src/election/types.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import { poolChoice } from '../../../sim/support/node-labels.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { address, Cluster } from '../ownership-cluster.ts';

const VIP = { ip: address(0), nodes: undefined, choice: poolChoice(undefined, 'fast') };
const GOSSIP_DELAY_MS = 300;

/** Host 0 is preferred, and gives the VIP up. Returns the failures that the new owner counts. */
function failuresAfter(change: Partial<MemberMeta>, isGossiped: boolean): number {
  const cluster = new Cluster({ hosts: 2 });
  const [preferred, standby] = [cluster.host(0), cluster.host(1)];
  const labels = new Map([
    ['node-0', { fast: '' }],
    ['node-1', {}],
  ]);
  cluster.want({ addresses: new Map([[VIP.ip, VIP]]), nodeRules: nodeRulesOf({ labels }), isFresh: true });
  cluster.run(5_000);
  preferred.meta = { ...preferred.meta, ...change };
  cluster.do(preferred, () => preferred.ownership.ownMetaChanged(preferred.meta, cluster.now));
  cluster.run((change.isBooting ? BOOT_HAND_OVER_DELAY_MS : 0) + GOSSIP_DELAY_MS);
  assert.deepEqual(cluster.serving(VIP.ip), [standby.name]);
  if (isGossiped) cluster.tellAll(preferred, { meta: preferred.meta });
  cluster.run(REASON_TIMEOUT_MS);
  return standby.ownership.failback.saved(cluster.now)[0]?.flaps ?? 0;
}

test('a drain or a stop is no failure, although the new owner learns of it after the hand-over', () => {
  assert.equal(failuresAfter({ drained: true }, true), 0);
  assert.equal(failuresAfter({ drained: true, facts: gossiped({ isStopping: true }) }, true), 0);
});

test('a move is a failure if gossip brings a fault as its cause, or no cause', () => {
  assert.equal(failuresAfter({ isBooting: true }, true), 1);
  assert.equal(failuresAfter({ drained: true }, false), 1);
});
