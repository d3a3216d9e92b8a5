import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkFacts } from '../../../src/placement/facts/health.ts';
import { NO_NODE_RULES } from '../../../src/placement/node-rules.ts';
import type { AddressCheckState, HostRule } from '../../../src/placement/types.ts';
import { gossiped } from '../../support/gossip-meta.ts';
import { address, Cluster, SETTINGS } from './ownership-cluster.ts';

/** Addresses of [[address]], whose check fails on some hosts. */

const IP = address(0);
const NAME = 'control-plane';
const saying = (state: AddressCheckState) => ({ facts: gossiped(checkFacts([[NAME, state]])) });
const ABLE = saying('able');
const RULE: HostRule = { allows: () => true, name: NAME };

/** Three hosts know the address, and its check passes there. */
function started(hosts = 3): Cluster {
  const cluster = new Cluster({ hosts });
  for (const host of cluster.hosts.slice(0, 3)) cluster.setMeta(host, ABLE);
  const addresses = new Map([[IP, { ip: IP, nodes: undefined, rule: RULE }]]);
  cluster.want({ addresses, nodeRules: NO_NODE_RULES, isFresh: false });
  return cluster;
}

test('every host reports that a health check timeout moved a VIP, even if the claim arrives first', () => {
  const cluster = started();
  cluster.run(SETTINGS.settleMs + 1_000);
  const owner = cluster.hostNamed(cluster.serving(IP)[0]);
  owner.meta = { ...owner.meta, ...saying('late') };
  cluster.do(owner, () => owner.ownership.ownMetaChanged(owner.meta, cluster.now));
  cluster.run(500);
  assert.notDeepEqual(cluster.serving(IP), [owner.name]);
  cluster.tellAll(owner, { meta: owner.meta });
  for (const { reports } of cluster.hosts) {
    const moves = reports.flatMap((report) => (report.kind === 'moved' ? report.moves : []));
    assert.deepEqual(
      moves.map(({ from, why }) => [from, why]),
      [[owner.name, 'check-late']],
    );
  }
});

test('a host abandons acquiring a VIP when its check fails, and acquires it when the check passes', () => {
  const cluster = started();
  const isGranted = () => cluster.hosts.find((host) => host.grant(IP) !== undefined);
  while (isGranted() === undefined) cluster.run(1);
  const standby = isGranted();
  assert.ok(standby);
  for (const host of cluster.hosts) cluster.setMeta(host, saying('unable'));
  cluster.run(10_000);
  assert.deepEqual(cluster.serving(IP), []);
  cluster.setMeta(standby, ABLE);
  cluster.run(1_000);
  assert.deepEqual(cluster.serving(IP), [standby.name]);
});

test('hosts that do not know the VIP neither get it nor delay it', () => {
  const waits = [3, 30].map((hosts) => {
    const cluster = started(hosts);
    const from = cluster.now;
    while (cluster.serving(IP).length === 0) cluster.run(10);
    return cluster.now - from;
  });
  const [alone = 0, among = 0] = waits;
  assert.ok(among < alone + 500, `${waits.join(' and ')} ms`);
});
