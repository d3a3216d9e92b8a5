import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { renderConfig } from '../../../../src/cli/render/render-config.ts';
import { parseConfigFiles } from '../../../../src/config/parse.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';

const POOL = '[[pool]]\naddresses = ["192.0.2.0/29"]\n';
const GOSSIP = '[gossip]\nseeds = ["10.0.0.1"]\n';
const VIP = `${GOSSIP}[[address]]\nname = "api"\nv4 = "192.0.2.1"\n`;
const IPAM = '[[ipam]]\nname = "corp"\ntype = "http"\nowner = "edge"\nurl = "https://ipam.example.com"\n';
const USES_IPAM = `${POOL}ipam = "corp"\n`;
const ROUTING = '[[interface]]\nsource_routing = true\n';
const PEER = `${POOL}[bgp]\nasn = 64512\n[[bgp.peer]]\nname = "tor"\naddress = "10.0.0.1"\n`;
const RULE = '[[bgp.advertise]]\n';
const CONFIG_MAP = '[kubernetes]\nconfig_map = "kube-system/lbd"\n';

function accepted(text: string, hostName = 'edge-1.example.com', configMap?: string) {
  const shared =
    configMap === undefined ? [] : [{ file: 'shared', text: configMap, isConfigMap: true } as const];
  const parsed = parseConfigFiles([...shared, { file: 'f', text }], { hostName });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  return parsed.value;
}

function warnings(...args: Parameters<typeof accepted>): readonly string[] {
  return accepted(...args).warnings.map(({ key, message }) => `${key}: ${message}`);
}

/** A configuration with the mistake, its only warning, and the nearest configurations without one. */
type Case = readonly [mistaken: string, warning: string, ...sound: readonly [string, ...string[]]];

function check(cases: readonly Case[]): void {
  for (const [mistaken, warning, ...sound] of cases)
    test(warning, () => {
      const found = warnings(mistaken);
      assert.equal(found.length, 1, found.join('\n'));
      const [start = '', end = ''] = warning.split('…');
      assert.ok(found[0]?.startsWith(start) && found[0].endsWith(end), found.join());
      for (const text of sound) assert.deepEqual(warnings(text), [], text);
    });
}

