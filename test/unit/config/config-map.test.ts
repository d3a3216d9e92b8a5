import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as z from 'zod/mini';
import { CONFIG_MAP_TABLES, configMapTitle } from '../../../src/config/config-map.ts';
import { parseConfigFiles } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';
import { configTables, schemaAt } from '../../../src/config/schema/tables.ts';
import { formatPrefix } from '../../../src/lib/ip.ts';

const DEFAULTS = { hostName: 'edge' };
const FILE = configMapTitle('kube-system/lbd');
const POOL = '[[pool]]\nname = "shop"\naddresses = ["192.0.2.0/25"]\n';

function parse(configMap: string, ...files: readonly string[]) {
  return parseConfigFiles(
    [
      { file: FILE, text: configMap, isConfigMap: true },
      ...files.map((text, index) => ({ file: 'abc'[index] ?? '', text })),
    ],
    DEFAULTS,
  );
}

function accepted(configMap: string, ...files: readonly string[]) {
  const parsed = parse(configMap, ...files);
  assert.ok(parsed.ok, parsed.ok ? '' : parsed.error.map(formatProblem).join('\n'));
  return { ...parsed.value, warnings: parsed.value.warnings.map(formatProblem) };
}

function refused(configMap: string, ...files: readonly string[]): readonly string[] {
  const parsed = parse(configMap, ...files);
  assert.ok(!parsed.ok, `accepted: ${configMap}`);
  return parsed.error.map(formatProblem);
}

test('the ConfigMap is the first layer: files of the host add to it', () => {
  const { config, warnings, values } = accepted(
    `${POOL}[local]\nlifetime = "60s"\n`,
    '[log]\nlevel = "warn"\n[[pool]]\nname = "own"\naddresses = ["198.51.100.1"]\n',
  );
  assert.deepEqual(warnings, []);
  assert.deepEqual(
    config.pools.map(({ name }) => name),
    ['shop', 'own'],
  );
  assert.equal(config.local.lifetimeMs, 60_000);
  const origin = (key: string) => values().find(({ path }) => path.join('.') === key)?.origin;
  assert.deepEqual(origin('pool.0.name'), { file: 'ConfigMap kube-system/lbd', line: 2 });
  assert.deepEqual(origin('pool.1.name'), { file: 'a', line: 4 });
});

test("the host's own value wins, with a warning that cites both locations unless the values are equal", () => {
  const shared = `${POOL}[local]\ninterfaces = ["eth0"]\nlifetime = "60s"\n[bgp]\nasn = 64512\n[[bgp.peer]]\n`;
  const { config, warnings } = accepted(
    shared,
    '[local]\nlifetime = "60s"\ninterfaces = ["eth5"]\n',
    '[local]\ninterfaces = ["enp1s0"]\n[bgp]\nasn = 64513\n',
  );
  assert.deepEqual(config.local.interfaces, ['enp1s0']);
  assert.equal(config.bgp?.asn, 64_513);
  const other = (line: number) =>
    `expected the value of ConfigMap kube-system/lbd:${line}, got a different one, which overrides it on this host`;
  assert.deepEqual(warnings, [
    `b:2: warning: local.interfaces: ${other(5)}`,
    `b:4: warning: bgp.asn: ${other(8)}`,
  ]);
});

test('[egress] applies to all hosts: a host replaces the whole list, and one without [gossip] gets a warning with the line', () => {
  const shared = `${POOL}[egress]\nenabled = true\ninside = ["10.42.0.0/16"]\n`;
  const gossip = '[gossip]\nseeds = ["192.0.2.7"]\n';
  assert.deepEqual(accepted(shared, gossip).warnings, []);
  const { config, warnings } = accepted(shared, `${gossip}[egress]\ninside = ["10.43.0.0/16"]\n`);
  assert.deepEqual(config.egress?.inside.map(formatPrefix), ['10.43.0.0/16']);
  assert.deepEqual(warnings, [
    'a:4: warning: egress.inside: expected the value of ConfigMap kube-system/lbd:6, got a different one, which overrides it on this host',
  ]);
  assert.match(
    accepted(shared, '').warnings.join(),
    /^ConfigMap kube-system\/lbd:5: warning: egress\.enabled: has no effect without a \[gossip\] table/,
  );
});

