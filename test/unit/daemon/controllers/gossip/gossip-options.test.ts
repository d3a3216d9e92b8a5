import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../../../src/config/parse.ts';
import { formatProblem } from '../../../../../src/config/problem.ts';
import type { Config } from '../../../../../src/config/types.ts';
import {
  gossipOptions,
  nodeExclusions,
} from '../../../../../src/daemon/controllers/gossip/gossip-options.ts';
import { PROFILES } from '../../../../../src/election/settings.ts';

/** No value is the default of its key. */
const CHANGED = `[host]
name = "edge"
node = "node-7"
[gossip]
port = 7000
bind = ["192.0.2.0/25"]
label = "blue"
allow = ["192.0.2.0/26", "2001:db8::/64"]
profile = "wan"
weight = 250
isolation = "hold"
reference = ["192.0.2.1"]
preempt = true
[gossip.timing]
heartbeat = "150ms"
gossip_fanout = 7
`;

function parse(text: string): Config {
  const parsed = parseConfig(text, 'f', { hostName: 'other' });
  assert.ok(parsed.ok, parsed.ok ? '' : parsed.error.map(formatProblem).join('\n'));
  return parsed.value.config;
}

test('gossipOptions() passes on every value of [gossip] that the election and its transport use', () => {
  const { host, gossip } = parse(CHANGED);
  assert.ok(gossip !== undefined);
  assert.deepEqual(gossipOptions(host, gossip), {
    name: 'edge',
    meta: { port: 7_000, node: 'node-7', weight: 250 },
    settings: { ...PROFILES.wan, heartbeatMs: 150, gossipFanout: 7, preempt: true },
    isolation: 'hold',
    reference: ['192.0.2.1'],
    bind: [{ network: '192.0.2.0', length: 25 }],
    transport: {
      port: 7_000,
      label: 'blue',
      allow: [
        { network: '192.0.2.0', length: 26 },
        { network: '2001:db8::', length: 64 },
      ],
    },
  });
});

test('nodeExclusions() follows each of its two settings, and has the same defaults without [gossip]', () => {
  const both = { excludeLabelled: 'last', excludeNetworkUnavailable: 'last' };
  assert.deepEqual(nodeExclusions(undefined), both);
  const switched = (key: string) => nodeExclusions(parse(`[gossip]\n${key} = false\n`).gossip);
  assert.deepEqual(switched('exclude_labelled_nodes'), { ...both, excludeLabelled: false });
  assert.deepEqual(switched('exclude_network_unavailable'), { ...both, excludeNetworkUnavailable: false });
});