describe('a setting without effect is reported', () => {
  const two = '[[pool]]\naddresses = ["192.0.2.0/29", "198.51.100.0/29"]\n';
  const dual = '[[pool]]\naddresses = ["192.0.2.0/29", "2001:db8::/120"]\n';
  check([
    [
      `${POOL}[egress]\ninside = ["10.42.0.0/16"]`,
      'egress.inside: has no effect without enabled = true',
      `${POOL}${GOSSIP}[egress]\ninside = ["10.42.0.0/16"]\nenabled = true`,
      `${POOL}[egress]`,
    ],
    [
      `${POOL}[egress]\nnamespaces = ["shop"]`,
      'egress.namespaces: has no effect without enabled = true',
      `${POOL}[egress]\nnamespaces = []`,
    ],
    [
      `${POOL}${GOSSIP}[local]\ndelay_resets = false\n[dead_nodes]\nenabled = false\nreset_early = true`,
      'dead_nodes.reset_early: has no effect without enabled = true',
      `${POOL}${GOSSIP}[dead_nodes]\nreset_early = true`,
      `${POOL}${GOSSIP}[dead_nodes]\nenabled = false\nreset_early = true`,
    ],
    [
      `${VIP}timeout = "2s"`,
      'address[0].timeout: has no effect without a health check',
      `${VIP}timeout = "2s"\ncheck = "tcp://:53"`,
      `${VIP}timeout = "5s"`,
    ],
    [
      `${USES_IPAM}${IPAM.replace('https', 'http')}ca_file = "/ca.pem"`,
      'ipam[0].ca_file: has no effect without an https URL',
      `${USES_IPAM}${IPAM}ca_file = "/ca.pem"`,
    ],
    [
      POOL + IPAM,
      'ipam[0]: no pool uses this external IPAM…set ipam = "corp" in a [[pool]]',
      USES_IPAM + IPAM,
    ],
    [
      '[[pool]]\naddresses = ["2001:db8::/120"]\navoid_buggy_ips = true',
      'pool[0].avoid_buggy_ips: has no effect without IPv4',
      `${dual}avoid_buggy_ips = true`,
    ],
    [`${dual}multi = true`, 'pool[0].multi: has no effect without several entries', `${two}multi = true`],
    [
      `${dual}order = "balanced"`,
      'pool[0].order: has no effect without several entries',
      `${two}order = "balanced"`,
    ],
    [
      `${two}order = "balanced"\nipam = "dhcp"`,
      'pool[0].order: has no effect with ipam = "dhcp"',
      `${two}ipam = "dhcp"`,
    ],
    [
      `${POOL}[pool.aggregate]`,
      'pool[0].aggregate: has no effect without a prefix length',
      `${POOL}[pool.aggregate]\nv4 = 24`,
    ],
    [
      `${POOL}max_per_namespace = 9`,
      'pool[0].max_per_namespace: has no effect, because 9 exceeds the size of the pool, 8',
      `${POOL}max_per_namespace = 8`,
      `${dual}max_per_namespace = 9`,
    ],
    [
      `${POOL}ipam = "dhcp"\nmax_leases = 9`,
      'pool[0].max_leases: has no effect, because 9 exceeds',
      `${POOL}ipam = "dhcp"`,
    ],
    [
      `${POOL}[[interface]]\nname = "eth1"`,
      'interface[0]: has no effect without gateways, source_routing or reply_via_gateway',
      `${POOL}[[interface]]\nname = "eth1"\ngateways = ["10.0.0.1"]`,
      `${POOL}[[interface]]\nname = "eth1"\nreply_via_gateway = false`,
      `${POOL}${ROUTING}name = "eth1"`,
      `${POOL}[[interface]]\nname = "eth1"\nsource_routing = false`,
      `${POOL}${ROUTING}name = "eth*"\n[[interface]]\nname = "eth1"\nreply_via_gateway = true`,
    ],
    [
      `${POOL}[local]\nreply_mark_mask = 0\n[[interface]]\nname = "eth1"\nreply_via_gateway = true`,
      'interface[0].reply_via_gateway: has no effect without marks: remove reply_mark_mask = 0 from [local]',
      `${POOL}[[interface]]\nname = "eth1"\nreply_via_gateway = true`,
    ],
    [
      `${POOL}${ROUTING}name = "eth*"\n${ROUTING}name = "eth1"`,
      'interface[1]: has no effect, because the [[interface]] on line 3 matches "eth1" first',
      `${POOL}${ROUTING}name = "eth1"\n${ROUTING}name = "eth*"`,
      `${POOL}${ROUTING}name = "eth?"\n${ROUTING}name = "eth*"`,
    ],
    [
      `${POOL}${GOSSIP}allow = ["10.0.1.0/24"]`,
      'gossip.seeds[0]: has no effect, because 10.0.0.1 is not in gossip.allow',
      `${POOL}${GOSSIP}allow = ["10.0.0.0/24"]`,
      `${POOL}${GOSSIP}allow = ["10.0.0.1"]`,
    ],
    [
      `${POOL}[kubernetes]\ncompat = ["metallb", "metallb"]`,
      'kubernetes.compat[1]: has no effect, because "metallb" is already in the list',
      `${POOL}[kubernetes]\ncompat = ["metallb", "cilium"]`,
    ],
    [
      `${POOL}namespaces = []`,
      'pool[0].namespaces: has no effect: an empty list matches all namespaces',
      `${POOL}namespaces = ["shop"]`,
    ],
    [`${PEER}hosts = []`, 'bgp.peer[0].hosts: has no effect: an empty list matches all hosts', PEER],
  ]);

  test('but not an [[ipam]] or a pool that the ConfigMap may supply or use, until it is read', () => {
    const text = `${CONFIG_MAP}${IPAM}[bgp]\nasn = 1\n[[bgp.peer]]\n${RULE}pools = ["default"]\nmed = 1\n`;
    assert.deepEqual(warnings(text), []);
    assert.deepEqual(warnings(text, 'edge', USES_IPAM), []);
    const keys = accepted(text, 'edge', `${POOL}name = "other"`).warnings.map(({ key }) => key);
    assert.deepEqual(keys, ['ipam[0]', 'bgp.advertise[0].pools[0]']);
  });

  test('but not the defaults in the output of "lbctl config show"', () => {
    const { values } = accepted(`${VIP}${PEER}${RULE}med = 1`);
    const shown = renderConfig(
      { version: 1, files: ['f'], digest: '', values: values(), waiting: [] },
      plainPaint,
    );
    assert.match(shown, /^hosts = \[\]/m);
    assert.deepEqual(warnings(shown), []);
  });
});

