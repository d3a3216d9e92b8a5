import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfigFiles } from '../../../../src/config/parse.ts';
import { formatProblem } from '../../../../src/config/problem.ts';
import { createLocator } from '../../../../src/config/toml/locate.ts';
import { mergeLayers } from '../../../../src/config/toml/merge.ts';
import { parseToml } from '../../../../src/config/toml/syntax.ts';
import { fc } from '../../fast-check.ts';

const DEFAULTS = { hostName: 'edge' };

function layer(file: string, text: string) {
  const parsed = parseToml(text);
  assert.ok(parsed.ok);
  return { file, document: parsed.value, locate: createLocator(text) };
}

function pool(name: string, addresses: string): string {
  return `[[pool]]\nname = "${name}"\naddresses = ["${addresses}"]\n`;
}

/** All problems of a main file and its drop-ins, which are named a, b and so on. */
function problems(...texts: readonly string[]): readonly string[] {
  const parsed = parseConfigFiles(
    texts.map((text, index) => ({ file: 'abcdef'[index] ?? '', text })),
    DEFAULTS,
  );
  return (parsed.ok ? parsed.value.warnings : parsed.error).map(formatProblem);
}

test('mergeLayers() merges tables by key, appends arrays of tables and replaces everything else', () => {
  const { document, originOf } = mergeLayers([
    layer(
      'main',
      '[local]\ninterfaces = ["eth0"]\nprefix = "host"\n[[pool]]\nname = "a"\n[log]\nlevel = "info"\n',
    ),
    layer('10', '[local]\ninterfaces = ["eth1", "eth2"]\n[[pool]]\nname = "b"\n[[pool]]\nname = "c"\n'),
    layer('20', 'log = 3\n[[pool]]\nname = "d"\n[arp]\nenforce_sysctls = false\n'),
  ]);
  assert.deepEqual(JSON.parse(JSON.stringify(document)), {
    local: { interfaces: ['eth1', 'eth2'], prefix: 'host' },
    pool: [{ name: 'a' }, { name: 'b' }, { name: 'c' }, { name: 'd' }],
    log: 3,
    arp: { enforce_sysctls: false },
  });
  const at = (...path: (string | number)[]) => {
    const { file, line, path: own } = originOf(path);
    return `${file}:${line} ${own.join('.')}`;
  };
  assert.equal(at('local', 'interfaces'), '10:2 local.interfaces');
  assert.equal(at('local', 'interfaces', 1), '10:2 local.interfaces.1');
  assert.equal(at('local', 'prefix'), 'main:3 local.prefix');
  assert.equal(at('pool', 0, 'name'), 'main:5 pool.0.name');
  assert.equal(at('pool', 2, 'name'), '10:6 pool.1.name');
  assert.equal(at('pool', 3, 'addresses'), '20:2 pool.0.addresses');
  assert.equal(at('log'), '20:1 log');
  assert.equal(at('arp', 'enforce_sysctls'), '20:5 arp.enforce_sysctls');
  assert.equal(at('nothing', 'here'), 'main:undefined nothing.here');
});

test('mergeLayers() clears the earlier tables when a later file has an empty array of tables', () => {
  const { document } = mergeLayers([layer('main', '[[pool]]\nname = "a"\n'), layer('10', 'pool = []\n')]);
  assert.deepEqual(JSON.parse(JSON.stringify(document)), { pool: [] });
});

test('mergeLayers() treats __proto__ as an ordinary key', () => {
  const { document } = mergeLayers([layer('main', '[a]\nb = 1\n'), layer('10', '[__proto__]\nc = 1\n')]);
  assert.deepEqual(Object.keys(document), ['a', '__proto__']);
  assert.equal(({} as { c?: number }).c, undefined);
});

test('parseConfigFiles() reports the file, line and key as written in the file with the mistake', () => {
  const main = `${pool('a', '192.0.2.0/28')}[host]\nname = "x"\n`;
  assert.deepEqual(problems(main, '[log]\nlevel = "loud"\n', `[hots]\n${pool('b', '10.0.0.0/33')}`), [
    'b:2: log.level: expected "trace", "debug", "info", "warn" or "error", got "loud"',
    'c:1: hots: expected a known key, got "hots"; did you mean [host]?',
    'c:4: pool[0].addresses[0]: expected a prefix length of 0 to 32, got "10.0.0.0/33"',
  ]);
});

test('parseConfigFiles() names both files of a conflict', () => {
  assert.deepEqual(
    problems(pool('a', '192.0.2.0/28'), `\n${pool('b', '192.0.2.8/29')}`, pool('a', '10.0.0.0/24')),
    [
      'b:4: pool[0].addresses[0]: expected addresses that are in no other pool, got "192.0.2.8/29" of pool "b", which shares 192.0.2.8-192.0.2.15 with "192.0.2.0/28" of pool "a" on a:3',
      'c:2: pool[0].name: expected a unique name, got "a", which is pool[0].name on a:2 too',
    ],
  );
});

