import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import type { Config } from '../../../src/config/types.ts';

const DEFAULTS = { hostName: 'Edge-1' };

const POOL = '[[pool]]\nname = "default"\naddresses = ["192.0.2.0/24"]\n';

/** The error messages for a text, without the file name at the start of each. */
function refusal(text: string): readonly string[] {
  const parsed = parseConfig(text, 'f', DEFAULTS);
  assert.ok(!parsed.ok, `accepted: ${text}`);
  return parsed.error.map((problem) => formatProblem(problem).replace(/^f:/, ''));
}

function accepted(text: string): { readonly config: Config; readonly warnings: readonly string[] } {
  const parsed = parseConfig(text, 'f', DEFAULTS);
  assert.ok(parsed.ok, parsed.ok ? '' : parsed.error.map(formatProblem).join('\n'));
  return { config: parsed.value.config, warnings: parsed.value.warnings.map(formatProblem) };
}

test('parseConfig() fills in every default', () => {
  const { config, warnings } = accepted(POOL);
  assert.deepEqual(warnings, []);
  assert.deepEqual(config, {
    host: { name: 'Edge-1', node: 'edge-1' },
    kubernetes: {
      kubeconfig: '/etc/lbd/kubeconfig',
      context: undefined,
      loadBalancerClass: undefined,
      compat: [],
      leaseNamespace: 'kube-system',
      healthCheckNodePorts: false,
      verifyForwarding: true,
    },
    pools: [
      {
        name: 'default',
        addresses: ['192.0.2.0/24'],
        ranges: [{ first: '192.0.2.0', last: '192.0.2.255' }],
        autoAssign: true,
        aggregate: { v4: undefined, v6: undefined },
      },
    ],
    local: {
      interfaces: [],
      prefix: 'host',
      lifetimeMs: 30_000,
      announceIntervalMs: 0,
      keepConnections: true,
      handOverOnCordon: true,
      delayResets: true,
      verifyVips: true,
      allowSpreadAnnotation: true,
    },
    interfaces: [],
    virtual: { interface: 'kube-lb0', type: 'auto', routes: undefined },
    reloadableVirtual: {
      externalRouting: false,
      keepConnections: true,
      requiresRing: false,
      relayMtuErrors: true,
    },
    deadNodes: { enabled: true, resetEarly: false },
    ebpf: { enabled: false },
    arp: { enforceSysctls: true },
    gossip: undefined,
    bgp: undefined,
    control: { socket: '/run/lbd/lbd.sock' },
    metrics: { listen: undefined },
    state: { directory: '/var/lib/lbd' },
    log: { level: 'info', format: 'json' },
  });
});