describe('a name that refers to nothing is reported', () => {
  const nic = (name: string) => `${POOL}[local]\ninterfaces = ['${name}']`;
  const address = 'which looks like an IP address; this host\'s name is "edge-1.example.com"';
  const meant = 'did you mean "edge-1.example.com"?';
  check([
    [
      `${VIP}hosts = ["10.0.0.11"]`,
      `address[0].hosts[0]: expected a value of host.name, got "10.0.0.11", ${address}`,
      `${VIP}hosts = ["edge-2"]`,
    ],
    [`${PEER}hosts = ["10.0.0.*"]`, `bgp.peer[0].hosts[0]: …${address}`, `${PEER}hosts = ["edge-*"]`],
    [
      `${PEER}${RULE}med = 1\nhosts = ["2001:db8::1"]`,
      `bgp.advertise[0].hosts[0]: …${address}`,
      `${PEER}${RULE}med = 1`,
    ],
    [
      `${VIP}hosts = ["edge-1"]`,
      `address[0].hosts[0]: …${meant}`,
      `${VIP}hosts = ["edge-1", "edge-1.*"]`,
      `${VIP}hosts = ["edge"]`,
    ],
    [`${PEER}hosts = ["EDGE-*"]`, `bgp.peer[0].hosts[0]: …${meant}`, `${PEER}hosts = ["CORE-*"]`],
    [
      `host.node = "n1"\n${VIP}hosts = ["n1"]`,
      `address[0].hosts[0]: expected a value of host.name, got "n1"…${meant}`,
      `host.name = "n1"\n${VIP}hosts = ["n1"]`,
    ],
    [nic('^eth[0-9]'), 'local.interfaces[0]: …not regular expressions', nic('eth0.*')],
    [nic('all'), 'local.interfaces[0]: …write "*" for all interfaces', nic('*')],
    [nic('default'), 'local.interfaces[0]: …not a keyword in lbd', nic('eth0')],
    [
      CONFIG_MAP.replace('kube-system', 'configmap'),
      'kubernetes.config_map: …in the namespace "configmap"; did you mean "kube-system/lbd"?',
      CONFIG_MAP,
    ],
    [
      `${POOL}[gossip]\nseeds = ["kubernetes"]`,
      'gossip.seeds[0]: …lbd contacts the Nodes by default',
      `${POOL}[gossip]\nseeds = ["kubernetes-1"]`,
    ],
    [
      `${PEER}${RULE}med = 1\npeers = ["10.0.0.1"]`,
      'bgp.advertise[0].peers[0]: …did you mean "tor"?',
      `${PEER}${RULE}med = 1\npeers = ["tor"]`,
    ],
  ]);

  test('but not an address in hosts where hosts are named by their addresses', () => {
    const text = `${VIP}hosts = ["10.0.0.12"]`;
    assert.match(warnings(text, '10.0.0.11').join(), /set name = "10.0.0.11" in \[host\]$/);
    assert.deepEqual(warnings(`${text}\n[host]\nname = "10.0.0.11"`), []);
  });
});

