/** The chart's `config`: what Helm refuses, and that the hosts get exactly what it accepts. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { load } from 'js-yaml';
import { parse } from 'toml';
import { configValuesSchema } from '../../scripts/helm/config-schema.ts';
import type { Schema } from '../../scripts/helm/json-schema.ts';
import { dropInText } from '../../src/cli/installer/settings.ts';
import { parseConfigFiles } from '../../src/config/parse.ts';
import { formatProblem } from '../../src/config/problem.ts';
import {
  environmentOf,
  find,
  helm,
  NO_HELM,
  ONE_POOL,
  outputOf,
  type Rendered,
  render,
  sharedTextOf,
  template,
} from '../support/helm.ts';
import { blocksOf, PAGES, ROOT } from '../unit/docs/pages.ts';

type Table = Record<string, unknown>;

const DEFAULTS = { firewall: { service_ports_only: true } };

function plain(text: string): Table {
  return JSON.parse(JSON.stringify(parse(text)));
}

function configOf(objects: readonly Rendered[]): Table {
  const host = environmentOf(find(objects, 'DaemonSet'))['LBD_HOST_CONFIG'] ?? '';
  assert.ok(!host.includes('$'), 'Kubernetes would expand it');
  return { ...plain(sharedTextOf(objects)), ...JSON.parse(host) };
}

/** The errors of lbd on a host with the rendered ConfigMap and the installer's drop-in. */
function errorsOf(objects: readonly Rendered[]): readonly string[] {
  const env = { ...environmentOf(find(objects, 'DaemonSet')), NODE_NAME: 'edge', NODE_IP: '10.0.0.1' };
  const texts = [
    { file: 'ConfigMap', text: sharedTextOf(objects), isConfigMap: true as const },
    { file: 'drop-in', text: dropInText(env) },
  ];
  const parsed = parseConfigFiles(texts, { hostName: 'edge' });
  return parsed.ok ? [] : parsed.error.map(formatProblem);
}

/** Removes the keys that the chart does not offer, and adds their paths to `removed`. */
function offered(value: unknown, schema: Schema, removed: Set<string>, path = ''): unknown {
  const { properties, items } = schema;
  if (Array.isArray(value)) return value.map((item) => offered(item, items ?? {}, removed, path));
  if (properties === undefined) return value;
  const entries = Object.entries(value as Table).flatMap(([key, inner]) => {
    if (properties[key] !== undefined)
      return [[key, offered(inner, properties[key], removed, `${path}${key}.`)]];
    removed.add(path + key);
    return [];
  });
  return Object.fromEntries(entries);
}