test('parseConfig() accepts every key', () => {
  const { config, warnings } = accepted(`
host = { name = "a.example", node = "node-a" }
kubernetes.kubeconfig = "/root/.kube/config"
kubernetes.context = "edge"
kubernetes.load_balancer_class = "example.com/lbd"
kubernetes.compat = ["kube-vip", "metallb"]
kubernetes.lease_namespace = "lbd"
kubernetes.health_check_node_ports = true
arp.enforce_sysctls = false
control.socket = "/run/other.sock"
metrics.listen = "[2001:DB8::1]:7472"
metrics.status_page = true
state.directory = "/srv/lbd"
log.level = "debug"
log.format = "text"
[[pool]]
name = "v4"
addresses = ["192.0.2.10-192.0.2.20", "198.51.100.7/32"]
[[pool]]
name = "v6"
addresses = ["2001:DB8::/64"]
auto_assign = false
interfaces = ["eth1", "10.0.0.0/8"]
aggregate = { v6 = 64 }
[local]
interfaces = ["eth0", "bond*"]
lifetime = "1m30s"
announce_interval = "5m"
keep_connections = false
[[interface]]
name = "eth1"
source_routing = true
gateways = ["192.0.2.1", "2001:DB8::1"]
[virtual]
interface = "lb0"
type = "bridge"
table = 1000
protocol = 200
`);
  assert.deepEqual(warnings, [
    'f:29: warning: local.keep_connections: has no effect without a [gossip] table: VIPs do not move between hosts',
  ]);
  assert.deepEqual(config, {
    host: { name: 'a.example', node: 'node-a' },
    kubernetes: {
      kubeconfig: '/root/.kube/config',
      context: 'edge',
      loadBalancerClass: 'example.com/lbd',
      compat: ['kube-vip', 'metallb'],
      leaseNamespace: 'lbd',
      healthCheckNodePorts: true,
      verifyForwarding: true,
    },
    pools: [
      {
        name: 'v4',
        addresses: ['192.0.2.10-192.0.2.20', '198.51.100.7/32'],
        ranges: [
          { first: '192.0.2.10', last: '192.0.2.20' },
          { first: '198.51.100.7', last: '198.51.100.7' },
        ],
        autoAssign: true,
        aggregate: { v4: undefined, v6: undefined },
      },
      {
        name: 'v6',
        addresses: ['2001:DB8::/64'],
        ranges: [{ first: '2001:db8::', last: '2001:db8::ffff:ffff:ffff:ffff' }],
        autoAssign: false,
        interfaces: ['eth1', '10.0.0.0/8'],
        aggregate: { v4: undefined, v6: 64 },
      },
    ],
    local: {
      interfaces: ['eth0', 'bond*'],
      prefix: 'host',
      lifetimeMs: 90_000,
      announceIntervalMs: 300_000,
      keepConnections: false,
      handOverOnCordon: true,
      delayResets: true,
      verifyVips: true,
      allowSpreadAnnotation: true,
    },
    interfaces: [{ name: 'eth1', sourceRouting: true, gateways: ['192.0.2.1', '2001:db8::1'] }],
    virtual: { interface: 'lb0', isNamed: true, type: 'bridge', routes: { table: 1000, protocol: 200 } },
    reloadableVirtual: {
      externalRouting: false,
      keepConnections: false,
      requiresRing: false,
      relayMtuErrors: true,
    },
    deadNodes: { enabled: true, resetEarly: false },
    ebpf: { enabled: false },
    arp: { enforceSysctls: false },
    gossip: undefined,
    bgp: undefined,
    control: { socket: '/run/other.sock' },
    metrics: { listen: { ip: '2001:db8::1', port: 7472 }, statusPage: true },
    state: { directory: '/srv/lbd' },
    log: { level: 'debug', format: 'text' },
  });
});

test('parseConfig() refuses a syntax error with its line and column', () => {
  assert.deepEqual(refusal('[host]\nname = edge\n'), [
    '2:8: expected a value (text needs quotes), got "edge"',
  ]);
});

test('parseConfig() refuses unknown keys and names the nearest known one, or the table that has it', () => {
  const cases: readonly (readonly [string, string])[] = [
    [
      '[[peer]]\naddress = "192.0.2.1"\n',
      '1: peer: expected a known key, got "peer"; did you mean [[bgp.peer]]?',
    ],
    [
      '[kubernetes]\ngossip = true\n',
      '2: kubernetes.gossip: expected a known key, got "gossip"; did you mean [gossip]?',
    ],
    ['[hots]\n', '1: hots: expected a known key, got "hots"; did you mean [host]?'],
    ['[host]\nnmae = "a"\n', '2: host.nmae: expected a known key, got "nmae"; did you mean "name"?'],
    [
      '[local]\n\ninterface = ["eth0"]\n',
      '3: local.interface: expected a known key, got "interface"; did you mean "interfaces"?',
    ],
    [
      `${POOL}autoAssign = false\n`,
      '4: pool[0].autoAssign: expected a known key, got "autoAssign"; did you mean "auto_assign"?',
    ],
    [
      '[[interface]]\nname = "eth0"\navoid = 1\n',
      '3: interface[0].avoid: expected a known key (name, source_routing, reply_via_gateway, gateways), got "avoid"',
    ],
    [
      'interfaces = ["eth0"]\n',
      '1: interfaces: expected a known key, got "interfaces", which belongs in [local] or [[pool]]',
    ],
    [
      'adresses = ["192.0.2.1"]\n',
      '1: adresses: expected a known key, got "adresses"; did you mean "addresses", which belongs in [[pool]]?',
    ],
    [
      '[arp]\n#[[pool]] # one\nname = "a"\naddresses = ["192.0.2.1"]\n',
      '3: arp.name: expected known keys, got "name" and "addresses", which belong in [[pool]], whose line 2 is still a comment',
    ],
    [
      '[arp]\nname = "a"\naddresses = ["192.0.2.1"]\n',
      '2: arp.name: expected known keys, got "name" and "addresses", which belong in [[pool]]',
    ],
    ['lifetime = "30s"\n', '1: lifetime: expected a known key, got "lifetime", which belongs in [local]'],
    ['addresses = []\n', '1: addresses: expected a known key, got "addresses", which belongs in [[pool]]'],
    [
      '[peering]\nasn = 1\n',
      '1: peering: expected a known table (host, kubernetes, pool, address, ipam, local, interface, virtual, egress, dead_nodes, ebpf, firewall, arp, gossip, bgp, control, metrics, state, log), got "peering"',
    ],
    ['[host]\n"\\u001b" = 1\n', '2: host."\\u001b": expected a known key (name, node), got "\\u001b"'],
    ['[host.name]\nx = 1\n', '1: host.name: expected text in quotes, got a table'],
    [
      '["__proto__"]\n',
      '1: __proto__: expected a known table (host, kubernetes, pool, address, ipam, local, interface, virtual, egress, dead_nodes, ebpf, firewall, arp, gossip, bgp, control, metrics, state, log), got "__proto__"',
    ],
  ];
  for (const [text, message] of cases) assert.deepEqual(refusal(text), [message], text);
});

