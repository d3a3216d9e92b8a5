import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { KnownEndpoints } from '../../../../src/daemon/state/endpoint-record.ts';
import { MAX_REPLYING_MEMBERS, SavedEndpoints } from '../../../../src/daemon/state/saved-endpoints.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SETS } from '../../../../src/placement/facts/facts.ts';
import { NO_NODE_RULES } from '../../../../src/placement/node-rules.ts';
import { gossiped, metaWith } from '../../../support/gossip-meta.ts';

const KEY = 'default/web' as ServiceKey;

/** Hosts that gossip and have state files. Results are those of the last VIP. */
function cluster(vipCount = 1) {
  const addresses = Array.from({ length: vipCount }, (_, index) => ({
    ip: `10.0.0.${index}` as Ip,
    services: [KEY],
  }));
  const lastIp = `10.0.0.${vipCount - 1}` as Ip;
  const running = new Map<string, SavedEndpoints>();
  const files = new Map<string, KnownEndpoints>();
  /** Starts lbd on a host. `listed` has the nodes with pods, unless the API server has never responded. */
  const start = (name: string, listed?: readonly string[], { isFresh = true, boot = 'first' } = {}) => {
    const host = new SavedEndpoints({
      host: { name, node: name },
      boot,
      record: {
        get lastKnown() {
          return files.get(name);
        },
        update: (known) => void files.set(name, known),
        close: async () => {},
      },
      services: () => new Map([[KEY, { key: KEY, externalTrafficPolicy: 'Local' }]]),
      aliveMembers: () =>
        Array.from(running, ([node, { facts }]) => ({
          name: node as MemberName,
          meta: metaWith({ node, facts: gossiped(facts) }),
        })),
      onChange: () => {
        for (const each of running.values()) each.membersChanged();
      },
    });
    running.set(name, host);
    const vips = new Map(addresses.map(({ ip }) => [ip, { ip, nodes: new Set(listed) }]));
    host.apply({
      addresses,
      wanted: { addresses: vips, nodeRules: NO_NODE_RULES, isFresh },
      endpointsSynced: listed !== undefined,
    });
    for (const each of running.values()) each.membersChanged();
    return (isHeld = false) => {
      const { nodes, isReliable } = host.recall(addresses, () => isHeld);
      return [[...(nodes.get(lastIp) ?? ['any'])].sort().join(), isReliable(lastIp)];
    };
  };
  return { start, running };
}

test('a restarted host uses its saved endpoints, for routed VIPs only within the same boot', () => {
  const { start } = cluster();
  assert.deepEqual(start('a')(), ['any', false]);
  start('a', ['a', 'b']);
  assert.deepEqual(start('a')(), ['a,b', true]);
  assert.deepEqual(start('a', undefined, { boot: 'second' })(), ['a,b', false]);
  start('b', ['a', 'b']);
  assert.deepEqual(start('a', undefined, { boot: 'second' })(), ['a,b', true]);
});

test('a VIP that the previous process served stays, even if the file is missing or older', () => {
  const { start } = cluster();
  assert.deepEqual(start('a')(true), ['a', false]);
  start('a', ['b']);
  assert.deepEqual(start('a')(true), ['a,b', true]);
});

test('a member overrides the file, and its reply outlasts it', () => {
  const { start, running } = cluster();
  start('a', ['b']);
  start('b', ['a', 'b']);
  const recall = start('a');
  assert.deepEqual(recall(), ['a,b', true]);
  running.delete('b');
  assert.deepEqual(recall(), ['a,b', true]);
});

test('only a member that reaches the API server takes a VIP away from the host that serves it', () => {
  const { start } = cluster();
  start('a', ['a', 'b']);
  start('b', ['b'], { isFresh: false });
  assert.deepEqual(start('a')(false), ['b', true]);
  assert.deepEqual(start('a')(true), ['a,b', true]);
  start('c', ['b']);
  assert.deepEqual(start('a')(true), ['b', true]);
});

test('a reply that overflows takes no VIP away', () => {
  const { start } = cluster(SETS.peerEndpoints.max + 10);
  for (const name of ['a', 'b']) start(name, ['a']);
  assert.deepEqual(start('a')(), ['a', true]);
});

test('few members reply, and only while a host lacks endpoints', () => {
  const { start, running } = cluster();
  const replyCount = () => [...running.values()].filter(({ facts }) => facts.peerEndpoints).length;
  for (const name of 'bcdefg') start(name, ['a']);
  start('a');
  assert.equal(replyCount(), MAX_REPLYING_MEMBERS);
  start('a', ['a']);
  assert.equal(replyCount(), 0);
});
