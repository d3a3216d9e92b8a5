import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { schemaTables, tomlKey } from '../../../scripts/reference/schema-tables.ts';
import { parseConfig } from '../../../src/config/parse.ts';
import { formatKey } from '../../../src/config/problem.ts';

const POOL = '[[pool]]\naddresses = ["192.0.2.0/24"]\n';
const VIP = '[[address]]\nname = "api"\nv4 = "192.0.2.1"\n';
const PEER = '[bgp]\nasn = 64512\n[[bgp.peer]]\n';
const DHCP = 'to use DHCP, set ipam = "dhcp", and set addresses to the range that the DHCP server leases';

function errors(text: string) {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  return parsed.ok ? [] : parsed.error.filter(({ severity }) => severity === 'error');
}

function check(cases: readonly (readonly [text: string, ending: string])[]): void {
  for (const [text, ending] of cases)
    test(`${text.split('\n').at(-1)}: ${ending}`, () => {
      const messages = errors(text).map(({ message }) => message);
      assert.equal(messages.length, 1, messages.join('\n'));
      assert.ok(messages[0]?.endsWith(ending), messages.join());
    });
}

describe('a key or table of another tool gets the name in lbd', () =>
  check([
    ['[[pools]]', 'did you mean [[pool]]?'],
    ['[[IPAddressPool]]', 'did you mean [[pool]]?'],
    ['[[address-pools]]', 'did you mean [[pool]]?'],
    ['[layer2]', 'did you mean [local], or layer2 = true in a [[pool]]?'],
    ['[dead-nodes]', 'did you mean [dead_nodes]?'],
    [`${POOL}avoidBuggyIPs = true`, 'did you mean "avoid_buggy_ips"?'],
    ['[[pool]]\ncidr = "192.0.2.0/24"', 'did you mean "addresses"?'],
    [`${POOL}protocol = "layer2"`, 'all others are routed unless the pool has layer2 = true'],
    [`${VIP}interface = "eth0"`, 'set interfaces = ["eth0"] in [local] to choose the network interface'],
    [`${VIP}vip_interface = "eth0"`, 'in [local] to choose the network interface'],
    [`${PEER}peerASN = 64513`, 'did you mean "asn"?'],
    [`${PEER}password = "hidden"`, 'got "password"; put the password in a file, and set "password_file"'],
    [`${PEER}[[bgp.advertise]]\nipAddressPools = ["a"]`, 'did you mean "pools"?'],
    ['[gossip]\nenabled = true', 'remove the table to disable it'],
    ['[metrics]\nport = 7472', 'such as "0.0.0.0:7472"'],
  ]));

describe('a wrong value gets one error with the right spelling', () =>
  check([
    [`${POOL}ipam = "DHCP"`, 'got "DHCP"; did you mean "dhcp"?'],
    [`${POOL}max_leases = 4\nipam = "dchp"`, 'did you mean "dhcp"?'],
    ['[[pool]]\naddresses = ["dhcp"]', DHCP],
    ['[[pool]]\naddresses = ["0.0.0.0"]', DHCP],
    ['[[pool]]\naddresses = ["hosts"]', 'did you mean "host"?'],
    [
      '[gossip]\nlabel = "Zürich 1"',
      'ASCII characters, without spaces, got "Zürich 1"; it has the non-ASCII character U+00FC',
    ],
    ['[gossip]\ndiscover = "k8s"', 'did you mean "kubernetes"?'],
    ['[gossip]\ndiscover = true', 'did you mean "kubernetes"?'],
    [
      '[gossip]\nexclude_labelled_nodes = "lats"',
      'expected true, false or "last", got "lats"; did you mean "last"?',
    ],
    ['[kubernetes]\ncompat = ["kube_vip"]', 'did you mean "kube-vip"?'],
    ['[kubernetes]\nconfig_map = "lbd"', 'did you mean "kube-system/lbd"?'],
    ['[kubernetes]\nconfig_map = "infra/configmap/lbd"', 'did you mean "infra/lbd"?'],
    ['[metrics]\nlisten = ":7472"', 'did you mean "0.0.0.0:7472"?'],
    ['[metrics]\nlisten = 7472', 'did you mean "0.0.0.0:7472"?'],
    ['[metrics]\nlisten = "localhost:7472"', 'did you mean "127.0.0.1:7472"?'],
    ['[log]\nlevel = "WARNING"', 'did you mean "warn"?'],
    [`${PEER}gateway = "IPv6"`, 'did you mean "v6"?'],
    [`${VIP}check = "https://10.0.0.11:6443/readyz"`, 'did you mean "https://:6443/readyz"?'],
    [`${VIP}check = 53`, 'did you mean "tcp://:53"?'],
  ]));

test('a DHCP pool for the whole subnet around another pool is refused with a remedy that works', () => {
  const text = (dhcp: string) =>
    `[[pool]]\naddresses = ["192.0.2.245-192.0.2.254"]\n[[pool]]\nname = "home"\nipam = "dhcp"\naddresses = ["${dhcp}"]\n`;
  assert.match(
    errors(text('192.0.2.0/24'))[0]?.message ?? '',
    /; set the addresses of pool "home" to the range that the DHCP server leases, and keep pool "default" outside that range or remove it$/,
  );
  assert.deepEqual(errors(text('192.0.2.20-192.0.2.200')), []);
});

test('no value of any key gets two errors, or one without an expectation', () => {
  const values = [
    '-1.5',
    '1e12',
    'true',
    '""',
    '"Not Right"',
    `"${'x'.repeat(300)}"`,
    '["Not Right"]',
    '{ a = 1 }',
  ];
  const tables = schemaTables();
  let refused = 0;
  for (const { path, keys } of tables) {
    const chain = tables.filter((table) => table.path.every((part, index) => part === path[index]));
    const headers = chain.map(({ header }) => `${header}\n`).join('');
    const table = chain.flatMap(({ header, path: own }) => [
      own.at(-1) ?? '',
      ...(header.startsWith('[[') ? [0] : []),
    ]);
    for (const [key] of keys)
      for (const value of values) {
        const text = `${headers}${tomlKey(key)} = ${value}\n`;
        const own = errors(text).filter(
          (error) => error.key.replace(/\[0\]$/, '') === formatKey([...table, key]),
        );
        assert.ok(own.length <= 1, `${text}${JSON.stringify(own)}`);
        for (const { message } of own) assert.match(message, /^expected /, text);
        refused += own.length;
      }
  }
  assert.ok(refused > 500, `only ${refused} values were refused`);
});

test('a table in place of a value is an error, not a crash', () => {
  for (const text of [
    '[gossip]\nprofile = { a = 1 }',
    `${POOL}ipam = "dhcp"\nkeep_released = { a = 1 }`,
    '[[pool]]\naddresses = ["host", { a = 1 }]',
  ])
    assert.match(errors(text)[0]?.message ?? '', /got a table/, text);
});