test('parseConfig() refuses values of the wrong type and says what it expected', () => {
  const cases: readonly (readonly [string, string])[] = [
    ['[host]\nname = 5\n', '2: host.name: expected text in quotes, got 5; did you mean "5"?'],
    ['[host]\nname = 2026-01-01\n', '2: host.name: expected text in quotes, got a date or time'],
    [
      'host = 2026-01-01T00:00:00Z\n',
      '1: host: expected a table, got a date or time; write [host] on a line of its own',
    ],
    ['host = "edge"\n', '1: host: expected a table, got "edge"; write [host] on a line of its own'],
    ['[[host]]\nname = "a"\n', '1: host: expected one table [host], got an array'],
    ['[pool]\nname = "a"\n', '1: pool: expected [[pool]] with two brackets, got [pool]'],
    ['[interface]\nname = "a"\n', '1: interface: expected [[interface]] with two brackets, got [interface]'],
    ['pool = 5\n', '1: pool: expected an array, got 5; write [[pool]] on a line of its own'],
    ['pool = [5]\n', '1: pool[0]: expected a table, got 5'],
    [
      '[arp]\nenforce_sysctls = "yes"\n',
      '2: arp.enforce_sysctls: expected true or false, got "yes"; did you mean true?',
    ],
    [
      '[local]\ninterfaces = "eth0"\n',
      '2: local.interfaces: expected an array, got "eth0"; did you mean ["eth0"]?',
    ],
    [
      '[local]\nprefix = "subnets"\n',
      '2: local.prefix: expected "host" or "subnet", got "subnets"; did you mean "subnet"?',
    ],
    [
      '[log]\nlevel = "verbose"\n',
      '2: log.level: expected "trace", "debug", "info", "warn" or "error", got "verbose"; did you mean "debug"?',
    ],
  ];
  for (const [text, message] of cases) assert.deepEqual(refusal(text), [message], text);
});

test('parseConfig() gives the limit when a list also uses many tables', () => {
  const text = '[[interface]]\nname = "eth0"\n'.repeat(101);
  assert.deepEqual(refusal(text), ['1: interface: expected at most 100 tables, got 101']);
});

