import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { sharedDigest } from '../../../src/daemon/controllers/gossip/config-digest.ts';
import { NO_RELEASED } from '../../support/released.ts';
import { loadReleased } from './releases.ts';

/** Sets every pool rule, every key of an [[address]] and a timer. The digest hashes the names of their fields. */
const CONFIG = `
[gossip]
seeds = ["192.0.2.1"]
timing = { takeover_floor = "300ms" }

[[ipam]]
name = "netbox"
type = "netbox"
url = "https://netbox.example.com"
token_file = "/etc/lbd/netbox.token"
owner = "edge"

[[pool]]
name = "shop"
addresses = ["198.51.100.0/25"]
exclude = ["198.51.100.7"]
avoid_buggy_ips = true
namespaces = ["shop"]
namespace_selector = "tenant=shop"
service_selector = "app=web"
node_selector = "zone=dmz"
prefer_nodes = ["nic=fast"]
confine = true
max_per_namespace = 4
share = "namespace"
keep_released = "1h"
spread = true
order = "balanced"
ipam = "netbox"
reserve = { "shop/web" = ["198.51.100.9"] }

[[pool]]
name = "both"
addresses = ["203.0.113.0/28", "203.0.113.64/28"]
multi = true

[[pool]]
name = "home"
addresses = ["host"]
cilium_lb_ipam = "none"

[[pool]]
name = "leases"
addresses = ["192.0.2.128/28"]
ipam = "dhcp"
max_leases = 4

[[address]]
name = "control-plane"
v4 = "192.0.2.100"
check = "https://:6443/readyz"
timeout = "7s"
spread = true
hosts = ["edge"]
`;

function digestOf(parse: typeof parseConfig, digest: typeof sharedDigest): string {
  const parsed = parse(CONFIG, 'lbd.toml', { hostName: 'edge' });
  assert.ok(parsed.ok, `expected a valid configuration: ${JSON.stringify(parsed)}`);
  return digest(parsed.value.config);
}

test('a configuration has the same digest as in the released version', { skip: NO_RELEASED }, async () => {
  const config = await loadReleased<{ readonly parseConfig: typeof parseConfig }>('src/config/parse.ts');
  const gossip = await loadReleased<{ readonly sharedDigest: typeof sharedDigest }>(
    'src/daemon/controllers/gossip/config-digest.ts',
  );
  assert.equal(digestOf(parseConfig, sharedDigest), digestOf(config.parseConfig, gossip.sharedDigest));
});
