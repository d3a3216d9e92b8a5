import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeConfig } from '../../../../src/cli/check/describe-config.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { formatProblem } from '../../../../src/config/problem.ts';
import { configTables } from '../../../../src/config/schema/tables.ts';

/** Uses every table of the schema. No value is a default. */
const EVERYTHING = `[host]
name = "edge-1"
node = "node-1"
[kubernetes]
kubeconfig = "/etc/lbd/edge"
context = "edge"
load_balancer_class = "example.com/lbd"
compat = ["metallb"]
lease_namespace = "lb"
config_map = "lb/all"
[[pool]]
name = "shop"
addresses = ["203.0.113.0/24"]
auto_assign = false
spread = true
ipam = "netbox"
max_per_namespace = 4
[pool.aggregate]
v4 = 24
[pool.reserve]
"shop/web" = ["203.0.113.7"]
[[pool]]
name = "home"
addresses = ["198.51.100.0/24"]
ipam = "dhcp"
[[pool]]
name = "dmz"
addresses = ["10.50.0.0/29"]
layer2 = true
subnets = ["10.50.0.0/29"]
gateways = ["10.50.0.1"]
[pool.node_interfaces]
h2 = ["ens5"]
[[address]]
name = "control-plane"
v4 = "192.0.2.100"
v6 = "2001:db8::100"
check = "https://:6443/readyz"
spread = true
[[ipam]]
name = "netbox"
type = "netbox"
url = "https://netbox.example.com"
token_file = "/etc/lbd/netbox.token"
owner = "edge"
[local]
interfaces = ["eth0"]
prefix = "subnet"
lifetime = "60s"
keep_connections = false
hand_over_on_cordon = false
verify_vips = false
spread = true
[[interface]]
name = "eth1"
source_routing = true
gateways = ["192.0.2.254"]
[virtual]
interface = "lb0"
type = "bridge"
table = 200
protocol = 201
[egress]
enabled = true
namespaces = ["shop"]
[dead_nodes]
enabled = false
[ebpf]
enabled = true
[firewall]
service_ports_only = true
[arp]
enforce_sysctls = false
[gossip]
seeds = ["192.0.2.11:7001"]
discover = "none"
port = 7000
label = "office"
key_file = "/etc/lbd/office.keys"
preempt = true
[gossip.timing]
gossip_fanout = 5
[bgp]
asn = 64512
router_id = "192.0.2.9"
[[bgp.peer]]
address = "192.0.2.1"
asn = 64513
bfd = true
[[bgp.advertise]]
communities = ["64512:100"]
[control]
socket = "/run/lbd/other.sock"
[metrics]
listen = "127.0.0.1:7472"
status_page = true
[state]
directory = "/var/lib/lbd/edge"
[log]
level = "debug"
`;

function summaryOf(text: string): string | undefined {
  const parsed = parseConfig(text, 'f', { hostName: 'h' });
  return parsed.ok ? describeConfig(parsed.value) : undefined;
}

test('the sample uses every table of the schema', () => {
  const parsed = parseConfig(EVERYTHING, 'f', { hostName: 'h' });
  assert.deepEqual(parsed.ok ? [] : parsed.error.map(formatProblem), []);
  const unused = configTables().filter(({ path }) => !EVERYTHING.includes(`[${path.join('.')}]`));
  assert.deepEqual(unused, []);
});

test('describeConfig() mentions every table and key that is in use', () => {
  const whole = summaryOf(EVERYTHING);
  assert.ok(whole !== undefined);
  const tables = EVERYTHING.split(/^(?=\[)/m);
  const lines = EVERYTHING.split(/^/m);
  // Where the rest is invalid without a part, that part is required, and the next test has it.
  const unmentioned = [tables, lines].flatMap((parts) =>
    parts.filter((_, index) => summaryOf(parts.toSpliced(index, 1).join('')) === whole),
  );
  assert.deepEqual(unmentioned, []);
});

test('describeConfig() names features as the manual does', () => {
  const summary = summaryOf(EVERYTHING) ?? '';
  for (const row of [
    /ConfigMap +lb\/all/,
    /pool shop +203\.0\.113\.0\/24: 256 addresses, reserved in external IPAM netbox.*active-active/,
    /pool home +.*leased from a DHCP server/,
    /VIP control-plane +192\.0\.2\.100 and 2001:db8::100, health check https:\/\/:6443\/readyz; active-active/,
    /external IPAM netbox +netbox at https:\/\/netbox\.example\.com/,
    /layer 2 VIPs +on eth0.*active-active/,
    /interface eth1 +source routing on/,
    /egress IP +on/,
    /BGP +AS 64512, 1 peer, 1 rule.*\n +peer 1 +address = "192\.0\.2\.1", asn = 64513, bfd = true/,
    /metrics +listen = "127\.0\.0\.1:7472", status page/,
  ])
    assert.match(summary, row);
});

test('describeConfig() says when connections to a dead node are reset early', () => {
  const summary = summaryOf(EVERYTHING.replace('enabled = false', 'reset_early = true'));
  assert.match(summary ?? '', /dead node avoidance +on, resets connections early/);
});

test('describeConfig() shows a table that it has no wording for', () => {
  const parsed = parseConfig('', 'f', { hostName: 'h' });
  assert.ok(parsed.ok);
  const values = () => [{ path: ['future', 'mode'], value: 'on', origin: { file: 'f', line: 2 } }];
  assert.equal(describeConfig({ config: parsed.value.config, values }), '  future  mode = "on"\n');
});