test('parseConfig() refuses names, paths and patterns that cannot work', () => {
  const cases: readonly (readonly [string, string])[] = [
    ['[host]\nname = ""\n', '2: host.name: expected letters, digits, "-", "_" and ".", got ""'],
    [
      '[host]\nnode = "Edge"\n',
      '2: host.node: expected the name of a Node object: lower-case letters, digits, "-" and ".", got "Edge"; did you mean "edge"?',
    ],
    [
      '[kubernetes]\nkubeconfig = "config"\n',
      '2: kubernetes.kubeconfig: expected an absolute path, got something else, not shown because it may be a secret',
    ],
    ['[kubernetes]\ncontext = ""\n', '2: kubernetes.context: expected the name of a context, got ""'],
    [
      '[kubernetes]\nload_balancer_class = "a/b/c"\n',
      '2: kubernetes.load_balancer_class: expected a class such as "example.com/lbd", got "a/b/c"',
    ],
    [
      '[kubernetes]\nlease_namespace = "kube.system"\n',
      '2: kubernetes.lease_namespace: expected the name of a namespace, got "kube.system"',
    ],
    [
      '[local]\ninterfaces = ["eth0", "a-pattern-that-is-too-long*"]\n',
      '2: local.interfaces[1]: expected the name of a network interface, a pattern such as "eth*" or a prefix such as 10.0.0.0/24, got "a-pattern-that-is-too-long*"',
    ],
    [
      `${POOL}[local]\ninterfaces = ["eth0",\n"eth0"]\n`,
      '6: local.interfaces[1]: expected each name once, got "eth0" again',
    ],
    [
      `${POOL}[[interface]]\nname = "eth1"\ngateways = ["192.0.2.1", "192.0.2.2"]\n`,
      '6: interface[0].gateways[1]: expected one gateway of each family, got "192.0.2.2" as well',
    ],
    [
      `${POOL}interfaces = ["eth0", "eth0"]\n`,
      '4: pool[0].interfaces[1]: expected each name once, got "eth0" again',
    ],
    ['[state]\ndirectory = "lbd"\n', '2: state.directory: expected an absolute path, got "lbd"'],
  ];
  for (const [text, message] of cases) assert.deepEqual(refusal(text), [message], text);
});

test('parseConfig() points out non-ASCII characters', () => {
  const cases: readonly (readonly [string, string])[] = [
    [
      '[host]\nname\u00a0= "a"\n',
      '2:5: expected "=" and a value after the key, got "\\u00a0"; the line has the non-ASCII character U+00A0',
    ],
    [
      '[host]\nname = \u201ca\u201d\n',
      `2:8: expected a value (text needs quotes), got "\u201c"; the line has the non-ASCII character U+201C`,
    ],
    [
      '[host]\nname = "a\u201d\n',
      `2:11: expected the closing quote of the text before, got the end of the line; the line has the non-ASCII character U+201D`,
    ],
    [
      '[host]\nname = "\u200ba"\n',
      '2: host.name: expected letters, digits, "-", "_" and ".", got "\\u200ba"; it has the non-ASCII character U+200B',
    ],
  ];
  for (const [text, message] of cases) assert.deepEqual(refusal(text), [message], text);
  assert.deepEqual(accepted(`${POOL}[local]\ninterfaces = ["\u0435th0"]\n`).warnings, [
    'f:5: local.interfaces[0]: expected another name, got "\u0435th0"; it has the non-ASCII character U+0435',
  ]);
  for (const name of ['\u043e\u0431\u043b\u0430\u043a\u043e', 'donn\u00e9es', 'k8s\u96c6\u7fa41'])
    assert.deepEqual(accepted(`${POOL}[state]\ndirectory = "/srv/${name}"\n`).warnings, [], name);
});

test('parseConfig() asks for one name per element of a list', () => {
  const each = 'write them as separate elements: ["eth0", "eth1"]';
  assert.deepEqual(accepted(`${POOL}[local]\ninterfaces = ["eth0,eth1"]\n`).warnings, [
    `f:5: local.interfaces[0]: expected the name of one network interface, got "eth0,eth1"; ${each}`,
  ]);
  for (const [name, hint] of [
    ['eth0@if3', 'write "eth0"'],
    ['192.0.2.1', 'to select an interface by its subnet, write a prefix such as "10.0.0.0/24"'],
  ]) {
    assert.deepEqual(accepted(`${POOL}[[interface]]\nname = "${name}"\nsource_routing = true\n`).warnings, [
      `f:5: interface[0].name: expected the name of one network interface, got "${name}"; ${hint}`,
    ]);
  }
  assert.match(
    refusal('[local]\ninterfaces = ["eth0 eth1"]\n').join(),
    /got "eth0 eth1"; write them .*"eth1"\]$/,
  );
  assert.match(
    refusal('[[pool]]\naddresses = ["192.0.2.0/25, 10.0.0.0/24"]\n').join(),
    /; write them as separate elements: \["192.0.2.0\/25", "10.0.0.0\/24"\]$/,
  );
});

test('parseConfig() requires [pool.aggregate] after its [[pool]]', () => {
  const aggregate = '[pool.aggregate]\nv4 = 24\n';
  assert.deepEqual(refusal(`${aggregate}${POOL}`), [
    '3:1: expected [pool.aggregate] after the [[pool]] that it is for, got it before, on line 1',
  ]);
  assert.deepEqual(refusal(aggregate), [
    '1: pool: expected [pool.aggregate] after the [[pool]] that it is for, in the same file, got it alone',
  ]);
});