describe('a BGP setting that changes no route is reported', () => {
  const rules = (...bodies: readonly string[]) => PEER + bodies.map((body) => `${RULE}${body}\n`).join('');
  const [ofPool, withhold] = ['pools = ["default"]\nmed = 1', 'withhold = true'];
  const closing = 'expected a rule with withhold = true after this one';
  check([
    [
      rules(`${withhold}\nmed = 0`),
      'bgp.advertise[0].med: has no effect with withhold = true',
      rules(`${withhold}\nprepend = 0`),
    ],
    [
      rules('med = 2', ofPool),
      'bgp.advertise[1]: has no effect, because the rule on line 8 matches all its routes first',
      rules(ofPool, 'med = 2'),
      rules('med = 2', `${ofPool}\nlocal = true`),
      rules('med = 2\nfamily = "v4"', ofPool),
      rules('med = 2\nservice_selector = "a"', `${ofPool}\nservice_selector = ["a", "b"]`),
      rules('med = 2\nhosts = ["edge-?"]', `${ofPool}\nhosts = ["edge-*"]`),
    ],
    [
      rules(withhold, ofPool),
      'bgp.advertise[1]: has no effect, because the rule',
      rules(ofPool, withhold),
      rules(withhold, ofPool, withhold),
      rules(withhold, `peers = ["tor"]\n${withhold}`),
    ],
    [
      rules('service_selector = "public"'),
      `bgp.advertise[0].service_selector: ${closing}`,
      rules('service_selector = "public"', withhold),
      rules('service_selector = "public"\nmed = 0'),
    ],
    [
      rules('pools = ["default"]'),
      `bgp.advertise[0].pools: ${closing}`,
      rules('pools = ["default"]\nlocal = true'),
    ],
    [
      rules(''),
      'bgp.advertise[0]: has no effect, because lbd advertises routed VIPs without a rule',
      rules('med = 1'),
    ],
    [
      rules(`${ofPool}\nfamily = "v6"`),
      'bgp.advertise[0].family: …its pools have no IPv6 addresses',
      rules(`${ofPool}\nfamily = "v4"`),
    ],
    [
      `${PEER}asn = 64512\n${RULE}prepend = 2`,
      'bgp.advertise[0].prepend: has no effect…use local_pref',
      `${PEER}asn = 64513\n${RULE}prepend = 2`,
      rules('prepend = 2'),
    ],
    [
      `${PEER}source = "2001:db8::1"`,
      'bgp.peer[0].source: expected an IPv4 source',
      `${PEER}source = "10.0.0.0/24"`,
    ],
  ]);
});

describe('settings that need gossip', () => {
  check(
    [
      ['pool[0].prefer_nodes', `${POOL}prefer_nodes = ["edge"]\n`],
      ['local.keep_connections', `${POOL}[local]\nkeep_connections = false\n`],
      ['local.hand_over_on_cordon', `${POOL}[local]\nhand_over_on_cordon = false\n`],
      ['local.delay_resets', `${POOL}[local]\ndelay_resets = false\n`],
      ['local.verify_vips', `${POOL}[local]\nverify_vips = false\n`],
      ['dead_nodes.enabled', `${POOL}[dead_nodes]\nenabled = false\n`],
      ['ebpf.enabled', `${POOL}[ebpf]\nenabled = true\n`],
      ['dead_nodes.reset_early', `${POOL}[dead_nodes]\nreset_early = true\n`],
    ].map(([key, text = '']) => [text, `${key}: has no effect without a [gossip] table…`, GOSSIP + text]),
  );

  test('a ConfigMap that is checked alone gets no such warning, because it cannot have [gossip]', () => {
    const text = `${POOL}spread = true\nprefer_nodes = ["edge"]\n`;
    const parsed = parseConfigFiles([{ file: 'shared', text, isConfigMap: true }], { hostName: 'ci' });
    assert.deepEqual(parsed.ok && parsed.value.warnings, []);
  });
});

test('a reservation of a static VIP gets no warning, because it lets a Service share that VIP', () => {
  assert.deepEqual(warnings(`${VIP}${POOL}reserve."ingress/traefik" = ["192.0.2.1"]`), []);
});