test('parseConfigFiles() reports the syntax errors of every file, and other mistakes in the valid ones', () => {
  assert.deepEqual(problems('[local\n', '[log]\nlevel = 3\n', 'x ='), [
    'a:1:7: expected "]" at the end of the table name, got the end of the line',
    'b:2: log.level: expected "trace", "debug", "info", "warn" or "error", got 3',
    'c:1:4: expected a value (text needs quotes), got the end of the file',
  ]);
});

test('parseConfigFiles() returns the file and line of each value', () => {
  const parsed = parseConfigFiles(
    [
      { file: 'main', text: `${pool('a', '192.0.2.0/28')}[local]\nlifetime = "60s"\n` },
      { file: '10', text: `local.lifetime = 0\n${pool('b', '10.0.0.0/24')}auto_assign = false\n` },
    ],
    DEFAULTS,
  );
  assert.ok(parsed.ok);
  // The defaults of [[pool]] are in reference.test.ts.
  const listed = parsed.value
    .values()
    .filter(({ path, origin }) => path[0] !== 'pool' || origin !== undefined);
  const values = listed.map(({ path, value, origin }) => {
    return `${path.join('.')} = ${JSON.stringify(value)} ${origin ? `${origin.file}:${origin.line}` : 'default'}`;
  });
  assert.deepEqual(values, [
    'host.name = "edge" default',
    'host.node = "edge" default',
    'kubernetes.kubeconfig = "/etc/lbd/kubeconfig" default',
    'kubernetes.context = undefined default',
    'kubernetes.load_balancer_class = undefined default',
    'kubernetes.compat = [] default',
    'kubernetes.lease_namespace = "kube-system" default',
    'kubernetes.health_check_node_ports = false default',
    'kubernetes.verify_forwarding = true default',
    'kubernetes.config_map = undefined default',
    'pool.0.name = "a" main:2',
    'pool.0.addresses = ["192.0.2.0/28"] main:3',
    'pool.1.name = "b" 10:3',
    'pool.1.addresses = ["10.0.0.0/24"] 10:4',
    'pool.1.auto_assign = false 10:5',
    'local.interfaces = [] default',
    'local.prefix = "host" default',
    'local.lifetime = 0 10:1',
    'local.announce_interval = 0 default',
    'local.keep_connections = true default',
    'local.hand_over_on_cordon = true default',
    'local.delay_resets = true default',
    'local.verify_vips = true default',
    'local.reply_mark_mask = undefined default',
    'local.spread = false default',
    'local.allow_spread_annotation = true default',
    'virtual.interface = "kube-lb0" default',
    'virtual.type = "auto" default',
    'virtual.table = undefined default',
    'virtual.protocol = undefined default',
    'virtual.external_routing = false default',
    'virtual.keep_connections = undefined default',
    'virtual.relay_mtu_errors = true default',
    'egress.enabled = false default',
    'egress.inside = [] default',
    'egress.namespaces = [] default',
    'dead_nodes.enabled = true default',
    'dead_nodes.reset_early = false default',
    'ebpf.enabled = undefined default',
    'firewall.service_ports_only = undefined default',
    'arp.enforce_sysctls = true default',
    'control.socket = "/run/lbd/lbd.sock" default',
    'metrics.listen = undefined default',
    'metrics.status_page = false default',
    'state.directory = "/var/lib/lbd" default',
    'log.level = "info" default',
    'log.format = "json" default',
  ]);
});

test('parseConfigFiles() gives the same configuration however it is split into files', async () => {
  const parts = [
    '[log]\nlevel = "debug"\n',
    '[local]\nprefix = "host"\ninterfaces = ["eth*"]\n',
    pool('a', '192.0.2.0/28'),
    pool('b', '10.0.0.0/24'),
  ];
  const whole = parseConfigFiles([{ file: 'f', text: parts.join('') }], DEFAULTS);
  assert.ok(whole.ok);
  const { config } = whole.value;
  await fc.assert(
    fc.property(fc.subarray([1, 2, 3]), (cuts) => {
      const edges = [0, ...cuts, parts.length];
      const texts = edges.slice(1).map((end, index) => parts.slice(edges[index], end).join(''));
      const parsed = parseConfigFiles(
        texts.map((text, index) => ({ file: `${index}`, text })),
        DEFAULTS,
      );
      assert.ok(parsed.ok);
      assert.deepEqual(parsed.value.config, config);
    }),
  );
});

test('parseConfigFiles() never throws, whatever the files contain', async () => {
  const text = fc.oneof(
    fc.string(),
    fc.constantFrom(
      'pool = 1\n',
      '[pool]\n',
      'pool = [1]\n',
      'pool = [{}]\n',
      'local = [{}]\n',
      'host.name.x = 1\n',
    ),
  );
  await fc.assert(
    fc.property(fc.array(text, { maxLength: 4 }), (texts) => {
      parseConfigFiles(
        texts.map((one, index) => ({ file: `${index}`, text: one })),
        DEFAULTS,
      );
    }),
  );
  const deep = `${Array.from({ length: 20_000 }, () => 'a').join('.')} = 1\n`;
  parseConfigFiles(
    [
      { file: 'a', text: deep },
      { file: 'b', text: deep },
    ],
    DEFAULTS,
  );
});