test('parseConfig() refuses a socket path that does not fit sockaddr_un', () => {
  accepted(`${POOL}[control]\nsocket = "/${'s'.repeat(106)}"\n`);
  const [message] = refusal(`[control]\nsocket = "/${'s'.repeat(107)}"\n`);
  assert.match(
    message ?? '',
    /^2: control\.socket: expected an absolute path of at most 107 characters, got "/,
  );
});

test('parseConfig() accepts an announce_interval from 10s to 24h, or 0', () => {
  for (const [value, ms] of [
    ['0', 0],
    ['"0s"', 0],
    ['"10s"', 10_000],
    ['"24h"', 86_400_000],
  ] as const) {
    const { config } = accepted(`${POOL}[local]\nannounce_interval = ${value}\n`);
    assert.equal(config.local.announceIntervalMs, ms);
  }
  for (const value of ['"9s"', '"25h"']) {
    assert.deepEqual(refusal(`[local]\nannounce_interval = ${value}\n`), [
      `2: local.announce_interval: expected 10s to 24h, or 0 for never, got ${value}`,
    ]);
  }
});

test('parseConfig() refuses a lifetime that is not a duration, too short, too long or not in whole seconds', () => {
  const expected: readonly (readonly [string, string])[] = [
    ['"1s"', 'expected 2s to 24h, or 0 for permanent, got "1s"'],
    ['"25h"', 'expected 2s to 24h, or 0 for permanent, got "25h"'],
    [
      '"500ms"',
      'expected a duration without fractions or milliseconds, such as "30s" or "1m30s", got "500ms"',
    ],
    ['"soon"', 'expected a duration such as "30s" or "1m30s", got "soon"'],
    ['30', 'expected a duration such as "30s", or 0 for permanent, got 30; did you mean "30s"?'],
    ['true', 'expected a duration such as "30s", or 0 for permanent, got true'],
  ];
  for (const [value, message] of expected) {
    assert.deepEqual(refusal(`[local]\nlifetime = ${value}\n`), [`2: local.lifetime: ${message}`]);
  }
});

test('parseConfig() accepts the system’s host name only when it is valid', () => {
  const parsed = parseConfig(POOL, 'f', { hostName: '(none)' });
  assert.ok(!parsed.ok);
  assert.deepEqual(parsed.error.map(formatProblem), [
    'f: host.name: expected letters, digits, "-", "_" and ".", got "(none)" from the system; set a name here',
  ]);
  assert.ok(parseConfig(`${POOL}[host]\nname = "a"\n`, 'f', { hostName: '(none)' }).ok);
});

test('parseConfig() warns about values that are allowed but risky', () => {
  assert.deepEqual(accepted('').warnings, [
    'f: warning: expected at least one [[pool]], got none: this host allocates no VIPs',
  ]);
  assert.deepEqual(accepted(`${POOL}[local]\nprefix = "subnet"\n`).warnings, [
    'f:5: warning: local.prefix: expected "host", got "subnet": lbd has to remove IPv4 VIPs while the ' +
      "host's own address is missing. If lbd is stopped at that time, a VIP can become the primary address, and the " +
      "host's own address has no route until that VIP expires",
  ]);
  for (const lifetime of ['0', '"0"', '"0s"']) {
    const { config, warnings } = accepted(`${POOL}[local]\nlifetime = ${lifetime}\n`);
    assert.equal(config.local.lifetimeMs, 0);
    assert.deepEqual(warnings, [
      'f:5: warning: local.lifetime: expected a lifetime, got 0: if lbd crashes, its VIPs stay active on this host until "lbd cleanup" runs',
    ]);
  }
});

test('parseConfig() reports all mistakes at once, in the order of the file', () => {
  const text = `[host]
nmae = "x"

[[pool]]
name = "a"
addresses = [
  "192.0.2.0/24",
  "192.0.2.20-192.0.2.10", # reversed
]

[[pool]]
name = "b"
addresses = ["192.0.2.128/25"]

[local]
prefix = "both"
`;
  assert.deepEqual(refusal(text), [
    '2: host.nmae: expected a known key, got "nmae"; did you mean "name"?',
    '8: pool[0].addresses[1]: expected the lower address first, as in 192.0.2.10-192.0.2.20, got "192.0.2.20-192.0.2.10"',
    '13: pool[1].addresses[0]: expected addresses that are in no other pool, got "192.0.2.128/25" of pool "b", ' +
      'which shares 192.0.2.128-192.0.2.255 with "192.0.2.0/24" of pool "a" on line 7',
    '16: local.prefix: expected "host" or "subnet", got "both"',
  ]);
});