test("a host that clears the ConfigMap's pools gets a warning", () => {
  const { config, warnings } = accepted(POOL, 'pool = []\n[kubernetes]\nconfig_map = "kube-system/lbd"\n');
  assert.deepEqual(config.pools, []);
  assert.equal(warnings.length, 1);
  assert.match(warnings[0] ?? '', /^a:1: warning: pool: expected the value of ConfigMap kube-system\/lbd:1/);
});

test('a table that is equal in the ConfigMap and a file counts once, also with defaults written out', () => {
  const address = '[[address]]\nname = "api"\nv4 = "192.0.2.200"\n';
  const router = '[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "192.0.2.1"\n';
  const gossip = '[gossip]\nseeds = ["192.0.2.7"]\n';
  const shared = `${POOL}${address}${router}`;
  const { config, warnings, values } = accepted(
    shared,
    `${gossip}[[pool]]\nauto_assign = true\naddresses = ["192.0.2.0/25"]\nname = "shop"\n${address}${router}`,
  );
  assert.deepEqual(warnings, []);
  assert.deepEqual([config.pools.length, config.addresses?.length, config.bgp?.peers.length], [1, 1, 1]);
  const name = values().find(({ path }) => path.join('.') === 'pool.0.name');
  assert.deepEqual(name?.origin, { file: 'ConfigMap kube-system/lbd', line: 2 });
});

test('a pool counts once, too, if only one of the two places writes its default name', () => {
  const nameless = '[[pool]]\naddresses = ["192.0.2.0/25"]\n';
  const named = `${nameless}name = "default"\n`;
  assert.equal(accepted(named, nameless).config.pools.length, 1);
  assert.equal(accepted(nameless, named).config.pools.length, 1);
});

test('a pool that two files of the host have is an error, as without a ConfigMap', () => {
  const [first = ''] = refused('[local]\nlifetime = "60s"\n', POOL, POOL);
  assert.match(
    first,
    /^b:2: pool\[0\]\.name: expected a unique name, got "shop", which is pool\[0\]\.name on a:2/,
  );
});

test('two different pools with one name are an error that cites both locations', () => {
  assert.deepEqual(refused(POOL, '[[pool]]\nname = "shop"\naddresses = ["198.51.100.0/24"]\n'), [
    'a:2: pool[0].name: expected a unique name, got "shop", which is pool[0].name on ConfigMap kube-system/lbd:2 too',
  ]);
});

test('only tables for all hosts may be in a ConfigMap', () => {
  const foreign = configTables()
    .filter(({ path }) => path.length === 1 && !CONFIG_MAP_TABLES.some((name) => name === path[0]))
    .map(({ path }) => path[0] ?? '');
  assert.ok(foreign.includes('ipam') && foreign.includes('gossip') && foreign.includes('state'));
  for (const name of foreign) {
    assert.deepEqual(refused(`${POOL}[${name}]\nkey = 1\n`, ''), [
      `ConfigMap kube-system/lbd:4: ${name}: expected only [[pool]], [[address]], [local], [virtual], [egress] and [bgp] in a ConfigMap, got ${name}; it belongs in the files of each host`,
    ]);
  }
});

test('a misspelt table gets the hint that it gets in a file', () => {
  assert.match(refused('[[pools]]\naddresses = ["192.0.2.1"]\n', '').join(), /lbd:1: pools: .*\bpool\b/);
});

