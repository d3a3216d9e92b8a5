import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { sharedDigest } from '../../../src/daemon/controllers/gossip/config-digest.ts';
import { spreadRequirements } from '../../../src/features/spread/spread-ports.ts';

const BASE = '[gossip]\n[[pool]]\nname = "p"\naddresses = ["192.0.2.0/28"]\n';

/** What released versions compute for each switch: its configuration digest, and the text whose hash active-active gossips. */
const RELEASED = [
  ['', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['kubernetes.verify_forwarding = false', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['local.hand_over_on_cordon = false', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['local.delay_resets = false', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['local.verify_vips = false', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['local.allow_spread_annotation = false', 'a500a8a479c11bdf', 'false  last,true,false forbidden'],
  ['virtual.relay_mtu_errors = false', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['virtual.external_routing = true', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['virtual.keep_connections = true', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['dead_nodes.enabled = false', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['dead_nodes.reset_early = true', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['ebpf.enabled = true', 'a500a8a479c11bdf', 'false  last,true,false'],
  ['local.keep_connections = false', '59bccc88419887a5', 'false  last,true,false'],
  ['local.spread = true', '10be467146aa5635', 'true  last,true,false'],
  ['firewall.service_ports_only = true', '10bef5b22720ab43', 'false  last,true,false'],
] as const;

for (const [line, digest, spreadSettings] of RELEASED)
  test(`hosts gossip the same hashes as the last release with ${line || 'the defaults'}`, () => {
    const parsed = parseConfig(`${line}\n${BASE}`, 'lbd.toml', { hostName: 'h1' });
    assert.ok(parsed.ok);
    const { config } = parsed.value;
    assert.deepEqual(
      [sharedDigest(config), spreadRequirements(config).services.settings],
      [digest, spreadSettings],
    );
  });
