import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderConfig } from '../../../../src/cli/render/render-config.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { ConfigListing } from '../../../../src/config/types.ts';
import { withRunningValues } from '../../../../src/daemon/run/config-origin.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';

const POOLS = `[host]
name = "edge-1"
[[pool]]
name = "default"
addresses = ["192.0.2.0/25", "2001:db8::/64"]
[[pool]]
name = "named"
addresses = ["192.0.2.128/25"]
auto_assign = false
`;

function listing(text: string): ConfigListing {
  const parsed = parseConfig(text, '/etc/lbd.toml', { hostName: 'edge' });
  assert.ok(parsed.ok);
  const values = parsed.value.values();
  return { version: 1, files: ['/etc/lbd.toml'], digest: '3f2a91c0d1e2', values, waiting: [] };
}

test('renderConfig() prints every value with the line that it comes from', () => {
  assert.equal(
    renderConfig({ ...listing(POOLS), files: ['/etc/lbd.toml', '/etc/lbd.d/10.toml'] }, plainPaint),
    `# /etc/lbd.toml (digest 3f2a91c0d1e2)
# with /etc/lbd.d/10.toml

[host]
name = "edge-1"  # /etc/lbd.toml:2
node = "edge-1"  # default

[kubernetes]
kubeconfig = "/etc/lbd/kubeconfig"  # default
# context is not set
# load_balancer_class is not set
compat = []                         # default
lease_namespace = "kube-system"     # default
health_check_node_ports = false     # default
verify_forwarding = true            # default
# config_map is not set

[[pool]]
name = "default"                               # /etc/lbd.toml:4
addresses = ["192.0.2.0/25", "2001:db8::/64"]  # /etc/lbd.toml:5
exclude = []                                   # default
avoid_buggy_ips = false                        # default
auto_assign = true                             # default
namespaces = []                                # default
# namespace_selector is not set
# service_selector is not set
confine = false                                # default
# max_per_namespace is not set
share = "all"                                  # default
keep_released = 0                              # default
# spread is not set
multi = false                                  # default
order = "lowest"                               # default
# ipam is not set
# max_leases is not set
# cilium_lb_ipam is not set
interfaces = []                                # default
# layer2 is not set
subnets = []                                   # default
gateways = []                                  # default
# node_selector is not set
# prefer_nodes is not set

[[pool]]
name = "named"                   # /etc/lbd.toml:7
addresses = ["192.0.2.128/25"]   # /etc/lbd.toml:8
exclude = []                     # default
avoid_buggy_ips = false          # default
auto_assign = false              # /etc/lbd.toml:9
namespaces = []                  # default
# namespace_selector is not set
# service_selector is not set
confine = false                  # default
# max_per_namespace is not set
share = "all"                    # default
keep_released = 0                # default
# spread is not set
multi = false                    # default
order = "lowest"                 # default
# ipam is not set
# max_leases is not set
# cilium_lb_ipam is not set
interfaces = []                  # default
# layer2 is not set
subnets = []                     # default
gateways = []                    # default
# node_selector is not set
# prefer_nodes is not set

[local]
interfaces = []                 # default
prefix = "host"                 # default
lifetime = "30s"                # default
announce_interval = 0           # default
keep_connections = true         # default
hand_over_on_cordon = true      # default
delay_resets = true             # default
verify_vips = true              # default
# reply_mark_mask is not set
spread = false                  # default
allow_spread_annotation = true  # default

[virtual]
# interface = "kube-lb0"       # default
type = "auto"                  # default
# table is not set
# protocol is not set
external_routing = false       # default
# keep_connections is not set
relay_mtu_errors = true        # default

[egress]
enabled = false  # default
inside = []      # default
namespaces = []  # default

[dead_nodes]
enabled = true       # default
reset_early = false  # default

[ebpf]
# enabled is not set

[firewall]
# service_ports_only is not set

[arp]
enforce_sysctls = true  # default

[control]
socket = "/run/lbd/lbd.sock"  # default

[metrics]
# listen is not set
status_page = false  # default

[state]
directory = "/var/lib/lbd"  # default

[log]
level = "info"   # default
format = "json"  # default
`,
  );
});

test('renderConfig() prints TOML that gives the same configuration', () => {
  const odd = `${POOLS}[kubernetes]\ncontext = "a \\"b\\" \\u001b[31m\\u202e # c"\nkubeconfig = "/tmp/\\u007f"\n`;
  const reserved = `${POOLS}[pool.reserve]\n"shop/web" = ["192.0.2.129"]\n`;
  assert.match(
    renderConfig(listing(reserved), plainPaint),
    /\[pool.reserve\]\n"shop\/web" = \["192.0.2.129"\] {2}# .*:11\n/,
  );
  for (const text of [POOLS, odd, reserved, '']) {
    const [once, again] = [text, renderConfig(listing(text), plainPaint)].map((source) => {
      const parsed = parseConfig(source, 'f', { hostName: 'edge' });
      assert.ok(parsed.ok);
      return parsed.value.config;
    });
    assert.deepEqual(again, once);
    assert.doesNotMatch(renderConfig(listing(text), plainPaint), /[^\x20-\x7e\n]/);
  }
});

test('renderConfig() lists the tables that need a restart, and shows the values in use', () => {
  const running = listing('[control]\nsocket = "/run/old.sock"\n');
  const loaded = listing('\n\n[control]\nsocket = "/run/new.sock"\n[log]\nlevel = "debug"\n');
  const text = renderConfig(withRunningValues(running, loaded, ['control']), plainPaint);
  assert.match(
    text,
    /\[control\]\n# changed: restart lbd to apply it\nsocket = "\/run\/old.sock" {2}# \/etc\/lbd.toml:2\n/,
  );
  assert.match(text, /level = "debug" {2}# \/etc\/lbd.toml:6\n/);
  assert.deepEqual(withRunningValues(running, loaded, []), loaded);
});