describe('the configuration in the values', { skip: NO_HELM }, () => {
  for (const [table, expected] of [
    ['', 'auto'],
    ['ebpf: {enabled: true}, ', true],
    ['ebpf: {enabled: false}, ', false],
  ] as const)
    test(`the eBPF helper, which reads only the host's files, finds the setting ${expected}`, async () => {
      const objects = await render(`config: {${table}pool: [{name: a, addresses: [10.0.0.8/29]}]}`);
      const text = dropInText({ ...environmentOf(find(objects, 'DaemonSet')), NODE_NAME: 'edge' });
      const parsed = parseConfigFiles([{ file: 'drop-in', text }], { hostName: 'edge' });
      assert.equal(parsed.ok && parsed.value.config.ebpf.enabled, expected);
    });

  test('becomes readable TOML that lbd accepts', async () => {
    const objects = await render(`
config:
  bgp:
    peer: [{}, {address: 10.0.0.1, asn: 4200000000, bfd: true, hosts: []}]
    asn: 4294967294
    advertise: [{med: 1000000, communities: [64512:100]}]
  address: []
  local: {reply_mark_mask: 0x7c, lifetime: 0}
  pool:
    - addresses: [10.0.0.100-10.0.0.120, "2001:db8::/120"]
      name: default
      reserve: {shop/web: [10.0.0.100]}
      node_interfaces: {"*": [eth0], "e*": [eth1], "e?*": [eth2], "edge-*": [eth3], n1.example.com: [wlän0]}
  gossip: {timing: {heartbeat: 40ms}, reference: []}
  interface: [{name: eth1, source_routing: true}]
`);
    const expected = `[[pool]]
name = "default"
addresses = ["10.0.0.100-10.0.0.120", "2001:db8::/120"]

[pool.node_interfaces]
"n1.example.com" = ["wlän0"]
"edge-*" = ["eth3"]
"e?*" = ["eth2"]
"e*" = ["eth1"]
"*" = ["eth0"]

[pool.reserve]
"shop/web" = ["10.0.0.100"]

[local]
lifetime = 0
reply_mark_mask = 124

[bgp]
asn = 4294967294

[[bgp.advertise]]
communities = ["64512:100"]
med = 1000000

[[bgp.peer]]

[[bgp.peer]]
address = "10.0.0.1"
asn = 4200000000
bfd = true
hosts = []
`;
    assert.equal(sharedTextOf(objects), expected);
    assert.deepEqual(errorsOf(objects), []);
  });

  test('keeps every character of a string', async () => {
    const interfaces = [
      'a"b\\c\'',
      '$(NODE_IP)$$',
      '{{.Values}}',
      '#,[x]=%d',
      'é漢😀',
      'a\x01\x1bb',
      'a\u2028\ufeffb',
      // Helm 3.14 refuses these in any value.
      ...(outputOf(await helm(['version', '--short'])).startsWith('v3.14') ? [] : ['\x7f\x85\x9f\uffff']),
      'eth0\n',
      '---',
    ];
    const config = {
      pool: [{ ...ONE_POOL.pool[0], interfaces, node_selector: 'a=b,\n\tc=d\r\n' }],
      address: [{ name: 'no', v4: '10.0.0.5', check: 'http://:80/?a=<b>&c="d"' }],
      gossip: { label: '$(NODE_IP)$$"\\<&>' },
      interface: interfaces.map((name) => ({ name })),
    };
    const yaml = JSON.stringify({ config }).replaceAll(
      /[\x7f-\x9f\u2028\ufeff\uffff]/g,
      (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, '0')}`,
    );
    assert.deepEqual(configOf(await render(yaml)), { ...DEFAULTS, ...config });
  });

  test('can come from --set, and from a file with a BOM and CRLF', async () => {
    const set = ['--set', 'config.bgp.asn=4200000000,config.gossip.port=7000,config.firewall=null'];
    const objects = await render(
      '\ufeffconfig:\r\n  address:\r\n    - name: api\r\n      v4: 10.0.0.5\r\n',
      set,
    );
    assert.deepEqual(configOf(objects), {
      address: [{ name: 'api', v4: '10.0.0.5' }],
      bgp: { asn: 4_200_000_000 },
      gossip: { port: 7_000 },
    });
  });

  test('can be any configuration of the manual or the example file, without the keys that name files or hosts', async () => {
    const example = readFileSync(join(ROOT, 'etc/lbd.toml.example'), 'utf8').replaceAll(/^#(?=[\w["])/gm, '');
    const snippets = PAGES.flatMap(({ text }) =>
      blocksOf(text).filter(({ language }) => language === 'toml'),
    );
    const [schema, removed] = [configValuesSchema(), new Set<string>()];
    for (const text of [example, ...snippets.map((block) => block.text)]) {
      // NetBox needs a token, whose file is removed here.
      const tables = offered(
        plain(text.replace('type = "netbox"', 'type = "http"')),
        schema,
        removed,
      ) as Table;
      const config = {
        ...ONE_POOL,
        ...tables,
        ...(tables['bgp'] !== undefined && { bgp: { asn: 64_512, ...tables['bgp'] } }),
      };
      assert.deepEqual(configOf(await render({ config })), { ...DEFAULTS, ...config }, text);
    }
    const kubernetes = ['config_map', 'context', 'kubeconfig', 'lease_namespace'].map(
      (key) => `kubernetes.${key}`,
    );
    assert.deepEqual([...removed].sort(), [
      'bgp.peer.password_file',
      'control',
      'gossip.key_file',
      'host',
      'ipam.ca_file',
      'ipam.token_file',
      ...kubernetes,
      'state',
    ]);
  });

  test("can be the manual's values", async () => {
    const blocks = PAGES.flatMap(({ text }) => blocksOf(text)).filter(
      ({ language, text }) => language === 'yaml' && /^(?:config|nodeSelector|prometheus):/m.test(text),
    );
    assert.ok(blocks.length >= 3);
    for (const { text } of blocks)
      assert.deepEqual(errorsOf(await render({ config: ONE_POOL, ...(load(text) as Table) })), []);
  });

  const pools = (...lists: string[][]) => ({
    pool: lists.map((addresses, index) => ({ name: `p${index}`, addresses })),
  });

  test('may have adjacent ranges, and the largest and smallest prefixes', async () => {
    const config = pools(
      ['10.0.0.0/25', '10.0.0.128 - 10.0.0.254'],
      ['10.0.0.255/32', '10.0.1.0', '64:ff9b::10.0.0.1'],
    );
    await render({ config: { pool: config.pool.map((pool) => ({ ...pool, exclude: ['0.0.0.0/0'] })) } });
  });

  const REFUSED: readonly (readonly [config: Table, message: RegExp])[] = [
    [{ pool: [] }, /expected at least one pool or address/],
    [{ pool: [{}] }, /addresses/],
    [{ pools: [] }, /pools/],
    [{ pool: [{ adresses: ['10.0.0.1'] }] }, /adresses/],
    [{ pool: { addresses: ['10.0.0.1'] } }, /array/],
    [{ pool: [{ addresses: '10.0.0.1' }] }, /array/],
    [
      { pool: [{ addresses: ['10.0.0.1'], reserve: { web: ['10.0.0.1'] } }] },
      /expected the namespace and name/,
    ],
    [pools(['10.0.0.1-256']), /expected an address, a prefix/],
    [pools(['10.0.0.100/24']), /pool\[0\]\.addresses\[0\]: expected a prefix without host bits/],
    [pools(['10.0.0.20-10.0.0.3']), /expected the lower address first/],
    [
      pools(['10.0.0.0/24'], ['9.0.0.1', '10.0.0.255']),
      /pool\[1\]\.addresses\[1\].* overlaps "10.0.0.0\/24"/,
    ],
    [{ pool: [...ONE_POOL.pool, { addresses: ['10.0.1.1'] }] }, /expected a unique name/],
    [{ address: [{ name: 'api' }] }, /v4/],
    [{ local: { lifetime: 30 } }, /lifetime/],
    [{ local: { lifetime: '1s' } }, /expected 2s to 24h/],
    [{ bgp: { asn: '64512' } }, /integer/],
    [{ bgp: { asn: 1.5 } }, /integer/],
    [{ bgp: { asn: 4_294_967_295 } }, /asn/],
    [{ bgp: { asn: 1, peer: [{ password_file: '/etc/shadow' }] } }, /password_file/],
    [{ gossip: { key_file: '/etc/key' } }, /key_file/],
    [{ gossip: { timing: { hartbeat: '1s' } } }, /hartbeat/],
    [{ egress: { enabled: 'true' } }, /boolean/],
    [{ kubernetes: { lease_namespace: 'lbd' } }, /lease_namespace/],
  ];
  for (const [config, message] of REFUSED) {
    test(`is refused with ${JSON.stringify(config)}`, async () => {
      const { ok, stderr } = await template({ config: { ...ONE_POOL, ...config } });
      assert.equal(ok, false);
      assert.match(stderr, message);
    });
  }
});