test('parseConfig() limits the number of problems that it lists', () => {
  const messages = refusal(Array.from({ length: 5000 }, (_, index) => `wrong${index} = 1\n`).join(''));
  assert.equal(messages.length, 101);
  assert.equal(messages.at(-1), ' 4900 more problems are not shown');
});

test('parseConfig() warns about a status page without a port', () => {
  const { warnings } = accepted('metrics.status_page = true\n');
  const expected = 'f:1: warning: metrics.status_page: has no effect without "listen" in [metrics]';
  assert.ok(warnings.includes(expected), warnings.join('\n'));
});

test('parseConfig() warns about spread without [gossip]', () => {
  const text = 'local.spread = true\n[[pool]]\nname = "a"\naddresses = ["192.0.2.0/29"]\nspread = true\n';
  const found = (more: string) => {
    const { warnings } = accepted(`${text}${more}`);
    return warnings.filter((warning) => warning.includes('.spread: has no effect without a [gossip] table'));
  };
  const places = found('').map((warning) => warning.replace(/: has no effect.*/, ''));
  assert.deepEqual(places, ['f:1: warning: local.spread', 'f:5: warning: pool[0].spread']);
  assert.deepEqual(found('[gossip]\ninsecure = true\n'), []);
});

test('parseConfig() refuses a metrics.listen that is not an IP address with a port', () => {
  for (const listen of [
    '',
    '7472',
    ':7472',
    '192.0.2.1',
    '192.0.2.1:0',
    '192.0.2.1:65536',
    'localhost:7472',
    '::1:7472',
  ]) {
    assert.deepEqual(
      refusal(`metrics.listen = "${listen}"\n`).map((text) => text.replace(/; did you mean.*/, '')),
      [
        `1: metrics.listen: expected an IP address and a port, such as "127.0.0.1:7472", "0.0.0.0:7472" or "[::]:7472", got "${listen}"`,
      ],
    );
  }
});

test('parseConfig() takes linear time, also when it looks for suggestions', () => {
  const unknown = Array.from({ length: 20_000 }, (_, index) => `adresse${index} = 1\n`).join('');
  assert.equal(refusal(unknown).length, 101);
  const context = (text: string) => `${POOL}[kubernetes]\ncontext = "${text}"\n`;
  accepted(context(`${'a'.repeat(500_000)}\u00e9`));
  accepted(context(`${'\u043e'.repeat(250_000)} ${'\u0435a '.repeat(100_000)}`));
});

test('a path that begins with ~ or $HOME gets a message with the cause, which does not quote the path', () => {
  const ipam = '[[ipam]]\nname = "n"\ntype = "netbox"\nurl = "https://netbox.example"';
  for (const [table, key] of [
    ['[kubernetes]', 'kubeconfig'],
    ['[control]', 'socket'],
    ['[state]', 'directory'],
    ['[gossip]', 'key_file'],
    ['[bgp]\nasn = 1\n[[bgp.peer]]', 'password_file'],
    [ipam, 'token_file'],
    [ipam, 'ca_file'],
  ])
    for (const [path, home] of [
      ['~/.kube/config', '~'],
      ['~root/.kube/config', '~'],
      ['$HOME/.kube/config', '$HOME'],
    ]) {
      const message =
        refusal(`${table}\n${key} = "${path}"\n`).find((each) => each.includes(`.${key}: `)) ?? '';
      assert.match(message, /expected an absolute path/);
      assert.ok(
        message.includes(`, got one that begins with ${home}; lbd does not expand ${home}, `),
        message,
      );
      assert.ok(!message.includes('.kube/config'), message);
    }
  assert.match(refusal('[gossip]\nkey_file = "~secret"\n').join(), /not shown because it may be a secret$/);
});

test('a selector with a trailing comma gets a correction', () => {
  assert.match(refusal(`${POOL}node_selector = "edge=yes,"\n`).join(), /did you mean "edge=yes"\?$/);
});