test('no key that names a file may be in a ConfigMap', () => {
  const problems = refused(
    `${POOL}[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "192.0.2.1"\npassword_file = "/etc/lbd/gossip.keys"\n`,
    '',
  );
  assert.deepEqual(problems, [
    'ConfigMap kube-system/lbd:8: bgp.peer[0].password_file: expected no file paths in a ConfigMap, got password_file; move the whole table to the files of each host',
  ]);
});

test("a ConfigMap may name the chart's copies of BGP passwords, but no file beside them", () => {
  const withFile = (name: string) =>
    `${POOL}[bgp]\nasn = 64512\n[[bgp.peer]]\npassword_file = "/etc/lbd/from-secrets/${name}"\n`;
  assert.ok(parse(withFile('password-tor.1-0a1b2c3d'), '').ok);
  for (const name of ['token-netbox-0a1b2c3d', 'password-a/../../gossip.keys', '../gossip.keys', ''])
    assert.match(refused(withFile(name), '').join(), /expected no file paths/);
});

test('each key of these tables that takes an absolute path is refused, whatever is added to the schema', () => {
  const keys = configTables()
    .filter(({ path }) => CONFIG_MAP_TABLES.some((name) => name === path[0]))
    .flatMap(({ path, keys: own }) => own.map((key) => ({ path, key })));
  const named = keys.filter(({ path, key }) => {
    const element = path.flatMap((part) => (isListAt(path, part) ? [part, 0] : [part]));
    const schema = schemaAt([...element, key]);
    assert.ok(schema !== undefined, `${path.join('.')}.${key}`);
    const read = z.safeParse(schema, 'a relative path');
    return !read.success && JSON.stringify(read.error.issues).includes('absolute path');
  });
  assert.deepEqual(
    named.map(({ path, key }) => [...path, key].join('.')),
    ['bgp.peer.password_file'],
  );
});

/** Whether the table whose path ends in `part` is a list. */
function isListAt(path: readonly string[], part: string): boolean {
  const upTo = path.slice(0, path.indexOf(part) + 1).join('.');
  return configTables().some((table) => table.path.join('.') === upTo && table.isList);
}

test('a ConfigMap without any table is rejected as a mistake, not read as having no pools', () => {
  for (const text of ['', '# nothing\n', '[[pool]]\n']) {
    assert.deepEqual(refused(text, POOL), [
      'ConfigMap kube-system/lbd: expected at least one table such as [[pool]], got none',
    ]);
  }
});

test('an error in the ConfigMap has its line, what was expected and what was found', () => {
  assert.deepEqual(refused('[[pool]]\naddresses = ["192.0.2.300"]\n', '').length, 1);
  assert.match(
    refused('[[pool]]\naddresses = ["192.0.2.300"]\n', '')[0] ?? '',
    /^ConfigMap kube-system\/lbd:2: pool\[0\]\.addresses\[0\]: expected .*, got "192\.0\.2\.300"/,
  );
  assert.match(refused('[[pool]\n', '')[0] ?? '', /^ConfigMap kube-system\/lbd:1:/);
});

test('config_map is a namespace and a name', () => {
  const parsed = parseConfigFiles(
    [{ file: 'a', text: '[kubernetes]\nconfig_map = "kube-system/lbd"\n' }],
    DEFAULTS,
  );
  assert.ok(parsed.ok);
  // The pools may be in the ConfigMap.
  assert.deepEqual(parsed.value.warnings, []);
  assert.equal(parsed.value.config.kubernetes.configMap, 'kube-system/lbd');
  for (const wrong of ['lbd', 'a/b/c', 'kube-system/', 'Kube/lbd', '/etc/lbd.toml']) {
    const text = `[kubernetes]\nconfig_map = "${wrong}"\n`;
    const read = parseConfigFiles([{ file: 'a', text }], DEFAULTS);
    assert.ok(!read.ok, wrong);
    assert.match(
      read.error.map(formatProblem).join(),
      /a:2: kubernetes\.config_map: expected a namespace and a name/,
    );
  }
});
